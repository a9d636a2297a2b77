"""Manage Exim's queues. Each application has four, which are named PURPOSE.APPLICATION:

- ``send.shop``: mail that waits for delivery, or that the mail service has refused.
- ``held.shop``: mail that waits for its turn, because the application exceeded its hourly limit.
- ``quarantine.shop``: mail that could not be sent, and waits for the operator.
- ``catch.shop``: mail that is never delivered, but kept for the operator to read.

The subcommands are those that `MailTerms` describes, plus ``status`` for the probe and ``run`` for the timer. Each
subcommand drops root privileges before it reads the spool.
"""

import json
import re
import smtplib
import socket
import sys
import time
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import suppress
from email.errors import MessageError
from email.header import decode_header, make_header
from pathlib import Path
from typing import NamedTuple

from holdfast.common.grouping import group_by_key
from holdfast.engines.mail.exim.service.allowance import (
    SPOOL,
    lock_file,
    read_allowance,
    read_limits,
    write_allowance,
)
from holdfast.engines.mail.queue import HOST_ITSELF, MAX_MAILS, MAX_MIB, QUEUE_RETENTION_DAYS, MailState, QueuedMail
from holdfast.host import commands, files, records
from holdfast.host.errors import HostError
from holdfast.host.locks import LockBusyError, hold_lock
from holdfast.host.waiting import polls

USER, EXIM = "Debian-exim", "/usr/sbin/exim4"
RELAY_ADDRESS, TIMER = ("127.0.0.1", 25), "holdfast-mail-queue.timer"
COMMAND_TIMEOUT_S, RUN_TIMEOUT_S = 75.0, 1800.0
LOG_MAX_BYTES = 8192
# More held mails than this with one subject are a mass mailing.
MAX_SINGLE_MAILS = 10
_STATES = {"held": MailState.HELD, "quarantine": MailState.QUARANTINED}
# Exim's options for acting on messages. They are combined with -qGNAME, which selects the queue NAME.
DELIVER, MOVE_TO_QUEUE, PRINT, REMOVE, THAW = "-M", "-MG", "-Mvc", "-Mrm", "-Mt"
# Matches a failure in a message's log, and captures the error from the mail service or the system.
_FAILURE = re.compile(r" R=\w+ .*?: (?!retry time not reached)(.*)")
_SMTP_ERROR_PREFIX = re.compile("SMTP error from remote mail server after (pipelined )?")


class SpoolEntry(NamedTuple):
    """A message in the spool.

    ``header`` is its file ``QUEUE/input/ID-H``, and ``accepted_s`` is the Unix time at which Exim accepted it.
    """

    header: Path
    accepted_s: float
    state: MailState

    @property
    def id(self) -> str:
        """Exim's message ID."""
        return self.header.name.removesuffix("-H")

    @property
    def queue(self) -> str:
        """The name of the message's queue."""
        return self.header.parts[-3]

    @property
    def application(self) -> str:
        """The application that sent the message."""
        return self.queue.partition(".")[2]


def list_entries() -> list[SpoolEntry]:
    """Return all messages, the oldest first."""
    entries = []
    for header in SPOOL.glob("*.*/input/*-H"):
        # The message may be delivered, and removed, at any moment.
        with suppress(FileNotFoundError):
            entries.append(SpoolEntry(header, _body_file(header).stat().st_mtime, _read_state(header)))
    return sorted(entries, key=lambda entry: entry.accepted_s)


def _body_file(header: Path) -> Path:
    return header.with_name(f"{header.name[:-1]}D")


def _read_state(header: Path) -> MailState:
    purpose = header.parts[-3].partition(".")[0]
    if purpose != "send":
        return _STATES.get(purpose, MailState.CAUGHT)
    # Exim freezes a message that the mail service has refused, and notes that in the envelope.
    envelope = header.read_bytes().partition(b"\n\n")[0]
    return MailState.REFUSED if b"\n-frozen " in envelope else MailState.WAITING


def read_failure_reason(entry: SpoolEntry) -> str:
    """Return why the last delivery attempt failed, or "" if none has."""
    try:
        log = (SPOOL / entry.queue / "msglog" / entry.id).read_text(errors="replace")
    except FileNotFoundError:
        return ""
    failures = [match[1] for line in log.splitlines() if (match := _FAILURE.search(line))]
    return _SMTP_ERROR_PREFIX.sub("", failures[-1])[:300] if failures else ""


def describe_entry(entry: SpoolEntry) -> QueuedMail:
    """Return the summary of a message for the operator. Raises FileNotFoundError if it has left the queue."""
    # Only a line feed ends a line. A sender can put carriage returns into the envelope, to hide recipients.
    envelope, _, headers = entry.header.read_bytes().decode(errors="replace").partition("\n\n")
    # The envelope ends with the number of recipients, and a line for each.
    recipients = re.split(r"\n\d+\n", envelope)[-1].split("\n")
    subject_match = re.search(r"^\d{3,}  Subject:(.*(?:\n[ \t].*)*)", headers, re.MULTILINE | re.IGNORECASE)
    subject = " ".join(subject_match[1].split()) if subject_match else ""
    with suppress(MessageError, LookupError, ValueError):
        subject = str(make_header(decode_header(subject)))
    addresses = tuple(line.partition(" ")[0] for line in recipients)
    failure = read_failure_reason(entry)
    return QueuedMail(entry.id, entry.application, entry.state, entry.accepted_s, addresses, subject[:200], failure)


def describe_entries(entries: Iterable[SpoolEntry]) -> Iterator[QueuedMail]:
    """Yield the summaries of the messages that are still in their queue."""
    for entry in entries:
        with suppress(FileNotFoundError):
            yield describe_entry(entry)


def run_exim_on(options: tuple[str, ...], entries: Iterable[SpoolEntry]) -> None:
    """Run Exim with ``options`` on messages. Exim skips those that are being delivered or have left the queue."""
    for queue, ids in group_by_key((entry.queue, entry.id) for entry in entries).items():
        commands.run((EXIM, f"-qG{queue}", *options, *ids), COMMAND_TIMEOUT_S)


def move_to(purpose: str, entries: Iterable[SpoolEntry]) -> None:
    """Move messages to another queue of their application."""
    for application, own_entries in group_by_key((entry.application, entry) for entry in entries).items():
        run_exim_on((MOVE_TO_QUEUE, f"{purpose}.{application}"), own_entries)


def retry(entries: list[SpoolEntry]) -> None:
    """Make the next queue run try to deliver the messages, even those that were refused, held or tried recently."""
    run_exim_on((THAW,), (entry for entry in entries if entry.state in (MailState.REFUSED, MailState.QUARANTINED)))
    move_to("send", (entry for entry in entries if entry.state.is_held_back))
    # Exim keeps the time of each next delivery attempt in these files. Without them, it tries at once.
    for hints_file in SPOOL.glob("db/retry*"):
        files.discard(hints_file)


def drop(entries: list[SpoolEntry]) -> None:
    """Delete messages. Raises HostError if any remains."""
    run_exim_on((REMOVE,), entries)
    if remaining_ids := [entry.id for entry in entries if entry.header.exists()]:
        raise HostError(f"not deleted, because delivery is in progress: {', '.join(remaining_ids[:3])}")


def shorten_logs() -> None:
    """Keep only the end of each message's log. Logs have no quota, and grow with every delivery attempt."""
    for log in SPOOL.glob("*.*/msglog/*"):
        with suppress(OSError):
            if log.stat().st_size > LOG_MAX_BYTES:
                # Edit the file in place, because Exim may be appending to it, or may remove it.
                with log.open("r+b") as file:
                    tail = file.read()[-LOG_MAX_BYTES // 2 :]
                    file.seek(0)
                    file.write(tail)
                    file.truncate(len(tail))


def quarantine(entries: list[SpoolEntry]) -> None:
    """Move messages to their application's quarantine. Those for which it has no room stay where they are."""
    for application, own_entries in group_by_key((entry.application, entry) for entry in entries).items():
        sizes = list(map(_size_bytes, SPOOL.glob(f"quarantine.{application}/input/*-H")))
        free_count, free_bytes = MAX_MAILS - len(sizes), MAX_MIB * 2**20 - sum(sizes)
        fitting = []
        for entry in own_entries[: max(free_count, 0)]:
            free_bytes -= _size_bytes(entry.header)
            if free_bytes >= 0:
                fitting.append(entry)
        move_to("quarantine", fitting)


def _size_bytes(header: Path) -> int:
    try:
        return header.stat().st_size + _body_file(header).stat().st_size
    except FileNotFoundError:
        return 0


def in_sending_order(mails: list[QueuedMail]) -> list[QueuedMail]:
    """Return held mails oldest first, but mass mailings last: a password reset must not wait for a newsletter."""
    subject_counts = Counter(mail.subject for mail in mails)
    return sorted(mails, key=lambda mail: (subject_counts[mail.subject] > MAX_SINGLE_MAILS, mail.accepted_s))


def release_held(application: str, entries: list[SpoolEntry], per_hour: int) -> None:
    """Pass as much of an application's held mail on to delivery as its allowance permits."""
    entries_by_id, mails = {entry.id: entry for entry in entries}, list(describe_entries(entries))
    # No hour has room for these.
    quarantine([entries_by_id[mail.id] for mail in mails if len(mail.to) > per_hour])
    candidates = in_sending_order([mail for mail in mails if len(mail.to) <= per_hour])
    released = []
    with hold_lock(lock_file(application), COMMAND_TIMEOUT_S):
        allowance = read_allowance(application, per_hour)
        for mail in candidates:
            if len(mail.to) > allowance.for_held:
                break
            allowance = allowance.after_held(len(mail.to))
            released.append(entries_by_id[mail.id])
        write_allowance(application, allowance)
    move_to("send", released)


def run_queues() -> None:
    """Release held mail, try to deliver waiting mail, and set expired mail aside. Raises HostError."""
    shorten_logs()
    held = group_by_key((entry.application, entry) for entry in list_entries() if entry.state is MailState.HELD)
    for application, per_hour in read_limits().items():
        # A hacked application may keep its own lock busy, and must not stop the mail of others with that.
        with suppress(LockBusyError):
            if application in held:
                release_held(application, held[application], per_hour)
    entries = list_entries()
    for queue in sorted({entry.queue for entry in entries if entry.state is MailState.WAITING}):
        commands.run((EXIM, f"-qG{queue}"), RUN_TIMEOUT_S).stdout_or_raise()
    # After a clock jump or weeks without power, all mail looks expired. So expired mail is set aside only now, after
    # it has had one more delivery attempt.
    cutoff_s = time.time() - QUEUE_RETENTION_DAYS * 86400
    expired = [entry for entry in entries if entry.accepted_s < cutoff_s and entry.state is not MailState.QUARANTINED]
    run_exim_on((REMOVE,), (entry for entry in expired if entry.state is MailState.CAUGHT))
    quarantine([entry for entry in expired if entry.state is not MailState.CAUGHT])


def summarize_queues() -> Iterator[dict[str, object]]:
    """Yield the number of messages for each application and state, except for caught mail."""
    groups = group_by_key(((entry.application, entry.state), entry) for entry in list_entries())
    for (application, state), group in sorted(groups.items()):
        if state is not MailState.CAUGHT:
            oldest = {"age_s": int(time.time() - group[0].accepted_s), "reason": read_failure_reason(group[0])}
            yield {"application": application, "state": state, "count": len(group), **oldest}


def check_relay() -> str:
    """Connect to the relay. Returns an error message, or "" if it answers."""
    try:
        smtplib.SMTP(*RELAY_ADDRESS, local_hostname="localhost").quit()
    except OSError as error:
        return f"the relay does not answer ({error})"
    return ""


def submit_test(address: str) -> str:
    """Submit a test mail to the relay as an application would, and return its ID. Raises OSError, HostError."""
    host = socket.gethostname()
    text = (
        f"To: {address}\nSubject: Test from {host}\n\nholdfast mail test sent this. Outgoing mail works on {host}.\n"
    )
    with smtplib.SMTP(*RELAY_ADDRESS, local_hostname="localhost", timeout=COMMAND_TIMEOUT_S) as relay:
        relay.ehlo()
        for code, reply in (relay.mail(""), relay.rcpt(address)):
            if code != 250:
                raise HostError(f"the relay refuses the test mail: {reply.decode()}")
        _, reply = relay.data(text)
        return reply.decode().rpartition("id=")[2]


def deliver_test(message_id: str) -> None:
    """Deliver the test mail now.

    If the mail service does not accept it, delete it and raise HostError with the reason.
    """
    entry = SpoolEntry(SPOOL / f"send.{HOST_ITSELF}" / "input" / f"{message_id}-H", 0.0, MailState.WAITING)
    run_exim_on((DELIVER,), [entry])
    # The queue runner may have started on the message first, and still be delivering it.
    for _ in polls(10.0, 0.2):
        if not entry.header.exists():
            return
        if failure := read_failure_reason(entry):
            break
    run_exim_on((REMOVE,), [entry])
    raise HostError(failure or "the mail service does not answer")


def show(entries: list[SpoolEntry]) -> None:
    """Print messages as their application wrote them."""
    for entry in entries:
        commands.run((EXIM, f"-qG{entry.queue}", PRINT, entry.id), COMMAND_TIMEOUT_S, stdout=None).stdout_or_raise()


def main(verb: str, *args: str) -> None:
    """Carry out one command. Raises HostError, OSError."""
    # Do the steps that need root first.
    message_id = submit_test(*args) if verb == "test" else ""
    is_runner_active = verb == "status" and commands.systemctl("is-active", TIMER).ok
    commands.become_user(USER)
    if verb == "test":
        deliver_test(message_id)
    elif verb == "status":
        print(json.dumps({"silent": check_relay(), "runner": is_runner_active, "queued": list(summarize_queues())}))
    elif verb == "run":
        run_queues()
    elif verb == "list":
        for mail in describe_entries(list_entries()):
            print(records.to_json(mail))
    else:
        ids = set(sys.stdin.read().split())
        action = {"show": show, "retry": retry, "drop": drop}[verb]
        action([entry for entry in list_entries() if entry.id in ids])


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except (HostError, OSError) as error:
        sys.exit(str(error))
