"""Add or remove a whole site: decide which edits of the cluster file are safe, and plan the removal of a site.

A `Layout` records what currently runs on which host. A `Design` is the desired state. An *obstacle* is a message that
explains why `holdfast apply` refuses a change.
"""

from collections.abc import Iterator
from dataclasses import replace

from holdfast.config.options.storage import offsite_folder_of
from holdfast.config.spec import Site
from holdfast.config.validation.across_fields import network_of
from holdfast.core.design.design import Design, make_design
from holdfast.core.design.layout import Layout, layout_of
from holdfast.core.host_changes.phases import Phase, has_same_placement

_UNFINISHED_CHANGE_MESSAGE = "an earlier change of hosts is not finished. Apply the previous file first"


def site_obstacles(current: Layout, target: Design, excluded_hosts: frozenset[str]) -> Iterator[str]:
    """Yield the reasons why the current sites cannot become those of ``target``, each with a safe alternative.

    ``excluded_hosts`` are the hosts that the operator has left out with ``--without``.
    """
    if current.sites and not current.standby_site:
        if not has_same_placement(current, layout_of(target)):
            yield "the last apply did not record which site is the standby. Apply the previous file once"
    elif current.sites and not target.spec.sites:
        yield from _removal_obstacles(current, target, excluded_hosts)
    elif current.standby_site and not target.spec.sites:
        yield (
            f"site {current.standby_site} was only partly added. Apply the file that has this site, with --without "
            "for hosts that are gone. Then remove the site"
        )
    elif current.removed_site:
        yield f"site {current.removed_site} has already been removed. First apply the file without that site"
    elif current.site_number != target.spec.site_number:
        yield _keep_number_message(current)
    elif current.sites:
        yield from _site_identity_obstacles(current, layout_of(target))
    elif target.spec.sites:
        first, second = (target.at(site.name) for site in target.spec.sites)
        if current.transfers or not current.unsettled_members.issubset(second.members):
            yield _UNFINISHED_CHANGE_MESSAGE
        elif not has_same_placement(current, layout_of(first)):
            yield "adding a site needs its own apply: make the new site the standby, and change other hosts later"
        elif target.spec.standby_number <= current.highest_folder_number:
            yield (
                f"a removed site had number {current.highest_folder_number}: the new one would write to its off-site "
                f"backups, and expire them. Write `standby_number: {current.highest_folder_number + 1}` at the "
                "top of the file"
            )


def reused_number_obstacles(old_layout: Layout, target: Design, layout_file: str) -> Iterator[str]:
    """When a cluster is rebuilt, yield a message for each site that would reuse a removed site's off-site folder.

    ``old_layout`` is the layout before all servers were lost, and ``layout_file`` the file that it was read from.
    Off-site folders are named after the site's number, so a site that reuses a number also reuses that folder.
    """
    spec = target.spec
    numbers_in_use = {old_layout.site_number, old_layout.standby_number}
    removed_numbers = set(range(1, old_layout.highest_folder_number + 1)) - numbers_in_use
    if not offsite_folder_of(spec):
        return
    if spec.site_number in removed_numbers:
        yield (
            f"site number {spec.site_number} was removed, so its backups are outdated. Write `site_number: "
            f"{old_layout.site_number}` at the top of the file. "
            f"To start from those backups anyway, delete {layout_file}"
        )
    if spec.sites and spec.standby_number in removed_numbers:
        yield (
            f"a removed site had number {spec.standby_number}: the standby would write to its off-site backups. "
            f"Write `standby_number: {old_layout.standby_number or old_layout.highest_folder_number + 1}` "
            "at the top of the file"
        )


def _keep_number_message(site_layout: Layout, key: str = "site_number") -> str:
    return (
        "a site keeps its number, which identifies its transactions, its off-site folder and its tunnel addresses. "
        f"Write `{key}: {site_layout.site_number}` at the top of the file"
    )


def _site_identity_obstacles(current: Layout, target_layout: Layout) -> Iterator[str]:
    """Yield an obstacle if the sites are renamed or swapped, the standby is renumbered, or a host changes sites."""
    if (current.sites, current.standby_site) != (target_layout.sites, target_layout.standby_site):
        yield (
            f"the sites are {' and '.join(sorted(current.sites))}, and {current.standby_site} must keep "
            "`standby: true` no matter which site is in charge. "
            "To replace a site, remove it with one apply and add the new one with the next"
        )
        return
    if (standby := current.at(current.standby_site)).site_number != target_layout.standby_number:
        yield _keep_number_message(standby, "standby_number")
    site_by_host = {host.name: host.site for host in current.hosts}
    for host in target_layout.hosts:
        if site_by_host.get(host.name, host.site) != host.site:
            yield (
                f"host {host.name} has the data of site {site_by_host[host.name]}, so it cannot change sites. "
                f"Remove the host, then add an empty host to site {host.site}"
            )


def _remaining_sites(current: Layout, target: Design) -> set[str]:
    names = {host.name for host in target.spec.hosts}
    return {host.site for host in current.hosts if host.name in names}


def _removal_obstacles(current: Layout, target: Design, excluded_hosts: frozenset[str]) -> Iterator[str]:
    remaining = _remaining_sites(current, target)
    if len(remaining) != 1 or current.removed_site in remaining:
        yield "a file without sites must have the hosts of the site in charge, and no host of the other site"
        return
    (remaining_site,) = remaining
    remaining_layout, target_layout = current.at(remaining_site), layout_of(target)
    # As a rule, the apply that removes a site must not move components between hosts. The exception is a move that
    # was interrupted by the loss of that site: such a move can only finish together with the removal.
    may_move_members = current.unsettled_members or current.transfers or current.removed_site
    if remaining_layout.site_number != target_layout.site_number:
        yield _keep_number_message(remaining_layout)
    elif not may_move_members or target_layout.layers.keys() - remaining_layout.layers.keys():
        yield from _other_change_obstacles(remaining_layout, target_layout)
    for host in sorted(excluded_hosts & target_layout.host_names):
        yield (
            f"{host} is excluded by --without, so it would keep waiting for the removed site. "
            "Bring the host back, or remove it first"
        )


def _other_change_obstacles(remaining_layout: Layout, target_layout: Layout) -> Iterator[str]:
    """Yield an obstacle if the edit that removes a site also changes the remaining site."""
    if remaining_layout.layers.keys() != target_layout.layers.keys() or not has_same_placement(
        replace(remaining_layout, archives={}), target_layout
    ):
        yield "removing a site needs its own apply: change other hosts and layers separately"
        return
    for component, locations in remaining_layout.archives.items():
        if dropped := sorted(set(locations).difference(target_layout.archives.get(component, ()))):
            names = ", ".join(dropped)
            yield f"{component} would no longer use the data that it has stored on {names}. List {names} in its layer"


def remaining_site_layout(removal: Phase) -> Layout:
    """Return the layout of the site that remains after a removal, as a cluster without sites."""
    remaining = removal.start.at(removal.before.spec.sites[0].name)
    released_names = {host.name for host in removal.released}
    unsettled = frozenset(member for member in remaining.unsettled_members if member.host not in released_names)
    return replace(
        remaining, hosts=tuple(replace(host, site="") for host in remaining.hosts), unsettled_members=unsettled
    )


def layout_during_removal(removal: Phase, layout: Layout) -> Layout:
    """Return the layout to record while a removal is unfinished, so that the next apply can resume the removal.

    ``layout`` describes the remaining site as a cluster without sites. The result adds the removed site to it.
    """
    remaining_site, removed_site = (site.name for site in removal.before.spec.sites)
    hosts = tuple(replace(host, site=remaining_site) for host in layout.hosts)
    removed_layers = removal.start.at(removed_site).layers
    layers = {name: layer_hosts + removed_layers.get(name, ()) for name, layer_hosts in layout.layers.items()}
    return replace(
        layout, hosts=hosts + removal.released, layers=layers, standby_site=removed_site, removed_site=removed_site
    )


def removal_phase(current: Layout, target: Design) -> Phase:
    """Return the phase that removes a site. The caller must have checked `site_obstacles`.

    The phase's ``before`` design is used only to query and stop services. It always lists the remaining site first.
    """
    (remaining_site,) = _remaining_sites(current, target)
    spec = target.spec
    removed_hosts = tuple(host for host in current.hosts if host.site != remaining_site)
    network = network_of(None, {host.name: host.address for host in removed_hosts})
    sites = (
        Site(remaining_site, spec.network, spec.edge.vip or "", standby=False),
        Site(removed_hosts[0].site, network, vip="", standby=True),
    )
    layers = {name: replace(layer, hosts=current.layers[name]) for name, layer in spec.layers.items()}
    before = make_design(replace(spec, hosts=current.hosts, layers=layers, sites=sites), target.registry)
    leaving = frozenset(before.at(removed_hosts[0].site).members)
    return Phase(current, before, target, leaving, released=removed_hosts, joining=frozenset())


def describe_removal(phase: Phase, excluded_hosts: frozenset[str]) -> Iterator[str]:
    """Yield a sentence for each step of a site's removal, in order."""
    remaining_site, removed_site = (site.name for site in phase.before.spec.sites)
    if not phase.start.removed_site:
        yield (
            f"site {removed_site} leaves the cluster, together with its local backups. "
            "Visitors who still come to its address get no answer"
        )
        if offsite_folder_of(phase.after.spec):
            yield f"its off-site backups stay: holdfast backup list --from {phase.start.at(removed_site).site_number}"
        for host in phase.released:
            if host.name in excluded_hosts:
                yield f"{host.name} is dead. Make sure that it is off; it keeps its data and keys"
            else:
                yield f"{host.name} is cleared of Holdfast's services, files and keys. Its data stays on its disk"
    yield f"{remaining_site} becomes a cluster without sites"
