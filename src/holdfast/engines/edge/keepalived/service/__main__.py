"""holdfast-node keepalived SETTINGS: the service vip-watch, which runs the health checks for keepalived.

It writes the results to files that keepalived tracks, and reads keepalived's state changes from a pipe.

keepalived could run the checks itself, but it would fork for each one. A fork can block on kernel locks that other
processes hold while they map the same libraries. On a busy host this delayed the VRRP advertisements by 0.6 s, and a
second host took the floating address.

This program does not import `holdfast.host`. It runs with real-time priority, so a slow import would keep other
processes off the CPU at each start.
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

from .gateway import Gateway, Pings, RoutedGateway, Uplink
from .peers import Peers, PeerSockets, open_advert_socket, poll_peers_forever

# The edge counts as failed after `EDGE_FALL` failed checks in a row, and as healthy after `EDGE_RISE` good ones.
# A killed edge restarts within half a second, so two failed checks in a row indicate a longer failure.
EDGE_CHECK_INTERVAL_S, EDGE_FALL, EDGE_RISE = 0.5, 2, 4
EDGE_TIMEOUT_S = 1.0
# The files in the folder that this program shares with keepalived.
EDGE_FAILED_FILE = "front"  # 1 while this host's edge fails its check
YIELD_FILE, YIELD_REASON_FILE = "yields", "why"  # 1 while this host must not hold the address, and the reason
HOLDER_FILE = "holder"  # 1 while this host holds the address
ISOLATED_FILE = "alone"  # 1 while no other edge host answers
EVENT_PIPE = "news"  # keepalived writes its state changes here
# The names of the VRRP states, as keepalived writes them to its pipe.
HOLDER, OTHER_STATES = "MASTER", ("BACKUP", "FAULT", "STOP", "DELETED")
ROUTES = Path("/proc/net/fib_trie")


class VipWatchSettings(NamedTuple):
    """The settings of vip-watch. The field names are the keys of its settings file.

    - ``folder``: the folder of the files that it shares with keepalived.
    - ``vip``: the floating address.
    - ``port``, ``name``, ``path``: the port, Host header and URL path of the edge's health check.
    - ``host``: the name of this host.
    - ``hosts``: the addresses of all edge hosts, by name.
    - ``memory_s``: how long a silent peer still counts as an edge host.
    - ``peer_port``: the UDP port on which the edge hosts query each other.
    - ``router``: the VRRP router ID.
    - ``apart``: whether visitors may arrive on a different interface than the traffic between hosts.
    - ``moved_within_s``: how long the provider takes to move the address, or 0 without a provider.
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


class HealthStreak:
    """A health state that turns bad after ``fall`` failures in a row, and good after ``rise`` successes in a row."""

    def __init__(self, fall: int, rise: int) -> None:
        self.is_healthy = True
        self._fall, self._rise = fall, rise
        self._contrary_results = 0

    def record(self, success: bool) -> bool:
        """Record the result of a check; return whether the health state has changed."""
        self._contrary_results = 0 if success == self.is_healthy else self._contrary_results + 1
        results_needed = self._fall if self.is_healthy else self._rise
        if self._contrary_results < results_needed:
            return False
        self.is_healthy, self._contrary_results = success, 0
        return True


def is_edge_answering(port: int, name: str, path: str, address: str = "127.0.0.1") -> bool:
    """Return whether this host's edge answers an HTTP request; an open port proves nothing if the edge hangs.

    The check uses plain HTTP, which takes a third of the CPU time of HTTPS and is served by the same workers. The
    request goes to this host, regardless of which host holds the floating address.
    """
    try:
        with socket.create_connection((address, port), EDGE_TIMEOUT_S) as connection:
            connection.sendall(f"GET {path} HTTP/1.0\r\nHost: {name}\r\n\r\n".encode())
            status_line = connection.recv(4096).partition(b"\r")[0]
            return status_line.split()[1:2] == [b"200"]
    except OSError:
        return False


def is_local_address(address: str, routes: Path = ROUTES) -> bool:
    """Return whether an address is assigned to this host.

    Binding a socket to the floating address would prove nothing, because that succeeds on every edge host.
    """
    lines = routes.read_text().splitlines()
    return any(line.split()[-1:] == [address] and "host LOCAL" in next_line for line, next_line in pairwise(lines))


def parse_holder_event(line: str) -> bool | None:
    """Parse an event from keepalived's pipe: whether this host is now the holder, or None for other events."""
    # An event looks like this: INSTANCE "vip" MASTER 120
    match line.split():
        case ["INSTANCE", _, state, *_] if state in (HOLDER, *OTHER_STATES):
            return state == HOLDER
    return None


def write_flag(path: Path, value: bool) -> None:
    """Write 0 or 1 to a file that keepalived tracks; keepalived rereads the file when the writer closes it."""
    path.write_text(f"{int(value)}\n")


def log_message(text: str) -> None:
    """Write a line to the journal. A single write keeps the lines of different threads apart."""
    print(f"{text}\n", end="", flush=True)


def check_edge_forever(settings: VipWatchSettings) -> None:
    """Check this host's edge at regular intervals, and report every change of its health."""
    folder, streak = Path(settings.folder), HealthStreak(EDGE_FALL, EDGE_RISE)
    write_flag(folder / EDGE_FAILED_FILE, False)
    while True:
        started_s = time.monotonic()
        if streak.record(is_edge_answering(settings.port, settings.name, settings.path)):
            report_edge_health(folder, streak.is_healthy)
        time.sleep(max(0.0, started_s + EDGE_CHECK_INTERVAL_S - time.monotonic()))


def report_edge_health(folder: Path, is_healthy: bool) -> None:
    """Tell keepalived that this host's edge has failed or recovered, and log it."""
    write_flag(folder / EDGE_FAILED_FILE, not is_healthy)
    if is_healthy:
        log_message("the edge of this host answers again")
    else:
        log_message(f"the edge of this host does not answer: {EDGE_FALL} requests in a row have failed")


class HolderState:
    """Tracks whether and since when this host holds the address, according to both keepalived and the kernel.

    ``was_standby`` means that keepalived had last reported this host as a standby when this program started.
    Such a host is not the holder even if it has the address: some providers advise configuring it on every server.
    """

    def __init__(self, address: str, was_standby: bool = False) -> None:
        self._address = address
        self._since_s = time.monotonic() if is_local_address(address) and not was_standby else None

    def record(self, is_holder: bool) -> None:
        """Record a state change that keepalived reported."""
        self._since_s = time.monotonic() if is_holder else None

    def held_s(self) -> float | None:
        """Return how long this host has held the address, or None if it does not hold it.

        The kernel is asked too, because a keepalived that was killed reports no state change.
        """
        if self._since_s is None or not is_local_address(self._address):
            return None
        return time.monotonic() - self._since_s


def track_holder(pipe: Path, holder_file: Path, holder_state: HolderState) -> None:
    """Write to ``holder_file`` whether this host holds the address: now, and after each event from ``pipe``."""
    # O_RDWR keeps a writer on the pipe, so that reading does not reach an end of file when keepalived restarts.
    with os.fdopen(os.open(pipe, os.O_RDWR)) as lines:
        write_flag(holder_file, holder_state.held_s() is not None)
        for line in lines:
            if (is_holder := parse_holder_event(line)) is not None:
                holder_state.record(is_holder)
                write_flag(holder_file, is_holder)


def report_yield(folder: Path, reason: str) -> None:
    """Tell keepalived whether this host must give up the address. ``reason`` says why, or is "" if it need not."""
    (folder / YIELD_REASON_FILE).write_text(f"{reason}\n" if reason else "")
    write_flag(folder / YIELD_FILE, bool(reason))
    log_message(
        f"this host must not hold the address: {reason}" if reason else "this host may hold the address again"
    )


def start_vital_thread(work: Callable[[], None]) -> None:
    """Run ``work`` in a thread. If the thread ends, the process exits, and systemd restarts the service."""

    def run() -> None:
        try:
            work()
        finally:
            os._exit(1)

    threading.Thread(target=run, daemon=True).start()


def make_gateway(settings: VipWatchSettings) -> Gateway:
    """Return the kind of `Gateway` that suits the network."""
    own_address = settings.hosts[settings.host]
    uplink = Uplink(time.monotonic()) if settings.apart else None
    if settings.moved_within_s:
        is_vip_local = partial(is_local_address, settings.vip)
        return RoutedGateway(own_address, settings.vip, settings.moved_within_s, uplink, is_vip_local)
    return Gateway(own_address, settings.vip, settings.memory_s, uplink)


def main(settings: VipWatchSettings) -> None:
    """Check the edge, query the other edge hosts and track the holder, forever."""
    folder = Path(settings.folder)
    start_vital_thread(lambda: check_edge_forever(settings))
    holder_file = folder / HOLDER_FILE
    was_standby = bool(settings.moved_within_s) and holder_file.exists() and holder_file.read_text() == "0\n"
    holder_state = HolderState(settings.vip, was_standby)
    own_name, hosts = settings.host, settings.hosts
    if len(hosts) > 1:
        memory_s, peer_names = settings.memory_s, [host for host in hosts if host != own_name]
        gateway = make_gateway(settings)
        peers = Peers(own_name, peer_names, holder_state.held_s, memory_s, gateway)
        sockets = PeerSockets(peers, hosts, settings.peer_port, settings.router, open_advert_socket(), Pings(gateway))
        report_alone = partial(write_flag, folder / ISOLATED_FILE)
        start_vital_thread(lambda: poll_peers_forever(sockets, partial(report_yield, folder), report_alone))
    track_holder(folder / EVENT_PIPE, holder_file, holder_state)


if __name__ == "__main__":
    main(VipWatchSettings(**json.loads(Path(sys.argv[1]).read_text())))
