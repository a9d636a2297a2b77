"""Assign the hosts, networks and layers of a parsed cluster file to its sites, and validate the result."""

from collections.abc import Iterator, Mapping
from dataclasses import replace

from holdfast.config.document import Document, HostEntry
from holdfast.config.errors import did_you_mean
from holdfast.config.options.floating_address import find_vip_error
from holdfast.config.options.promises import SitePromises
from holdfast.config.spec import Host, Layer, Site, Spec
from holdfast.config.validation.across_fields import addresses_of, find_address_errors, network_of
from holdfast.config.validation.messages import FieldProblem
from holdfast.core.contract.component import Component


def site_of(document: Document, host: str) -> str:
    """Return a host's site; "" in a file without sites. The default is the first (non-standby) site."""
    entry = document.hosts.get(host)
    explicit_site = entry.site if isinstance(entry, HostEntry) else None
    return explicit_site or next((name for name, site in document.sites.items() if not site.standby), "")


def site_number_of(document: Document, standby: bool) -> int:
    """Return the number of the standby site if ``standby`` is set, and otherwise that of the first site."""
    return (document.standby_number or document.site_number + 1) if standby else document.site_number


def find_site_errors(document: Document) -> Iterator[FieldProblem]:
    """Yield the errors that prevent dividing a document's hosts into its sites."""
    standby_sites = [site for site in document.sites.values() if site.standby]
    if document.sites and (len(document.sites) != 2 or len(standby_sites) != 1):
        hint = "write `sites: {north: {}, south: {standby: true}}`"
        yield FieldProblem(("sites",), "there must be exactly two sites, one of them the standby", hint, on_key=True)
        return
    if not document.sites and "site" in document.promises.model_fields_set:
        yield FieldProblem(("promises", "site"), "this promise needs a second site", "add `sites`", on_key=True)
    if site_number_of(document, standby=True) <= document.site_number:
        yield FieldProblem(("standby_number",), "`standby_number` must be above `site_number`", "remove this line")
    site_by_host = {host: site_of(document, host) for host in document.hosts}
    for host, name in site_by_host.items():
        if name and name not in document.sites:
            hint = did_you_mean(name, document.sites) if document.sites else "list both sites under `sites`"
            yield FieldProblem(("hosts", host, "site"), f"site {name} of host {host} is not in `sites`", hint)
    for name in sorted(document.sites.keys() - site_by_host.values()):
        yield FieldProblem(("sites", name), f"site {name} has no host", f"add `site: {name}` to a host", on_key=True)


def with_sites(spec: Spec, document: Document) -> Spec:
    """Return the spec extended with the document's sites. `find_site_errors` must have found nothing."""
    hosts = tuple(replace(host, site=site_of(document, host.name)) for host in spec.hosts)
    sites = []
    # The standby site comes last.
    for name, entry in sorted(document.sites.items(), key=lambda item: item[1].standby):
        # The top-level `network` and the edge's `vip` are defaults for the first site only.
        network, vip = (None, None) if entry.standby else (document.network, spec.edge.vip)
        addresses = {host.name: host.address for host in hosts if host.site == name}
        site_network = entry.network or network_of(network, addresses)
        sites.append(Site(name, site_network, entry.vip or vip or "", entry.standby))
    layers = {name: _extend_to_both_sites(layer, hosts).with_vip(sites[0].vip) for name, layer in spec.layers.items()}
    promises = SitePromises(document.promises.site.rto, document.promises.site.rpo)
    return replace(
        spec, site_promises=promises, network=sites[0].network, hosts=hosts, layers=layers, sites=tuple(sites)
    )


def _extend_to_both_sites(layer: Layer, hosts: tuple[Host, ...]) -> Layer:
    """Return the layer with hosts at both sites. If it names no host at a site, it gets all of that site's hosts."""
    covered_sites = {host.site for host in hosts if host.name in layer.hosts}
    return replace(
        layer, hosts=tuple(host.name for host in hosts if host.name in layer.hosts or host.site not in covered_sites)
    )


def find_site_conflicts(
    spec: Spec, document: Document, components: Mapping[str, Component]
) -> Iterator[FieldProblem]:
    """Yield errors for addresses outside their site's network, and for layers that cannot run at two sites."""
    for site in spec.sites:
        addresses = {
            name: address for name, address in addresses_of(document).items() if site_of(document, name) == site.name
        }
        for error in find_address_errors(site.network, is_explicit=True, addresses=addresses):
            yield replace(error, hint=f"check the host's `site`, or set `sites.{site.name}.network`")
        if document.sites[site.name].vip and (vip_problem := find_vip_error(spec.at(site.name))):
            yield FieldProblem(("sites", site.name, "vip"), *vip_problem)
    first, second = spec.sites
    if first.network.overlaps(second.network):
        message = f"the networks of {first.name} ({first.network}) and {second.name} ({second.network}) overlap"
        yield FieldProblem(
            ("sites", second.name), message, "for racks in one network, use `zone` instead", on_key=True
        )
    for layer in spec.layers.values():
        if not components[layer.engine].two_sites:
            message = f"layer {layer.name_in_file} ({layer.engine}) cannot be replicated to a second site yet"
            yield FieldProblem(
                ("layers", layer.name_in_file), message, "remove the layer, or the second site", on_key=True
            )
