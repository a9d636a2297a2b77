"""Placement of etcd members, and the errors and weaknesses of a placement."""

from collections.abc import Iterable, Iterator

from holdfast.common.finding import Finding
from holdfast.common.grouping import group_by_key
from holdfast.config.options.storage import exposed_hosts
from holdfast.config.spec import Layer, Problem, Spec
from holdfast.core.contract.context import Context
from holdfast.core.contract.outage import NO_OUTAGE, UNTIL_REPAIRED, Impact, Loss, Outage

_SMALL_CLUSTER_SIZE, _LARGE_CLUSTER_SIZE = 3, 5


def place(spec: Spec, layer: Layer) -> tuple[str, ...]:
    """Return the layer's hosts. If the cluster file lists none, derive them from the layers that need a dcs."""
    if layer.hosts:
        return layer.hosts
    client_hosts = sorted({host for client in _client_layers(spec) for host in client.hosts})
    if not client_hosts and spec.patch_every:
        return _place_for_patching(spec)
    if len(client_hosts) == 2:
        # A third member breaks ties.
        return spec.spread_over_zones(client_hosts, (host.name for host in spec.hosts), _SMALL_CLUSTER_SIZE)
    # Use up to five members. Their number must be odd, so four hosts get only three.
    member_count = _SMALL_CLUSTER_SIZE if len(client_hosts) == 4 else _LARGE_CLUSTER_SIZE
    return _spread_over_zones(spec, client_hosts, member_count)


def _place_for_patching(spec: Spec) -> tuple[str, ...]:
    """Return the members of a dcs that only holds the lock by which hosts take turns to install updates."""
    used_hosts = {host for layer in spec.layers.values() for host in layer.hosts}
    count = _SMALL_CLUSTER_SIZE if len(used_hosts) >= _SMALL_CLUSTER_SIZE else 1
    # A database that needs the dcs later would have it on its own hosts.
    return spec.spread_over_zones(_spread_over_zones(spec, spec.hosts_of("database"), count), used_hosts, count)


def _client_layers(spec: Spec) -> tuple[Layer, ...]:
    """Return the database layers that need a dcs or, if there are none, the applications that do."""
    layers = tuple(layer for layer in spec.layers.values() if layer.options.needs_dcs)
    return tuple(layer for layer in layers if layer.kind == "database") or layers


def _spread_over_zones(spec: Spec, hosts: Iterable[str], count: int) -> tuple[str, ...]:
    """Return ``count`` hosts, sorted, taking one from every zone before a second from any."""
    zones = group_by_key((spec.host(name).zone, name) for name in hosts)
    # A host's rank is its position within its zone.
    ranked_hosts = sorted((rank, name) for zone_hosts in zones.values() for rank, name in enumerate(zone_hosts))
    return tuple(sorted(name for _, name in ranked_hosts[:count]))


def check(spec: Spec, layer: Layer) -> Iterator[Problem]:
    """Refuse an even number of members. For example, four members survive no more failures than three."""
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
        # The hosts were derived from another layer, so report the problem there.
        hint = "add a third host (a small one will do) to break ties, or list 1, 3 or 5 hosts in `layers.dcs.hosts`"
        yield Problem(("layers", _client_layers(spec)[0].name, "hosts"), message, hint)


def weaknesses(spec: Spec, layer: Layer) -> Iterator[Finding]:
    """Report a one-member cluster, a majority in one zone, and members that expose the databases to attack."""
    members = place(spec, layer)
    if not layer.hosts and not _client_layers(spec):
        # Without the dcs, patching only waits.
        return
    if len(members) == 1:
        message = (
            f"etcd has one member ({members[0]}): "
            f"if it is lost, {_describe_clients(spec)} cannot fail over automatically"
        )
        remedy = "give the database three hosts, or list three hosts in `layers.dcs.hosts`"
        yield Finding(message, members[0], remedy)
    elif majority := spec.majority_zone(members):
        zone, names = majority
        message = f"{' and '.join(names)} share zone {zone}: if that zone fails, etcd loses its quorum"
        yield Finding(message, zone, "spread the dcs members over three zones, so that no zone holds a majority")
    exposed_names = ", ".join(sorted(exposed_hosts(spec).intersection(members)))
    if exposed_names and any(client.kind == "database" for client in _client_layers(spec)):
        message = f"root on {exposed_names} can take over the databases, which trust every member of etcd"
        remedy = "list only database hosts, or small hosts that run nothing but etcd"
        yield Finding(message, "layers.dcs.hosts", remedy)


def outage(context: Context, loss: Loss) -> Outage:
    """Return the outage after a loss of members: without a majority, failover is impossible."""
    if len(loss.surviving_hosts) > len(context.peers) // 2 or not _client_layers(context.spec):
        return NO_OUTAGE
    return Outage(UNTIL_REPAIRED, f"{_describe_clients(context.spec)} cannot fail over", impact=Impact.NOBODY)


def _describe_clients(spec: Spec) -> str:
    """Return a phrase for the services that cannot fail over without a dcs."""
    has_database = any(layer.kind == "database" for layer in _client_layers(spec))
    return "the database" if has_database else "single applications, workers and jobs"
