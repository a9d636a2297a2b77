"""Exim's queues, one for each application and purpose: ``send.shop``, ``held.shop``, ``catch.shop``.

The commands are those of `MailTerms`, ``status`` for the probe, and ``run`` for the timer. Each gives up root before
it reads the spool.
"""

import json
import re
import smtplib
import socket
import sys
import time
from collections.abc import Iterable, Iterator
from contextlib import suppress
from email.errors import MessageError
from email.header import decode_header, make_header
from pathlib import Path
from typing import NamedTuple

from holdfast.host import commands, files, records
from holdfast.host.errors import Failed
from holdfast.host.waiting import polls
from holdfast.model.mail_queue import HOST_ITSELF, KEPT_DAYS, MailState, QueuedMail

USER, EXIM, SPOOL = "Debian-exim", "/usr/sbin/exim4", Path("/var/spool/exim4")
RELAY, TIMER = ("127.0.0.1", 25), "holdfast-mail-queue.timer"
TEST_TIMEOUT_S, RUN_TIMEOUT_S = 75.0, 1800.0
LOG_MAX_BYTES = 8192
# A line of a message's log, up to the words of the service or the system.
_FAILURE = re.compile(r" R=\w+ .*?: (?!retry time not reached)(.*)")
_DIALOGUE = re.compile("SMTP error from remote mail server after (pipelined )?")


class Entry(NamedTuple):
    """A message in the spool; ``header`` is its file ``QUEUE/input/ID-H``."""

    header: Path
    accepted_s: float
    state: MailState

    @property
    def id(self) -> str:
        """Exim's name for it."""
        return self.header.name.removesuffix("-H")

    @property
    def queue(self) -> str:
        """The name of its queue."""
        return self.header.parts[-3]

    @property
    def application(self) -> str:
        """Who sent it."""
        return self.queue.partition(".")[2]


def entries() -> list[Entry]:
    """Return all messages, the oldest first."""
    found = []
    for header in SPOOL.glob("*.*/input/*-H"):
        # It may be delivered at any moment.
        with suppress(FileNotFoundError):
            found.append(Entry(header, _body(header).stat().st_mtime, _state(header)))
    return sorted(found, key=lambda each: each.accepted_s)


def _body(header: Path) -> Path:
    return header.with_name(f"{header.name[:-1]}D")


def _state(header: Path) -> MailState:
    purpose = header.parts[-3].partition(".")[0]
    if purpose != "send":
        return MailState.HELD if purpose == "held" else MailState.CAUGHT
    return MailState.REFUSED if b"\n-frozen " in header.read_bytes().partition(b"\n\n")[0] else MailState.WAITING


def reason(entry: Entry) -> str:
    """Return why the last attempt failed; "" if there was none."""
    try:
        log = (SPOOL / entry.queue / "msglog" / entry.id).read_text(errors="replace")
    except FileNotFoundError:
        return ""
    found = [match[1] for line in log.splitlines() if (match := _FAILURE.search(line))]
    return _DIALOGUE.sub("", found[-1])[:300] if found else ""


def described(entry: Entry) -> QueuedMail:
    """Return what an operator sees of a message. Raises FileNotFoundError when it has left."""
    envelope, _, headers = entry.header.read_text(errors="replace").partition("\n\n")
    # The envelope ends with the number of recipients, and a line for each.
    recipients = re.split(r"\n\d+\n", envelope)[-1].splitlines()
    found = re.search(r"^\d{3,}  Subject:(.*(?:\n[ \t].*)*)", headers, re.MULTILINE | re.IGNORECASE)
    subject = " ".join(found[1].split()) if found else ""
    with suppress(MessageError, LookupError, ValueError):
        subject = str(make_header(decode_header(subject)))
    to = tuple(line.partition(" ")[0] for line in recipients)
    return QueuedMail(entry.id, entry.application, entry.state, entry.accepted_s, to, subject[:200], reason(entry))


def act(option: tuple[str, ...], chosen: Iterable[Entry]) -> None:
    """Have Exim do something to messages. It passes over one that is being delivered, or has left."""
    by_queue: dict[str, list[str]] = {}
    for each in chosen:
        by_queue.setdefault(each.queue, []).append(each.id)
    for queue, ids in by_queue.items():
        commands.run((EXIM, f"-qG{queue}", *option, *ids), TEST_TIMEOUT_S)


def retry(chosen: list[Entry]) -> None:
    """Have the next queue run try messages, whatever came of earlier attempts."""
    act(("-Mt",), (each for each in chosen if each.state is MailState.REFUSED))
    held = [each for each in chosen if each.state is MailState.HELD]
    for application in {each.application for each in held}:
        act(("-MG", f"send.{application}"), (each for each in held if each.application == application))
    for hints in SPOOL.glob("db/retry*"):
        files.discard(hints)


def drop(chosen: list[Entry]) -> None:
    """Delete messages. Raises Failed if one stays."""
    act(("-Mrm",), chosen)
    if left := [each.id for each in chosen if each.header.exists()]:
        raise Failed(f"being delivered just now, so not deleted: {', '.join(left[:3])}")


def shorten_logs() -> None:
    """Keep the end of each message's log. Every attempt adds a line for each recipient, which no limit counts."""
    for log in SPOOL.glob("*.*/msglog/*"):
        with suppress(OSError):
            if log.stat().st_size > LOG_MAX_BYTES:
                # In place: Exim may be appending to it, or remove it.
                with log.open("r+b") as file:
                    end = file.read()[-LOG_MAX_BYTES // 2 :]
                    file.seek(0)
                    file.truncate(file.write(end))


def run() -> None:
    """Try what waits, and delete what is too old. Raises Failed if Exim cannot start."""
    shorten_logs()
    found = entries()
    for queue in sorted({each.queue for each in found if each.state is MailState.WAITING}):
        commands.run((EXIM, f"-qG{queue}"), RUN_TIMEOUT_S).checked()
    # Last: after weeks without power, or a jump of the clock, all mail looks old.
    act(("-Mrm",), (each for each in found if time.time() - each.accepted_s > KEPT_DAYS * 86400))


def queued() -> Iterator[dict[str, object]]:
    """Yield how much mail each application has in each state, but for caught mail."""
    groups: dict[tuple[str, MailState], list[Entry]] = {}
    for each in entries():
        groups.setdefault((each.application, each.state), []).append(each)
    for (application, state), own in sorted(groups.items()):
        if state is not MailState.CAUGHT:
            oldest = {"age_s": int(time.time() - own[0].accepted_s), "reason": reason(own[0])}
            yield {"application": application, "state": state, "count": len(own), **oldest}


def silence() -> str:
    """Return why the relay does not greet; "" if it does."""
    try:
        smtplib.SMTP(*RELAY, local_hostname="localhost").quit()
    except OSError as error:
        return f"the relay does not answer ({error})"
    return ""


def submit_test(address: str) -> str:
    """Hand a mail to the relay as an application would; return its ID. Raises OSError, Failed."""
    host = socket.gethostname()
    text = f"To: {address}\nSubject: Test from {host}\n\nholdfast mail test sent this. Mail gets out of {host}.\n"
    with smtplib.SMTP(*RELAY, local_hostname="localhost", timeout=TEST_TIMEOUT_S) as relay:
        relay.ehlo()
        for code, words in (relay.mail(""), relay.rcpt(address)):
            if code != 250:
                raise Failed(f"the relay refuses it: {words.decode()}")
        return relay.data(text)[1].decode().rpartition("id=")[2]


def deliver_test(name: str) -> None:
    """Deliver a message now. Raises Failed with the reason if the service does not take it; it is deleted then."""
    entry = Entry(SPOOL / f"send.{HOST_ITSELF}" / "input" / f"{name}-H", 0.0, MailState.WAITING)
    act(("-M",), [entry])
    # The queue runner may have been quicker, and still be at it.
    for _ in polls(10.0, 0.2):
        if not entry.header.exists():
            return
        if why := reason(entry):
            break
    act(("-Mrm",), [entry])
    raise Failed(why or "the mail service does not answer")


def show(chosen: list[Entry]) -> None:
    """Print messages as their application wrote them."""
    for each in chosen:
        commands.run((EXIM, f"-qG{each.queue}", "-Mvc", each.id), TEST_TIMEOUT_S, stdout=None).checked()


def main(verb: str, *words: str) -> None:
    """Carry out one command. Raises Failed, OSError."""
    # What needs root comes first.
    name = submit_test(*words) if verb == "test" else ""
    runner = verb == "status" and commands.systemctl("is-active", TIMER).ok
    commands.become(USER)
    if verb == "test":
        deliver_test(name)
    elif verb == "status":
        sys.stdout.write(json.dumps({"silent": silence(), "runner": runner, "queued": list(queued())}) + "\n")
    elif verb == "run":
        run()
    elif verb == "list":
        for each in entries():
            with suppress(FileNotFoundError):
                sys.stdout.write(records.text(described(each)) + "\n")
    else:
        ids = set(sys.stdin.read().split())
        {"show": show, "retry": retry, "drop": drop}[verb]([each for each in entries() if each.id in ids])


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except (Failed, OSError) as error:
        sys.exit(str(error))
