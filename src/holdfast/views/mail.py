"""Mail that has not left, as lines. All of it was written by an application, which may be hacked."""

from collections.abc import Iterator, Sequence
from datetime import datetime
from email import message_from_string, policy
from unicodedata import category

from rich.console import RenderableType
from rich.text import Text

from holdfast.model.mail_queue import MailState, QueuedMail
from holdfast.views.page import Line, Page, say
from holdfast.views.text import clean, listed

COLOURS = {MailState.WAITING: "yellow", MailState.REFUSED: "red", MailState.HELD: "red", MailState.CAUGHT: ""}
SHOWN_HEADERS = ("Date", "From", "Reply-To", "To", "Cc", "Subject")


def mail_lines(found: Sequence[tuple[str, QueuedMail]]) -> RenderableType:
    """Return every mail with its host, and why it is still there."""
    return Page(
        tuple(line for each in found for line in _lines(*each))
        or (say("no mail is queued on the hosts that answered"),)
    )


def _lines(host: str, mail: QueuedMail) -> Iterator[Line]:
    when = f"{datetime.fromtimestamp(mail.accepted_s).astimezone():%Y-%m-%d %H:%M}"
    yield say(f"{clean(mail.id)}  {when}  {clean(mail.application)}@{host}  ", Text(mail.state, COLOURS[mail.state]))
    yield say(clean(f"to {listed(mail.to, 3)}: {mail.subject}"), indent=2, hang=2)
    if mail.reason:
        yield say((f"→ {clean(mail.reason)}", "dim"), indent=2, hang=2)


def readable_mail(source: str) -> str:
    """Return the main headers and the text of a mail, decoded, so that its links can be followed."""
    try:
        message = message_from_string(source, policy=policy.default)
        head = [f"{name}: {message[name]}" for name in SHOWN_HEADERS if name in message]
        head += [f"Attachment: {name}" for part in message.walk() if (name := part.get_filename())]
        body = message.get_body(("plain", "html"))
        encoded = body and str(body["Content-Transfer-Encoding"]).lower() in ("base64", "quoted-printable")
        text = "" if body is None else body.get_content() if encoded else body.get_payload()
        source = "\n".join((*head, "", str(text)))
    except (LookupError, ValueError, AttributeError, RecursionError):
        # A mail that breaks the rules is shown as it is.
        pass
    return "".join(each for each in source if each in "\n\t" or category(each)[0] != "C")
