"""The parts by which a host learns that it was given up, and tells others so; see `service/lockout.py`."""

import json
from collections.abc import Iterator

from holdfast.model.component import Admission, Context, Declaration, Peer
from holdfast.model.parts import Effect, File, Part, Secret, running_unit, value
from holdfast.model.programs import LIBRARY
from holdfast.model.spec import Host, Layer, Spec
from holdfast.model.survivor import TOKENS
from holdfast.model.templates import program, render

PORT, REASON = 7908, "which hosts were given up"
NAME, PROGRAM = "holdfast-lockout", f"{LIBRARY}/lockout"
GROWN_TOKEN = "lockout-grown"  # noqa: S105 (its name in the vault)
# Not for ever: the address goes to somebody else. A host that returns later has most likely booted, and asks.
NOTIFY_FOR_S = 30 * 86400


def declare(spec: Spec, _layer: Layer, host: Host) -> Declaration:
    """Hosts and lost hosts may ask. They do so outside a tunnel, which no longer admits a lost host."""
    if spec.sites:
        return Declaration()
    public = [other.public for other in spec.hosts if spec.wireguard and other != host]
    networks = tuple(f"{address}/32" for address in (*public, *_notify_until(spec)))
    admissions = (Admission(PORT, networks, REASON),) if networks else ()
    # Transient, so that no diagnosis tries the port: each connection starts a program.
    peers = () if spec.wireguard else (Peer(PORT, REASON, transient=True),)
    return Declaration(peers=peers, ports=(PORT,), admissions=admissions)


def lockout_parts(context: Context) -> Iterator[Part]:
    """Yield the program, its settings and its units. With two sites, their terms do this job."""
    spec, token = context.spec, f"{TOKENS}{context.host.name}"
    if spec.sites:
        return
    others = [_address(spec, host) for host in spec.hosts if host != context.host]
    settings = {
        "member": context.member.name,
        "port": PORT,
        "token": value(token),
        "revoked": [revoked for host in spec.lost for revoked in host.tokens],
        # The floating address leads to the cluster even when all its hosts have changed.
        "peers": [*others, spec.entry.vip] if others and spec.entry.vip else others,
        "notify_until": _notify_until(spec),
        "vip_if_alone": "" if others else spec.entry.vip or "",
        "grown_token": value(GROWN_TOKEN),
    }
    notifier = f"{NAME}-notify.service" if settings["notify_until"] else ""
    text, effect = json.dumps(settings, indent=2) + "\n", Effect.RESTART if notifier else Effect.NONE
    yield Secret(token)
    yield Secret(GROWN_TOKEN, kept="old snapshots of a server must recognise it; it opens nothing")
    yield File.private("/etc/holdfast/lockout.json", text, "root", notifier, effect)
    yield File("/etc/holdfast/lockout.nft", render(__package__, "lockout.nft.j2", ssh_port=spec.ssh.port))
    yield File(PROGRAM, program(__package__, "lockout"), mode=0o755)
    yield File(f"/etc/systemd/system/{NAME}@.service", _service("answer"))
    yield from running_unit(f"{NAME}.socket", render(__package__, "lockout.socket.j2", port=PORT))
    yield from running_unit(f"{NAME}-check.service", _service("check"))
    if notifier:
        yield from running_unit(notifier, _service("notify"))


def _service(verb: str) -> str:
    return render(__package__, f"lockout-{verb}.service.j2", program=PROGRAM)


def _address(spec: Spec, host: Host) -> str:
    return host.public if spec.wireguard else host.address


def _notify_until(spec: Spec) -> dict[str, float]:
    """Return the addresses of lost hosts that no successor has, each with the Unix time until which it is called."""
    in_use = {_address(spec, host) for host in spec.hosts}
    return {host.address: host.since + NOTIFY_FOR_S for host in spec.lost if host.address not in in_use}
