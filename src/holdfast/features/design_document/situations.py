"""The design document's table of failures: what visitors notice, what is lost, and how the service recovers.

The *cost* of a failure is the set of outages that it causes.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from holdfast.common.text import capitalize_first, join_names, unique
from holdfast.config.options.retention import retention_days
from holdfast.core.contract.outage import UNTIL_REPAIRED, Impact
from holdfast.core.design.design import Design
from holdfast.features.check.failures import Cost, Failure, cost_of, double_failures, single_failures
from holdfast.features.check.output import describe_visitor_impact
from holdfast.features.design_document.subject import Subject


class Situation(NamedTuple):
    """A row of the table: an event, its effect on visitors, the data lost, and how the service recovers."""

    event: str
    visitor_impact: str
    data_loss: str
    recovery: str


def describe_server_failure(subject: Subject) -> str:
    """Return a sentence that says whether the main site survives the failure of any one server."""
    costs = _server_costs(subject.main_design)
    if fatal_servers := [cost.failure.name for cost in costs if cost.longest_impact_s == UNTIL_REPAIRED]:
        return f"There is a single point of failure: server {join_names(fatal_servers, 'or')}."
    return "If any one server fails, the others take over automatically."


def list_situations(subject: Subject) -> Iterator[Situation]:
    """Yield the events that matter to an owner, from the most likely to the rarest."""
    design = subject.main_design
    server_costs = _server_costs(design)
    zone_costs = [cost_of(design, failure) for failure in single_failures(design) if len(failure.hosts) > 1]
    # Keep only the pairs of two servers, and leave out the pairs that involve a whole zone.
    pair_costs = [cost_of(design, pair) for pair in double_failures(design) if pair.hosts == set(pair.parts)]
    for costs in _group_by_recovery(server_costs):
        names = join_names([cost.failure.name for cost in costs], "or")
        covers_all_servers = len(costs) == len(server_costs) and len(server_costs) > 1
        yield _make_situation("Any one server fails" if covers_all_servers else f"Server {names} fails", costs)
    for costs in _group_by_recovery(zone_costs):
        yield _make_situation(f"All of {join_names([cost.failure.name for cost in costs], 'or')} fails", costs)
    for costs in _group_by_recovery(pair_costs):
        event = f"Two servers fail at once ({len(costs)} of the {len(pair_costs)} possible pairs)"
        yield _make_situation("Any two servers fail at once" if len(costs) == len(pair_costs) else event, costs)
    if subject.spec.sites:
        yield Situation(
            "The main site is cut off or destroyed",
            "Nothing works until the standby site has taken over",
            "The latest changes, and the contents of any cache",
            "Somebody decides to switch sites" + ("" if subject.spec.edge.announce else ", and changes DNS"),
        )
    if subject.stores_data:
        yield _describe_deletion(subject)
        yield _describe_total_loss(subject)


def _server_costs(design: Design) -> list[Cost]:
    return [cost_of(design, failure) for failure in single_failures(design) if len(failure.hosts) == 1]


def _group_by_recovery(costs: Sequence[Cost]) -> list[list[Cost]]:
    """Split failures into two groups: those with automatic recovery, and those that need a repair."""
    automatic_costs = [cost for cost in costs if cost.longest_impact_s < UNTIL_REPAIRED]
    lasting_costs = [cost for cost in costs if cost.longest_impact_s == UNTIL_REPAIRED]
    return [group for group in (automatic_costs, lasting_costs) if group]


def _make_situation(event: str, costs: Sequence[Cost]) -> Situation:
    """Return the row for the worst case among several failures."""
    outages = {f"{cost.failure.name}: {name}": outage for cost in costs for name, outage in cost.outages.items()}
    worst_cost = Cost(Failure("any"), outages)
    recovery = "Somebody brings a server back" if worst_cost.longest_impact_s == UNTIL_REPAIRED else "Automatic"
    return Situation(
        event, capitalize_first(describe_visitor_impact(worst_cost)), _describe_data_loss(worst_cost), recovery
    )


def _describe_data_loss(cost: Cost) -> str:
    """Describe which acknowledged writes a failure may lose. Cached data does not count."""
    impacts_on_saved_data = (Impact.DATABASE, Impact.UPLOADS, Impact.EVERYBODY)
    outages = [outage for outage in cost.outages.values() if outage.impact in impacts_on_saved_data]
    if losses := unique(outage.data_loss for outage in outages if outage.data_loss):
        return f"Possibly {join_names(losses)}"
    return "None, if the disks survive" if any(outage.lasts_until_repair for outage in outages) else "None"


def _describe_deletion(subject: Subject) -> Situation:
    event, visitor_impact = "Somebody deletes data in the cluster by mistake", "The data is missing"
    if not subject.backup:
        return Situation(event, visitor_impact, "All that was deleted", "None: there are no backups")
    data_loss = (
        f"None if noticed within {retention_days(subject.backup.keep)} days, except files less than an hour old"
    )
    return Situation(event, visitor_impact, data_loss, "Somebody restores it from a backup")


def _describe_total_loss(subject: Subject) -> Situation:
    event, visitor_impact = "A fire destroys all servers", "The service is unreachable until it is rebuilt"
    if not subject.offsite_locations:
        return Situation(event, visitor_impact, "Everything in the cluster", "None until you add off-site backups")
    data_loss = "The last minute of databases, and the last hour of files"
    return Situation(event, visitor_impact, data_loss, "Somebody restores the off-site backup to new servers")
