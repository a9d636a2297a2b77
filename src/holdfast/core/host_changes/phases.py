"""Plan the intermediate designs that a running cluster passes through when components move to other hosts.

A *member* is one component on one host. The cluster first adds all new members, and then removes the old ones, a
minority at a time. An old member leaves earlier only if its host is dead, or changes its name or address.
Backups, logs and metrics (the *history*) are copied in the first phase, while their old hosts still exist.

Two sites take these steps together, but each has its own quorums, data copies and history: see `phases_by_site`.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace

from holdfast.common.grouping import group_by_key
from holdfast.config.spec import Host, Layer
from holdfast.core.contract.hooks.history import Transfer
from holdfast.core.contract.member import Member
from holdfast.core.design.bind import member_name_of
from holdfast.core.design.design import Design, make_design
from holdfast.core.design.layout import Layout, Locations, data_folders_of, layout_of
from holdfast.core.host_changes.transfer_plan import final_hosts, layer_of, plan_transfers, with_old_hosts

# The smallest group that keeps a majority without one of its members.
MIN_QUORUM_GROUP = 3


@dataclass(frozen=True, slots=True)
class Phase:
    """One step from the design ``before`` to the design ``after``.

    - ``start``: the layout at the start of the phase. ``before`` has all members of that layout.
    - ``leaving`` and ``joining``: the members that stop, and those that start.
    - ``released``: the hosts that leave the cluster, and are cleared of Holdfast's files.
    """

    start: Layout
    before: Design
    after: Design
    leaving: frozenset[Member]
    released: tuple[Host, ...]
    joining: frozenset[Member]
    transfers: tuple[Transfer, ...] = ()

    def at(self, site: str) -> "Phase":
        """Return the part of this phase that concerns one site, or the whole phase if ``site`` is empty."""
        if not site:
            return self
        before, after = self.before.at(site), self.after.at(site)
        leaving, joining = self.leaving.intersection(before.members), self.joining.intersection(after.members)
        released = tuple(host for host in self.released if host.site == site)
        transfers = tuple(transfer for transfer in self.transfers if after.members_on(transfer.target))
        return Phase(self.start.at(site), before, after, leaving, released, joining, transfers)

    def staying_members(self, component: str) -> tuple[Member, ...]:
        """Return the component's members that have a complete copy of the data throughout this phase."""
        settled_members = (Member(component, host) for host in self.start.settled_copies(component))
        return tuple(member for member in settled_members if member not in self.leaving)

    def successors(self, target: Design) -> dict[str, tuple[str, ...]]:
        """Return, for each of the `regrouped_components`, the hosts that may become its leader during this phase.

        Only members that have all the data qualify. Those that are also in ``target`` come first.
        """
        candidates = {}
        for name in self.regrouped_components:
            # A member that offers no service is an arbitrator: it votes, but cannot lead.
            final_leaders = {member.host for member in target.members_of(name) if target.declarations[member].offers}
            eligible_hosts = (
                member.host for member in self.staying_members(name) if self.after.declarations[member].offers
            )
            candidates[name] = tuple(sorted(eligible_hosts, key=lambda host: host not in final_leaders))
        return candidates

    @property
    def regrouped_components(self) -> tuple[str, ...]:
        """The replicated components that gain or lose a member in this phase."""
        moved_components = {member.component for member in self.leaving | self.joining}
        return tuple(sorted(moved_components & self.start.copies.keys()))


def plan_phases(current: Layout, target: Design, excluded_hosts: frozenset[str]) -> tuple[Phase, ...]:
    """Return the phases that lead from the current layout to ``target``; none if no member moves.

    ``excluded_hosts`` are the hosts that the operator has left out with ``--without``. An excluded host that is not
    in ``target`` is considered dead.
    """
    final = layout_of(target)
    if not current.unsettled_members and not current.transfers and has_same_placement(current, final):
        return ()
    leaving_early = {
        host.name for host in (*displaced_hosts(current, target), *dead_hosts(current, target, excluded_hosts))
    }
    transfers: tuple[Transfer, ...] = ()
    for site in sorted(current.sites) or [""]:
        transfers += plan_transfers(current.at(site), final.at(site), leaving_early, _renamed_hosts(current, target))
    desired = {name: layer.hosts for name, layer in _layers(target).items()}
    old_hosts, retained_hosts = _old_and_retained_hosts(current, target, leaving_early)
    current_hosts = {host.name: host for host in current.hosts}
    target_hosts = {host.name: host for host in target.spec.hosts}
    # The options in the cluster file may name any host of `target`, so every intermediate design has all these hosts.
    before = _intermediate_design(target, (target_hosts | current_hosts).values(), desired | old_hosts)
    placement = {name: tuple(sorted({*desired[name], *retained_hosts.get(name, ())})) for name in desired}
    if placement == desired | old_hosts and not leaving_early and not current.unsettled_members and not transfers:
        # No layer has to grow, so the first phase already removes members.
        placement = _shrink(placement, desired, current_hosts | target_hosts)
    phases = []
    while placement != desired or transfers:
        used_names = {name for layer_hosts in placement.values() for name in layer_hosts}
        used_hosts = {name: host for name, host in current_hosts.items() if name in used_names}
        if transfers:
            used_hosts |= {name: host for name, host in current_hosts.items() if name not in leaving_early}
        after = _intermediate_design(
            target, (used_hosts | target_hosts).values(), placement | dict(final_hosts(target))
        )
        after = with_old_hosts(after, current, transfers, leaving_early)
        phases.append(_with_transfers(_make_phase(current, before, after), transfers))
        current, before = layout_of(after), after
        placement, transfers = _shrink(placement, desired, current_hosts | target_hosts), ()
    return (*phases, _make_phase(current, before, target))


def phases_by_site(phases: tuple[Phase, ...]) -> dict[str, tuple[Phase, ...]]:
    """Return the phases of each site; a cluster without sites has the key ""."""
    return {site: tuple(phase.at(site) for phase in phases) for site in sorted(phases[0].start.sites) or [""]}


def has_same_placement(first: Layout, second: Layout) -> bool:
    """Return whether two layouts have the same hosts and placement, ignoring layers that only one of them has."""
    pairs = (
        (first.members, second.members),
        (first.copies, second.copies),
        (first.archives, second.archives),
        (first.standby_archives, second.standby_archives),
    )
    return _host_identities(first.hosts) == _host_identities(second.hosts) and all(
        set(left[name]) == set(right[name]) for left, right in pairs for name in left.keys() & right.keys()
    )


def _host_identities(hosts: Iterable[Host]) -> set[tuple[str, str]]:
    return {(host.name, host.address) for host in hosts}


def displaced_hosts(current: Layout, target: Design) -> dict[Host, Host]:
    """Map each host that changes either its name or its address to the host that it becomes."""
    return {
        old: new
        for old in current.hosts
        for new in target.spec.hosts
        if (old.name == new.name) != (old.address == new.address)
    }


def _renamed_hosts(current: Layout, target: Design) -> dict[str, str]:
    return {old.name: new.name for old, new in displaced_hosts(current, target).items()}


def dead_hosts(current: Layout, target: Design, excluded_hosts: frozenset[str]) -> tuple[Host, ...]:
    """Return the hosts that are in ``excluded_hosts`` and not in ``target``. They leave without being contacted."""
    dead_names = excluded_hosts - {host.name for host in target.spec.hosts}
    return tuple(host for host in current.hosts if host.name in dead_names)


def _layers(design: Design) -> dict[str, Layer]:
    """Return the layers of a design, plus one for each replicated component that the file has no layer for."""
    layers = dict(design.spec.layers)
    for component, hosts in layout_of(design).copies.items():
        layer = design.context_of(component).layer
        if layer.name not in layers:
            layers[layer.kind] = replace(layer, name=layer.kind, hosts=hosts)
    return dict(sorted(layers.items()))


def _old_and_retained_hosts(
    current: Layout, target: Design, leaving_early: set[str]
) -> tuple[dict[str, tuple[str, ...]], Locations]:
    """Return two mappings by layer: the current hosts, and those that are retained while the cluster grows."""
    old_hosts, retained_hosts = {}, {}
    # A member is settled unless an unfinished apply was adding or removing it. A host without any settled member is
    # already leaving, so no layer retains it, not even a layer that names the host but has no member there.
    settled_hosts = {
        host
        for name, hosts in current.members.items()
        for host in hosts
        if Member(name, host) not in current.unsettled_members
    }
    for name, layer in _layers(target).items():
        component = member_name_of(layer)
        if hosts := current.copies.get(component) or current.layers.get(name):
            old_hosts[name] = hosts
            retained_hosts[name] = tuple(
                host
                for host in hosts
                if host in settled_hosts - leaving_early and Member(component, host) not in current.unsettled_members
            )
    return old_hosts, retained_hosts


def _shrink(
    placement: Locations, desired: Locations, hosts_by_name: Mapping[str, Host]
) -> dict[str, tuple[str, ...]]:
    """Remove surplus hosts from each layer, but only a minority of each site at a time.

    A stopped member counts for the quorum until it is expelled, so stopping a majority would stop the group.
    """
    shrunk_layers = {}
    for name, layer_hosts in placement.items():
        remaining = set(layer_hosts)
        for group in group_by_key((hosts_by_name[host].site, host) for host in layer_hosts).values():
            surplus = [host for host in group if host not in desired[name]]
            minority = (len(group) - 1) // 2
            remaining -= set(surplus[:minority] if len(group) > MIN_QUORUM_GROUP else surplus)
        shrunk_layers[name] = desired[name] if remaining <= set(desired[name]) else tuple(sorted(remaining))
    return shrunk_layers


def _intermediate_design(target: Design, hosts: Iterable[Host], hosts_by_layer: Locations) -> Design:
    layers = {name: replace(layer, hosts=hosts_by_layer[name]) for name, layer in _layers(target).items()}
    spec = replace(target.spec, hosts=tuple(sorted(hosts, key=lambda host: host.name)), layers=layers)
    return make_design(spec, target.registry)


def _make_phase(start: Layout, before: Design, after: Design) -> Phase:
    end = layout_of(after)
    released = tuple(host for host in start.hosts if (host.name, host.address) not in _host_identities(end.hosts))
    # If a host changes its address, its members leave and then join again under the same names.
    departing_members = {member for host in released for member in before.members_on(host.name)}
    returning_members = {member for host in released for member in after.members_on(host.name)}
    leaving = (start.members_missing_from(end) | departing_members).intersection(before.members)
    joining = (
        end.members_missing_from(start)
        | returning_members
        | (start.unsettled_members - leaving).intersection(after.members)
    )
    return Phase(start, before, after, leaving, released, joining)


def _with_transfers(phase: Phase, transfers: tuple[Transfer, ...]) -> Phase:
    """Return the phase with ``transfers`` added.

    If a layer's history moves, its old members are taken out of ``leaving``, unless their host is released. They
    must run until the new members have caught up.
    """
    layers = {layer_of(phase.after, transfer.component) for transfer in transfers}
    released_names = {host.name for host in phase.released}
    members_of_moving_layers = {
        member for member in phase.leaving if phase.before.contexts[member].layer.name in layers
    }
    return replace(
        phase,
        leaving=phase.leaving - {member for member in members_of_moving_layers if member.host not in released_names},
        transfers=transfers,
    )


def transition_obstacles(phases: tuple[Phase, ...], excluded_hosts: frozenset[str]) -> tuple[str, ...]:
    """Return the reasons why a transition is unsafe even on a healthy cluster, each with a safe alternative."""
    reasons: list[str] = []
    for site_phases in phases_by_site(phases).values():
        current, target = site_phases[0].start, site_phases[-1].after
        dead_names = {host.name for host in dead_hosts(current, target, excluded_hosts)}
        reasons += _simultaneous_absence_obstacles(displaced_hosts(current, target), dead_names)
        reasons += _last_copy_obstacles(site_phases[0], dead_names)
        reasons += _last_archive_obstacles(site_phases, dead_names)
        reasons += _excluded_host_obstacles(site_phases, excluded_hosts - dead_names)
    return tuple(dict.fromkeys(reasons))


def _simultaneous_absence_obstacles(displaced: Mapping[Host, Host], dead_names: set[str]) -> Iterator[str]:
    absent_hosts = dead_names | {host.name for host in displaced}
    if displaced and len(absent_hosts) > 1:
        yield (
            f"{_join_names(absent_hosts)} would be absent at the same time: to change its name or address, "
            "a host must leave and join again. Remove dead hosts first, then change one host with each apply"
        )


def _last_copy_obstacles(phase: Phase, dead_names: set[str]) -> Iterator[str]:
    for component in phase.regrouped_components:
        hosts = phase.start.settled_copies(component)
        if hosts and not phase.staying_members(component):
            remedy = "Give its layer more hosts and run holdfast apply, then make this change"
            if dead_names.issuperset(hosts):
                remedy = "Bring one of them back, or restore a backup (docs/how-to/restore.md)"
                if phase.start.sites:
                    remedy = "Remove their whole site, and then add a new one (docs/how-to/second-site.md)"
            yield f"the data of {component} is on {_join_names(hosts)} only: new members would start empty. {remedy}"


def surviving_archives(phases: tuple[Phase, ...], component: str) -> set[str]:
    """Return the locations of a component's history whose data survives all phases, in place or as a copy."""
    first, target = phases[0], phases[-1].after
    final, new_names = layout_of(target).archives.get(component, ()), _renamed_hosts(first.start, target)
    copied = {
        transfer.source
        for transfer in first.transfers
        if transfer.component == component and transfer.target in final
    }
    return copied | {name for name in first.start.archives[component] if new_names.get(name, name) in final}


def _last_archive_obstacles(phases: tuple[Phase, ...], dead_names: set[str]) -> Iterator[str]:
    current, target = phases[0].start, phases[-1].after
    if current.transfers and displaced_hosts(current, target):
        yield "history is being moved to new hosts. Finish that apply before a host gets another name or address"
    for component, locations in current.archives.items():
        if component not in target.components or surviving_archives(phases, component):
            continue
        transfer_targets = {transfer.target for transfer in current.transfers if transfer.component == component}
        if set(locations) - dead_names:
            yield (
                f"the history of layer {layer_of(target, component)} is on {_join_names(locations)} only. "
                "History can be copied only from host to host, and the source must keep its name and address. "
                "Keep an old location in the cluster file, and remove it once the new ones have enough history"
            )
        elif live_transfer_targets := transfer_targets - dead_names:
            yield (
                f"the last copy of the history of layer {layer_of(target, component)} is on "
                f"{_join_names(live_transfer_targets)}, where an earlier apply was moving it. "
                "Finish that move first, then make this change"
            )


def _excluded_host_obstacles(phases: tuple[Phase, ...], absent_hosts: frozenset[str]) -> Iterator[str]:
    for phase in phases:
        voters = (member for component in phase.regrouped_components for member in phase.after.members_of(component))
        needed_hosts = {member.host for member in (*voters, *phase.leaving, *phase.joining)}
        for transfer in phase.transfers:
            needed_hosts |= {transfer.source, transfer.target}
        for host in sorted(absent_hosts & needed_hosts):
            yield f"{host} is left out, but this change needs it. Bring it back, or remove it from the cluster file"


def describe_transition(phases: tuple[Phase, ...], excluded_hosts: frozenset[str]) -> tuple[str, ...]:
    """Return a sentence for each step of the transition, in order."""
    lines: list[str] = []
    for site_phases in zip(*phases_by_site(phases).values(), strict=True):
        lines += (sentence for phase in site_phases for sentence in _describe_departures(phase, excluded_hosts))
        lines += dict.fromkeys(sentence for phase in site_phases for sentence in _describe_arrivals(phase))
    return tuple(lines) or ("finish the change of hosts that an earlier apply began",)


def _describe_departures(phase: Phase, excluded_hosts: frozenset[str]) -> Iterator[str]:
    components, replacements = phase.before.components, displaced_hosts(phase.start, phase.after)
    for host, members in _group_by_host(phase.before, phase.leaving).items():
        names = _join_names(member.component for member in members)
        if host in excluded_hosts:
            yield f"{host} is dead and leaves {names}. Never start it again in this network"
            continue
        may_lead = any(components[member.component].leading.roles for member in members)
        data_folders = _join_names(
            folder for member in members for folder in _retained_data_folders(phase.before, member)
        )
        switchover_text = ", after handing over any leader roles" if may_lead else ""
        data_text = f". Its data stays in {data_folders}" if data_folders else ""
        yield f"{host} leaves {names}{switchover_text}{data_text}"
    for old in phase.released:
        if new := replacements.get(old):
            yield (
                f"{old.name} ({old.address}) becomes {new.name} ({new.address}); "
                "until it rejoins, the cluster has one host fewer"
            )
        elif old.name not in excluded_hosts:
            yield f"{old.name} ({old.address}) is cleared of Holdfast's services, files and keys"


def _retained_data_folders(design: Design, member: Member) -> set[str]:
    disposable_folders = design.components[member.component].membership.disposable_folders(design.contexts[member])
    return set(data_folders_of(design, member)).difference(disposable_folders)


def _describe_arrivals(phase: Phase) -> Iterator[str]:
    for host, members in _group_by_host(phase.after, phase.joining).items():
        copied = _join_names(member.component for member in members if member.component in phase.regrouped_components)
        names = _join_names(member.component for member in members)
        yield f"{host} joins {names}" + (f". It gets the data of {copied} from the others" if copied else "")
    for component, locations in layout_of(phase.after).archives.items():
        old_locations = phase.start.archives.get(component, locations)
        if set(old_locations) != set(locations):
            yield f"{component} writes to {_join_names(locations)} instead of {_join_names(old_locations)}"
        layer = layer_of(phase.after, component)
        for transfer in phase.transfers:
            is_incoming = transfer.component == component and transfer.target in locations
            if is_incoming and phase.after.members_on(transfer.source):
                yield f"{transfer.target} gets the history of layer {layer} from {transfer.source}"
    # A certificate without a `purpose` only identifies a server, and is signed by the CA that users import.
    old_addresses = {cert.name: cert.addresses for cert in phase.before.certificates() if not cert.purpose}
    if any(
        set(cert.addresses) - set(old_addresses.get(cert.name, cert.addresses)) for cert in phase.after.certificates()
    ):
        yield "the website's certificate gets new addresses: anyone who imported .holdfast/ca.crt must reimport it"


def _group_by_host(design: Design, members: Iterable[Member]) -> dict[str, list[Member]]:
    visible_members = (member for member in members if not design.components[member.component].system)
    return group_by_key((member.host, member) for member in sorted(visible_members, key=lambda member: member.host))


def _join_names(names: Iterable[str]) -> str:
    return ", ".join(sorted(names))
