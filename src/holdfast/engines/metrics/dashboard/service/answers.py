"""The web console's API. Each function in `API_HANDLERS` serves /api/NAME, where NAME is the function's name."""

import math
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import asdict
from datetime import datetime

from holdfast.common.grouping import group_by_key
from holdfast.engines.metrics.silences import find_acknowledger

from .forecast import HORIZON_DAYS, forecast_exhaustion
from .history import LEADER_ROLES, deduplicate_actions, find_host_outages, find_leader_changes
from .overview import IS_CHECKED, JsonObject, describe_alert, overview
from .parameters import DAY_S, HOUR_S, QueryParameters, read_application, read_period
from .searches import logs, paths
from .sources import Sources, SourceUnavailableError

POINTS_PER_CURVE = 360
# Points lie on multiples of their step, so that a curve keeps its shape from one refresh to the next.
STEPS_S = (15, 30, 60, 120, 300, 600, 1800, 3600, 3 * 3600, 6 * 3600, 2 * 86400)
SHORTEST_RANGE_S = 60
MAX_ACTIONS, MAX_STATEMENTS = 2000, 8
# The charts whose present values the overview shows for each host.
USAGE_CHARTS = ("Processors", "Memory", "Disk")
# Each chart of an application: its title, its unit, and the metric and further labels of each of its curves.
APPLICATION_CHARTS = (
    (
        "Requests",
        "per second",
        {"admitted": ("requests_per_second", ""), "turned away": ("turned_away_per_second", "")},
    ),
    ("Failed requests", "per second", {"failed": ("failures_per_second", "")}),
    (
        "Response time",
        "seconds",
        {"median": ("response_seconds", 'quantile="0.5"'), "slowest 5 %": ("response_seconds", 'quantile="0.95"')},
    ),
)
# What each engine's backups hold. The other members with backups are named after their database.
BACKUP_SUBJECTS = {"pgbackrest": "PostgreSQL database", "galera": "MariaDB database", "restic": "Files"}


def alerts(sources: Sources, _parameters: QueryParameters) -> list[JsonObject]:
    """Return the active alerts, the urgent ones first."""
    silences = sources.silences()
    active_alerts = [
        describe_alert(alert, alert["startsAt"]) | {"acknowledged_by": find_acknowledger(alert, silences)}
        for alert in sources.alerts()
    ]
    return sorted(active_alerts, key=lambda alert: (not alert["urgent"], alert["since"]))


def backups(sources: Sources, _parameters: QueryParameters) -> list[JsonObject]:
    """Return the times of the newest backup of each kind, and of its last good restore test (the fact "proven")."""
    # The backups of a dead host still count.
    query = 'max by (member, fact) (max_over_time(holdfast_member_fact{fact=~"newest_backup|proven"}[1d]))'
    facts = group_by_key((labels["member"], (labels["fact"], time_s)) for labels, time_s in sources.samples(query))
    return [
        {"what": BACKUP_SUBJECTS.get(member, f"Database {member}"), **dict(times)}
        for member, times in sorted(facts.items())
        if dict(times).get("newest_backup")
    ]


def usage(sources: Sources, _parameters: QueryParameters) -> JsonObject:
    """Return how many percent of its processors, memory and disk each host uses."""
    return {
        title: {labels["host"]: value for labels, value in sources.samples(expression.replace("$range", "2m"))}
        for title, _, expression in sources.settings["charts"]
        if title in USAGE_CHARTS
    }


def background(sources: Sources, parameters: QueryParameters) -> JsonObject:
    """Return an ``application``'s statements with the most time in a period, and its workers, jobs and queues now."""
    begin_s, end_s = read_period(parameters)
    name = read_application(parameters, sources.settings["applications"])
    period = f"[{math.ceil(end_s - begin_s)}s] @ {end_s:.0f}"
    account = sources.settings["applications"][name]["database"] if name else ""
    seconds, calls = (
        {
            labels["statement"]: value
            for labels, value in sources.samples(
                f'sum by (statement) (increase(holdfast_statement_{unit}_total{{database="{account}"}}{period})) > 0'
            )
        }
        for unit in ("seconds", "calls")
    )
    slowest = sorted(seconds.keys() & calls.keys(), key=lambda text: -seconds[text])[:MAX_STATEMENTS]
    selector = f'holdfast_member_fact{{member="{name}", fact=~"(worker|job) .+|queued jobs"}}'
    facts = sources.samples(f"{selector} and {IS_CHECKED}")
    by_fact = group_by_key((labels["fact"], (labels["host"], value)) for labels, value in facts)
    return {
        "statements": [{"statement": text, "seconds": seconds[text], "calls": calls[text]} for text in slowest],
        "facts": {fact: dict(sorted(values)) for fact, values in by_fact.items()},
    }


def changes(sources: Sources, _parameters: QueryParameters) -> JsonObject:
    """Return the last week's events, newest first, and the servers whose view of them is missing."""
    roles, _ = sources.views(f'holdfast_member_role{{role=~"{"|".join(LEADER_ROLES)}"}}')
    availability, missing_servers = sources.views('up{job="host"}')
    try:
        lines = sources.log_lines(f"_time:7d program:=holdfast | sort by (_time) desc limit {MAX_ACTIONS}")
    except SourceUnavailableError:
        lines, missing_servers = [], [*missing_servers, "the log server"]
    commands = ((datetime.fromisoformat(line["_time"]).timestamp(), line["_msg"]) for line in lines)
    events = (*find_leader_changes(roles), *find_host_outages(availability), *deduplicate_actions(commands))
    return {"events": [asdict(event) for event in sorted(events, reverse=True)], "missing": missing_servers}


def forecasts(sources: Sources, _parameters: QueryParameters) -> list[JsonObject]:
    """Return the resources that run out or expire within a year, the soonest first.

    Exhaustion is forecast from the last two weeks. Items that a person must renew are listed by their expiry date.
    """
    end_s, predictions = time.time(), list(_list_expiring_items(sources))
    for title, usage_expression in sources.settings["limits"]:
        for labels, points in sources.curves(usage_expression, end_s - 14 * DAY_S, end_s, HOUR_S):
            if fit := forecast_exhaustion(points):
                days = {"days": fit.days, "earliest": fit.earliest_days, "latest": fit.latest_days}
                predictions.append({"what": title.format(**labels), "used": points[-1][1], **days})
    return sorted(predictions, key=lambda prediction: float(prediction["days"]))


def _list_expiring_items(sources: Sources) -> Iterator[JsonObject]:
    """Yield the items that expire on a known date. An item on several hosts appears once, with its earliest date."""
    for labels, days in sources.samples('min by (fact) (holdfast_member_fact{fact=~"days until .+ ends"})'):
        if days < HORIZON_DAYS:
            yield {"what": labels["fact"].removeprefix("days until ").removesuffix(" ends"), "days": days}


def charts(sources: Sources, parameters: QueryParameters) -> JsonObject:
    """Return the charts of a period: those of an ``application``, or else those of the hosts.

    The value at a time covers the ``step`` before it. It is None where nothing was measured.
    """
    begin_s, end_s = read_period(parameters)
    step_s = next(step_s for step_s in STEPS_S if (end_s - begin_s) / step_s <= POINTS_PER_CURVE)
    name, range_s = read_application(parameters, sources.settings["applications"]), max(step_s, SHORTEST_RANGE_S)
    definitions = _define_application_charts(name, step_s) if name else sources.settings["charts"]
    # An average over the step that has not ended yet is right, but a rate would be too low.
    last_step = math.ceil(min(end_s, time.time()) / step_s) if name else int(min(end_s, time.time()) / step_s)
    first_step = min(int(begin_s / step_s) + 1, last_step)
    times_s = [number * step_s for number in range(first_step, last_step + 1)]
    found_charts = []
    for title, unit, expression in definitions:
        curves = sources.curves(expression.replace("$range", f"{range_s}s"), times_s[0], times_s[-1], step_s)
        values = {labels.get("curve") or labels.get("host", ""): dict(points) for labels, points in curves}
        filled = {label: [values[label].get(time_s) for time_s in times_s] for label in sorted(values)}
        found_charts.append({"title": title, "unit": unit, "curves": filled})
    return {"from": begin_s, "to": end_s, "step": step_s, "times": times_s, "charts": found_charts}


def _define_application_charts(name: str, step_s: int) -> Iterator[tuple[str, str, str]]:
    """Yield the title, unit and expression of each chart. A judge that has stopped still exports its last figures."""
    is_judging = f"changes(holdfast_judged_time_seconds[{step_s + SHORTEST_RANGE_S}s]) > 0"
    for title, unit, curves in APPLICATION_CHARTS:
        expressions = []
        for label, (metric, labels) in curves.items():
            average = f'avg_over_time(holdfast_application_{metric}{{application="{name}",{labels}}}[{step_s}s])'
            curve = f"max({average} and on (host) {is_judging})"
            expressions.append(f'label_replace({curve}, "curve", "{label}", "", "")')
        yield title, unit, " or ".join(expressions)


API_HANDLERS: Mapping[str, Callable[[Sources, QueryParameters], object]] = {
    f"/api/{handler.__name__}": handler
    for handler in (overview, alerts, backups, usage, background, changes, forecasts, charts, logs, paths)
}
