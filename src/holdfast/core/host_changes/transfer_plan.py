"""Plan the transfers of history between hosts.

A host's history is the backups, logs or metrics that it has collected. When a layer that keeps a history gets a new
host, a transfer copies the history there from one of the layer's old hosts. A `Layout` records what runs on
which host. Its field ``archives`` lists the locations of each component's history.
"""

from collections.abc import Iterator, Mapping
from dataclasses import replace
from itertools import cycle

from holdfast.core.contract.hooks.history import MovingLayer, Transfer
from holdfast.core.design.design import Design, make_design
from holdfast.core.design.layout import Layout, layout_of


def plan_transfers(
    current: Layout, desired: Layout, leaving_early: set[str], new_names: Mapping[str, str]
) -> tuple[Transfer, ...]:
    """Return the unfinished transfers of an earlier `holdfast apply`, followed by the new ones that are needed.

    ``leaving_early`` has the hosts that leave before any transfer can run. ``new_names`` maps the old name of each
    renamed host to its new one.
    """
    transfers = [
        transfer
        for transfer in current.transfers
        if transfer.component in desired.archives and transfer.target not in leaving_early
    ]
    available_hosts = {host.name for host in current.hosts} - leaving_early
    for component, locations in current.archives.items():
        new_hosts = history_hosts(desired, component)
        hosts_with_copy = {new_names.get(name, name) for name in locations}
        hosts_with_copy |= _target_hosts(current.transfers, component)
        # Prefer sources that are leaving the layer: each may hold data that the others have missed.
        sources = sorted((name for name in locations if name in available_hosts), key=lambda name: name in new_hosts)
        targets = (host for host in new_hosts if host not in hosts_with_copy)
        transfers += [Transfer(component, source, target) for source, target in zip(cycle(sources), targets)]
    return tuple(transfers)


def history_hosts(layout: Layout, component: str) -> tuple[str, ...]:
    """Return the hosts that store a component's history, excluding off-site locations."""
    return tuple(host.name for host in layout.hosts if host.name in layout.archives.get(component, ()))


def final_hosts(final_design: Design) -> Iterator[tuple[str, tuple[str, ...]]]:
    """Yield each layer that has a history, with the hosts that store that history in ``final_design``.

    While hosts are replaced, the cluster passes through intermediate designs that have both the old and the new
    hosts. A layer that chooses its own hosts might choose others in those designs, so they must list its hosts.
    """
    desired = layout_of(final_design)
    sites = [desired.at(site) for site in sorted(desired.sites)] or [desired]
    for component in final_design.components:
        if any(history_hosts(site, component) for site in sites):
            layer = layer_of(final_design, component)
            hosts: list[str] = []
            for site in sites:
                hosts += history_hosts(site, component) or site.layers.get(layer, ())
            yield layer, tuple(hosts)


def with_old_hosts(
    design: Design, current: Layout, transfers: tuple[Transfer, ...], leaving_early: set[str]
) -> Design:
    """Return the design in which each layer whose history moves knows its old hosts, except ``leaving_early``."""
    layers = dict(design.spec.layers)
    for component in {transfer.component for transfer in transfers}:
        layer = layers[layer_of(design, component)]
        locations = {*current.archives.get(component, ()), *current.standby_archives.get(component, ())}
        old_hosts = tuple(sorted(locations - leaving_early))
        layers[layer.name] = MovingLayer(
            layer.name, layer.kind, layer.engine, layer.hosts, layer.options, old_hosts=old_hosts
        )
    return make_design(replace(design.spec, layers=layers), design.registry) if transfers else design


def layer_of(design: Design, component: str) -> str:
    """Return the name of the layer that a component belongs to."""
    return design.context_of(component).layer.name


def layout_during_transfers(start: Layout, end: Layout, transfers: tuple[Transfer, ...]) -> Layout:
    """Return the layout to record until the transfers are complete.

    This is the layout ``end``, except that its archives keep their old locations and omit the targets of the
    transfers. Its ``transfers`` are only those that had already begun in the layout ``start``.
    """
    if end.standby_site:
        with_transfers = replace(end, transfers=transfers)
        main_sites = end.sites - {end.standby_site}
        sites = (*main_sites, end.standby_site)
        first, second = (
            layout_during_transfers(start.at(site), end.at(site), with_transfers.at(site).transfers) for site in sites
        )
        begun_transfers = first.transfers + second.transfers
        return replace(end, archives=first.archives, standby_archives=second.archives, transfers=begun_transfers)
    archives = dict(end.archives)
    for component in {transfer.component for transfer in transfers}:
        old_hosts, targets = history_hosts(start, component), _target_hosts(transfers, component)
        # Keep the off-site locations, and those hosts that are still in the cluster.
        old_locations = (
            name for name in start.archives[component] if name in end.host_names or name not in old_hosts
        )
        archives[component] = tuple(
            name for name in dict.fromkeys((*old_locations, *archives[component])) if name not in targets
        )
    return replace(
        end, archives=archives, transfers=tuple(transfer for transfer in transfers if transfer in start.transfers)
    )


def _target_hosts(transfers: tuple[Transfer, ...], component: str) -> set[str]:
    return {transfer.target for transfer in transfers if transfer.component == component}
