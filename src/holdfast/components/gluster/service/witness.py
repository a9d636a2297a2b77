"""Answer a server whose brick is about to start: list the changes here, and mark the entries that it lacks.

This works directly on the disk, not through the engine: after a power cut of all servers, no brick is served yet.
"""

import os
import socket
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from holdfast.host import files, peers

from .entries import Entry, locate, read_entry, skip_if_gone, walk
from .facts import brick_names, facts
from .healing import PendingCounters, mark_of, pending_heals
from .receiving import LoadAnnouncement, receive
from .volume import has_brick, is_serving

PORT, TLS = 24011, "/etc/glusterfs/tls"
CONNECT_TIMEOUT_S, SILENCE_TIMEOUT_S = 10.0, 120.0
# A directory travels as one line, with all its names.
MAX_LINE_BYTES = 2**29
ENTRIES_PER_HEARTBEAT = 1000


@dataclass(frozen=True, slots=True)
class WitnessRequest:
    """A request to a witness. ``since``: list the entries changed from this Unix time on.

    ``lacks``: the marks to set for ``host``, by gfid. ``load``: begin a bulk load instead.
    """

    host: str
    since: float | None = None
    lacks: Mapping[str, PendingCounters] = field(default_factory=dict)
    load: LoadAnnouncement | None = None


@dataclass(frozen=True, slots=True)
class Witness:
    """The last line of an answer. ``brick``, ``asker``: the engine's names for both bricks; "" if one is missing."""

    brick: str
    asker: str
    is_serving: bool = False
    pending_heals: int = 0


@dataclass(frozen=True, slots=True)
class AnswerLine:
    """One line of an answer. An empty line is a heartbeat while the witness is working."""

    entry: Entry | None = None
    witness: Witness | None = None


def ask_witness(host: str, request: WitnessRequest, on_entry: Callable[[Entry], None] = lambda _: None) -> Witness:
    """Send a request to another server, and pass on each entry of its answer. Raises one of `peers.TROUBLE`."""
    with peers.dial((host, PORT), host, peers.client_tls_context(TLS), CONNECT_TIMEOUT_S) as link:
        peers.send(link, request)
        lines = peers.receive(AnswerLine, link, SILENCE_TIMEOUT_S, MAX_LINE_BYTES)
        while not (line := next(lines)).witness:
            if line.entry:
                on_entry(line.entry)
        return line.witness


def serve() -> None:
    """Answer the connection at standard input. Raises OSError without certificates."""
    peers.TlsServer(TLS, _answer, SILENCE_TIMEOUT_S).serve_connection(socket.socket(fileno=0))


def _answer(link: socket.socket) -> None:
    request = next(peers.receive(WitnessRequest, link, SILENCE_TIMEOUT_S, MAX_LINE_BYTES))
    if request.load:
        receive(link, request.load)
        return
    brick, names = Path(facts().copy).resolve(), brick_names()
    if not has_brick() or not {request.host, facts().own} <= names.keys():
        peers.send(link, AnswerLine(witness=Witness("", "")))
        return
    witness = Witness(names[facts().own], names[request.host], is_serving(), pending_heals(brick))
    if request.since is not None:
        for count, (path, changed_at) in enumerate(walk(brick)):
            if changed_at >= request.since:
                with skip_if_gone():
                    peers.send(link, AnswerLine(read_entry(brick, Path(path))))
            elif count % ENTRIES_PER_HEARTBEAT == 0:
                peers.send(link, AnswerLine())
    # Twice: the brick process may just have read a mark, and write its old counters back.
    for _ in range(2 if request.lacks else 0):
        for gfid, lacking in request.lacks.items():
            with skip_if_gone():
                _add_mark(locate(brick, gfid), witness.asker, lacking)
            peers.send(link, AnswerLine())
        files.flush(brick)
    peers.send(link, AnswerLine(witness=witness))


def _add_mark(path: Path, asker: str, lacking: PendingCounters) -> None:
    # An application may replace a directory with a link at any time.
    with files.opened(path.parent) as folder:
        target, counters = f"/proc/self/fd/{folder}/{path.name}", PendingCounters()
        with skip_if_gone():
            counters = PendingCounters.unpack(os.getxattr(target, mark_of(asker), follow_symlinks=False))
        if (merged := counters.merge(lacking)) != counters:
            os.setxattr(target, mark_of(asker), merged.pack(), follow_symlinks=False)
