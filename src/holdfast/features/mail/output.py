"""Render queued mail. The content is untrusted: it comes from an application, which may be compromised."""

from collections.abc import Iterator, Sequence
from datetime import datetime
from email import message_from_string, policy
from unicodedata import category

from holdfast.cli.page import Line, as_page, make_line, remedy_line
from holdfast.common.text import clean, format_list
from holdfast.engines.mail.queue import MailState, QueuedMail

STATE_COLOURS = dict.fromkeys(MailState, "red") | {MailState.WAITING: "yellow", MailState.CAUGHT: ""}
SHOWN_HEADERS = ("Date", "From", "Reply-To", "To", "Cc", "Subject")


@as_page
def mail_lines(queued: Sequence[tuple[str, QueuedMail]]) -> Iterator[Line]:
    """Render each (host, mail) pair in ``queued``, with the reason why the mail has not been delivered."""
    if not queued:
        yield make_line("no mail is queued on the hosts that answered")
    for host, mail in queued:
        accepted_at = f"{datetime.fromtimestamp(mail.accepted_s).astimezone():%Y-%m-%d %H:%M}"
        heading = f"{clean(mail.id)}  {accepted_at}  {clean(mail.application)}@{host}  "
        yield make_line(heading, (mail.state, STATE_COLOURS[mail.state]))
        yield make_line(clean(f"to {format_list(mail.to, limit=3)}: {mail.subject}"), indent=2, hang=2)
        if mail.reason:
            yield remedy_line(mail.reason, "dim")


def readable_mail(source: str) -> str:
    """Return the main headers and the text of a mail, decoded, so that its links can be followed."""
    try:
        message = message_from_string(source, policy=policy.default)
        header_lines = [f"{name}: {message[name]}" for name in SHOWN_HEADERS if name in message]
        header_lines += [f"Attachment: {name}" for part in message.walk() if (name := part.get_filename())]
        body = message.get_body(("plain", "html"))
        is_encoded = body and str(body["Content-Transfer-Encoding"]).lower() in ("base64", "quoted-printable")
        text: object = ""
        if body is not None:
            text = body.get_content() if is_encoded else body.get_payload()
        source = "\n".join((*header_lines, "", str(text)))
    except (LookupError, ValueError, AttributeError, RecursionError):
        # Show malformed mail undecoded.
        pass
    # Remove control characters, whose Unicode categories begin with C.
    return "".join(char for char in source if char in "\n\t" or category(char)[0] != "C")
