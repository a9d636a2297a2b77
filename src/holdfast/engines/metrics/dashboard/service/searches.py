"""The parts of the console's API that read the logs: lines, and the paths that fail or are slow."""

import json
import re
from datetime import UTC, datetime
from typing import Any

from holdfast.core.contract.hooks.logs import ERROR_PATTERN, TRACE_GAP, TRACE_PATTERN, WARNING_PATTERN
from holdfast.core.contract.hooks.traffic import ABANDONED_AFTER_S, BUSY_MODE, CHECK_AGENT, CLIENT_CLOSED

from .parameters import QueryParameters, read_application, read_period
from .sources import Sources

LOG_FIELDS = ("_time", "host", "unit", "program", "severity", "_msg")
# A line and the stack trace that follows it are one entry.
ENTRIES_PER_PAGE, MAX_LINES_PER_PAGE, MAX_PATHS = 200, 2000, 8
# A quoted phrase, or a word.
TERM = re.compile(r'"([^"]+)"|(\S+)')
# As `classify_request` has it. A request that was turned away has not failed.
FAILED_REQUEST = (
    f"(http.status:>=500 -http.status:in(501, 505) -http.mode:={BUSY_MODE} "
    f"or http.status:={CLIENT_CLOSED} http.seconds:>={ABANDONED_AFTER_S:g})"
)
IS_ERROR = f"(level:<=3 or {FAILED_REQUEST} or -file:=http _msg:~{json.dumps(ERROR_PATTERN)})"
IS_WARNING = f"(level:<=4 or -file:=http _msg:~{json.dumps(WARNING_PATTERN)})"
# Only of applications: many ordinary lines of other programs look like a part of a stack trace.
TRACED_UNITS = "^app"
IS_TRACE = f'unit:~"{TRACED_UNITS}" _msg:~{json.dumps(TRACE_PATTERN)}'
LEVELS = {"": "", "warnings": f"({IS_ERROR} or {IS_TRACE} or {IS_WARNING})", "errors": f"({IS_ERROR} or {IS_TRACE})"}
# A segment of a path that identifies a record or a person, unlike the /v1 of an API.
VARIABLE_SEGMENT = "/([^/v][^/]*|v[^/]+)?[0-9@%][^/]*"


def logs(sources: Sources, parameters: QueryParameters) -> dict[str, Any]:
    """Return a page of the log entries of a period, the number of their lines, and whether there are more.

    A line must contain all ``words`` and quoted phrases, in any case, and may be limited to a ``level``, a ``host``
    and an ``application``. The newest lines come first, unless ``order`` is "oldest". ``skip`` lines are left out.
    """
    begin_s, end_s = read_period(parameters)
    conditions = [_time_condition(begin_s, end_s), LEVELS[parameters.get("level", "")]]
    for phrase, word in TERM.findall(parameters.get("words", "")):
        pattern = _quote(f"(?i){re.escape(phrase or word)}")
        conditions.append(f"(_msg:~{pattern} or unit:~{pattern} or program:~{pattern})")
    if host := parameters.get("host"):
        conditions.append(f"host:={_quote(host)}")
    if name := read_application(parameters, sources.settings["applications"]):
        units = sources.settings["applications"][name]["units"]
        conditions.append(f"(http.application:={_quote(name)} or unit:~{_quote(units)})")
    is_oldest_first, skip = parameters.get("order") == "oldest", max(int(parameters.get("skip", 0)), 0)
    lines = sources.log_lines(
        f"{' '.join(conditions)} | sort by (_time, host, _msg) {'' if is_oldest_first else 'desc'}"
        f" offset {skip} limit {MAX_LINES_PER_PAGE + 1}"
        f' | format if {IS_WARNING} "warning" as severity | format if {IS_ERROR} "error" as severity'
        f" | fields {', '.join(LOG_FIELDS)}"
    )
    count = _page_length(lines, is_oldest_first)
    entries = _join_traces(lines[:count]) if is_oldest_first else _join_traces(lines[:count][::-1])[::-1]
    return {"from": begin_s, "to": end_s, "entries": entries, "count": count, "more": len(lines) > count}


def _page_length(lines: list[dict[str, Any]], is_oldest_first: bool) -> int:
    """Return how many of the lines make a page that ends with a whole entry."""
    heads = [index for index, line in enumerate(lines) if not _is_trace(line)]
    if len(heads) <= ENTRIES_PER_PAGE:
        return min(len(lines), MAX_LINES_PER_PAGE)
    return heads[ENTRIES_PER_PAGE] if is_oldest_first else heads[ENTRIES_PER_PAGE - 1] + 1


def _join_traces(oldest_first: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Append the lines of each stack trace to the line of their unit that precedes it."""
    entries: list[dict[str, Any]] = []
    latest: dict[tuple[str, str], tuple[dict[str, Any], datetime]] = {}
    for line in oldest_first:
        source, at = (line.get("host", ""), line.get("unit", "")), datetime.fromisoformat(line["_time"])
        entry, previous_at = latest.get(source, (line, at))
        if entry is line or at - previous_at > TRACE_GAP or not _is_trace(line):
            entry = line
            entries.append(entry)
        else:
            entry["_msg"] += f"\n{line['_msg']}"
            if line.get("severity") == "error":
                entry["severity"] = "error"
        latest[source] = entry, at
    return entries


def _is_trace(line: dict[str, Any]) -> bool:
    return bool(re.search(TRACED_UNITS, line.get("unit", "")) and re.search(TRACE_PATTERN, line["_msg"]))


def paths(sources: Sources, parameters: QueryParameters) -> dict[str, Any]:
    """Return the paths of an ``application`` that failed most often in a period, and those that took longest."""
    name = read_application(parameters, sources.settings["applications"])
    # 101 is a WebSocket, which lasts as long as its visitor stays.
    requests = (
        f"{_time_condition(*read_period(parameters))} http.application:={_quote(name)}"
        f" -http.mode:* -http.status:=101 -http.agent:={_quote(CHECK_AGENT)}"
        f' | replace_regexp ({_quote(VARIABLE_SEGMENT)}, "/*") at http.uri'
        ' | format "<http.method> <http.uri>" as path | stats by (path) count() requests,'
    )
    failing = (
        f"count() if {FAILED_REQUEST} failures, uniq_values(http.status) if {FAILED_REQUEST} statuses,"
        f" min(_time) if {FAILED_REQUEST} since | filter failures:>0 | sort by (failures desc, path)"
    )
    slow = (
        "sum(http.seconds) total_s, median(http.seconds) median_s, quantile(0.95, http.seconds) slow_s"
        " | sort by (total_s desc, path)"
    )
    return {
        "failing": sources.log_lines(f"{requests} {failing} limit {MAX_PATHS}"),
        "slow": sources.log_lines(f"{requests} {slow} limit {MAX_PATHS}"),
    }


def _time_condition(begin_s: float, end_s: float) -> str:
    begin, end = (f"{datetime.fromtimestamp(time_s, UTC):%FT%T.%fZ}" for time_s in (begin_s, end_s))
    return f"_time:[{begin}, {end}]"


def _quote(text: str) -> str:
    return json.dumps(text, ensure_ascii=False)
