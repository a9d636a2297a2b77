"""The verb that tells what is wrong, and what an outage was."""

import asyncio
from datetime import datetime, timedelta
from typing import Annotated

import typer
from rich.console import Group

from holdfast.cli.common import CLUSTER_FILE, FileOption, WithoutOption, cluster_of, open_design, parse_time
from holdfast.cli.terminal import Format, OutputOption, emit
from holdfast.design.cluster_status import HEALTHY
from holdfast.model.logs import LogQuery
from holdfast.runner.diagnosis import diagnose as diagnosed
from holdfast.runner.errors import RunError
from holdfast.views.diagnosis import diagnosis_lines, present_lines
from holdfast.views.page import BLANK

# An outage is looked for within this time before now, or around a moment.
RECENT, BEFORE, AFTER = timedelta(minutes=30), timedelta(minutes=5), timedelta(minutes=10)
MOST_LINES = 200_000


def diagnose(
    at: Annotated[
        str, typer.Option("--at", help="Roughly when it happened; by default within the last half hour.")
    ] = "",
    file: FileOption = CLUSTER_FILE,
    output: OutputOption = Format.TEXT,
    without: WithoutOption = None,
) -> None:
    """Explain what is wrong now, and the last outage: its root cause, its effects on customers, and what to do.

    Explaining an outage needs a logs layer. With --at, only the outage nearest to that time is explained.
    """
    design, now = open_design(file), datetime.now().astimezone()
    moment = parse_time("--at", at, now) if at else None
    since, until = (moment - BEFORE, moment + AFTER) if moment else (now - RECENT, None)
    cluster = cluster_of(file, design, without=without)
    now_wrong = None if moment else asyncio.run(cluster.status(thorough=True))
    data = {"schema_version": 1} | ({"now": now_wrong.as_json()} if now_wrong else {})
    pages = [present_lines(now_wrong)] if now_wrong else []
    try:
        lines = asyncio.run(cluster.logs(LogQuery(since=since, until=until, most=MOST_LINES)))
    except RunError as error:
        if moment:
            raise
        emit(output, data, Group(*pages, BLANK.text, f"Past outages cannot be explained: {error}"))
        return
    symptoms = [each for engine in design.components.values() for each in engine.diagnostics.symptoms]
    found = diagnosed(lines, symptoms, moment or now)
    healed = now_wrong is None or now_wrong.health == HEALTHY
    pages.append(diagnosis_lines(found, since, until or now, healed))
    emit(output, data | found.as_json(), Group(*(each for page in pages for each in (page, BLANK.text))))
