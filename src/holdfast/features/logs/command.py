"""The ``logs`` command: search the logs of all hosts."""

import asyncio
import json
import re
from contextlib import aclosing
from datetime import datetime, timedelta
from typing import Annotated

import typer

from holdfast.cli.options import FileOption, Format, OutputOption, WithoutOption, emit, parse_time
from holdfast.cli.page import Page
from holdfast.cli.terminal import say, show, show_plain
from holdfast.common.errors import UsageError
from holdfast.core.cluster import Cluster
from holdfast.core.contract.hooks.logs import LEVELS, LogQuery
from holdfast.core.contract.parts import File, Unit
from holdfast.core.design.design import Design
from holdfast.core.opening import CLUSTER_FILE, cluster_of, open_design
from holdfast.features.logs.output import log_line
from holdfast.features.logs.steps import follow_logs, search_logs

AGE_SUFFIXES = {"s": "seconds", "m": "minutes", "h": "hours", "d": "days", "w": "weeks"}
SERVICE_FILE = re.compile(r"/etc/systemd/system/([^/@]+(-job-[^/@]+@)?\.service)")


def logs(
    words: Annotated[list[str] | None, typer.Argument(help="Only lines that contain all of these words.")] = None,
    follow: Annotated[bool, typer.Option("--follow", help="Keep printing new lines as they arrive.")] = False,
    app: Annotated[
        str, typer.Option("--app", "--layer", help="Only lines of this application, layer or component.")
    ] = "",
    host: Annotated[list[str] | None, typer.Option("--host", help="Only lines of this host.")] = None,
    unit: Annotated[list[str] | None, typer.Option("--unit", help="Only lines of this systemd unit.")] = None,
    level: Annotated[
        str, typer.Option("--level", help="Minimum severity: error, warning, … Includes stack traces.")
    ] = "debug",
    since: Annotated[str, typer.Option("--since", help="Start: a time, or an age such as 90s, 15m or 3d.")] = "",
    until: Annotated[str, typer.Option("--until", help="End, in the same format as --since.")] = "",
    lines: Annotated[
        int, typer.Option("--lines", "-n", min=1, help="Show at most this many of the newest lines.")
    ] = 100,
    file: FileOption = CLUSTER_FILE,
    output: OutputOption = Format.TEXT,
    without: WithoutOption = None,
) -> None:
    """Search the logs of all hosts, and show the most recent matching lines in chronological order.

    A line must pass every filter. Only whole words match. A word in lower case also matches upper case. Several words
    in quotes match as a phrase.
    """
    design, now = open_design(file), datetime.now().astimezone()
    if level not in LEVELS:
        raise UsageError(f"--level {level}: no such level; known: {', '.join(LEVELS)}")
    if unknown_hosts := set(host or ()) - {server.name for server in design.spec.hosts}:
        raise UsageError(f"--host {min(unknown_hosts)}: no such host in {file}")
    named_units = [name if "." in name else f"{name}.service" for name in unit or ()]
    query = LogQuery(
        words=tuple(words or ()),
        hosts=tuple(host or ()),
        units=(*named_units, *units_of(design, app)),
        level=LEVELS.index(level),
        since=_parse_time_or_age("--since", since, now),
        until=_parse_time_or_age("--until", until, now),
        limit=lines,
    )
    cluster = cluster_of(file, design, without=without)
    if follow:
        asyncio.run(_follow(cluster, query, output))
        return
    entries = asyncio.run(search_logs(cluster, query))
    data = {"lines": [entry.as_json() for entry in entries]}
    emit(output, data, Page(tuple(map(log_line, entries))))
    if not entries:
        say("no line matches" + (": a line must have all these words, which are not patterns" if words else ""))


async def _follow(cluster: Cluster, query: LogQuery, output: Format) -> None:
    async with (
        cluster.require_fleet() as fleet,
        aclosing(follow_logs(cluster.design, fleet, query, cluster.on_event)) as entries,
    ):
        async for entry in entries:
            if output is Format.JSON:
                show_plain(json.dumps(entry.as_json()))
            else:
                show(Page((log_line(entry),)))


def units_of(design: Design, name: str) -> tuple[str, ...]:
    """Return the systemd units that the layer or component ``name`` runs, sorted.

    The result is empty if ``name`` is "". Raises UsageError if the name is unknown.
    """
    if not name:
        return ()
    component = design.member_name_for(name) if name in design.spec.layers else name
    parts = [part for member in design.members_of(component) for part in design.parts[member]]
    units = {part.name for part in parts if isinstance(part, Unit) and part.running}
    # Scheduled jobs, and workers that run on one host at a time, are started by other units. The design has no
    # `Unit` for them, so they are found by their unit files.
    matches = (SERVICE_FILE.fullmatch(part.path) for part in parts if isinstance(part, File))
    units |= {match[1].replace("@", "@*") for match in matches if match}
    if not units:
        known_names = sorted({*design.spec.layers, *(member.component for member in design.members)})
        raise UsageError(f"--app {name}: no layer or component has that name; known: {', '.join(known_names)}")
    return tuple(sorted(units))


def _parse_time_or_age(option: str, text: str, now: datetime) -> datetime | None:
    """Parse a time, or an age such as ``15m``; None for empty text."""
    if not text:
        return None
    if age_match := re.fullmatch(r"(\d+)([smhdw])", text):
        amount, suffix = age_match.groups()
        return now - timedelta(**{AGE_SUFFIXES[suffix]: int(amount)})
    return parse_time(option, text, now)
