"""The ``diagnose`` command: explain current problems and the last outage."""

import asyncio
from datetime import datetime, timedelta
from typing import Annotated

import typer
from rich.console import Group, RenderableType

from holdfast.cli.common import FileOption, Format, OutputOption, WithoutOption, emit, parse_time
from holdfast.design.cluster_status import HEALTHY
from holdfast.model.logs import LogQuery
from holdfast.runner.diagnosis import diagnose as diagnose_outage
from holdfast.runner.errors import RunError
from holdfast.views.diagnosis import current_problem_lines, diagnosis_lines
from holdfast.views.page import BLANK
from holdfast.workflows.clusters import CLUSTER_FILE, cluster_of, open_design

# By default, the last DEFAULT_WINDOW of the logs is searched for an outage. With --at TIME, the search covers
# TIME - WINDOW_BEFORE to TIME + WINDOW_AFTER.
DEFAULT_WINDOW, WINDOW_BEFORE, WINDOW_AFTER = timedelta(minutes=30), timedelta(minutes=5), timedelta(minutes=10)
MAX_LOG_LINES = 200_000


def diagnose(
    at: Annotated[
        str, typer.Option("--at", help="Roughly when the outage happened; by default within the last half hour.")
    ] = "",
    file: FileOption = CLUSTER_FILE,
    output: OutputOption = Format.TEXT,
    without: WithoutOption = None,
) -> None:
    """Explain what is wrong now, and the last outage: its root cause, its effects on customers, and what to do.

    Explaining an outage needs a `logs` layer. With --at, only the outage nearest to that time is explained.
    """
    design, now = open_design(file), datetime.now().astimezone()
    moment = parse_time("--at", at, now) if at else None
    since, until = (moment - WINDOW_BEFORE, moment + WINDOW_AFTER) if moment else (now - DEFAULT_WINDOW, None)
    cluster = cluster_of(file, design, without=without)
    status = None if moment else asyncio.run(cluster.status(thorough=True))
    data = {"now": status.as_json()} if status else {}
    current_problems: tuple[RenderableType, ...] = (current_problem_lines(status), BLANK.text) if status else ()
    try:
        log_lines = asyncio.run(cluster.logs(LogQuery(since=since, until=until, limit=MAX_LOG_LINES)))
    except RunError as error:
        if moment:
            raise
        emit(output, data, Group(*current_problems, f"Past outages cannot be explained: {error}"))
        return
    symptoms = [symptom for component in design.components.values() for symptom in component.diagnostics.symptoms]
    diagnosis = diagnose_outage(log_lines, symptoms, moment or now)
    is_healthy = status is None or status.health == HEALTHY
    last_outage = diagnosis_lines(diagnosis, since, until or now, is_healthy)
    emit(output, data | diagnosis.as_json(), Group(*current_problems, last_outage, BLANK.text))
