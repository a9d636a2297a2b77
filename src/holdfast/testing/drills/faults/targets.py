"""Find the hosts that match a fault's target, such as ``leader``.

A cluster may have several components (also called layers) of one kind, such as two databases. A target normally
refers to the *default* component: the one that is named after its software, or else the first by name. A prefix
selects a different component, as in ``newsdb:leader``.

A *member* is one component on one host. The *dcs* is the distributed configuration store, through which the database
elects its leader.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

from holdfast.common.errors import Exit, KnownError
from holdfast.core.contract.component import Leading
from holdfast.core.contract.member import Member
from holdfast.core.design.design import Design
from holdfast.core.status.status import Status

# A function that picks one of several host names at random.
PickHost = Callable[[Sequence[str]], str]


class TargetError(KnownError):
    """A target is unknown, or matches no host at the moment."""

    exit = Exit.DEGRADED


class UnknownTargetError(TargetError):
    """A target is neither the name of a host nor a known target such as ``leader``."""

    exit = Exit.USAGE


class _TargetContext(NamedTuple):
    """The input for resolving one target.

    ``excluded_hosts`` have been matched by an earlier target. ``component`` is the target's prefix, if it has one.
    """

    design: Design
    status: Status
    pick_at_random: PickHost
    excluded_hosts: tuple[str, ...]
    component: str = ""


class _RoleTarget(NamedTuple):
    """A target that selects a host by its role in a service of the given ``kind``, such as ``sql``."""

    kind: str
    description: str
    must_be_synchronous: bool = False


def resolve_target(target: str, design: Design, status: Status, pick_at_random: PickHost) -> tuple[str, ...]:
    """Return the hosts that a target matches now. Raises TargetError.

    ``pick_at_random`` chooses among several matching hosts. Targets joined by ``+`` are resolved from left to right,
    and a host that an earlier target matched is not picked again.
    """
    hosts: tuple[str, ...] = ()
    for part in target.split("+"):
        hosts += _resolve_single(part.strip(), _TargetContext(design, status, pick_at_random, excluded_hosts=hosts))
    return hosts


def candidate_hosts(target: str, design: Design, status: Status) -> tuple[str, ...]:
    """Return all hosts that a target could match now, such as every replica for ``replica``. Raises TargetError."""
    candidates: list[str] = []

    def record_candidates(names: Sequence[str]) -> str:
        candidates.extend(names)
        return names[0]

    return tuple(sorted({*resolve_target(target, design, status, record_candidates), *candidates}))


def is_target_possible(target: str, design: Design) -> bool:
    """Return whether a design has the layers that a target refers to. Even then, the target may match no host."""
    return all(_has_layer_for(part.strip(), design) for part in target.split("+"))


def _has_layer_for(target: str, design: Design) -> bool:
    if target.startswith("vip_"):
        return bool(design.spec.edge.vip)
    component, _, role = target.rpartition(":")
    kind = _KIND_BY_TARGET.get(role, "")
    return not kind or bool(_members(design, kind, component))


def qualify_target(target: str, design: Design, component: str) -> str:
    """Return the target that refers to ``component``: for a second database, ``leader`` becomes ``newsdb:leader``.

    The target is unchanged if ``component`` is the default database, dcs or cache.
    """
    parts = []
    for part in target.split("+"):
        needs_prefix = is_additional_layer(design, component, _KIND_BY_TARGET.get(part, ""))
        parts.append(f"{component}:{part}" if needs_prefix else part)
    return "+".join(parts)


def is_additional_layer(design: Design, component: str, *kinds: str) -> bool:
    """Return whether a component is a second database, dcs or cache, in addition to the default one.

    A target without a prefix, such as ``leader``, refers to the default one. ``kinds`` limits the kinds to consider.
    """
    considered_kinds = [kind for kind in _KINDS_WITH_LEADER if not kinds or kind in kinds]
    offered_kinds = [kind for kind in considered_kinds if _members(design, kind, component)]
    default_components = [_members(design, kind)[0].component for kind in offered_kinds]
    return any(component != default_component for default_component in default_components)


_KINDS_WITH_LEADER = ("sql", "dcs", "cache")
_LEADER_TARGETS = {
    "leader": _RoleTarget("sql", "leader of the database"),
    "dcs_leader": _RoleTarget("dcs", "leader of the dcs"),
    "cache_primary": _RoleTarget("cache", "primary of the cache"),
}
_FOLLOWER_TARGETS = {
    "sync_standby": _RoleTarget("sql", "synchronous standby of the database", must_be_synchronous=True),
    "replica": _RoleTarget("sql", "replica of the database"),
    "dcs_follower": _RoleTarget("dcs", "follower of the dcs"),
    "cache_replica": _RoleTarget("cache", "replica of the cache"),
}
# For each target, the kind of service that its hosts must offer.
_KIND_BY_TARGET = {
    **{name: target.kind for name, target in (_LEADER_TARGETS | _FOLLOWER_TARGETS).items()},
    **dict.fromkeys(("leader_side", "leader_zone"), "sql"),
    **dict.fromkeys(("minority", "majority"), "dcs"),
    "cache_shard": "cache-shard",
    "app": "http",
}


def _resolve_single(target: str, context: _TargetContext) -> tuple[str, ...]:
    host_names = {host.name for host in context.design.spec.hosts}
    if target in _LEADER_TARGETS:
        return _find_leader(context, _LEADER_TARGETS[target])
    if target in _FOLLOWER_TARGETS:
        return _pick_follower(context, _FOLLOWER_TARGETS[target])
    if resolver := _RESOLVERS.get(target):
        return resolver(context)
    prefix, colon, name = target.partition(":")
    if prefix in context.design.components and name in _KIND_BY_TARGET:
        return _resolve_single(name, context._replace(component=prefix))
    if prefix == "zone" and colon:
        return _zone_hosts(name, context)
    if (host_name := target.removeprefix("host:")) in host_names:
        return (host_name,)
    known_targets = ", ".join([*_LEADER_TARGETS, *_FOLLOWER_TARGETS, *_RESOLVERS, "zone:NAME", *sorted(host_names)])
    raise UnknownTargetError(f"{target!r} is neither a host nor a target name; known: {known_targets}")


def _zone_hosts(name: str, context: _TargetContext) -> tuple[str, ...]:
    hosts = tuple(host.name for host in context.design.spec.hosts if host.zone == name)
    if not hosts:
        zones = ", ".join(sorted({host.zone for host in context.design.spec.hosts}))
        raise TargetError(f"no host is in zone {name}; zones: {zones}")
    return hosts


def members_offering(design: Design, kind: str) -> tuple[Member, ...]:
    """Return the members that offer a kind of service, such as ``sql``, sorted by host."""
    return tuple(
        member
        for member, declaration in design.declarations.items()
        if any(offer.kind == kind for offer in declaration.offers)
    )


def _members(design: Design, kind: str, component: str = "") -> tuple[Member, ...]:
    """Return the members of ``component`` that offer the service ``kind``.

    Without ``component``, use the default one: the component that is named after its engine, or else the first
    by name.
    """
    members = members_offering(design, kind)
    if members and not component:
        names = {member.component for member in members}
        named_after_engine = {name for name in names if design.components[name].name == name}
        component = min(named_after_engine or names)
    return tuple(member for member in members if member.component == component)


def _roles(context: _TargetContext, kind: str) -> dict[str, str]:
    """Return, by host, the role of each member that offers the service ``kind``. Skip members without a role."""
    members = set(_members(context.design, kind, context.component))
    return {
        member.host: reading.role for member, reading in context.status.members if member in members and reading.role
    }


def _role_definitions(context: _TargetContext, kind: str) -> Leading:
    """Return the names that the software behind the service ``kind`` uses for its leader and standby roles."""
    members = _members(context.design, kind, context.component)
    return context.design.components[members[0].component].leading if members else Leading()


def _leader_hosts(context: _TargetContext, kind: str) -> tuple[str, ...]:
    leader_roles = _role_definitions(context, kind).roles
    return tuple(host for host, role in _roles(context, kind).items() if role in leader_roles)


def _find_leader(context: _TargetContext, target: _RoleTarget) -> tuple[str, ...]:
    leaders, description = _leader_hosts(context, target.kind), target.description
    if len(leaders) > 1:
        raise TargetError(f"{' and '.join(leaders)} both claim to be the {description}: cannot choose a target")
    if not leaders:
        raise TargetError(f"no host is the {description} now")
    return leaders


def _pick_follower(context: _TargetContext, target: _RoleTarget) -> tuple[str, ...]:
    definitions, role_by_host = _role_definitions(context, target.kind), _roles(context, target.kind)
    leader_roles = definitions.roles
    followers = [host for host, role in role_by_host.items() if role not in leader_roles]
    if target.must_be_synchronous:
        followers = [host for host in followers if role_by_host[host] in definitions.standby_roles]
    return _pick_host(context, followers, f"a {target.description}")


def _resolve_leader(context: _TargetContext) -> tuple[str, ...]:
    return _find_leader(context, _LEADER_TARGETS["leader"])


def _pick_host(context: _TargetContext, hosts: Iterable[str], description: str) -> tuple[str, ...]:
    candidates = sorted(set(hosts) - set(context.excluded_hosts))
    if not candidates:
        exclusion_note = f" besides {', '.join(context.excluded_hosts)}" if context.excluded_hosts else ""
        raise TargetError(f"no host is {description} now{exclusion_note}")
    return (context.pick_at_random(candidates),)


def _resolve_cache_shard(context: _TargetContext) -> tuple[str, ...]:
    """A host with a shard of a sharded cache (such a cache has no primary)."""
    hosts = (member.host for member in members_offering(context.design, "cache-shard"))
    return _pick_host(context, hosts, "a host with a cache shard")


def _resolve_vip_holder(context: _TargetContext) -> tuple[str, ...]:
    """The host that holds the floating address."""
    holders = _vip_holders(context)
    if not context.design.spec.edge.vip:
        raise TargetError("this cluster has no floating address")
    if len(holders) != 1:
        subject = f"{' and '.join(holders)} hold" if holders else "no host holds"
        raise TargetError(f"{subject} the floating address now: cannot choose a target")
    return holders


def _vip_holders(context: _TargetContext) -> tuple[str, ...]:
    return tuple(member.host for member, reading in context.status.members if reading.role == "holder")


def _resolve_vip_standby(context: _TargetContext) -> tuple[str, ...]:
    """A host that would take the floating address over."""
    _resolve_vip_holder(context)  # Raises TargetError unless there is exactly one holder.
    vip_components = {member.component for member, reading in context.status.members if reading.role == "holder"}
    standby_hosts = [
        member.host
        for member, reading in context.status.members
        if member.component in vip_components and reading.role not in ("", "holder")
    ]
    return _pick_host(context, standby_hosts, "a standby for the floating address")


def _resolve_app(context: _TargetContext) -> tuple[str, ...]:
    """A host that runs the application."""
    return _pick_host(context, context.design.spec.hosts_of("app"), "an application host")


def _resolve_minority(context: _TargetContext) -> tuple[str, ...]:
    """As many dcs hosts as may fail without losing the quorum, starting with the host of the database's leader.

    If the database's leader is not on a dcs host, the leader of the dcs is included instead.
    """
    voters = sorted(member.host for member in members_offering(context.design, "dcs"))
    minority_size = (len(voters) - 1) // 2
    if not minority_size:
        raise TargetError(f"the dcs has {len(voters)} members: it cannot tolerate any failure")
    leader_hosts = (*_leader_hosts(context, "sql"), *_leader_hosts(context, "dcs"))
    chosen_hosts = [host for host in leader_hosts if host in voters][:1]
    while len(chosen_hosts) < minority_size:
        chosen_hosts.append(context.pick_at_random([host for host in voters if host not in chosen_hosts]))
    return tuple(sorted(chosen_hosts))


def _resolve_majority(context: _TargetContext) -> tuple[str, ...]:
    """Enough dcs hosts to break the quorum if they fail: all except those of `minority`."""
    minority_hosts = _resolve_minority(context)
    return tuple(sorted({member.host for member in members_offering(context.design, "dcs")} - set(minority_hosts)))


def _resolve_everyone(context: _TargetContext) -> tuple[str, ...]:
    """Every host of the cluster."""
    return tuple(host.name for host in context.design.spec.hosts)


def _resolve_leader_side(context: _TargetContext) -> tuple[str, ...]:
    """The host of the database's leader, plus one application host if the leader's host runs no application."""
    leader = _resolve_leader(context)
    if leader[0] in context.design.spec.hosts_of("app"):
        return leader
    return leader + _resolve_app(context)


def _resolve_leader_zone(context: _TargetContext) -> tuple[str, ...]:
    """Every host in the zone of the database's leader."""
    return _zone_hosts(context.design.spec.host(_resolve_leader(context)[0]).zone, context)


def _resolve_other(context: _TargetContext) -> tuple[str, ...]:
    """The host with the fewest leading roles, never the database's leader."""
    role_counts = Counter(host for kind in _KINDS_WITH_LEADER for host in _leader_hosts(context, kind))
    role_counts.update(_vip_holders(context))
    candidates = set(_resolve_everyone(context)) - {*_leader_hosts(context, "sql"), *context.excluded_hosts}
    fewest_roles = min((role_counts[host] for host in candidates), default=0)
    least_busy_hosts = [host for host in candidates if role_counts[host] == fewest_roles]
    return _pick_host(context, least_busy_hosts, "without a leading role")


_RESOLVERS: dict[str, Callable[[_TargetContext], tuple[str, ...]]] = {
    "cache_shard": _resolve_cache_shard,
    "vip_holder": _resolve_vip_holder,
    "vip_standby": _resolve_vip_standby,
    "app": _resolve_app,
    "minority": _resolve_minority,
    "majority": _resolve_majority,
    "leader_side": _resolve_leader_side,
    "leader_zone": _resolve_leader_zone,
    "everyone": _resolve_everyone,
    "other": _resolve_other,
}
