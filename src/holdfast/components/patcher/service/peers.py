# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""What hosts ask each other: one word over TLS, answered by JSON. No question makes a host change itself."""

import json
import socket
import ssl
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path
from typing import Any

from holdfast.host.dcs import DcsError
from holdfast.host.peers import credentials
from holdfast.host.probing import readings
from holdfast.model.probes import Reading, State
from holdfast.model.updates import Phase, Turn

from . import lock
from .gate import Seen, View
from .host import CLAIM, SETTINGS, Data, Facts, Failed, load

TLS = SETTINGS / "patch"
OPERATORS_LOCK = Path("/run/holdfast-apply.lock")
CONNECT_S, ANSWER_S, ANSWER_BYTES = 10.0, 60.0, 2**20


def view(facts: Facts) -> View:
    """Ask all hosts how they are."""
    with ThreadPoolExecutor(len(facts.addresses)) as pool:
        asked = {host: pool.submit(ask, facts, host, "health") for host in facts.addresses}
    answers = {host: each.result() for host, each in asked.items() if not each.exception()}
    others = {host: each for host, each in answers.items() if host != facts.host}
    return View(
        host=facts.host,
        members=[Seen(**member | {"host": host}) for host, each in answers.items() for member in each["members"]],
        silent=[str(each.exception()) for each in asked.values() if each.exception()],
        patching=[host for host, each in others.items() if each["patching"]],
        failed=[host for host, each in others.items() if each["failed"]],
        locked=[host for host, each in answers.items() if each["locked"]],
        rejected=frozenset(version for each in answers.values() for version in each["rejected"]),
    )


def ask_dcs(facts: Facts, question: str) -> Data:
    """Return the answer of the first host of the dcs that has one. Raises Failed."""
    reasons = []
    for host in sorted(facts.dcs, key=lambda each: each != facts.host):
        try:
            return ask(facts, host, question)
        except Failed as error:
            reasons.append(str(error))
    raise Failed("; ".join(reasons))


def ask(facts: Facts, host: str, question: str) -> Data:
    """Return the answer of a host. Raises Failed."""
    try:
        found = _answer(facts, host, question) if host == facts.host else _call(facts, host, question)
    except (OSError, ValueError) as error:
        raise Failed(f"{host} does not answer: {error}") from error
    if "error" in found:
        raise Failed(f"{host}: {found['error']}")
    return found


def _call(facts: Facts, host: str, question: str) -> Data:
    address = facts.addresses[host]
    with (
        socket.create_connection((address, facts.port), CONNECT_S) as plain,
        credentials(str(TLS)).wrap_socket(plain, server_hostname=address) as line,
        line.makefile("rb") as answer,
    ):
        line.settimeout(ANSWER_S)
        line.sendall(question.encode())
        return dict(json.loads(answer.readline(ANSWER_BYTES)))


def serve(facts: Facts) -> None:
    """Answer the connection on standard input, if a host of the cluster has made it."""
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=TLS / "ca.crt")
    context.load_cert_chain(TLS / "host.crt", TLS / "host.key")
    context.verify_mode = ssl.CERT_REQUIRED
    plain = socket.socket(fileno=0)
    plain.settimeout(CONNECT_S)
    # Audits and diagnoses try the port and hang up.
    with suppress(OSError), context.wrap_socket(plain, server_side=True) as line:
        certificate: Any = line.getpeercert()
        for host, address in facts.addresses.items():
            if ("IP Address", address) in certificate["subjectAltName"]:
                found = _answer(facts, host, line.recv(64).decode(errors="replace"))
                line.sendall(json.dumps(found).encode() + b"\n")


def _answer(facts: Facts, asker: str, question: str) -> Data:
    try:
        match question:
            case "progress":
                return _progress()
            case "health":
                return {"members": [asdict(each) for each in _members(facts)]} | _progress()
            case "lock" if facts.host in facts.dcs:
                return {"holder": lock.take(facts, asker)}
            case "unlock" if facts.host in facts.dcs:
                lock.release(facts, asker)
                return {}
    except DcsError as error:
        return {"error": str(error)}
    return {"error": "it does not know this question; does holdfast plan show changes?"}


def _progress() -> Data:
    turn = Turn.of(load("turn"))
    return {
        "patching": CLAIM.exists() or turn.phase not in (Phase.DONE, Phase.FAILED),
        "failed": turn.phase is Phase.FAILED,
        "locked": OPERATORS_LOCK.exists() and bool(OPERATORS_LOCK.read_text()),
        "rejected": [each.pinned for each in turn.updates if turn.back],
    }


def _members(facts: Facts) -> list[Seen]:
    found = readings(json.loads(Path(facts.probes).read_text()))
    return [
        Seen(
            component=member.name,
            host=facts.host,
            vital=member.vital,
            state=reading.state,
            reason=reading.reason,
            leads=reading.role in member.roles,
            standby=reading.role in member.standby_roles,
            lasting=reading.lasting,
            busy=reading.busy,
        )
        for member in facts.members
        for reading in [found.get(member.name, Reading(State.OK))]
    ]
