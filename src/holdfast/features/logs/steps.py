"""Search the logs of a cluster.

Every log server stores the lines of all hosts. All log servers are searched and the results merged, because one may
have missed recent lines. Without log servers, the journal of every host is searched instead.
"""

import asyncio
import re
from collections.abc import AsyncGenerator, Callable, Sequence
from dataclasses import replace
from datetime import UTC, datetime, timedelta

from holdfast.common.event import Event
from holdfast.common.grouping import group_by_key
from holdfast.core.cluster import Cluster
from holdfast.core.contract.hooks.logs import (
    ERROR_PATTERN,
    LEVELS,
    TRACE_GAP,
    TRACE_PATTERN,
    WARNING_PATTERN,
    LogLine,
    LogQuery,
)
from holdfast.core.design.design import Design
from holdfast.core.errors import RunError
from holdfast.core.fleet import Fleet, run_on_hosts
from holdfast.core.status.journals import search_journal
from holdfast.ssh.connection import Wire, WireError

TIMEOUT_S = 70.0
POLL_INTERVAL_S = 1.0
MAX_LINES_PER_POLL = 10_000
# Lines may arrive late, so each poll of `follow_logs` searches this far back.
REORDER_WINDOW = timedelta(seconds=15)
# As in syslog, a lower level is more severe.
ERROR_LEVEL, WARNING_LEVEL, INFO_LEVEL, DEBUG_LEVEL = map(LEVELS.index, ("error", "warning", "info", "debug"))


async def search_logs(cluster: Cluster, query: LogQuery) -> tuple[LogLine, ...]:
    """Return the log lines that match a query, oldest first. Raises RunError, UnreachableError."""
    async with cluster.require_fleet() as fleet:
        return await search(cluster.design, fleet, query, cluster.on_event)


async def search(
    design: Design, fleet: Fleet, query: LogQuery, on_event: Callable[[Event], None] | None
) -> tuple[LogLine, ...]:
    """Like `search_lines`, but a level also selects lines by their text, and brings their stack traces along."""
    lines = await search_lines(design, fleet, query, on_event)
    if not ERROR_LEVEL <= query.level < INFO_LEVEL:
        return lines
    pattern = ERROR_PATTERN if query.level == ERROR_LEVEL else f"{ERROR_PATTERN}|{WARNING_PATTERN}"
    unlabelled = await search_lines(design, fleet, replace(query, level=DEBUG_LEVEL, pattern=pattern), None)
    heads = sorted(dict.fromkeys((*lines, *unlabelled)), key=lambda line: line.at)[-query.limit :]
    if not heads:
        return ()
    # An error that a word has selected may be the last line of its traceback, so the errors are searched again.
    around = LogQuery(
        hosts=query.hosts,
        units=query.units,
        since=max(filter(None, (heads[0].at - TRACE_GAP, query.since))),
        until=heads[-1].at + 4 * TRACE_GAP,
        limit=MAX_LINES_PER_POLL,
        pattern=f"{pattern}|{TRACE_PATTERN}",
    )
    return add_traces(heads, await search_lines(design, fleet, around, None))


def add_traces(heads: Sequence[LogLine], candidates: Sequence[LogLine]) -> tuple[LogLine, ...]:
    """Return the ``heads``, and the ``candidates`` that their units wrote along with them, at their true levels."""
    head_set, lines = set(heads), list[LogLine]()
    all_lines = (*candidates, *head_set.difference(candidates))
    for unit_lines in group_by_key(((line.host, line.unit), line) for line in all_lines).values():
        bursts: list[list[LogLine]] = []
        for line in sorted(unit_lines, key=lambda line: line.at):
            if not bursts or line.at - bursts[-1][-1].at > TRACE_GAP:
                bursts.append([])
            bursts[-1].append(line)
        lines += (line for burst in bursts if not head_set.isdisjoint(burst) for line in burst)
    return tuple(map(_with_level_of_text, sorted(lines, key=lambda line: (line.at, line.host))))


def _with_level_of_text(line: LogLine) -> LogLine:
    if re.search(ERROR_PATTERN, line.text):
        return replace(line, level=min(line.level, ERROR_LEVEL))
    return replace(line, level=min(line.level, WARNING_LEVEL)) if re.search(WARNING_PATTERN, line.text) else line


async def search_lines(
    design: Design, fleet: Fleet, query: LogQuery, on_event: Callable[[Event], None] | None
) -> tuple[LogLine, ...]:
    """Return the newest lines that match a query, oldest first. Raises RunError if no server answers.

    ``on_event`` receives an event for each host whose lines are missing.
    """
    log_servers = design.hook_results_by_host(lambda engine: engine.monitoring.log_search)
    queried_hosts = set(log_servers or query.hosts or (host.name for host in design.spec.hosts))

    async def search_host(host: str, wire: Wire) -> tuple[LogLine, ...]:
        if host not in queried_hosts:
            return ()
        if not log_servers:
            return await search_journal(host, wire, query, TIMEOUT_S)
        answer = await wire.run(log_servers[host].search(query), timeout_s=TIMEOUT_S)
        if answer.exit_code:
            raise WireError(f"{host}: {answer.stdout.strip() or answer.stderr.strip()}")
        return log_servers[host].read(answer.stdout)

    answers, failures = await run_on_hosts(fleet, search_host)
    failed_hosts = {
        host: reason for host, reason in {**fleet.unreachable, **failures}.items() if host in queried_hosts
    }
    if not answers.keys() & queried_hosts:
        raise RunError("; ".join(failed_hosts.values()))
    if on_event and not log_servers:
        for host, reason in failed_hosts.items():
            on_event(Event(f"the log lines of {host} are missing: {reason}"))
    # This also removes lines that a log server has stored twice, after a host had to resend them.
    unique_lines = dict.fromkeys(line for lines in answers.values() for line in lines)
    # Lines that were written at once, such as a traceback, have the same time. They keep the order of the answer.
    return tuple(sorted(unique_lines, key=lambda line: (line.at, line.host)))[-query.limit :]


async def follow_logs(
    design: Design, fleet: Fleet, query: LogQuery, on_event: Callable[[Event], None] | None
) -> AsyncGenerator[LogLine]:
    """Yield the lines that match a query, then new ones as they arrive. Raises RunError if no server answers."""
    shown: set[LogLine] = set()
    while True:
        for line in await search(design, fleet, query, on_event):
            if line not in shown:
                shown.add(line)
                yield line
        since = datetime.now(UTC) - REORDER_WINDOW
        shown = {line for line in shown if line.at >= since}
        query = replace(query, since=since, limit=MAX_LINES_PER_POLL)
        # Report missing hosts only once.
        on_event = None
        await asyncio.sleep(POLL_INTERVAL_S)
