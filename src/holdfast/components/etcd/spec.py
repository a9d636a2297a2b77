"""Where members sit, and what is wrong or weak about that."""

from collections import Counter
from collections.abc import Iterable

from holdfast.model.component import Context
from holdfast.model.outage import LASTING, NONE, Impact, Loss, Outage
from holdfast.model.spec import Finding, Host, Layer, Problem, Spec

_SMALL, _LARGE = 3, 5


def place(spec: Spec, layer: Layer) -> tuple[str, ...]:
    """Return the hosts of the layer; when the file has no such layer, hosts derived from those that need it."""
    hosts = sorted({host for each in _wanting(spec) for host in each.hosts})
    return layer.hosts or tuple(sorted(_derive(spec, tuple(map(spec.host, hosts)))))


def _wanting(spec: Spec) -> tuple[Layer, ...]:
    """Return the databases whose hosts agree by it, or else the applications."""
    found = tuple(layer for layer in spec.layers.values() if layer.options.needs_dcs)
    return tuple(layer for layer in found if layer.kind == "database") or found


def _derive(spec: Spec, data: tuple[Host, ...]) -> Iterable[str]:
    if len(data) == 2:
        return _names((*data, *_third(spec, data)))
    if len(data) == _SMALL + 1:
        return _names(_spread(data, _SMALL))
    return _names(_spread(data, _LARGE))


def _names(hosts: Iterable[Host]) -> Iterable[str]:
    return (host.name for host in hosts)


def _third(spec: Spec, data: tuple[Host, ...]) -> tuple[Host, ...]:
    """Return the best host for a tie-breaking member: not a data host, in a zone of its own when there is one."""
    zones = {host.zone for host in data}
    others = [host for host in spec.hosts if host not in data]
    return tuple(sorted(others, key=lambda host: (host.zone in zones, host.name))[:1])


def _spread(hosts: Iterable[Host], count: int) -> list[Host]:
    """Return so many hosts, taking one of each zone before a second of any."""
    seen: Counter[str] = Counter()
    ranked: list[tuple[int, str, Host]] = []
    for host in sorted(hosts, key=lambda each: each.name):
        ranked.append((seen[host.zone], host.name, host))
        seen[host.zone] += 1
    return [host for _, _, host in sorted(ranked, key=lambda each: each[:2])[:count]]


def check(spec: Spec, layer: Layer) -> tuple[Problem, ...]:
    """Refuse an even number of members: one failure then costs as much as with one member fewer, or everything."""
    members = place(spec, layer)
    if len(members) % 2:
        return ()
    # Hosts that follow from another layer are to be changed there.
    home = layer if layer.hosts else _wanting(spec)[0]
    return (_even(members, home.name, declared=bool(layer.hosts)),)


def _even(members: tuple[str, ...], layer: str, declared: bool) -> Problem:
    names = ", ".join(members)
    message = f"{len(members)} dcs members ({names}) survive no more failures than {len(members) - 1}"
    if len(members) == 2:
        message = f"two dcs members have no quorum when either of {names} dies"
    if declared:
        return Problem(("layers", layer, "hosts"), message, "use 1, 3 or 5 hosts")
    hint = "add a third host (a small one will do) to break ties, or list 1, 3 or 5 under layers.dcs.hosts"
    return Problem(("layers", layer, "hosts"), message, hint)


def weaknesses(spec: Spec, layer: Layer) -> tuple[Finding, ...]:
    """Name a single member, and a zone that takes the majority with it."""
    members = place(spec, layer)
    if len(members) == 1:
        return (_alone(spec, members[0]),)
    zones: dict[str, list[str]] = {}
    for name in members:
        zones.setdefault(spec.host(name).zone, []).append(name)
    return tuple(_crowded(zone, names) for zone, names in sorted(zones.items()) if len(names) > len(members) // 2)


def outage(context: Context, loss: Loss) -> Outage:
    """Return what the death of members costs: without a majority they agree on nothing."""
    if len(loss.left) > len(context.peers) // 2:
        return NONE
    return Outage(LASTING, f"no failover of {_led(context.spec)}", impact=Impact.NOBODY)


def _led(spec: Spec) -> str:
    """Return what stays where it is without a dcs."""
    return "the database" if any(layer.kind == "database" for layer in _wanting(spec)) else "single workers and jobs"


def _alone(spec: Spec, host: str) -> Finding:
    return Finding(
        what=f"etcd has one member ({host}): losing it ends every automatic failover of {_led(spec)}",
        where=host,
        remedy="give the database three hosts, or list three hosts under layers.dcs.hosts",
    )


def _crowded(zone: str, names: list[str]) -> Finding:
    return Finding(
        what=f"{' and '.join(names)} share zone {zone}: losing it loses the etcd quorum",
        where=zone,
        remedy="spread the dcs members over three zones, so that no zone holds a majority",
    )
