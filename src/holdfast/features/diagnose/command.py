"""The ``diagnose`` command: explain a current problem or a past outage."""

import asyncio
from dataclasses import asdict, replace
from datetime import datetime, timedelta
from typing import Annotated

import typer

from holdfast.cli.options import FileOption, Format, OutputOption, WithoutOption, emit, parse_time
from holdfast.core.cluster import Cluster
from holdfast.core.contract.hooks.limits import list_limits
from holdfast.core.contract.hooks.logs import LogQuery
from holdfast.core.opening import CLUSTER_FILE, open_cluster
from holdfast.core.status.examination import mask_examination
from holdfast.core.status.leads import weigh_leads
from holdfast.features.diagnose.outage import diagnose as diagnose_outage
from holdfast.features.diagnose.outage import mask_verdict
from holdfast.features.diagnose.output import examination_lines, list_top_statements, outage_lines
from holdfast.features.diagnose.steps import examine
from holdfast.features.logs.steps import search_logs

# With --at TIME, the search covers TIME - WINDOW_BEFORE to TIME + WINDOW_AFTER.
WINDOW_BEFORE, WINDOW_AFTER = timedelta(minutes=5), timedelta(minutes=10)
MAX_LOG_LINES = 200_000
# The kind of lead under each JSON key of a past outage.
_JSON_GROUPS = {"others": "failure", "followed": "consequence", "noticed": "noticed", "errors": "log"}


def diagnose(
    at: Annotated[str, typer.Option("--at", help="Explain a past outage that happened around this time.")] = "",
    file: FileOption = CLUSTER_FILE,
    output: OutputOption = Format.TEXT,
    without: WithoutOption = None,
) -> None:
    """Show which requests fail or are slow and since when, the most likely cause with its evidence, and what to do.

    With --at, the outage nearest to that time is explained from the logs.
    """
    cluster = open_cluster(file, without=without)
    if at:
        _explain_past_outage(cluster, parse_time("--at", at, datetime.now().astimezone()), output)
        return
    status, examination = asyncio.run(examine(cluster))
    examination = mask_examination(examination, cluster.vault.secret_names())
    status = replace(status, members=tuple((dict(status.members) | dict(examination.members)).items()))
    # A lead is a possible cause. The verdict names the most likely one, and lists the others.
    verdict = weigh_leads(examination)
    host_facts = ((member.host, reading.facts) for member, reading in status.members)
    data = {
        "now": status.as_json(),
        "cause": verdict.cause.as_json() if verdict.cause else None,
        "release": verdict.release.as_json() if verdict.release else None,
        "leads": [lead.as_json() for lead in verdict.others],
        "statements": [
            {"member": member.name, **asdict(totals)} for member, totals in list_top_statements(examination)
        ],
        "figures": [
            {"member": member.name, "figures": list(observation.figures)}
            for member, _, observation in examination.observations
        ],
        "limits": [asdict(limit) for limit in list_limits(host_facts)],
        "not_measured": list(examination.gaps),
    }
    emit(output, data, examination_lines(status, examination, verdict))


def _explain_past_outage(cluster: Cluster, moment: datetime, output: Format) -> None:
    since, until = moment - WINDOW_BEFORE, moment + WINDOW_AFTER
    log_lines = asyncio.run(search_logs(cluster, LogQuery(since=since, until=until, limit=MAX_LOG_LINES)))
    components = cluster.design.components.values()
    symptoms = [symptom for component in components for symptom in component.diagnostics.symptoms]
    verdict = mask_verdict(diagnose_outage(log_lines, symptoms, moment), cluster.vault.secret_names())
    groups = {key: [lead.as_event_json() for lead in verdict.of_kind(kind)] for key, kind in _JSON_GROUPS.items()}
    data = {"first": verdict.cause and verdict.cause.as_event_json(), **groups}
    emit(output, data, outage_lines(verdict, since, until))
