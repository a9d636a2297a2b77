"""The web console's API. Each function in `API_HANDLERS` serves /api/NAME, where NAME is the function's name."""

import json
import time
from bisect import bisect
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from datetime import datetime
from typing import Any

from holdfast.core.contract.hooks.traffic import AGES_S, SLUGGISH_S, classify_request, merge_buckets
from holdfast.core.status.traffic_analysis import assess_traffic
from holdfast.engines.metrics.silences import find_acknowledger

from .forecast import HORIZON_DAYS, forecast_exhaustion
from .history import deduplicate_actions, find_host_outages, find_leader_changes
from .sources import Sources

JsonObject = dict[str, Any]
# The query parameters of a request: "hours", "words", …
QueryParameters = Mapping[str, str]

HOUR_S, DAY_S = 3600.0, 86400.0
# The meaning of each value of the metric holdfast_member_state.
STATES = {-1: "unavailable", 0: "ok", 1: "starting", 2: "degraded", 3: "unknown", 4: "down"}
MAX_CHART_HOURS = 24.0 * 90
POINTS_PER_CURVE = 240
SHORTEST_STEP_S, SHORTEST_RANGE_S = 15.0, 60.0
LOG_FIELDS = ("_time", "host", "unit", "program", "level", "_msg")
MAX_LOG_LINES, MAX_CHANGES, MAX_REQUEST_GROUPS = 200, 50, 20_000
# How long a line of the access log takes to reach the log server.
LOG_DELAY_S = 4.0


def members(sources: Sources, _parameters: QueryParameters) -> JsonObject:
    """Return the state of every host and member, as `holdfast status` does."""
    by_member: dict[tuple[str, str], JsonObject] = {}
    for labels, number in sources.samples("holdfast_member_state"):
        member_name, host = labels["member"], labels["host"]
        by_member[member_name, host] = {"member": member_name, "host": host, "state": STATES[int(number)]}
    for name in ("role", "reason", "warning"):
        for labels, _ in sources.samples(f"holdfast_member_{name}"):
            if member := by_member.get((labels["member"], labels["host"])):
                # A member has one series for each of its warnings.
                text = f"{member[name]}; {labels[name]}" if name == "warning" and name in member else labels[name]
                member |= {name: text, "remedy": labels.get("remedy", "")}
    reachable_hosts = {labels["host"] for labels, up in sources.samples('up{job="host"}') if up}
    zones = sources.settings["hosts"].items()
    hosts = [{"name": name, "zone": zone, "answers": name in reachable_hosts} for name, zone in zones]
    return {
        "cluster": sources.settings["cluster"],
        "hosts": hosts,
        "members": [by_member[key] for key in sorted(by_member)],
    }


def requests(sources: Sources, _parameters: QueryParameters) -> list[JsonObject]:
    """Return whether each application's requests fail or are slow, judged from the last hour of the edge's log."""
    now_s = time.time() - LOG_DELAY_S
    # Request counts by application and age bucket. `AGES_S` has the boundaries of the buckets.
    counts: dict[str, dict[str, Counter[str]]] = {}
    groups = f"http.application, http.status, http.seconds:{SLUGGISH_S:g}"
    # Buckets get wider with age, so older requests can be counted in larger time steps.
    for period, step_s in (("_time:6m", 2), ("_time:54m offset 6m", 60)):
        query = (
            f"{period} file:=http http.application:* -http.mode:* | stats by (_time:{step_s}s, {groups}) count() n"
        )
        for row in sources.log_lines(query, MAX_REQUEST_GROUPS):
            age_s = now_s - parse_timestamp(row["_time"]) - step_s / 2
            bucket_index = bisect(AGES_S, age_s) - 1
            if bucket_index >= 0:
                status, count = int(row["http.status"]), int(row["n"])
                outcomes = [outcome.name for outcome in classify_request(status, float(row["http.seconds"]))]
                keys = ("requests", *outcomes, *(f"{outcome}.status {status}" for outcome in outcomes))
                bucket = counts.setdefault(row["http.application"], {}).setdefault(str(bucket_index), Counter())
                bucket.update(dict.fromkeys(keys, count))
    return [
        assess_traffic(name, now_s, merge_buckets([buckets])).as_json() for name, buckets in sorted(counts.items())
    ]


def alerts(sources: Sources, _parameters: QueryParameters) -> list[JsonObject]:
    """Return the active alerts. Unacknowledged ones come first, and within each group the urgent ones come first."""
    silences = sources.silences()
    active_alerts = [
        {
            "labels": alert["labels"],
            "what": alert["annotations"]["what"],
            "remedy": alert["annotations"].get("remedy", ""),
            "topic": alert["annotations"].get("runbook", "").rpartition(" ")[2],
            "since": alert["startsAt"],
            "urgent": alert["labels"].get("severity") == "critical",
            "acknowledged": bool(acknowledger),
            "acknowledged_by": acknowledger,
        }
        for alert, acknowledger in ((alert, find_acknowledger(alert, silences)) for alert in sources.alerts())
    ]
    return sorted(active_alerts, key=lambda alert: (alert["acknowledged"], not alert["urgent"], alert["since"]))


def backups(sources: Sources, _parameters: QueryParameters) -> list[JsonObject]:
    """Return when the newest backups were made, and when a restore test last passed (the fact "proven")."""
    by_member: dict[tuple[str, str], JsonObject] = {}
    for labels, timestamp in sources.samples('holdfast_member_fact{fact=~"newest_backup|proven"}'):
        by_member.setdefault((labels["member"], labels["host"]), {"proven": 0.0})[labels["fact"]] = timestamp
    return [
        {"member": member, "host": host, "newest": facts["newest_backup"], "proven": facts["proven"]}
        for (member, host), facts in sorted(by_member.items())
        if facts.get("newest_backup")
    ]


def changes(sources: Sources, _parameters: QueryParameters) -> list[JsonObject]:
    """Return the last week's events, newest first: leader changes, unreachable hosts and operators' commands."""
    end_s, step_s = time.time(), 300.0
    week = (end_s - 7 * DAY_S, end_s, step_s)
    roles = sources.curves("holdfast_member_role", *week)
    availability = sources.curves('avg_over_time(up{job="host"}[5m])', *week)
    lines = sources.log_lines("_time:7d program:=holdfast", 500)
    commands = ((parse_timestamp(line["_time"]), line["_msg"]) for line in lines)
    events = sorted(
        (*find_leader_changes(roles), *find_host_outages(availability, step_s), *deduplicate_actions(commands)),
        reverse=True,
    )
    return [{"at": timestamp, "what": description} for timestamp, description in events[:MAX_CHANGES]]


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


def charts(sources: Sources, parameters: QueryParameters) -> list[JsonObject]:
    """Return all charts, each with a curve for every host. The parameter ``hours`` says how far back they go."""
    period_s = min(float(parameters.get("hours", "24")), MAX_CHART_HOURS) * HOUR_S
    end_s, step_s = time.time(), max(period_s / POINTS_PER_CURVE, SHORTEST_STEP_S)
    metric_charts = []
    for title, unit, expression in sources.settings["charts"]:
        query = expression.replace("$range", f"{max(step_s, SHORTEST_RANGE_S):.0f}s")
        curves = sources.curves(query, end_s - period_s, end_s, step_s)
        host_curves = [(labels.get("host", ""), points) for labels, points in curves]
        metric_charts.append({"title": title, "unit": unit, "curves": host_curves})
    return [*_request_charts(sources, period_s, step_s), *metric_charts]


def _request_charts(sources: Sources, period_s: float, step_s: float) -> Iterator[JsonObject]:
    """Yield the charts of visitors' requests, computed from the edge's log."""
    if not sources.settings["logs"]:
        return
    for title, status_filter in (("Requests", ""), ("Requests that failed", " http.status:>=500")):
        query = f"_time:{period_s:.0f}s file:=http{status_filter} | stats by (_time:{step_s:.0f}s, host) count() n"
        curves: dict[str, list[tuple[float, float]]] = {}
        for row in sources.log_lines(query, POINTS_PER_CURVE * 100):
            curves.setdefault(row["host"], []).append((parse_timestamp(row["_time"]), int(row["n"]) / step_s))
        yield {"title": title, "unit": "a second", "curves": sorted(curves.items())}


def parse_timestamp(text: str) -> float:
    """Convert the time of a log line to Unix time."""
    return datetime.fromisoformat(text).timestamp()


def logs(sources: Sources, parameters: QueryParameters) -> list[JsonObject]:
    """Return the newest log lines that match the parameters ``words``, ``level``, ``host`` and ``hours``.

    ``level`` is a syslog priority. Lines of that priority and more severe ones match.
    """
    query = [f"_time:{float(parameters.get('hours', '24')):g}h", f"level:<={int(parameters.get('level', '7'))}"]
    query += [json.dumps(term, ensure_ascii=False) for term in parameters.get("words", "").split()]
    if host := parameters.get("host"):
        query.append(f"host:={json.dumps(host)}")
    lines = sources.log_lines(" ".join(query), MAX_LOG_LINES)
    return [{name: line.get(name, "") for name in LOG_FIELDS} for line in lines]


API_HANDLERS: Mapping[str, Callable[[Sources, QueryParameters], object]] = {
    f"/api/{handler.__name__}": handler
    for handler in (members, requests, alerts, backups, changes, forecasts, charts, logs)
}
