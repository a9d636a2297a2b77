"""Targets: which hosts a word means at this moment. Pure: a word, the design and a status in, hosts out."""

from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

from holdfast.design.cluster_status import Status
from holdfast.design.design import Design
from holdfast.model.contract import Leading
from holdfast.model.errors import Exit, KnownError
from holdfast.model.member import Member

Draw = Callable[[Sequence[str]], str]


class TargetError(KnownError):
    """A word that means no host now, or none that is known; the message says why."""

    exit = Exit.DEGRADED


class UnknownTargetError(TargetError):
    """A word that never means a host."""

    exit = Exit.USAGE


class _View(NamedTuple):
    design: Design
    status: Status
    draw: Draw
    component: str = ""


def resolve(word: str, design: Design, status: Status, draw: Draw) -> tuple[str, ...]:
    """Return the hosts that a word means now. Raises TargetError.

    ``draw`` chooses one of several names, by the drill's seed. Words joined by ``+`` mean one after the other, each
    a host that none before it meant.
    """
    view = _View(design, status, draw)
    hosts: tuple[str, ...] = ()
    for part in word.split("+"):
        hosts += _one_word(part.strip(), view, hosts)
    return hosts


def every_host(word: str, design: Design, status: Status) -> tuple[str, ...]:
    """Return all hosts of which a word may mean any now: every replica for ``replica``. Raises TargetError."""
    drawn: list[str] = []

    def draw(names: Sequence[str]) -> str:
        drawn.extend(names)
        return names[0]

    return tuple(sorted({*resolve(word, design, status, draw), *drawn}))


def words() -> dict[str, str]:
    """Return every word, and what it means."""
    return {
        **{word: f"The {what}" for word, (_, what) in _LEADING.items()},
        **{word: f"A {what}" for word, (_, what, _) in _FOLLOWING.items()},
        **{word: (meaning.__doc__ or "").splitlines()[0].rstrip(".") for word, meaning in _WORDS.items()},
        "zone:NAME": "every host of a zone",
        "NAME, host:NAME": "that host",
        "LAYER:WORD": "the same of another layer, where a file has several of a kind: newsdb:leader",
        "WORD+WORD": "both, on two hosts",
    }


def possible(word: str, design: Design) -> bool:
    """Return whether a design has the layers that a word speaks of (it may mean nobody at a moment all the same)."""
    return all(_has(part.strip(), design) for part in word.split("+"))


def _has(word: str, design: Design) -> bool:
    if word.startswith("vip_"):
        return bool(design.spec.entry.vip)
    component, _, plain = word.rpartition(":")
    kind = _KINDS.get(plain, "")
    return not kind or bool(_members(design, kind, component))


def meant_for(word: str, design: Design, component: str) -> str:
    """Return a word so that it means the members of a component, also where another one is the first of its kind."""
    return "+".join(
        f"{component}:{part}" if is_further(design, component, _KINDS.get(part, "")) else part
        for part in word.split("+")
    )


def is_further(design: Design, component: str, *kinds: str) -> bool:
    """Tell whether a component offers one of the kinds that are led, and words for hosts mean another one first."""
    offered = [kind for kind in kinds or _LED if kind in _LED and _members(design, kind, component)]
    return any(component != _members(design, kind)[0].component for kind in offered)


# Kinds whose members have roles.
_LED = ("sql", "dcs", "cache")
# Who leads what a kind of offer stands for: the kind, and the host in a sentence.
_LEADING = {
    "leader": ("sql", "leader of the database"),
    "dcs_leader": ("dcs", "leader of the dcs"),
    "cache_primary": ("cache", "primary of the cache"),
}
# One of those who follow; True: one that the leader relies on.
_FOLLOWING = {
    "sync_standby": ("sql", "synchronous standby of the database", True),
    "replica": ("sql", "replica of the database", False),
    "dcs_follower": ("dcs", "follower of the dcs", False),
    "cache_replica": ("cache", "replica of the cache", False),
}
# The kind that a word's hosts must offer.
_KINDS = {
    **{word: kind for word, (kind, *_) in (*_LEADING.items(), *_FOLLOWING.items())},
    **dict.fromkeys(("leader_side", "leader_zone"), "sql"),
    **dict.fromkeys(("minority", "majority"), "dcs"),
    "cache_shard": "cache-shard",
    "app": "http",
}


def _one_word(word: str, view: _View, taken: tuple[str, ...]) -> tuple[str, ...]:
    names = {host.name for host in view.design.spec.hosts}
    if word in _LEADING:
        return _leading(view, *_LEADING[word])
    if word in _FOLLOWING:
        return _following(view, *_FOLLOWING[word], taken)
    if meaning := _WORDS.get(word):
        return meaning(view, taken)
    kind, colon, name = word.partition(":")
    if kind in view.design.components and name in _KINDS:
        return _one_word(name, view._replace(component=kind), taken)
    if kind == "zone" and colon:
        return _zone(name, view)
    if (plain := name if kind == "host" and colon else word) in names:
        return (plain,)
    known = ", ".join([*_LEADING, *_FOLLOWING, *_WORDS, "zone:NAME", *sorted(names)])
    raise UnknownTargetError(f"{word!r} is neither a host nor a word for one; known: {known}")


def _zone(name: str, view: _View) -> tuple[str, ...]:
    found = tuple(host.name for host in view.design.spec.hosts if host.zone == name)
    if not found:
        zones = ", ".join(sorted({host.zone for host in view.design.spec.hosts}))
        raise TargetError(f"no host is in zone {name}; zones: {zones}")
    return found


def offering(design: Design, kind: str) -> tuple[Member, ...]:
    """Return the members that offer a kind, sorted by host."""
    return tuple(
        member
        for member, declaration in design.declarations.items()
        if any(offer.kind == kind for offer in declaration.offers)
    )


def _members(design: Design, kind: str, component: str = "") -> tuple[Member, ...]:
    """Return the members of one component that offer a kind; by default of the one whose layer has no own name."""
    found = offering(design, kind)
    names = sorted({each.component for each in found}, key=lambda name: (design.components[name].name != name, name))
    return tuple(each for each in found if each.component in ((component,) if component else names[:1]))


def _roles(view: _View, kind: str) -> dict[str, str]:
    """Return host → role of the members that offer a kind; those without a role are left out."""
    members = set(_members(view.design, kind, view.component))
    return {
        member.host: reading.role for member, reading in view.status.members if member in members and reading.role
    }


def _engine(view: _View, kind: str) -> Leading:
    """Return how the engine that offers a kind speaks of its roles."""
    members = _members(view.design, kind, view.component)
    return view.design.components[members[0].component].leading if members else Leading()


def _leads_of(view: _View, kind: str) -> tuple[str, ...]:
    lead = _engine(view, kind).roles
    return tuple(host for host, role in _roles(view, kind).items() if role in lead)


def _leading(view: _View, kind: str, what: str) -> tuple[str, ...]:
    found = _leads_of(view, kind)
    if len(found) > 1:
        raise TargetError(f"{' and '.join(found)} both say they are the {what}: nothing to aim at")
    if not found:
        raise TargetError(f"nobody is the {what} now")
    return found


def _following(view: _View, kind: str, what: str, relied_on: bool, taken: tuple[str, ...]) -> tuple[str, ...]:
    engine = _engine(view, kind)
    roles = {host: role for host, role in _roles(view, kind).items() if role not in engine.roles}
    found = [host for host, role in roles.items() if not relied_on or role in engine.standby_roles]
    return _drawn(view, found, f"a {what}", taken)


def _leader(view: _View) -> tuple[str, ...]:
    return _leading(view, *_LEADING["leader"])


def _drawn(view: _View, hosts: Iterable[str], what: str, taken: tuple[str, ...]) -> tuple[str, ...]:
    left = sorted(set(hosts) - set(taken))
    if not left:
        raise TargetError(f"no host is {what} now" + (f" besides {', '.join(taken)}" if taken else ""))
    return (view.draw(left),)


def _cache_shard(view: _View, taken: tuple[str, ...]) -> tuple[str, ...]:
    """A host that has a share of a cache without primary."""
    hosts = (member.host for member in offering(view.design, "cache-shard"))
    return _drawn(view, hosts, "one with a share of a cache", taken)


def _vip_holder(view: _View, _taken: tuple[str, ...]) -> tuple[str, ...]:
    """The host that holds the floating address."""
    holders = _holders(view)
    if not view.design.spec.entry.vip:
        raise TargetError("this cluster has no floating address")
    if len(holders) != 1:
        said = f"{' and '.join(holders)} hold" if holders else "nobody holds"
        raise TargetError(f"{said} the floating address now: nothing to aim at")
    return holders


def _holders(view: _View) -> tuple[str, ...]:
    return tuple(member.host for member, reading in view.status.members if reading.role == "holder")


def _vip_standby(view: _View, taken: tuple[str, ...]) -> tuple[str, ...]:
    """A host that would take the floating address over."""
    _vip_holder(view, ())
    keepers = {member.component for member, reading in view.status.members if reading.role == "holder"}
    waiting = [
        member.host
        for member, reading in view.status.members
        if member.component in keepers and reading.role not in ("", "holder")
    ]
    return _drawn(view, waiting, "a standby for the floating address", taken)


def _app(view: _View, taken: tuple[str, ...]) -> tuple[str, ...]:
    """A host that runs the application."""
    return _drawn(view, view.design.spec.hosts_of("app"), "an application host", taken)


def _minority(view: _View, _taken: tuple[str, ...]) -> tuple[str, ...]:
    """As many hosts of the dcs as it can do without, the database's leader among them when it is one."""
    voters = sorted(member.host for member in offering(view.design, "dcs"))
    size = (len(voters) - 1) // 2
    if not size:
        raise TargetError(f"the dcs has {len(voters)} members: it can do without none")
    first = [host for host in (*_leads_of(view, "sql"), *_leads_of(view, "dcs")) if host in voters][:1]
    rest = [host for host in voters if host not in first]
    while len(first) < size:
        first.append(view.draw([host for host in rest if host not in first]))
    return tuple(sorted(first))


def _majority(view: _View, taken: tuple[str, ...]) -> tuple[str, ...]:
    """All hosts of the dcs but a minority: without them it has no quorum."""
    spared = _minority(view, taken)
    return tuple(sorted({member.host for member in offering(view.design, "dcs")} - set(spared)))


def _everyone(view: _View, _taken: tuple[str, ...]) -> tuple[str, ...]:
    """Every host of the cluster."""
    return tuple(host.name for host in view.design.spec.hosts)


def _leader_side(view: _View, taken: tuple[str, ...]) -> tuple[str, ...]:
    """The database's leader and, unless it runs the application itself, one host that does."""
    leader = _leader(view)
    return leader if leader[0] in view.design.spec.hosts_of("app") else leader + _app(view, (*taken, *leader))


def _leader_zone(view: _View, _taken: tuple[str, ...]) -> tuple[str, ...]:
    """Every host in the zone of the database's leader."""
    return _zone(view.design.spec.host(_leader(view)[0]).zone, view)


def _other(view: _View, taken: tuple[str, ...]) -> tuple[str, ...]:
    """The host with the fewest leading roles, never the database's leader."""
    leading = [host for kind in ("sql", "dcs", "cache") for host in _leads_of(view, kind)] + [*_holders(view)]
    left = [host for host in _everyone(view, ()) if host not in (*_leads_of(view, "sql"), *taken)]
    fewest = min((leading.count(host) for host in left), default=0)
    return _drawn(view, [host for host in left if leading.count(host) == fewest], "without a leading role", taken)


_WORDS: dict[str, Callable[[_View, tuple[str, ...]], tuple[str, ...]]] = {
    "cache_shard": _cache_shard,
    "vip_holder": _vip_holder,
    "vip_standby": _vip_standby,
    "app": _app,
    "minority": _minority,
    "majority": _majority,
    "leader_side": _leader_side,
    "leader_zone": _leader_zone,
    "everyone": _everyone,
    "other": _other,
}
