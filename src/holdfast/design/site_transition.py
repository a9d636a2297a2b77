"""A whole site comes or goes: which edits of sites are safe, and what a removal is. Pure."""

from collections.abc import Iterator
from dataclasses import replace

from holdfast.design.cross_field_rules import network_of
from holdfast.design.design import Design, make_design
from holdfast.design.layout import Layout, layout_of
from holdfast.design.transition import Phase, same_places
from holdfast.model.spec import Site
from holdfast.model.storage import folder_of

_UNFINISHED = "an earlier change of hosts is not finished. Apply the previous file first"


def site_obstacles(now: Layout, target: Design, without: frozenset[str]) -> Iterator[str]:
    """Say why the sites of a layout cannot become those of a design, each time with the safe way."""
    if now.sites and not now.standby:
        if not same_places(now, layout_of(target)):
            yield "an earlier version of Holdfast made the last apply. Apply the previous file once"
    elif now.sites and not target.spec.sites:
        yield from _against_removal(now, target, without)
    elif now.standby and not target.spec.sites:
        yield (
            f"site {now.standby} is half added. Apply the file that has it, with --without for hosts that are gone. "
            "Then remove it"
        )
    elif now.removed_site:
        yield f"site {now.removed_site} is gone already. Apply the file without it first"
    elif now.site_number != target.spec.site_number:
        yield _keep_number(now)
    elif now.sites:
        yield from _against_renaming(now, layout_of(target))
    elif target.spec.sites:
        first, second = (target.at(each.name) for each in target.spec.sites)
        if now.transfers or not now.unsettled.issubset(second.members):
            yield _UNFINISHED
        elif not same_places(now, layout_of(first)):
            yield "a site is added by itself: make it the standby, and change other hosts with another apply"
        elif target.spec.standby_number <= now.last_folder:
            yield (
                f"a removed site had number {now.last_folder}: the new one would write among its off-site backups, "
                f"and expire them. Write `standby_number: {now.last_folder + 1}` at the top of the file"
            )


def reused_numbers(former: Layout, target: Design, record: str) -> Iterator[str]:
    """Say which sites of a rebuilt cluster would get the off-site folder of a removed site.

    ``former``: the layout before all servers were lost. ``record``: the file that it was read from.
    """
    spec = target.spec
    removed = set(range(1, former.last_folder + 1)) - {former.site_number, former.standby_number}
    if not folder_of(spec):
        return
    if spec.site_number in removed:
        yield (
            f"site number {spec.site_number} was removed, so its backups are outdated. Write `site_number: "
            f"{former.site_number}` at the top of the file. To start from those backups all the same, delete {record}"
        )
    if spec.sites and spec.standby_number in removed:
        yield (
            f"a removed site had number {spec.standby_number}: the standby would write among its off-site backups. "
            f"Write `standby_number: {former.standby_number or former.last_folder + 1}` at the top of the file"
        )


def _keep_number(site: Layout, key: str = "site_number") -> str:
    return (
        "a site keeps its number, by which its transactions, its off-site folder and its tunnel addresses are known. "
        f"Write `{key}: {site.site_number}` at the top of the file"
    )


def _against_renaming(now: Layout, wanted: Layout) -> Iterator[str]:
    if (now.sites, now.standby) != (wanted.sites, wanted.standby):
        yield (
            f"the sites are {' and '.join(sorted(now.sites))}, and {now.standby} keeps `standby: true` whichever "
            "is in charge. To replace a site, remove it with one apply and add the new one with the next"
        )
        return
    if (standby := now.at(now.standby)).site_number != wanted.standby_number:
        yield _keep_number(standby, "standby_number")
    sites = {host.name: host.site for host in now.hosts}
    for host in wanted.hosts:
        if sites.get(host.name, host.site) != host.site:
            yield f"{host.name} has the data of {sites[host.name]}. Remove it, then add an empty host to {host.site}"


def _remaining(now: Layout, target: Design) -> set[str]:
    names = {host.name for host in target.spec.hosts}
    return {host.site for host in now.hosts if host.name in names}


def _against_removal(now: Layout, target: Design, without: frozenset[str]) -> Iterator[str]:
    remaining = _remaining(now, target)
    if len(remaining) != 1 or now.removed_site in remaining:
        yield "a file without sites must have the hosts of the site in charge, and none of the other one"
        return
    kept, wanted = now.at(*remaining), layout_of(target)
    # A change of hosts that has lost a site can only end along with its removal.
    may_move = now.unsettled or now.transfers or now.removed_site
    if kept.site_number != wanted.site_number:
        yield _keep_number(kept)
    elif not may_move or wanted.layers.keys() - kept.layers.keys():
        yield from _against_other_changes(kept, wanted)
    for host in sorted(without & wanted.names):
        yield f"{host} is left out, and would go on waiting for the other site. Bring it back, or remove it first"


def _against_other_changes(kept: Layout, wanted: Layout) -> Iterator[str]:
    if kept.layers.keys() != wanted.layers.keys() or not same_places(replace(kept, archives={}), wanted):
        yield "a site is removed by itself: change other hosts and layers with another apply"
        return
    for component, places in kept.archives.items():
        if dropped := ", ".join(sorted(set(places).difference(wanted.archives.get(component, ())))):
            yield f"{component} has its history on {dropped}, and would move away. Name that in its layer"


def survivor(removal: Phase) -> Layout:
    """Return the site that a removal leaves, as a cluster without sites."""
    kept, gone = removal.start.at(removal.before.spec.sites[0].name), {host.name for host in removal.released}
    unsettled = frozenset(each for each in kept.unsettled if each.host not in gone)
    return replace(kept, hosts=tuple(replace(host, site="") for host in kept.hosts), unsettled=unsettled)


def during(removal: Phase, alone: Layout) -> Layout:
    """Return a layout of the `survivor` with what the next apply needs to go on with the removal."""
    kept, gone = (each.name for each in removal.before.spec.sites)
    hosts, far = tuple(replace(host, site=kept) for host in alone.hosts), removal.start.at(gone).layers
    layers = {name: own + far.get(name, ()) for name, own in alone.layers.items()}
    return replace(alone, hosts=hosts + removal.released, layers=layers, standby=gone, removed_site=gone)


def removal_of(now: Layout, target: Design) -> Phase:
    """Return the phase in which a site leaves; there are no `site_obstacles`.

    Its ``before`` only serves to ask and stop members. It has the remaining site first, however the two began.
    """
    (kept,), spec = _remaining(now, target), target.spec
    gone = tuple(host for host in now.hosts if host.site != kept)
    network = network_of(None, {host.name: host.address for host in gone})
    sites = (Site(kept, spec.network, spec.entry.vip or "", False), Site(gone[0].site, network, "", True))
    layers = {name: replace(layer, hosts=now.layers[name]) for name, layer in spec.layers.items()}
    before = make_design(replace(spec, hosts=now.hosts, layers=layers, sites=sites), target.registry)
    return Phase(now, before, target, frozenset(before.at(gone[0].site).members), gone, frozenset())


def removal_sentences(phase: Phase, without: frozenset[str]) -> Iterator[str]:
    """Say what the removal of a site does, in its order."""
    kept, gone = (each.name for each in phase.before.spec.sites)
    if not phase.start.removed_site:
        yield f"site {gone} leaves with its local backups. Visitors who still come to its address get no answer"
        if folder_of(phase.after.spec):
            yield f"its off-site backups stay: holdfast backup list --from {phase.start.at(gone).site_number}"
        for host in phase.released:
            if host.name in without:
                yield f"{host.name} is dead. Make sure that it is off; it keeps its data and keys"
            else:
                yield f"{host.name} is cleared of Holdfast's services, files and keys. Its data stays on its disk"
    yield f"{kept} becomes a cluster without sites"
