"""What the page shows, as data: each function is one of its questions."""

import json
import time
from collections.abc import Callable, Iterator, Mapping
from datetime import UTC, datetime, timedelta
from typing import Any

from .forecast import FAR_DAYS, forecast
from .history import absences, acts, leads
from .sources import Sources

Data = dict[str, Any]
# What a browser asks with a question: "hours", "words", …
Words = Mapping[str, str]

HOUR_S, DAY_S = 3600.0, 86400.0
# The states of members by the value of their metric.
STATES = {-1: "unavailable", 0: "ok", 1: "starting", 2: "degraded", 3: "unknown", 4: "down"}
ACKNOWLEDGED = timedelta(hours=12)
LONGEST_HOURS = 24.0 * 90
POINTS = 240
SHORTEST_STEP_S, SHORTEST_RANGE_S = 15.0, 60.0
LOG_FIELDS = ("_time", "host", "unit", "program", "level", "_msg")
MOST_LINES, MOST_CHANGES = 200, 50


def members(sources: Sources, _words: Words) -> Data:
    """Return how every host and member is, as `holdfast status` does."""
    found: dict[tuple[str, str], Data] = {}
    for labels, number in sources.samples("holdfast_member_state"):
        key = labels["member"], labels["host"]
        found[key] = {"member": key[0], "host": key[1], "state": STATES[int(number)]}
    for name in ("role", "reason", "warning"):
        for labels, _ in sources.samples(f"holdfast_member_{name}"):
            if own := found.get((labels["member"], labels["host"])):
                # A member has one series for each of its warnings.
                text = f"{own[name]}; {labels[name]}" if name == "warning" and name in own else labels[name]
                own |= {name: text, "remedy": labels.get("remedy", "")}
    answering = {labels["host"] for labels, up in sources.samples('up{job="host"}') if up}
    zones = sources.settings["hosts"].items()
    hosts = [{"name": name, "zone": zone, "answers": name in answering} for name, zone in zones]
    return {"cluster": sources.settings["cluster"], "hosts": hosts, "members": [found[key] for key in sorted(found)]}


def alerts(sources: Sources, _words: Words) -> list[Data]:
    """Return the alerts in force, urgent ones first, and those last that somebody is at."""
    found = [
        {
            "labels": each["labels"],
            "what": each["annotations"]["what"],
            "remedy": each["annotations"].get("remedy", ""),
            "topic": each["annotations"].get("runbook", "").rpartition(" ")[2],
            "since": each["startsAt"],
            "urgent": each["labels"].get("severity") == "critical",
            "acknowledged": bool(each["status"]["silencedBy"]),
        }
        for each in sources.alerts()
    ]
    return sorted(found, key=lambda each: (each["acknowledged"], not each["urgent"], each["since"]))


def acknowledge(sources: Sources, labels: Mapping[str, str], user: str) -> None:
    """Have nobody told of an alert again for a while: somebody is at it."""
    now = datetime.now(UTC)
    sources.acknowledge(labels, user, now.isoformat(), (now + ACKNOWLEDGED).isoformat())


def backups(sources: Sources, _words: Words) -> list[Data]:
    """Return when the newest backups were made, and when one was restored for a trial."""
    found: dict[tuple[str, str], Data] = {}
    for labels, at in sources.samples('holdfast_member_fact{fact=~"newest_backup|proven"}'):
        found.setdefault((labels["member"], labels["host"]), {"proven": 0.0})[labels["fact"]] = at
    return [
        {"member": member, "host": host, "newest": each["newest_backup"], "proven": each["proven"]}
        for (member, host), each in sorted(found.items())
        if each.get("newest_backup")
    ]


def changes(sources: Sources, _words: Words) -> list[Data]:
    """Return what changed in the last week, the newest first: leads, silent hosts, and what operators did."""
    end_s, step_s = time.time(), 300.0
    week = (end_s - 7 * DAY_S, end_s, step_s)
    roles = sources.curves("holdfast_member_role", *week)
    answers = sources.curves('avg_over_time(up{job="host"}[5m])', *week)
    lines = sources.lines("_time:7d program:=holdfast", 500)
    did = ((moment(each["_time"]), each["_msg"]) for each in lines)
    found = sorted((*leads(roles), *absences(answers, step_s), *acts(did)), reverse=True)
    return [{"at": at, "what": what} for at, what in found[:MOST_CHANGES]]


def forecasts(sources: Sources, _words: Words) -> list[Data]:
    """Return what runs out or ends within a year, the soonest first.

    What runs out is foreseen from the last two weeks; what ends has its day, and nobody but people can renew it.
    """
    end_s, found = time.time(), list(_ends(sources))
    for what, used in sources.settings["limits"]:
        for labels, points in sources.curves(used, end_s - 14 * DAY_S, end_s, HOUR_S):
            if fit := forecast(points):
                days = {"days": fit.days, "earliest": fit.earliest, "latest": fit.latest}
                found.append({"what": what.format(**labels), "used": points[-1][1], **days})
    return sorted(found, key=lambda each: float(each["days"]))


def _ends(sources: Sources) -> Iterator[Data]:
    """Yield what ends on a day that is known, once for all hosts."""
    for labels, days in sources.samples('min by (fact) (holdfast_member_fact{fact=~"days until .+ ends"})'):
        if days < FAR_DAYS:
            yield {"what": labels["fact"].removeprefix("days until ").removesuffix(" ends"), "days": days}


def charts(sources: Sources, words: Words) -> list[Data]:
    """Return all charts over the last hours: a curve for each host."""
    length_s = min(float(words.get("hours", "24")), LONGEST_HOURS) * HOUR_S
    end_s, step_s = time.time(), max(length_s / POINTS, SHORTEST_STEP_S)
    found = []
    for title, unit, expression in sources.settings["charts"]:
        ranged = expression.replace("$range", f"{max(step_s, SHORTEST_RANGE_S):.0f}s")
        curves = sources.curves(ranged, end_s - length_s, end_s, step_s)
        own = [(labels.get("host", ""), points) for labels, points in curves]
        found.append({"title": title, "unit": unit, "curves": own})
    return [*_requests(sources, length_s, step_s), *found]


def _requests(sources: Sources, length_s: float, step_s: float) -> Iterator[Data]:
    """Yield charts of what visitors asked for, which the log lines of the edge tell."""
    if not sources.settings["logs"]:
        return
    for title, which in (("Requests", ""), ("Requests that failed", " http.status:>=500")):
        query = f"_time:{length_s:.0f}s file:=http{which} | stats by (_time:{step_s:.0f}s, host) count() n"
        curves: dict[str, list[tuple[float, float]]] = {}
        for each in sources.lines(query, POINTS * 100):
            curves.setdefault(each["host"], []).append((moment(each["_time"]), int(each["n"]) / step_s))
        yield {"title": title, "unit": "a second", "curves": sorted(curves.items())}


def moment(text: str) -> float:
    """Return a time of a log line in seconds since 1970."""
    return datetime.fromisoformat(text).timestamp()


def logs(sources: Sources, words: Words) -> list[Data]:
    """Return the newest log lines with some words, at a level or worse, of the last hours."""
    query = [f"_time:{float(words.get('hours', '24')):g}h", f"level:<={int(words.get('level', '7'))}"]
    query += [json.dumps(each, ensure_ascii=False) for each in words.get("words", "").split()]
    query += [f"host:={json.dumps(host)}" for host in (words.get("host"),) if host]
    found = sources.lines(" ".join(query), MOST_LINES)
    return [{name: each.get(name, "") for name in LOG_FIELDS} for each in found]


ANSWERS: Mapping[str, Callable[[Sources, Words], object]] = {
    f"/api/{each.__name__}": each for each in (members, alerts, backups, changes, forecasts, charts, logs)
}
