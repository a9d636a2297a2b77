"""The ``check security`` command: check the security of a cluster."""

import asyncio
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import typer

from holdfast.audit.audit import run_audit as audited
from holdfast.audit.lists import load_newest_lists
from holdfast.audit.result import Audit, Severity, compare_with_previous
from holdfast.cli.common import (
    CLUSTER_FILE,
    FileOption,
    ListsOption,
    WithoutOption,
    authority_file,
    open_cluster,
    stay_in_lab,
)
from holdfast.cli.terminal import Format, OutputOption, emit, say
from holdfast.model.errors import Exit
from holdfast.runner.cluster import Cluster
from holdfast.runner.runs import RESULT_FILES, past_runs, read_json, record_run
from holdfast.views.audit import audit_lines, audit_markdown, audit_page

RESULT = RESULT_FILES["audit"]


def check_security(
    file: FileOption = CLUSTER_FILE,
    lists: ListsOption = None,
    output: OutputOption = Format.TEXT,
    without: WithoutOption = None,
) -> None:
    """Audit the cluster's security, and write the report: Markdown, one HTML page, JSON.

    It tries every port from this computer and between the servers, and compares them with the design. It looks for
    known vulnerabilities, missing updates and readable secrets, and checks logins and the edge's TLS settings.
    Exit code 3 for findings above low, 5 if a check was inconclusive.
    """
    cluster, previous = open_cluster(file, without=without), _read_previous_audit(file)
    stay_in_lab(file, cluster.design.spec)
    with record_run(file, "audit", cluster.design.digest) as run:
        result = compare_with_previous(asyncio.run(_run_audit(cluster, lists)), previous)
        run.write(RESULT, result.as_json())
        run.write_text("report.md", audit_markdown(result))
        run.write_text("report.html", audit_page(result))
    emit(output, result.as_json(), audit_lines(result))
    say(f"the report: {run.folder}/report.html (also report.md, {RESULT})")
    raise typer.Exit(_exit_code(result))


async def _run_audit(cluster: Cluster, lists_folder: Path | None) -> Audit:
    async with cluster.reachable() as fleet:
        say("scanning the servers from outside, from each other and locally; this takes about a minute")
        lists = await load_newest_lists(cluster.file, lists_folder)
        return await audited(cluster.design, fleet, lists, authority_file(cluster.file), datetime.now(UTC))


def _read_previous_audit(file: Path) -> dict[str, Any]:
    """Return the stored result of the last audit, or {} if there is none."""
    past = (read_json(Path(run.folder) / RESULT) for run in reversed(past_runs(file)) if run.verb == "audit")
    return next(filter(None, past), {})


def _exit_code(result: Audit) -> Exit:
    if any(finding.severity > Severity.LOW for finding in result.findings):
        return Exit.DEGRADED
    return Exit.UNKNOWN if result.unknown else Exit.OK
