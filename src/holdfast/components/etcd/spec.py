"""Where members sit, and what is wrong or weak about that."""

from collections.abc import Iterable, Iterator

from holdfast.model.component import Context
from holdfast.model.grouping import grouped
from holdfast.model.outage import LASTING, NONE, Impact, Loss, Outage
from holdfast.model.spec import Finding, Layer, Problem, Spec
from holdfast.model.storage import exposed_hosts

_SMALL, _LARGE = 3, 5


def place(spec: Spec, layer: Layer) -> tuple[str, ...]:
    """Return the hosts of the layer; when the file has no such layer, hosts derived from those that need it."""
    if layer.hosts:
        return layer.hosts
    data = sorted({host for each in _wanting(spec) for host in each.hosts})
    if len(data) == 2:
        # A third member breaks ties.
        return spec.spread(data, (host.name for host in spec.hosts), _SMALL)
    return _in_turns(spec, data, _SMALL if len(data) == _SMALL + 1 else _LARGE)


def _wanting(spec: Spec) -> tuple[Layer, ...]:
    """Return the databases whose hosts agree by it, or else the applications."""
    found = tuple(layer for layer in spec.layers.values() if layer.options.needs_dcs)
    return tuple(layer for layer in found if layer.kind == "database") or found


def _in_turns(spec: Spec, hosts: Iterable[str], count: int) -> tuple[str, ...]:
    """Return so many hosts, sorted, taking one of each zone before a second of any."""
    zones = grouped((spec.host(name).zone, name) for name in hosts)
    ranked = sorted(each for own in zones.values() for each in enumerate(own))
    return tuple(sorted(name for _, name in ranked[:count]))


def check(spec: Spec, layer: Layer) -> Iterator[Problem]:
    """Refuse an even number of members: one failure then costs as much as with one member fewer, or everything."""
    members = place(spec, layer)
    if len(members) % 2:
        return
    names = ", ".join(members)
    message = f"{len(members)} dcs members ({names}) survive no more failures than {len(members) - 1}"
    if len(members) == 2:
        message = f"two dcs members have no quorum when either of {names} dies"
    if layer.hosts:
        yield Problem(("layers", layer.name, "hosts"), message, "use 1, 3 or 5 hosts")
    else:
        # Hosts that follow from another layer are to be changed there.
        hint = "add a third host (a small one will do) to break ties, or list 1, 3 or 5 under layers.dcs.hosts"
        yield Problem(("layers", _wanting(spec)[0].name, "hosts"), message, hint)


def weaknesses(spec: Spec, layer: Layer) -> Iterator[Finding]:
    """Name a single member, a zone that takes the majority with it, and members that lead an attacker to data."""
    members = place(spec, layer)
    if len(members) == 1:
        what = f"etcd has one member ({members[0]}): losing it ends every automatic failover of {_led(spec)}"
        yield Finding(what, members[0], "give the database three hosts, or list three hosts under layers.dcs.hosts")
    elif crowded := spec.majority_zone(members):
        zone, names = crowded
        what = f"{' and '.join(names)} share zone {zone}: losing it loses the etcd quorum"
        yield Finding(what, zone, "spread the dcs members over three zones, so that no zone holds a majority")
    exposed = ", ".join(sorted(exposed_hosts(spec).intersection(members)))
    if exposed and any(each.kind == "database" for each in _wanting(spec)):
        what = f"root on {exposed} can take over the databases, which trust every member of etcd"
        yield Finding(what, "layers.dcs.hosts", "name only hosts with a database, or a small host for etcd alone")


def outage(context: Context, loss: Loss) -> Outage:
    """Return what the death of members costs: without a majority they agree on nothing."""
    if len(loss.left) > len(context.peers) // 2:
        return NONE
    return Outage(LASTING, f"{_led(context.spec)} cannot fail over", impact=Impact.NOBODY)


def _led(spec: Spec) -> str:
    """Return what stays where it is without a dcs."""
    return "the database" if any(layer.kind == "database" for layer in _wanting(spec)) else "single workers and jobs"
