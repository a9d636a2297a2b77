"""The findings of `holdfast check` for a cluster with two sites. The site that takes writes is "in charge"."""

from collections.abc import Iterator
from itertools import permutations

from holdfast.common.finding import Finding, Severity
from holdfast.config.options.storage import repositories
from holdfast.config.spec import Spec
from holdfast.core.design.design import Design


def site_findings(design: Design) -> Iterator[Finding]:
    """Yield the findings about two sites: their weaknesses, the cost of losing each, and the ports between them."""
    spec = design.spec
    if not spec.sites:
        return
    first, second = (site.name for site in spec.sites)
    yield from site_weaknesses(spec)
    yield from _site_loss_findings(spec, first, second)
    remedy = (
        "allow this port between the public addresses of all hosts"
        if spec.wireguard
        else "allow these ports in both directions, without NAT"
    )
    yield Finding(f"the sites communicate over {format_cross_site_ports(design)}", "sites", remedy, Severity.LOW)


def site_weaknesses(spec: Spec) -> Iterator[Finding]:
    """Yield the weaknesses of a cluster with two sites; nothing for other clusters."""
    for name, other in permutations((site.name for site in spec.sites), 2):
        yield from _missing_backup_findings(spec.at(name), name, other)
        yield from _single_server_findings(spec.at(name), name)
    if spec.sites and spec.of_kind("edge") and not spec.edge.announce:
        message = "when a site is lost, customers keep going to its address until you redirect them"
        yield Finding(message, "sites", "set `announce` in the edge layer")


def _missing_backup_findings(site_spec: Spec, name: str, other: str) -> Iterator[Finding]:
    site_repositories = (
        repository for layer in site_spec.of_kind("backup") for repository in repositories(site_spec, layer)
    )
    if site_spec.of_kind("database") and not any(
        repository.offsite or site_spec.host(repository.host).site == name for repository in site_repositories
    ):
        message = f"{name} has no backups of its own: if {other} is lost, a dropped table cannot be restored"
        yield Finding(message, f"site {name}", f"give the backups a host at {name}")


def _single_server_findings(site_spec: Spec, name: str) -> Iterator[Finding]:
    if len(site_spec.hosts) == 1:
        message = (
            f"one server cannot fail over. While {name} is in charge, {site_spec.hosts[0].name} carries all load, "
            "each restart interrupts customers, and its failure is the loss of a site"
        )
        yield Finding(
            message, f"site {name}", "keep this site in charge only briefly, or give it three servers", Severity.LOW
        )


def _site_loss_findings(spec: Spec, first: str, second: str) -> Iterator[Finding]:
    loss_by_kind = {
        "database": f" Commits that have not reached {second} are lost; the more it lags, the more is lost.",
        "files": " Files uploaded since the last copy are missing.",
        "cache": " Caches start empty, without their sessions and queued jobs.",
    }
    loss_text = "".join(text for kind, text in loss_by_kind.items() if spec.of_kind(kind))
    yield Finding(
        f"if this site is lost while in charge, nobody is served until you act.{loss_text}",
        f"site {first}",
        f"holdfast site switch {second} --lost {first}; the site-lost drill measures the outage and data loss",
        Severity.LOW,
    )
    yield Finding(
        f"if this site is lost as the standby, {first} keeps serving. But if {first} then has a power cut, "
        "it stays down until you act",
        f"site {second}",
        f"holdfast site switch {first} --lost {second}",
        Severity.LOW,
    )


def format_cross_site_ports(design: Design) -> str:
    """Return the ports used between the two sites, as a comma-separated list."""
    site_by_host = {host.name: host.site for host in design.spec.hosts}
    cross_site_flows = (
        flow for flow in design.flows if flow.source and site_by_host[flow.source] != site_by_host[flow.target]
    )
    # With WireGuard, only the connections outside the tunnel are visible to the network between the sites.
    ports = {(flow.port, flow.protocol) for flow in cross_site_flows if flow.outside or not design.spec.wireguard}
    return ", ".join(f"{port}/{protocol}" for port, protocol in sorted(ports))
