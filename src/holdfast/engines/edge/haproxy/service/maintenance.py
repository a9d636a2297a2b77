"""edge-maintenance: turn an application's maintenance page on or off, on all edge hosts.

Each application has a *switch*, which records its maintenance page (if any) with a version number. The edge hosts
exchange their switches, and the highest version wins.

on APP    show the maintenance page that is given on standard input
off APP   stop showing the maintenance page
start     fetch the switches of the other edge hosts (the peers); runs at boot, and after a change of the settings
spread    exchange the switches until every peer has answered
answer    answer a peer, whose connection is on standard input

Every host that learns of a change passes it on, so the change reaches all hosts even if the first one dies. Once all
peers have answered, no process keeps running.
"""

import socket
import ssl
import sys
import time
from collections.abc import Iterable
from functools import partial
from pathlib import Path

from holdfast.core.contract.hooks.modes import MaintenanceReport
from holdfast.host import commands, peers, records
from holdfast.host.errors import HostError
from holdfast.host.waiting import FOREVER, polls

from .modes import ModeSettings, Switch, Switches, decide_mode, locked, read_switches, write_mode_files

# The timeout is short, because HAProxy does not start until the first exchange has ended, even if a peer is down.
PEER_TIMEOUT_S, RETRY_S = 2.0, 2.0
MAX_MESSAGE_BYTES = 2**25


def adopt(settings: ModeSettings, offered: Switches) -> Switches:
    """Store and apply each offered switch that is newer than the local one. Return all local switches."""
    with locked(settings):
        stored = read_switches(settings)
        switches = {
            name: max(stored.get(name, Switch()), offered.get(name, Switch())) for name in settings.applications
        }
        switches = {name: switch for name, switch in switches.items() if switch.version}
        if switches != stored:
            records.write(settings.state_dir / "switches.json", switches)
            spread_in_background(settings)
        write_mode_files(settings)
    return switches


def spread_in_background(settings: ModeSettings) -> None:
    """Have systemd run `spread`. If it is already running, it is restarted, so that it contacts all peers again."""
    if settings.spread_unit:
        commands.systemctl("restart", "--no-block", settings.spread_unit)


def exchange(settings: ModeSettings, hosts: Iterable[str]) -> dict[str, str]:
    """Send this host's switches to peers, and adopt theirs. Return the error of each peer that did not answer."""
    switches = adopt(settings, {})

    def query_peer(host: str) -> None:
        address, context = settings.peers[host], peers.client_tls_context(settings.tls_dir)
        with peers.open_tls_socket((address, settings.port), address, context, PEER_TIMEOUT_S) as tls_socket:
            peers.send(tls_socket, switches)
            adopt(settings, _receive(tls_socket))

    _, errors = peers.query_peers(hosts, query_peer)
    return errors


def _receive(tls_socket: ssl.SSLSocket) -> Switches:
    return next(peers.receive(Switches, tls_socket, PEER_TIMEOUT_S, MAX_MESSAGE_BYTES))


def answer(settings: ModeSettings, tls_socket: ssl.SSLSocket) -> None:
    """Adopt a peer's switches, and reply with the local switches."""
    peers.send(tls_socket, adopt(settings, _receive(tls_socket)))


def spread(settings: ModeSettings) -> None:
    """Exchange the switches with each peer once, however long that takes."""
    pending = settings.peers
    # There is no timeout, because a peer may be down for days.
    for _ in polls(FOREVER, RETRY_S):
        if not (pending := exchange(settings, pending)):
            return


def set_page(settings: ModeSettings, name: str, page: str) -> MaintenanceReport:
    """Show a maintenance page on all edge hosts, or none if ``page`` is "". Raises HostError."""
    if name not in settings.applications:
        raise HostError(f"the edge has no application called {name}; run holdfast apply")
    # The version is the current time, so that the later of two changes wins even if their hosts were out of contact.
    # If this host's clock is behind, the first attempt loses, but learns the version that the second must exceed.
    for _ in range(2):
        known_version = read_switches(settings).get(name, Switch()).version
        switch = Switch(max(time.time_ns(), known_version + 1), page)
        adopt(settings, {name: switch})
        unreachable = exchange(settings, settings.peers)
        if read_switches(settings)[name] == switch:
            return MaintenanceReport(decide_mode(settings, name, switch), unreachable)
    raise HostError(f"somebody else is changing the maintenance page of {name} right now; see holdfast status")


def main(settings_file: str, verb: str, name: str = "") -> None:
    """Run the subcommand ``verb``. Raises HostError."""
    settings = records.read(ModeSettings, Path(settings_file))
    match verb:
        case "on" | "off":
            page = sys.stdin.buffer.read().decode() if verb == "on" else ""
            print(records.to_json(set_page(settings, name, page)))
        case "start":
            if exchange(settings, settings.peers):
                spread_in_background(settings)
        case "spread":
            spread(settings)
        case "answer":
            server = peers.TlsServer(settings.tls_dir, partial(answer, settings), PEER_TIMEOUT_S)
            server.serve_connection(socket.socket(fileno=0))
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main(*sys.argv[1:])
