"""A full mesh: one interface on every host, with every other host of both sites as its peer."""

import json
from dataclasses import replace

from holdfast.config.spec import Host, Layer, Spec
from holdfast.core.contract.component import on_all_hosts
from holdfast.core.contract.context import TUNNEL_INTERFACE, TUNNEL_PACKET_BYTES, Context, Declaration, Peer
from holdfast.core.contract.parts import (
    PUBLIC_KEY_PREFIX,
    Effect,
    File,
    KeyPair,
    Package,
    Part,
    Step,
    Unit,
    running_unit,
    value_mark,
)
from holdfast.core.contract.programs import LIBRARY, launcher_file
from holdfast.core.contract.templates import render
from holdfast.state.rotation import Phase

PORT = 51820
UNIT, FOLLOWER_UNIT = "holdfast-wireguard.service", "holdfast-wireguard-follow.service"
PROGRAM, SETTINGS = f"{LIBRARY}/wireguard-tunnel", "/etc/holdfast/wireguard.json"
KEYS_FOLDER = "/var/lib/holdfast/wireguard"
# The packet size minus the IPv4, UDP and WireGuard headers.
MTU_BYTES = TUNNEL_PACKET_BYTES - 20 - 8 - 32


def place(spec: Spec, layer: Layer) -> tuple[str, ...]:
    """Return every host, if the cluster file enables WireGuard."""
    return on_all_hosts(spec, layer) if spec.wireguard else ()


def declare(_spec: Spec, _layer: Layer, _host: Host) -> Declaration:
    """Declare the tunnel's port, the only port that hosts use between their public addresses."""
    return Declaration(peers=(Peer(PORT, "the tunnel", "udp", between_sites=True, outside=True),))


def build(context: Context) -> tuple[Part, ...]:
    """Return the parts of one host."""
    phase = context.spec.rotation
    # In the first phase of a key rotation, each host generates its next key while it still uses the current one.
    keygen_subcommand = "make-next" if phase is Phase.ACCEPT else "make"
    unit_text = render(
        __package__, "tunnel.service.j2", program=PROGRAM, interface=TUNNEL_INTERFACE, keys=KEYS_FOLDER
    )
    return (
        *map(Package, ("iproute2", "iputils-ping", "wireguard-go", "wireguard-tools")),
        replace(launcher_file(PROGRAM, "wireguard tunnel"), early=True),
        KeyPair(
            _public_keys_name(context.host), generate_argv=(PROGRAM, keygen_subcommand), show_argv=(PROGRAM, "show")
        ),
        # A change only reloads the unit, because a restart would cut the host off.
        File(SETTINGS, json.dumps(tunnel_settings(context), indent=2) + "\n", unit=UNIT, effect=Effect.RELOAD),
        File(f"/etc/systemd/system/{UNIT}", unit_text, unit=UNIT, effect=Effect.RELOAD),
        Unit(UNIT),
        # The unit stays "active" when somebody removes the interface or adds a peer, so this step checks the
        # interface itself.
        Step("load the peers", ("systemctl", "reload-or-restart", UNIT), unless=(PROGRAM, "check")),
        # "greet" checks that all peers are reachable, and then creates the marker file "greeted". The check runs only
        # until it has succeeded once, so that a dead host does not block later runs of `holdfast apply`.
        Step(
            "reach the other hosts",
            (PROGRAM, "greet"),
            unless=("test", "-e", f"{KEYS_FOLDER}/greeted"),
            timeout_s=120,
        ),
        *(_switch_phase_parts() if phase is Phase.SWITCH else ()),
    )


def _switch_phase_parts() -> tuple[Part, ...]:
    """Return the parts of a key rotation's second phase, in which each host switches to its new key.

    The follower unit notices when a peer starts to use its new key. No host switches until that unit runs on all
    hosts.
    """
    follower = running_unit(FOLLOWER_UNIT, render(__package__, "follow.service.j2", program=PROGRAM, tunnel=UNIT))
    # The effect RESTART makes hosts switch one at a time. If two switched at once, their handshakes could collide and
    # be delayed by 5 s.
    has_no_next_key = ("test", "!", "-e", f"{KEYS_FOLDER}/next")
    switch = Step(
        "use the new key", (PROGRAM, "switch"), unless=has_no_next_key, effect=Effect.RESTART, timeout_s=120
    )
    return (*follower, switch)


def tunnel_settings(context: Context) -> dict[str, object]:
    """Return the settings of the tunnel program."""
    spec, other_site = context.spec, context.spec.other_site
    hosts = (*spec.hosts, *(other_site.hosts if other_site else ()))
    return {
        "interface": TUNNEL_INTERFACE,
        "port": PORT,
        "mtu_bytes": MTU_BYTES,
        "prefix": spec.network.prefixlen,
        "routes": [str(other_site.network)] if other_site else [],
        # The program does not read this flag. New keys are generated only after planning, so without the flag the
        # plan would not show that a key rotation changes this file.
        "rotating": spec.rotation.overlaps,
        # This entry includes the host's own public keys, so that a new key triggers a reload.
        "host": _host_settings(context.host),
        "peers": [_host_settings(host) for host in hosts if host != context.host],
    }


def _host_settings(host: Host) -> dict[str, str]:
    return {
        "name": host.name,
        "address": host.address,
        "public": host.public,
        "keys": value_mark(_public_keys_name(host)),
    }


def _public_keys_name(host: Host) -> str:
    return f"{PUBLIC_KEY_PREFIX}/wireguard/{host.name}"
