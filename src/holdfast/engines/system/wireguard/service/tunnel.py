"""The program `wireguard-tunnel`, which manages this host's end of the tunnel. `SUBCOMMANDS` lists its subcommands.

In WireGuard, an interface has only one private key, and a peer's address can be assigned to only one public key.
During a key rotation, each peer is therefore listed twice: with its old key and with its new one. The peer's address
moves to the new key as soon as that key has completed a handshake.
"""

import json
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from holdfast.common.stored_keys import stored_keys
from holdfast.host import commands, files, locks, records, waiting
from holdfast.host.errors import HostError

SETTINGS, LOCK = Path("/etc/holdfast/wireguard.json"), Path("/run/holdfast-wireguard.lock")
FOLDER = Path("/var/lib/holdfast/wireguard")
KEY_FILE, NEXT_KEY_FILE, PEERS_REACHED_MARKER = FOLDER / "key", FOLDER / "next", FOLDER / "greeted"
# This file lists the hosts that the latest `holdfast apply` skips. `generate_keys` writes it, and
# `confirm_peers_reachable` reads it.
SKIPPED_HOSTS_FILE = Path("/run/holdfast-wireguard.left-out")
COMMAND_TIMEOUT_S, REACH_TIMEOUT_S, FOLLOW_INTERVAL_S = 20.0, 30.0, 0.02
# NAT routers and firewalls forget an idle UDP flow after 30 s, so this must be shorter. The keepalives also cause
# the regular handshakes that `print_status` reports.
KEEPALIVE_S = 25
# The size of the IPv4 and ICMP headers.
PING_HEADERS_BYTES = 28

# The Unix time of the last handshake, by public key. Keys without a handshake are omitted.
Handshakes = Mapping[str, int]


@stored_keys(public_address="public")
@dataclass(frozen=True, slots=True)
class TunnelHost:
    """One end of the tunnel.

    - ``address``: its address inside the tunnel.
    - ``public_address``: the address at which the other hosts reach its WireGuard port.
    - ``keys``: its public keys, separated by spaces, with the newest last; empty until it has a key.
    """

    name: str
    address: str
    public_address: str
    keys: str

    def key_in_use(self, handshakes: Handshakes) -> str:
        """Return the key that the host's address is currently assigned to."""
        keys = self.keys.split()
        return keys[-1] if keys[-1] in handshakes else keys[0]


@stored_keys(prefix_length="prefix")
@dataclass(frozen=True, slots=True)
class TunnelSettings:
    """The tunnel's settings.

    - ``prefix_length``: the prefix length of this site's network inside the tunnel.
    - ``routes``: the networks of the other site, which are routed through the tunnel.
    """

    interface: str
    port: int
    mtu_bytes: int
    prefix_length: int
    routes: tuple[str, ...]
    host: TunnelHost
    peers: tuple[TunnelHost, ...]


def allowed_addresses(settings: TunnelSettings, handshakes: Handshakes) -> dict[str, str]:
    """Return the allowed address for each peer key; "" for a key that is listed but not in use."""
    return {
        key: f"{peer.address}/32" if key == peer.key_in_use(handshakes) else ""
        for peer in settings.peers
        for key in peer.keys.split()
    }


def render_configuration(
    settings: TunnelSettings, private_key: str, handshakes: Handshakes, keepalive_all: bool = False
) -> str:
    """Return the configuration for wg(8). Only keys in use get keepalives, unless ``keepalive_all`` is set."""
    addresses = allowed_addresses(settings, handshakes)
    lines = ["[Interface]", f"PrivateKey = {private_key}", f"ListenPort = {settings.port}"]
    for peer in settings.peers:
        for key in peer.keys.split():
            lines += ["[Peer]", f"PublicKey = {key}", f"Endpoint = {peer.public_address}:{settings.port}"]
            if addresses[key]:
                lines.append(f"AllowedIPs = {addresses[key]}")
            lines += [f"PersistentKeepalive = {KEEPALIVE_S if addresses[key] or keepalive_all else 'off'}"]
    return "\n".join(lines) + "\n"


def _run(*argv: str, stdin_text: str | None = None) -> str:
    return commands.run(argv, COMMAND_TIMEOUT_S, stdin_data=stdin_text).stdout_or_raise().strip()


def _read_peer_field(settings: TunnelSettings, field: str) -> dict[str, str]:
    rows = (line.split("\t") for line in _run("wg", "show", settings.interface, field).splitlines())
    return {key: text.removeprefix("(none)") for key, text in rows}


def _read_handshakes(settings: TunnelSettings) -> Handshakes:
    return {key: int(text) for key, text in _read_peer_field(settings, "latest-handshakes").items() if text != "0"}


def _read_settings() -> TunnelSettings:
    return records.read(TunnelSettings, SETTINGS)


def _public_key(private_key_file: Path) -> str:
    return _run("wg", "pubkey", stdin_text=private_key_file.read_text())


def generate_keys(skipped_hosts: Sequence[str], *paths: Path) -> None:
    """Generate a private key in each missing file of ``paths``, and write `SKIPPED_HOSTS_FILE`."""
    files.replace(SKIPPED_HOSTS_FILE, " ".join(skipped_hosts))
    files.make_folder(FOLDER, 0o700)
    for path in paths:
        if not path.exists():
            files.replace(path, _run("wg", "genkey"), 0o600)


def print_public_keys() -> None:
    """Print the public keys, the current one first."""
    print(*(_public_key(path) for path in (KEY_FILE, NEXT_KEY_FILE) if path.exists()))


def configure(keepalive_all: bool = False) -> None:
    """Apply the private key and the peers to the interface, without interrupting sessions."""
    with locks.hold_lock(LOCK, COMMAND_TIMEOUT_S):
        settings = _read_settings()
        text = render_configuration(settings, KEY_FILE.read_text(), _read_handshakes(settings), keepalive_all)
        _run("wg", "syncconf", settings.interface, "/dev/stdin", stdin_text=text)


def _wg_set(settings: TunnelSettings, *arguments: str) -> None:
    """Run ``wg set``, which is faster than `configure`. Speed matters, as packets are lost during a key switch."""
    with locks.hold_lock(LOCK, COMMAND_TIMEOUT_S):
        _run("wg", "set", settings.interface, *arguments)


def load() -> None:
    """Apply the settings to the interface.

    A missing interface is created with the kernel's WireGuard module, or with wireguard-go if that fails.
    """
    settings = _read_settings()
    name = settings.interface
    exists = commands.run(("ip", "link", "show", name), COMMAND_TIMEOUT_S).ok
    if not exists and not commands.run(("ip", "link", "add", name, "type", "wireguard"), COMMAND_TIMEOUT_S).ok:
        _run("wireguard-go", name)
    _run("ip", "address", "replace", f"{settings.host.address}/{settings.prefix_length}", "dev", name)
    _run("ip", "link", "set", name, "mtu", str(settings.mtu_bytes), "up")
    for network in settings.routes:
        _run("ip", "route", "replace", network, "dev", name)
    configure()


def start() -> None:
    """Load the settings, and send a keepalive to every key of every peer.

    After a reboot during a rotation, only a handshake shows which of a peer's keys is in use.
    """
    load()
    configure(keepalive_all=True)
    configure()


def describe_difference(settings: TunnelSettings) -> str:
    """Describe how the interface differs from its settings, or return "". A missing interface raises HostError."""
    name, address = settings.interface, settings.host.address
    if _run("wg", "show", name, "public-key") != _public_key(KEY_FILE):
        return f"{name} does not have the host's key"
    actual_addresses = _read_peer_field(settings, "allowed-ips")
    expected_addresses = allowed_addresses(settings, _read_handshakes(settings))
    if unknown_keys := sorted(actual_addresses.keys() - expected_addresses.keys()):
        return f"{name} accepts a key that belongs to no host: {unknown_keys[0]}"
    if actual_addresses != expected_addresses:
        return f"the peers of {name} differ from its settings"
    if not _run("ip", "-oneline", "address", "show", "dev", name, "up", "to", address):
        return f"{name} is down, or lacks the address {address}"
    # The kernel drops routes when the interface goes down, and does not restore them.
    missing_routes = [network for network in settings.routes if not _run("ip", "route", "show", network, "dev", name)]
    if missing_routes:
        return f"{name} lacks the route to the other site's network {missing_routes[0]}"
    return ""


def check() -> None:
    """Raise HostError if the interface differs from its settings."""
    if problem := describe_difference(_read_settings()):
        raise HostError(problem)


def print_status() -> None:
    """Print as JSON any difference from the settings, and the age in seconds of each peer's last handshake."""
    settings = _read_settings()
    handshakes, now_s = _read_handshakes(settings), int(time.time())
    ages = {
        peer.name: min((now_s - handshakes[key] for key in peer.keys.split() if key in handshakes), default=None)
        for peer in settings.peers
    }
    print(json.dumps({"differs": describe_difference(settings), "handshakes": ages}))


def wait_for_peers(skipped_hosts: Sequence[str] = ()) -> None:
    """Wait until every peer except ``skipped_hosts`` has answered a full-size ping. Raises HostError."""
    settings = _read_settings()
    ping = ("ping", "-c", "1", "-W", "1", "-M", "do", "-s", str(settings.mtu_bytes - PING_HEADERS_BYTES))
    silent_peers = [peer for peer in settings.peers if peer.keys and peer.name not in skipped_hosts]
    for _ in waiting.polls(REACH_TIMEOUT_S, 0.1):
        silent_peers = [
            peer for peer in silent_peers if not commands.run((*ping, peer.address), COMMAND_TIMEOUT_S).ok
        ]
        if not silent_peers:
            return
    names = ", ".join(f"{peer.name} ({peer.public_address})" for peer in silent_peers)
    raise HostError(
        f"no answer from {names} through the tunnel within {REACH_TIMEOUT_S:.0f} s: check the public addresses, and "
        f"allow {settings.port}/udp between them in the providers' firewalls"
    )


def confirm_peers_reachable() -> None:
    """Wait for an answer from every peer that is not in `SKIPPED_HOSTS_FILE`, and record the success."""
    wait_for_peers(SKIPPED_HOSTS_FILE.read_text().split())
    files.replace(PEERS_REACHED_MARKER, "")


def switch_to_next_key() -> None:
    """Replace the private key with the next one, and wait until all peers accept it."""
    files.move(NEXT_KEY_FILE, KEY_FILE)
    _wg_set(_read_settings(), "private-key", str(KEY_FILE))
    wait_for_peers()


def follow_peer_key_changes() -> None:
    """Move each peer's address to its new key once that key completes a handshake, until all have moved."""
    settings = _read_settings()
    addresses_by_new_key = {key: peer.address for peer in settings.peers for key in peer.keys.split()[1:]}
    # There is no timeout, because an interrupted rotation may be resumed at any later time.
    for _ in waiting.polls(waiting.FOREVER, FOLLOW_INTERVAL_S):
        for key in addresses_by_new_key.keys() & _read_handshakes(settings).keys():
            address = addresses_by_new_key.pop(key)
            _wg_set(settings, "peer", key, "allowed-ips", address, "persistent-keepalive", str(KEEPALIVE_S))
        if not addresses_by_new_key:
            return


SUBCOMMANDS: Mapping[str, Callable[[], None]] = {
    "make": lambda: generate_keys(sys.argv[2:], KEY_FILE),
    "make-next": lambda: generate_keys(sys.argv[2:], KEY_FILE, NEXT_KEY_FILE),
    "show": print_public_keys,
    "start": start,
    "load": load,
    "check": check,
    "status": print_status,
    "greet": confirm_peers_reachable,
    "switch": switch_to_next_key,
    "follow": follow_peer_key_changes,
}

if __name__ == "__main__":
    try:
        SUBCOMMANDS[sys.argv[1]]()
    except (HostError, OSError) as error:
        sys.exit(str(error))
