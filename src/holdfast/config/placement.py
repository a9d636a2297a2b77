"""Keep backups, logs and metrics on the hosts that have them.

Each of these layers chooses two of its hosts, and would choose others as soon as the cluster has one more. So the
layout of the last apply narrows the layer's hosts. It is an input of the spec, like the vault.
"""

from dataclasses import replace
from types import MappingProxyType

from holdfast.config.options.storage import exposed_hosts
from holdfast.config.spec import Layer, Spec
from holdfast.core.design.bind import member_name_of
from holdfast.core.design.layout import Layout
from holdfast.core.registry import registry


def keep_histories_in_place(spec: Spec, layout: Layout) -> Spec:
    """Return the spec in which each history stays where ``layout`` has it, as far as the cluster file allows."""
    layers = dict(spec.layers)
    for name, layer in spec.layers.items():
        if member_name_of(layer) in layout.archives:
            hosts = sorted(host for site in spec.by_site for host in _choose_hosts(site, site.layers[name], layout))
            narrowed = replace(spec, layers={**spec.layers, name: replace(layer, hosts=tuple(hosts) or layer.hosts)})
            # Narrow only if that matters. Otherwise the first apply would change the design by recording its layout.
            if _find_locations(narrowed, name) != _find_locations(spec, name):
                layers[name] = narrowed.layers[name]
    return replace(spec, layers=MappingProxyType(layers))


def _choose_hosts(site: Spec, layer: Layer, layout: Layout) -> tuple[str, ...]:
    """Return a layer's hosts at one site: those that have its history, completed by the engine's choice."""
    component = member_name_of(layer)
    locations = (*layout.archives[component], *layout.standby_archives.get(component, ()))
    # A host that changes either its name or its address is still the same host.
    addresses = {host.address for host in layout.hosts if host.name in locations}
    keepers = {name for name in layer.hosts if name in locations or site.host(name).address in addresses}
    if layer.kind == "backup":
        # A database trusts the hosts of its backups, so they leave a host that the file has turned into a web server.
        old_layers = {name: replace(old, hosts=layout.layers.get(name, ())) for name, old in site.layers.items()}
        keepers -= exposed_hosts(site) - exposed_hosts(replace(site, layers=old_layers))
    if len(keepers) > 1:
        return site.choose_pair(tuple(sorted(keepers)))
    return site.spread_over_zones(keepers, set(layer.hosts).intersection(*_find_locations(site, layer.name)), 2)


def _find_locations(spec: Spec, name: str) -> list[tuple[str, ...]]:
    """Return where the engine of a layer keeps the history, for each site."""
    locate = registry()[spec.layers[name].engine].membership.archives
    return [locate(site, site.layers[name]) if site.layers[name].hosts else () for site in spec.by_site]
