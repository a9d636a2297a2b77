"""Render a cluster's settings, and the outages and data loss that each failure would cause."""

import json
from collections.abc import Iterable, Iterator, Sequence

from rich.console import RenderableType
from rich.text import Text

from holdfast.cli.page import BLANK, Line, Page, as_page, columns, heading_row, make_line
from holdfast.common.grouping import group_by_key
from holdfast.common.text import clean, format_list
from holdfast.config.explain import Setting
from holdfast.core.contract.outage import UNTIL_REPAIRED, Impact, Outage
from holdfast.features.check.failures import Cost

MAX_NAMES_PER_GROUP = 8
IMPACT_DESCRIPTIONS = {
    Impact.CACHE: "requests that depend on the cache fail",
    Impact.UPLOADS: "uploaded files are unavailable",
    Impact.SOME_VISITORS: "some visitors cannot reach the service",
    Impact.DATABASE: "requests that use the database fail",
    Impact.EVERYBODY: "the service is unreachable",
}
READS_NOTICE = (
    "While the database has no leader, reads fail too. Only reads sent to DATABASE_REPLICA_URL may still succeed."
)


def explain_lines(settings: Iterable[Setting]) -> RenderableType:
    """Return a table of all effective settings, in which the values from the cluster file are highlighted.

    If several settings have the same description, only the first of them shows it.
    """
    shown_descriptions: set[str] = set()
    rows = [heading_row("key", "origin", "value")]
    for setting in settings:
        rows.append(_setting_row(setting, "" if setting.doc in shown_descriptions else setting.doc))
        shown_descriptions.add(setting.doc)
    return Page(columns(rows))


def _setting_row(setting: Setting, description: str) -> tuple[Text, ...]:
    is_user_value = setting.origin == "given"
    value = Text.assemble((format_value(setting.value), "bold" if is_user_value else ""))
    if description:
        value.append(f"  # {clean(description)}", "dim")
    return Text(setting.name), Text(setting.origin, "green" if is_user_value else "dim"), value


def format_value(value: object) -> str:
    """Format a JSON value on one line, as it could appear in the cluster file."""
    if isinstance(value, str):
        return clean(value) or '""'
    if isinstance(value, list) and all(isinstance(item, str) for item in value):
        return f"[{', '.join(map(format_value, value))}]"
    return json.dumps(value, ensure_ascii=False)


@as_page
def failure_lines(single_costs: Sequence[Cost], double_costs: Sequence[Cost], remedy: str) -> Iterator[Line]:
    """Render the outages that each single failure causes, and the further outages that pairs of failures cause."""
    yield make_line(("When one thing fails", "bold"))
    yield from _group_lines(single_costs)
    yield BLANK
    yield make_line(("When two things fail at once (in addition to what each failure costs alone)", "bold"))
    yield from _group_lines(additional_costs(single_costs, double_costs))
    if any(Impact.DATABASE in cost.impact_durations_s for cost in single_costs):
        yield from (BLANK, make_line(READS_NOTICE))
    if remedy:
        yield from (BLANK, make_line((f"→ {remedy}", "cyan")))


def additional_costs(single_costs: Iterable[Cost], double_costs: Iterable[Cost]) -> Iterator[Cost]:
    """For each pair of failures, yield the outages that neither of the two failures causes alone.

    Only outages that last until somebody repairs the failure are considered.
    """
    lasting_by_failure = {cost.failure.name: _select_lasting_outages(cost) for cost in single_costs}
    for cost in double_costs:
        caused_alone = {name for part in cost.failure.parts for name in lasting_by_failure[part]}
        outages = _select_lasting_outages(cost)
        if extra_outages := {name: outage for name, outage in outages.items() if name not in caused_alone}:
            yield Cost(cost.failure, extra_outages)


def _select_lasting_outages(cost: Cost) -> dict[str, Outage]:
    return {name: outage for name, outage in cost.outages.items() if outage.lasts_until_repair}


def _group_lines(costs: Iterable[Cost]) -> Iterator[Line]:
    # Failures that cause the same outages are listed together.
    groups = group_by_key((tuple(cost.outages.items()), cost.failure.name) for cost in costs)
    if not groups:
        yield make_line("  no additional outages")
    for outages, names in groups.items():
        yield make_line("  ", (format_list(names, MAX_NAMES_PER_GROUP), "bold"), hang=4)
        for name, outage in outages:
            yield make_line(f"{name}: {describe_outage(outage)}", indent=4, hang=2)
        if not outages:
            yield make_line("nobody notices", indent=4)


def describe_outage(outage: Outage) -> str:
    """Describe an outage: its effect, its duration and any possible data loss."""
    duration = "until repaired" if outage.lasts_until_repair else f"up to {outage.seconds:g} s"
    loss_note = f"; {outage.data_loss} may be lost" if outage.data_loss else ""
    return f"{outage.description} ({duration}){loss_note}"


def describe_visitor_impact(cost: Cost) -> str:
    """Describe a failure's effects on visitors, the longest first.

    If any effect lasts until the failure is repaired, the effects that end by themselves are omitted.
    """
    phrases = []
    for impact, seconds in reversed(tuple(cost.impact_durations_s.items())):
        if seconds == UNTIL_REPAIRED:
            phrases.append(f"{IMPACT_DESCRIPTIONS[impact]} until the failure is repaired")
        elif cost.longest_impact_s < UNTIL_REPAIRED:
            phrases.append(f"{IMPACT_DESCRIPTIONS[impact]} for up to {seconds:g} s")
    return "; ".join(phrases) or "visitors notice nothing"
