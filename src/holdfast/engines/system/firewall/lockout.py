"""The parts that lock out a *lost* host, that is, a host that the operator has declared permanently gone.

Each host has a secret token. The token of a lost host is published as revoked, and a host that receives its own
token takes itself out of service. The program is `service/lockout.py`.
"""

import json
from collections.abc import Iterator

from holdfast.config.spec import Host, Layer, Spec
from holdfast.core.contract.context import Admission, Context, Declaration, Peer
from holdfast.core.contract.hooks.survivor import TOKEN_PREFIX
from holdfast.core.contract.parts import Effect, File, Part, Secret, running_unit, value_mark
from holdfast.core.contract.programs import LIBRARY, launcher_file
from holdfast.core.contract.templates import render

PORT, PORT_PURPOSE = 7908, "which hosts were given up"
NAME, PROGRAM = "holdfast-lockout", f"{LIBRARY}/lockout"
# A server may be restored from a snapshot that was taken while it was the cluster's only server. When another
# host sends this token, the restored server knows that the cluster has grown since.
GROWN_TOKEN = "lockout-grown"  # noqa: S105 (its name in the vault)
# A lost host is contacted only for this long, because its address will be reassigned. A host that returns later has
# most likely rebooted, and at boot it asks the other hosts for the revoked tokens.
NOTIFY_FOR_S = 30 * 86400


def declare(spec: Spec, _layer: Layer, host: Host) -> Declaration:
    """Open the lockout port to the other hosts and to lost hosts.

    All hosts connect to this port outside the WireGuard tunnel, because the tunnel no longer admits a lost host.
    """
    if spec.sites:
        return Declaration()
    public_addresses = [other.public for other in spec.hosts if spec.wireguard and other != host]
    networks = tuple(f"{address}/32" for address in (*public_addresses, *_notification_deadlines(spec)))
    admissions = (Admission(PORT, networks, PORT_PURPOSE),) if networks else ()
    # Each connection to the port starts a process. `transient` keeps diagnostics from probing the port.
    peers = () if spec.wireguard else (Peer(PORT, PORT_PURPOSE, transient=True),)
    return Declaration(peers=peers, ports=(PORT,), admissions=admissions)


def lockout_parts(context: Context) -> Iterator[Part]:
    """Yield the program, its settings and its units. With two sites there is no lockout, and nothing is yielded."""
    spec, token_name = context.spec, f"{TOKEN_PREFIX}{context.host.name}"
    if spec.sites:
        return
    peer_addresses = [_lockout_address(spec, host) for host in spec.hosts if host != context.host]
    settings = {
        "member": context.member.name,
        "port": PORT,
        "token": value_mark(token_name),
        "revoked": [revoked_token for host in spec.lost_hosts for revoked_token in host.tokens],
        # The floating address is asked too, because it leads to the cluster even if all peers have been replaced.
        "peers": [*peer_addresses, spec.edge.vip] if peer_addresses and spec.edge.vip else peer_addresses,
        "notify_until": _notification_deadlines(spec),
        "vip_if_alone": "" if peer_addresses else spec.edge.vip or "",
        "grown_token": value_mark(GROWN_TOKEN),
    }
    notify_unit = f"{NAME}-notify.service" if settings["notify_until"] else ""
    text = json.dumps(settings, indent=2) + "\n"
    effect = Effect.RESTART if notify_unit else Effect.NONE
    yield Secret(token_name)
    yield Secret(GROWN_TOKEN, no_rotation_reason="old snapshots of a server must recognise it; it grants no access")
    yield File.private("/etc/holdfast/lockout.json", text, "root", notify_unit, effect)
    yield File("/etc/holdfast/lockout.nft", render(__package__, "lockout.nft.j2", ssh_port=spec.ssh.port))
    yield launcher_file(PROGRAM, "firewall lockout")
    yield File(f"/etc/systemd/system/{NAME}@.service", _render_service("answer"))
    yield from running_unit(f"{NAME}.socket", render(__package__, "lockout.socket.j2", port=PORT))
    yield from running_unit(f"{NAME}-check.service", _render_service("check"))
    if notify_unit:
        yield from running_unit(notify_unit, _render_service("notify"))


def _render_service(verb: str) -> str:
    return render(__package__, f"lockout-{verb}.service.j2", program=PROGRAM)


def _lockout_address(spec: Spec, host: Host) -> str:
    return host.public if spec.wireguard else host.address


def _notification_deadlines(spec: Spec) -> dict[str, float]:
    """Return the Unix time until which each lost host is notified, by address. Reused addresses are left out."""
    in_use = {_lockout_address(spec, host) for host in spec.hosts}
    return {host.address: host.since + NOTIFY_FOR_S for host in spec.lost_hosts if host.address not in in_use}
