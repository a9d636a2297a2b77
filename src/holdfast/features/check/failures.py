"""The failure model: for each failure of a design, which services stop, for how long, and which data is lost."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from itertools import combinations
from typing import Any

from holdfast.common.finding import Finding, Severity
from holdfast.common.grouping import group_by_key
from holdfast.config.spec import Host, Spec
from holdfast.core.contract.outage import NO_OUTAGE, Impact, Loss, Outage
from holdfast.core.design.design import Design, find_engine_problems, make_design


@dataclass(frozen=True, slots=True, order=True)
class Failure:
    """A set of ``hosts`` and ``components`` that fail together and stay down. A component fails on all its hosts.

    For a double failure, ``parts`` has the names of the two single failures.
    """

    name: str
    hosts: frozenset[str] = frozenset()
    components: frozenset[str] = frozenset()
    parts: tuple[str, ...] = ()

    def __or__(self, other: "Failure") -> "Failure":
        """Combine two failures into one."""
        hosts, components = self.hosts | other.hosts, self.components | other.components
        return Failure(f"{self.name} and {other.name}", hosts, components, parts=(self.name, other.name))


@dataclass(frozen=True, slots=True)
class Cost:
    """The cost of a failure: the outage of each affected component."""

    failure: Failure
    outages: Mapping[str, Outage]

    @property
    def lasts_until_repair(self) -> bool:
        """Whether any outage lasts until the failure is repaired."""
        return any(outage.lasts_until_repair for outage in self.outages.values())

    @property
    def impact_durations_s(self) -> Mapping[Impact, float]:
        """How many seconds each impact on visitors lasts, with the worst impact first.

        An impact is omitted if a worse one lasts at least as long.
        """
        durations: dict[Impact, float] = {}
        for outage in sorted(self.outages.values(), key=lambda outage: (-outage.impact, -outage.seconds)):
            if outage.impact and outage.seconds > max(durations.values(), default=0.0):
                durations[outage.impact] = outage.seconds
        return durations

    @property
    def longest_impact_s(self) -> float:
        """The duration of the longest impact on visitors; infinite if it lasts until the failure is repaired."""
        return max(self.impact_durations_s.values(), default=0.0)

    def as_json(self) -> dict[str, Any]:
        """Return the cost as stable JSON data; ``seconds`` is null for an outage that lasts until the repair."""
        outages = {
            name: {
                "seconds": None if outage.lasts_until_repair else outage.seconds,
                "what": outage.description,
                "lost": outage.data_loss,
                "impact": outage.impact.name.lower(),
            }
            for name, outage in self.outages.items()
        }
        return {"failure": self.failure.name, "outages": outages}


def single_failures(design: Design) -> Iterator[Failure]:
    """Yield the failure of each host, each zone with several hosts, and each component that customers depend on."""
    for host in design.spec.hosts:
        yield Failure(host.name, frozenset({host.name}))
    for zone, hosts in group_by_key((host.zone, host.name) for host in design.spec.hosts).items():
        if 1 < len(hosts) < len(design.spec.hosts):
            yield Failure(f"zone {zone}", frozenset(hosts))
    for name, component in design.components.items():
        if component.vital and not component.system:
            yield Failure(f"{name} on all hosts", components=frozenset({name}))


def double_failures(design: Design) -> Iterator[Failure]:
    """Yield every pair of single failures, except pairs in which one contains the other."""
    for first, second in combinations(single_failures(design), 2):
        # Two single failures share a host only if one is that host, and the other is its zone.
        if first.hosts.isdisjoint(second.hosts):
            yield first | second


def cost_of(design: Design, failure: Failure) -> Cost:
    """Return the cost of a failure. Components are evaluated in dependency order."""
    lost_services: set[str] = set()
    outages: dict[str, Outage] = {}
    for name in (name for stage in design.stages for name in stage):
        component, members = design.components[name], design.members_of(name)
        hosts = frozenset(member.host for member in members)
        surviving_hosts = hosts - failure.hosts if name not in failure.components else frozenset[str]()
        missing_services = design.required_services[name] & lost_services
        if surviving_hosts == hosts and not missing_services:
            continue
        outage = component.rules.outage(design.contexts[members[0]], Loss(surviving_hosts, missing_services))
        if outage.lasts_until_repair:
            lost_services |= {offer.kind for member in members for offer in design.declarations[member].offers}
        if component.vital and not component.system and outage != NO_OUTAGE:
            outages[name] = outage
    return Cost(failure, outages)


def failure_findings(design: Design) -> Iterator[Finding]:
    """Yield a finding for each single point of failure in a site, and another if a failover exceeds the `rto`.

    The engines' own rules report particular weaknesses. This function simulates the loss of each host and zone,
    so it also finds weaknesses for which no engine has a rule.
    """
    costs = [cost_of(design, failure) for failure in single_failures(design) if failure.hosts]
    visible_outages = [(cost.failure, outage) for cost in costs for outage in cost.outages.values() if outage.impact]
    lasting_outages = group_by_key(
        (failure.name, outage) for failure, outage in visible_outages if outage.lasts_until_repair
    )
    failures_by_worst_outage = group_by_key(
        (max(outages, key=lambda outage: outage.impact), name) for name, outages in lasting_outages.items()
    )
    for outage, names in failures_by_worst_outage.items():
        # An outage of uploads has low severity, because the user may have chosen not to share the uploads between
        # hosts. If that choice is a mistake, another finding reports it.
        severity = Severity.LOW if outage.impact is Impact.UPLOADS else Severity.MEDIUM
        subject = "one of them" if len(names) > 1 else "it"
        message = f"single point of failure: while {subject} is down, {outage.description}"
        yield Finding(message, ", ".join(names), "holdfast check --failures has the details", severity)
    slowest = max(
        (outage for _, outage in visible_outages if not outage.lasts_until_repair),
        key=lambda outage: outage.seconds,
        default=NO_OUTAGE,
    )
    if slowest.seconds > (promised_s := design.spec.promises.rto_s):
        message = (
            f"`rto` is {promised_s:g} s, but when a host dies, {slowest.description} for up to {slowest.seconds:g} s"
        )
        yield Finding(message, "promises.rto", f"promise {slowest.seconds:g}s or more")


def find_smallest_remedy(spec: Spec) -> str:
    """Return the smallest change that lets the cluster recover from losing any host or zone.

    Return "" if no change is needed, or if none of the `_candidate_changes` is enough.
    """
    # With two sites, the main site must survive a failure by itself, because the standby takes over only on command.
    main_site = spec.by_site[0]
    hosts = tuple(replace(host, site="") for host in main_site.hosts)
    spec = replace(main_site, hosts=hosts, sites=(), site=None, other_site=None)
    if not _has_lasting_outage(make_design(spec)):
        return ""
    for change, candidate in _candidate_changes(spec):
        if not find_engine_problems(candidate) and not _has_lasting_outage(make_design(candidate)):
            return change
    return ""


def _has_lasting_outage(design: Design) -> bool:
    """Return whether losing one host or zone causes an outage that lasts until the repair.

    The loss of a whole component is ignored, because no design survives it.
    """
    return any(
        cost_of(design, failure).lasts_until_repair for failure in single_failures(design) if not failure.components
    )


def _candidate_changes(spec: Spec) -> Iterator[tuple[str, Spec]]:
    """Yield possible improvements as (description, changed spec), cheapest first.

    They are: moving a host into a zone of its own, adding one host, and adding two hosts.
    """
    zones = [host.zone for host in spec.hosts]
    for host in spec.hosts:
        if zones.count(host.zone) > 1:
            hosts = tuple(replace(other, zone=f"{other.zone} 2") if other is host else other for other in spec.hosts)
            yield f"move {host.name} out of zone {host.zone}", replace(spec, hosts=hosts)
    zone_advice = ", so that each new server has a zone of its own" if len(set(zones)) > 1 else ""
    yield f"add a server{zone_advice}", _with_more_hosts(spec, 1)
    yield f"add two servers{zone_advice}", _with_more_hosts(spec, 2)


def _with_more_hosts(spec: Spec, count: int) -> Spec:
    """Return a spec with ``count`` more hosts, which join every layer that has hosts."""
    # The new hosts get the highest addresses of the network, below the broadcast address at index -1.
    new_hosts = tuple(
        Host(f"more{number}", str(spec.network[-2 - number]), zone=f"more{number}") for number in range(count)
    )
    names = tuple(host.name for host in new_hosts)
    layers = {
        name: replace(layer, hosts=tuple(sorted((*layer.hosts, *names)))) if layer.hosts else layer
        for name, layer in spec.layers.items()
    }
    return replace(spec, hosts=tuple(sorted((*spec.hosts, *new_hosts), key=lambda host: host.name)), layers=layers)
