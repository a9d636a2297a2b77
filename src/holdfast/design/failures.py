"""Every failure of a design by the rules that its engines follow: who is not served, for how long, what is lost."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from itertools import combinations
from typing import Any

from holdfast.design.design import Design, make_design, problems
from holdfast.model.contract import Component
from holdfast.model.grouping import grouped
from holdfast.model.outage import NONE, Impact, Loss, Outage
from holdfast.model.spec import Finding, Host, Spec


@dataclass(frozen=True, slots=True, order=True)
class Failure:
    """What fails at once and stays so: hosts, and components on all their hosts; ``parts``: the names of the two."""

    name: str
    hosts: frozenset[str] = frozenset()
    components: frozenset[str] = frozenset()
    parts: tuple[str, ...] = ()

    def __or__(self, other: "Failure") -> "Failure":
        """Return both as one."""
        hosts, components = self.hosts | other.hosts, self.components | other.components
        return Failure(f"{self.name} and {other.name}", hosts, components, (self.name, other.name))


@dataclass(frozen=True, slots=True)
class Cost:
    """What a failure costs: the outage of each component that has one."""

    failure: Failure
    outages: Mapping[str, Outage]

    @property
    def lasts(self) -> bool:
        """Whether something stays away until what failed is back."""
        return any(each.lasts for each in self.outages.values())

    @property
    def noticed(self) -> Mapping[Impact, float]:
        """What visitors notice and for how many seconds, the worst first; without what a worse impact outlasts."""
        found: dict[Impact, float] = {}
        for each in sorted(self.outages.values(), key=lambda each: (-each.impact, -each.seconds)):
            if each.impact and each.seconds > max(found.values(), default=0.0):
                found[each.impact] = each.seconds
        return found

    @property
    def noticed_s(self) -> float:
        """How long visitors notice anything; infinite: until what failed is back."""
        return max(self.noticed.values(), default=0.0)

    def as_json(self) -> dict[str, Any]:
        """Return it as stable JSON data; ``seconds`` is null for an outage that lasts."""
        outages = {
            name: {
                "seconds": None if each.lasts else each.seconds,
                "what": each.what,
                "lost": each.lost,
                "impact": each.impact.name.lower(),
            }
            for name, each in self.outages.items()
        }
        return {"failure": self.failure.name, "outages": outages}


def single_failures(design: Design) -> Iterator[Failure]:
    """Yield each host, each zone of several hosts, and each component that customers depend on."""
    zones: dict[str, list[str]] = {}
    for host in design.spec.hosts:
        yield Failure(host.name, frozenset({host.name}))
        zones.setdefault(host.zone, []).append(host.name)
    for zone, hosts in zones.items():
        if 1 < len(hosts) < len(design.spec.hosts):
            yield Failure(f"zone {zone}", frozenset(hosts))
    for name, component in design.components.items():
        if component.vital and not component.system:
            yield Failure(f"{name} on all hosts", components=frozenset({name}))


def double_failures(design: Design) -> Iterator[Failure]:
    """Yield every two of them, but for those of which one is part of the other."""
    for one, other in combinations(single_failures(design), 2):
        if not (one.hosts and other.hosts and (one.hosts <= other.hosts or other.hosts <= one.hosts)):
            yield one | other


def cost_of(design: Design, failure: Failure) -> Cost:
    """Return what a failure costs. Engines are asked in the order in which they need one another."""
    missing: set[str] = set()
    found: dict[str, Outage] = {}
    for name in (name for stage in design.stages for name in stage):
        component, members = design.components[name], design.of(name)
        here = frozenset(member.host for member in members)
        left = here - failure.hosts if name not in failure.components else frozenset[str]()
        lacking = _needs(design, name) & missing if missing else frozenset[str]()
        if left == here and not lacking:
            continue
        outage = component.rules.outage(design.contexts[members[0]], Loss(left, lacking))
        if outage.lasts:
            missing |= {offer.kind for member in members for offer in design.declarations[member].offers}
        if component.vital and not component.system and outage != NONE:
            found[name] = outage
    return Cost(failure, found)


def failure_findings(design: Design) -> Iterator[Finding]:
    """Yield the single points of failure of one site, and failovers that take longer than promised.

    Engines name causes. This asks the failure model, as the design document does, so that none is overlooked.
    """
    costs = [cost_of(design, each) for each in single_failures(design) if each.hosts]
    noticed = [(cost.failure, each) for cost in costs for each in cost.outages.values() if each.impact]
    lasting = grouped((failure.name, each) for failure, each in noticed if each.lasts)
    worst = grouped((max(own, key=lambda each: each.impact), name) for name, own in lasting.items())
    for outage, names in worst.items():
        # Folders that each host has for itself may be meant so; where they are not, there is another warning.
        severity = "info" if outage.impact is Impact.UPLOADS else "warning"
        what = f"single point of failure: while {'one of them' if names[1:] else 'it'} is down, {outage.what}"
        yield Finding(what, ", ".join(names), "holdfast check --failures has the details", severity)
    slowest = max((each for _, each in noticed if not each.lasts), key=lambda each: each.seconds, default=NONE)
    if slowest.seconds > (promised_s := design.spec.promises.rto_s):
        what = f"rto is {promised_s:g} s, but when a host dies, {slowest.what} for up to {slowest.seconds:g} s"
        yield Finding(what, "promises.rto", f"promise {slowest.seconds:g}s or more")


def _needs(design: Design, component: str) -> frozenset[str]:
    """Return the kinds without which a component cannot be."""
    return frozenset(
        each.offer.kind for each in design.bindings if each.client.component == component and not each.need.optional
    )


def remedy(spec: Spec, components: Mapping[str, Component] | None = None) -> str:
    """Return the smallest change after which losing any one host or zone is over within seconds; "" for none."""
    # Of two sites the first one must survive that alone: the other takes over only on command.
    first = spec.by_site[0]
    spec = replace(
        first, hosts=tuple(replace(host, site="") for host in first.hosts), sites=(), site=None, other=None
    )
    if not _lasting(make_design(spec, components)):
        return ""
    for change, better in _changes(spec):
        if not problems(better, components) and not _lasting(make_design(better, components)):
            return change
    return ""


def _lasting(design: Design) -> bool:
    """Say whether losing one host or zone leaves something away. That of a whole component always does."""
    return any(cost_of(design, each).lasts for each in single_failures(design) if not each.components)


def _changes(spec: Spec) -> Iterator[tuple[str, Spec]]:
    """Yield designs that cost a little more, the cheapest first: hosts in zones of their own, one more, two more."""
    zones = [host.zone for host in spec.hosts]
    for host in spec.hosts:
        if zones.count(host.zone) > 1:
            apart = tuple(replace(each, zone=f"{each.zone} 2") if each is host else each for each in spec.hosts)
            yield f"move {host.name} out of zone {host.zone}", replace(spec, hosts=apart)
    for count, words in ((1, "add a server"), (2, "add two servers")):
        yield f"{words}, in zones of their own" if len(set(zones)) > 1 else words, _larger(spec, count)


def _larger(spec: Spec, count: int) -> Spec:
    """Return a spec with further hosts, which run whatever runs on more than one."""
    more = tuple(Host(f"more{number}", str(spec.network[-2 - number]), f"more{number}") for number in range(count))
    names = tuple(host.name for host in more)
    layers = {
        name: replace(layer, hosts=tuple(sorted((*layer.hosts, *names)))) if layer.hosts else layer
        for name, layer in spec.layers.items()
    }
    return replace(spec, hosts=tuple(sorted((*spec.hosts, *more), key=lambda host: host.name)), layers=layers)
