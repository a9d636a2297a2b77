"""Commands that test the mail delivery of applications and manage the mail queue."""

import re
from collections.abc import Mapping
from typing import Annotated

import typer

from holdfast.cli.options import FileOption, Format, OutputOption, WithoutOption, YesOption, emit
from holdfast.cli.terminal import confirm, say
from holdfast.common.errors import UsageError
from holdfast.common.text import counted, join_names
from holdfast.config.options.mail import ADDRESS
from holdfast.core.errors import RunError
from holdfast.core.opening import CLUSTER_FILE, open_cluster
from holdfast.engines.mail.queue import MailState
from holdfast.features.mail.output import mail_lines, readable_mail
from holdfast.features.mail.steps import act_on_mails, ask_relays, find_mails, select_for_retry
from holdfast.host import records
from holdfast.state.history import record_run

IdsArgument = Annotated[list[str] | None, typer.Argument(help="Only the mails with these IDs; see `mail list`.")]
AppFilterOption = Annotated[str, typer.Option("--app", help="Only the mail of this application.", show_default=False)]
HeldOption = Annotated[bool, typer.Option("--held", help="Only mail that is held or in quarantine.")]


def mail_test(
    address: Annotated[str, typer.Argument(help="The recipient's address.")],
    file: FileOption = CLUSTER_FILE,
    without: WithoutOption = None,
) -> None:
    """Send a test mail from each application host, and show the mail service's response."""
    cluster = open_cluster(file, without=without)
    if not re.fullmatch(ADDRESS, address):
        raise UsageError(f"{address!r} is not a mail address such as me@example.org")
    if not cluster.design.spec.mail:
        raise UsageError(
            f"{file} names no mail service: add a top-level `mail` with `server` and `sender`, and apply"
        )
    with record_run(file, "mail test", cluster.design.digest):
        _report_test(address, ask_relays(cluster, lambda relays: relays.send_test_mail(address)))


def _report_test(address: str, rejections: Mapping[str, str]) -> None:
    """Print the hosts whose test mail was accepted. Raises RunError if any host's mail was rejected.

    ``rejections`` has, for each host, the reason why its mail was rejected, or "" if the mail was accepted.
    """
    if accepted_hosts := [host for host, reason in rejections.items() if not reason]:
        say(
            f"the mail service accepted a mail from {join_names(accepted_hosts)}; "
            f"look for it at {address}, in the spam folder too"
        )
    if failures := [f"{host}: the mail was not sent: {reason}" for host, reason in rejections.items() if reason]:
        raise RunError("\n".join(failures))


def mail_list(
    app: AppFilterOption = "",
    file: FileOption = CLUSTER_FILE,
    output: OutputOption = Format.TEXT,
    without: WithoutOption = None,
) -> None:
    """List the mail that has not left its host, the oldest first.

    Each mail has one of five states. Waiting: the mail service has not taken it yet. Refused: the service rejected
    it. Held: it exceeded the sending limit, and awaits its turn. Quarantined: it is too old, or has more recipients
    than the limit. Caught: its application is configured not to send mail.
    """
    mails = find_mails(open_cluster(file, without=without), app=app)
    data = {"mails": [{"host": host, **records.dump(mail)} for host, mail in mails]}
    emit(output, data, mail_lines(mails))


def mail_show(
    name: Annotated[str, typer.Argument(metavar="ID", help="The mail's ID; see `mail list`.")],
    file: FileOption = CLUSTER_FILE,
    output: OutputOption = Format.TEXT,
    without: WithoutOption = None,
) -> None:
    """Print the text of a mail that has not left its host. The JSON output contains the mail's whole source."""
    cluster = open_cluster(file, without=without)
    mails = find_mails(cluster, ids=(name,))
    source = act_on_mails(cluster, "show", mails)
    emit(output, {"id": name, "source": source}, readable_mail(source))


def mail_retry(
    ids: IdsArgument = None,
    app: AppFilterOption = "",
    held: HeldOption = False,
    file: FileOption = CLUSTER_FILE,
    without: WithoutOption = None,
) -> None:
    """Try again to send waiting and refused mail.

    With --held or an ID, held and quarantined mail is sent at once, whatever the limit. Caught mail is never sent.
    """
    cluster = open_cluster(file, without=without)
    mails = select_for_retry(find_mails(cluster, ids or (), app, held), include_held=bool(ids) or held)
    act_on_mails(cluster, "retry", mails)
    say(f"{counted(len(mails), 'mail')} will be tried within a minute" if mails else "there is no such mail to send")


def mail_drop(
    ids: IdsArgument = None,
    app: AppFilterOption = "",
    held: HeldOption = False,
    yes: YesOption = False,
    file: FileOption = CLUSTER_FILE,
    without: WithoutOption = None,
) -> None:
    """Delete mail that has not left its host; by default all of it."""
    cluster = open_cluster(file, without=without)
    if mails := find_mails(cluster, ids or (), app, held):
        states = [mail.state for _, mail in mails]
        state_counts = join_names([f"{states.count(state)} {state}" for state in MailState if state in states])
        confirm(f"Delete {counted(len(mails), 'mail')} for good ({state_counts})?", yes)
        act_on_mails(cluster, "drop", mails)
    say(f"deleted {counted(len(mails), 'mail')}")
