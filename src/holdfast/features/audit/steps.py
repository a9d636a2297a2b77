"""Run the security audit, compare it with the previous one, and store its reports."""

import asyncio
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from holdfast.cli.terminal import say
from holdfast.core.cluster import Cluster
from holdfast.core.opening import authority_file, refuse_real_addresses
from holdfast.features.audit.lists import load_newest_lists
from holdfast.features.audit.output import audit_markdown, audit_page
from holdfast.features.audit.scan import run_audit
from holdfast.features.audit.types import Audit, compare_with_previous
from holdfast.state.history import RESULT_FILES, past_runs, read_json, record_run

AUDIT_FILE = RESULT_FILES["audit"]


def audit_cluster(cluster: Cluster, lists_folder: Path | None) -> tuple[Audit, Path]:
    """Audit a cluster and write the reports. Return the audit and the folder of the reports."""
    file, previous_audit = cluster.file, _read_previous_audit(cluster.file)
    refuse_real_addresses(file, cluster.design.spec)
    with record_run(file, "audit", cluster.design.digest) as run:
        result = compare_with_previous(asyncio.run(_run_audit(cluster, lists_folder)), previous_audit)
        run.write(AUDIT_FILE, result.as_json())
        run.write_text("report.md", audit_markdown(result))
        run.write_text("report.html", audit_page(result))
    return result, run.folder


async def _run_audit(cluster: Cluster, lists_folder: Path | None) -> Audit:
    async with cluster.require_fleet() as fleet:
        say("scanning the servers from outside, from each other and locally; this takes about a minute")
        vulnerability_lists = await load_newest_lists(cluster.file, cluster.design.spec.debian, lists_folder)
        return await run_audit(
            cluster.design, fleet, vulnerability_lists, authority_file(cluster.file), datetime.now(UTC)
        )


def _read_previous_audit(file: Path) -> dict[str, Any]:
    """Return the stored result of the last audit, or {} if there is none."""
    results = (read_json(Path(run.folder) / AUDIT_FILE) for run in reversed(past_runs(file)) if run.verb == "audit")
    return next((result for result in results if result), {})
