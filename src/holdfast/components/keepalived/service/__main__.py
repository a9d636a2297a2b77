"""vip_watch SETTINGS: does for keepalived what it would start processes for; they speak by files and a pipe.

To start one it must copy itself, and that waits for everybody who maps the same libraries at that moment. On a host
full of work its adverts were 0.6 s late by that, and another host took the address, too.

It runs with real-time priority, so it imports nothing of `holdfast.host`: each start would stall the host.
"""

import json
import os
import socket
import sys
import threading
import time
from collections.abc import Callable
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

from .gateway import Gateway, Pings, Routed, Uplink
from .peers import Lines, Peers, hears_adverts, keep_asking

# A killed server is back within half a second: two silent checks in a row mean more than that.
EDGE_EVERY_S, EDGE_FALL, EDGE_RISE = 0.5, 2, 4
EDGE_TIMEOUT_S = 1.0
# keepalived's words; it tells other news, too.
HOLDER, OTHER_STATES = "MASTER", ("BACKUP", "FAULT", "STOP", "DELETED")
ROUTES = Path("/proc/net/fib_trie")


class Settings(NamedTuple):
    """``port``, ``name``, ``path``: of the request that checks the edge. ``hosts``: all edge hosts' addresses.

    ``apart``: visitors may come in by another interface than the other hosts. ``moved_within_s``: how long a move
    takes where a provider makes it, else 0.
    """

    folder: str
    vip: str
    port: int
    name: str
    path: str
    host: str
    hosts: dict[str, str]
    memory_s: float
    peer_port: int
    router: int
    apart: bool = False
    moved_within_s: float = 0.0


class Streak:
    """Well until ``fall`` failures in a row, then ill until ``rise`` successes in a row."""

    def __init__(self, fall: int, rise: int) -> None:
        self.well = True
        self._needed = {True: fall, False: rise}
        self._against = 0

    def take(self, success: bool) -> bool:
        """Take one result in; return whether the verdict has changed."""
        self._against = 0 if success == self.well else self._against + 1
        if self._against < self._needed[self.well]:
            return False
        self.well, self._against = success, 0
        return True


def edge_answers(port: int, name: str, path: str, address: str = "127.0.0.1") -> bool:
    """Return whether the edge of this host answers a real request: one that hangs has an open port, too.

    Without TLS, as the same workers answer both ports, and it takes a third of the processor time. The port is the
    one on this host whoever holds the floating address.
    """
    try:
        with socket.create_connection((address, port), EDGE_TIMEOUT_S) as line:
            line.sendall(f"GET {path} HTTP/1.0\r\nHost: {name}\r\n\r\n".encode())
            return line.recv(4096).partition(b"\r")[0].split()[1:2] == [b"200"]
    except OSError:
        return False


def is_here(address: str, routes: Path = ROUTES) -> bool:
    """Return whether an address belongs to this host. (To bind to it is allowed on every host.)"""
    lines = routes.read_text().splitlines()
    return any(line.split()[-1:] == [address] and "host LOCAL" in after for line, after in pairwise(lines))


def holds(line: str) -> bool | None:
    """Read keepalived's word about itself: whether this host is the holder now, None for other news."""
    kind, _, state, *_ = [*line.split(), "", "", ""]
    return state == HOLDER if kind == "INSTANCE" and state in (HOLDER, *OTHER_STATES) else None


def write(path: Path, value: bool) -> None:
    """Write what keepalived tracks; it looks when the file is closed."""
    path.write_text(f"{int(value)}\n")


def say(text: str) -> None:
    """Write a sentence into the journal."""
    sys.stdout.write(f"{text}\n")
    sys.stdout.flush()


def keep(check: Callable[[], bool], streak: Streak, every_s: float, report: Callable[[bool], None]) -> None:
    """Check for ever, and tell the verdict at first and whenever it changes."""
    report(streak.well)
    while True:
        begun_s = time.monotonic()
        if streak.take(check()):
            report(streak.well)
        time.sleep(max(0.0, begun_s + every_s - time.monotonic()))


class Holding:
    """Whether this host holds the address, and since when: by keepalived's word, and by the kernel's.

    ``was_standby``: keepalived's last word before this program began. An address that is here then is not its work.
    """

    def __init__(self, address: str, was_standby: bool = False) -> None:
        self._address = address
        self._since_s = time.monotonic() if is_here(address) and not was_standby else None

    def take(self, held: bool) -> None:
        """Take in keepalived's word, which comes with every change."""
        self._since_s = time.monotonic() if held else None

    def held_s(self) -> float | None:
        """Return for how long the address has been here; None when it is not (a killed keepalived leaves no word)."""
        return None if self._since_s is None or not is_here(self._address) else time.monotonic() - self._since_s


def listen(pipe: Path, holder: Path, holding: Holding) -> None:
    """Write down whether this host holds the address, then whenever that changes, in the order of events."""
    # For reading and writing: then it has no end when keepalived restarts.
    with os.fdopen(os.open(pipe, os.O_RDWR)) as lines:
        write(holder, holding.held_s() is not None)
        for line in lines:
            if (held := holds(line)) is not None:
                holding.take(held)
                write(holder, held)


def verdicts(path: Path, well: str, ill: str) -> Callable[[bool], None]:
    """Return what writes a verdict for keepalived, 1 for ill, and says it when it is news."""
    seen: list[bool] = []

    def report(verdict: bool) -> None:
        write(path, not verdict)
        if seen or not verdict:
            say(well if verdict else ill)
        seen.append(verdict)

    return report


def yields(folder: Path, why: str) -> None:
    """Write for keepalived whether this host keeps its hands off the address, and for people why."""
    (folder / "why").write_text(f"{why}\n" if why else "")
    write(folder / "yields", bool(why))
    say(f"hands off the address: {why}" if why else "this host may hold the address again")


def vital_thread(work: Callable[[], None]) -> None:
    """Run work in a thread; if it ends, all ends, and systemd starts over."""

    def run() -> None:
        try:
            work()
        finally:
            os._exit(1)

    threading.Thread(target=run, daemon=True).start()


def witness(settings: Settings) -> Gateway:
    """Return the witness that fits the network."""
    own, uplink = settings.hosts[settings.host], Uplink(time.monotonic()) if settings.apart else None
    if settings.moved_within_s:
        return Routed(own, settings.vip, settings.moved_within_s, uplink, partial(is_here, settings.vip))
    return Gateway(own, settings.vip, settings.memory_s, uplink)


def main(settings: Settings) -> None:
    """Check the edge, ask the other edge hosts, and note who holds, for ever."""
    folder, port = Path(settings.folder), settings.port
    report = verdicts(
        folder / "front",
        "the edge of this host answers again",
        f"the edge of this host does not answer: {EDGE_FALL} requests in a row",
    )
    check = partial(edge_answers, port, settings.name, settings.path)
    vital_thread(lambda: keep(check, Streak(EDGE_FALL, EDGE_RISE), EDGE_EVERY_S, report))
    holder = folder / "holder"
    holding = Holding(settings.vip, bool(settings.moved_within_s) and holder.exists() and holder.read_text() == "0\n")
    own, hosts = settings.host, settings.hosts
    if len(hosts) > 1:
        memory_s, others = settings.memory_s, [each for each in hosts if each != own]
        gateway = witness(settings)
        peers = Peers(own, others, holding.held_s, memory_s, gateway)
        lines = Lines(peers, hosts, settings.peer_port, settings.router, hears_adverts(), Pings(gateway))
        vital_thread(lambda: keep_asking(lines, partial(yields, folder), partial(write, folder / "alone")))
    listen(folder / "news", holder, holding)


if __name__ == "__main__":
    main(Settings(**json.loads(Path(sys.argv[1]).read_text())))
