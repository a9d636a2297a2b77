"""Transition: the designs that a running cluster passes through when members change hosts. Pure.

The cluster first grows to all old and new members, and then shrinks by a minority at a time. Only members that cannot
wait leave before it grows: those of a dead host, and those whose name or address a new member needs. History moves
in the first phase, while its old hosts are still there.

Two sites take these steps together, but each has its own majorities, copies and archives: see `by_site`.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace

from holdfast.design.bind import called
from holdfast.design.design import Design, make_design
from holdfast.design.layout import Layout, Places, data_of, layout_of
from holdfast.design.transfers import final_hosts, layer_of, transfers_of
from holdfast.model.grouping import grouped
from holdfast.model.history import Transfer
from holdfast.model.member import Member
from holdfast.model.spec import Host, Layer

# The smallest group that outvotes one of its members.
QUORUM_FROM = 3


@dataclass(frozen=True, slots=True)
class Phase:
    """From one design to the next: ``leaving`` members stop, ``released`` hosts are cleared, ``joining`` ones start.

    ``start``: the layout that it begins with. ``before``: a design that has all members of that layout.
    """

    start: Layout
    before: Design
    after: Design
    leaving: frozenset[Member]
    released: tuple[Host, ...]
    joining: frozenset[Member]
    transfers: tuple[Transfer, ...] = ()

    def at(self, site: str) -> "Phase":
        """Return what happens at one site; the same phase for ""."""
        before, after = self.before.at(site), self.after.at(site)
        leaving, joining = self.leaving.intersection(before.members), self.joining.intersection(after.members)
        released = tuple(host for host in self.released if host.site == site)
        transfers = tuple(each for each in self.transfers if after.on(each.target))
        return Phase(self.start.at(site), before, after, leaving, released, joining, transfers) if site else self

    def staying(self, component: str) -> tuple[Member, ...]:
        """Return the members of a component that have all of its data throughout this phase."""
        settled = (Member(component, host) for host in self.start.settled_copies(component))
        return tuple(member for member in settled if member not in self.leaving)

    def successors(self, target: Design) -> dict[str, tuple[str, ...]]:
        """Return who may get a lead: members that all others know already, first those that stay to the end."""
        found = {}
        for name in self.regrouped:
            last = {member.host for member in target.of(name) if target.declarations[member].offers}
            # A member that offers nothing only votes.
            able = (member.host for member in self.staying(name) if self.after.declarations[member].offers)
            found[name] = tuple(sorted(able, key=last.__contains__, reverse=True))
        return found

    @property
    def regrouped(self) -> tuple[str, ...]:
        """The components that copy data among their members, and gain or lose one."""
        moved = {member.component for member in self.leaving | self.joining}
        return tuple(sorted(moved & self.start.copies.keys()))


def phases_of(now: Layout, target: Design, without: frozenset[str]) -> tuple[Phase, ...]:
    """Return the way from a layout to a design; no phases when nothing changes its place.

    ``without``: hosts that are left out on purpose. Those that the design lacks are dead.
    """
    wanted = layout_of(target)
    if not now.unsettled and not now.transfers and same_places(now, wanted):
        return ()
    early = {host.name for host in (*displaced(now, target), *dead(now, target, without))}
    transfers = tuple(
        each
        for site in sorted(now.sites) or [""]
        for each in transfers_of(now.at(site), wanted.at(site), early, _renamed(now, target))
    )
    layers = _layers(target)
    desired = {name: layer.hosts for name, layer in layers.items()}
    old, kept = _former_hosts(now, target, early)
    known = {host.name: host for host in now.hosts}
    fresh = {host.name: host for host in target.spec.hosts}
    # The file's options may name any of its hosts, so every design on the way has them all.
    before = _design(target, (fresh | known).values(), desired | old)
    hosts = {name: tuple(sorted({*desired[name], *kept.get(name, ())})) for name in desired}
    if hosts == desired | old and not early and not now.unsettled and not transfers:
        hosts = _shrunk(hosts, desired, known | fresh)
    phases = []
    while hosts != desired or transfers:
        used = {name: known[name] for own in hosts.values() for name in own if name in known}
        used |= {name: host for name, host in known.items() if transfers and name not in early}
        after = _design(target, (used | fresh).values(), hosts | dict(final_hosts(target)))
        phases.append(_with_transfers(_phase(now, before, after), transfers))
        now, before, hosts, transfers = layout_of(after), after, _shrunk(hosts, desired, known | fresh), ()
    return (*phases, _phase(now, before, target))


def by_site(phases: tuple[Phase, ...]) -> dict[str, tuple[Phase, ...]]:
    """Return the way of each site; a cluster without sites is called ""."""
    return {site: tuple(each.at(site) for each in phases) for site in sorted(phases[0].start.sites) or [""]}


def same_places(one: Layout, other: Layout) -> bool:
    """Tell whether all is in the same place that both have: a layer that comes or goes as a whole moves nothing."""
    pairs = (
        (one.members, other.members),
        (one.copies, other.copies),
        (one.archives, other.archives),
        (one.standby_archives, other.standby_archives),
    )
    return _machines(one.hosts) == _machines(other.hosts) and all(
        set(left[name]) == set(right[name]) for left, right in pairs for name in left.keys() & right.keys()
    )


def _machines(hosts: Iterable[Host]) -> set[tuple[str, str]]:
    return {(host.name, host.address) for host in hosts}


def displaced(now: Layout, target: Design) -> dict[Host, Host]:
    """Return the hosts that get another name or another address, each with what it becomes."""
    return {
        old: new
        for old in now.hosts
        for new in target.spec.hosts
        if (old.name == new.name) != (old.address == new.address)
    }


def _renamed(now: Layout, target: Design) -> dict[str, str]:
    return {old.name: new.name for old, new in displaced(now, target).items()}


def dead(now: Layout, target: Design, without: frozenset[str]) -> tuple[Host, ...]:
    """Return the hosts that leave without being asked."""
    return tuple(host for host in now.hosts if host.name in without - {each.name for each in target.spec.hosts})


def _layers(design: Design) -> dict[str, Layer]:
    """Return the layers of a design, and one for each replicated component that has chosen its hosts by itself."""
    layers = dict(design.spec.layers)
    for component, hosts in layout_of(design).copies.items():
        layer = design.contexts[design.of(component)[0]].layer
        if layer.name not in layers:
            layers[layer.kind] = replace(layer, name=layer.kind, hosts=hosts)
    return dict(sorted(layers.items()))


def _former_hosts(now: Layout, target: Design, early: set[str]) -> tuple[dict[str, tuple[str, ...]], Places]:
    """Return by layer the hosts that it has now, and those of them that it keeps while it grows."""
    old, kept = {}, {}
    # A layer may name a host on which its engine has no member. That keeps no host that has begun to leave.
    settled = {host for name, own in now.members.items() for host in own if Member(name, host) not in now.unsettled}
    for name, layer in _layers(target).items():
        component = called(layer)
        if hosts := now.copies.get(component) or now.layers.get(name):
            old[name] = hosts
            kept[name] = tuple(
                host for host in hosts if host in settled - early and Member(component, host) not in now.unsettled
            )
    return old, kept


def _shrunk(hosts: Places, desired: Places, known: Mapping[str, Host]) -> dict[str, tuple[str, ...]]:
    """Take hosts from each layer, but no majority of a site: those that stay count the others until they are told."""
    found = {}
    for name, own in hosts.items():
        left = set(own)
        for group in grouped((known[host].site, host) for host in own).values():
            spare = [host for host in group if host not in desired[name]]
            left -= set(spare[: (len(group) - 1) // 2] if len(group) > QUORUM_FROM else spare)
        found[name] = desired[name] if left <= set(desired[name]) else tuple(sorted(left))
    return found


def _design(target: Design, hosts: Iterable[Host], placed: Places) -> Design:
    layers = {name: replace(layer, hosts=placed[name]) for name, layer in _layers(target).items()}
    spec = replace(target.spec, hosts=tuple(sorted(hosts, key=lambda host: host.name)), layers=layers)
    return make_design(spec, target.registry)


def _phase(start: Layout, before: Design, after: Design) -> Phase:
    end = layout_of(after)
    released = tuple(host for host in start.hosts if (host.name, host.address) not in _machines(end.hosts))
    # With a new address a member leaves and joins under one name.
    gone = {member for host in released for member in before.on(host.name)}
    back = {member for host in released for member in after.on(host.name)}
    leaving = (start.beyond(end) | gone).intersection(before.members)
    joining = end.beyond(start) | back | (start.unsettled - leaving).intersection(after.members)
    return Phase(start, before, after, leaving, released, joining)


def _with_transfers(phase: Phase, transfers: tuple[Transfer, ...]) -> Phase:
    """Keep the old members of layers whose history moves: they are removed when the new ones have caught up."""
    layers = {layer_of(phase.after, each.component) for each in transfers}
    gone = {host.name for host in phase.released}
    kept = {each for each in phase.leaving if phase.before.contexts[each].layer.name in layers}
    return replace(
        phase, leaving=phase.leaving - {each for each in kept if each.host not in gone}, transfers=transfers
    )


def obstacles(phases: tuple[Phase, ...], without: frozenset[str]) -> tuple[str, ...]:
    """Say why a transition is unsafe however healthy the cluster is, each time with the safe way."""
    found: list[str] = []
    for own in by_site(phases).values():
        now, target = own[0].start, own[-1].after
        lost = {host.name for host in dead(now, target, without)}
        found += _too_many_at_once(displaced(now, target), lost)
        found += _last_copies(own[0], lost)
        found += _last_archives(own, lost)
        found += _left_out(own, without - lost)
    return tuple(dict.fromkeys(found))


def _too_many_at_once(changed: Mapping[Host, Host], lost: set[str]) -> Iterator[str]:
    away = lost | {host.name for host in changed}
    if changed and len(away) > 1:
        yield (
            f"{_names(away)} would be out of the cluster at once: a host leaves before it joins with another "
            "name or address. Remove dead hosts first, then change one host with each apply"
        )


def _last_copies(first: Phase, lost: set[str]) -> Iterator[str]:
    for component in first.regrouped:
        hosts = first.start.settled_copies(component)
        if hosts and not first.staying(component):
            way = "Give its layer more hosts and apply, then make this change"
            if lost.issuperset(hosts):
                way = "Bring one of them back, or restore a backup (docs/how-to/restore.md)"
                if first.start.sites:
                    way = "Remove their whole site, and then add a new one (docs/how-to/second-site.md)"
            yield f"the data of {component} is on {_names(hosts)} only: new members would start empty. {way}"


def lasting_archives(phases: tuple[Phase, ...], component: str) -> set[str]:
    """Return the places whose history of a component outlasts all phases, there or as a copy."""
    first, target = phases[0], phases[-1].after
    final, renamed = layout_of(target).archives.get(component, ()), _renamed(first.start, target)
    copied = {each.source for each in first.transfers if each.component == component and each.target in final}
    return copied | {place for place in first.start.archives[component] if renamed.get(place, place) in final}


def _last_archives(phases: tuple[Phase, ...], lost: set[str]) -> Iterator[str]:
    now, target = phases[0].start, phases[-1].after
    if now.transfers and displaced(now, target):
        yield "history is on its way to new hosts. Finish that apply before a host gets another name or address"
    for component, places in now.archives.items():
        if component not in target.components or lasting_archives(phases, component):
            continue
        if set(places) - lost:
            yield (
                f"the history of layer {layer_of(target, component)} is on {_names(places)} only. It is copied only "
                "between hosts, from one that keeps its name and address. Name an old place beside the new ones, "
                "and drop it when they have enough history"
            )
        elif seeded := {each.target for each in now.transfers if each.component == component} - lost:
            yield (
                f"the last copy of the history of layer {layer_of(target, component)} is on {_names(seeded)}, where "
                "an earlier apply was moving it. Finish that move first, then make this change"
            )


def _left_out(phases: tuple[Phase, ...], absent: frozenset[str]) -> Iterator[str]:
    for phase in phases:
        voters = (member for component in phase.regrouped for member in phase.after.of(component))
        needed = {member.host for member in (*voters, *phase.leaving, *phase.joining)}
        for host in sorted(absent & needed.union(*((each.source, each.target) for each in phase.transfers))):
            yield f"{host} is left out, but this change needs it. Bring it back, or remove it from the file too"


def sentences(phases: tuple[Phase, ...], without: frozenset[str]) -> tuple[str, ...]:
    """Say what will happen, in its order."""
    told: list[str] = []
    for sites in zip(*by_site(phases).values(), strict=True):
        told += (each for phase in sites for each in _departures(phase, without))
        told += dict.fromkeys(each for phase in sites for each in _arrivals(phase))
    return tuple(told) or ("finish the change of hosts that an earlier apply began",)


def _departures(phase: Phase, without: frozenset[str]) -> Iterator[str]:
    engines, changed = phase.before.components, displaced(phase.start, phase.after)
    for host, members in _by_host(phase.before, phase.leaving).items():
        names = _names(member.component for member in members)
        if host in without:
            yield f"{host} is dead and leaves {names}. Never start it again in this network"
            continue
        leads = any(engines[member.component].leading.roles for member in members)
        data = _names(folder for member in members for folder in _left_behind(phase.before, member))
        after = ", after a switchover of whatever it leads" if leads else ""
        yield f"{host} leaves {names}{after}" + (f". Its data stays in {data}" if data else "")
    for old in phase.released:
        if new := changed.get(old):
            yield f"{old.name} ({old.address}) becomes {new.name} ({new.address}); until then, one host is missing"
        elif old.name not in without:
            yield f"{old.name} ({old.address}) is cleared of Holdfast's services, files and keys"


def _left_behind(design: Design, member: Member) -> set[str]:
    deleted = design.components[member.component].membership.disposable(design.contexts[member])
    return set(data_of(design, member)).difference(deleted)


def _arrivals(phase: Phase) -> Iterator[str]:
    for host, members in _by_host(phase.after, phase.joining).items():
        copied = _names(each.component for each in members if each.component in phase.regrouped)
        names = _names(member.component for member in members)
        yield f"{host} joins {names}" + (f". It gets the data of {copied} from the others" if copied else "")
    for component, places in layout_of(phase.after).archives.items():
        if set(former := phase.start.archives.get(component, places)) != set(places):
            yield f"{component} writes to {_names(places)} instead of {_names(former)}"
        for each in phase.transfers:
            if each.component == component and each.target in places and phase.after.on(each.source):
                yield f"{each.target} gets the history of layer {layer_of(phase.after, component)} from {each.source}"
    shown = {each.name: each.addresses for each in phase.before.certificates() if not each.purpose}
    if any(set(each.addresses) - set(shown.get(each.name, each.addresses)) for each in phase.after.certificates()):
        yield "the site's own certificate gets new addresses: whoever imported .holdfast/ca.crt must import it again"


def _by_host(design: Design, members: Iterable[Member]) -> dict[str, list[Member]]:
    told = (member for member in members if not design.components[member.component].system)
    return grouped((member.host, member) for member in sorted(told, key=lambda each: each.host))


def _names(names: Iterable[str]) -> str:
    return ", ".join(sorted(names))
