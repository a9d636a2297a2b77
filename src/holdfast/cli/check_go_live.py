"""The ``check go-live`` command: check whether a cluster is ready for visitors."""

import asyncio
from datetime import UTC, datetime
from functools import cache
from typing import Annotated

import typer

from holdfast.audit import tls
from holdfast.cli.check import collect_findings
from holdfast.cli.common import (
    CLUSTER_FILE,
    FileOption,
    authority_file,
    is_lab,
    open_cluster,
    stay_in_lab,
    without_standby,
)
from holdfast.cli.measurements import read_run_records
from holdfast.cli.terminal import Format, OutputOption, emit, say
from holdfast.model.errors import Exit, UsageError
from holdfast.model.monitoring import PAGE_PORT
from holdfast.runner.canary import try_canaries
from holdfast.runner.cluster import Cluster
from holdfast.runner.fleet import expected_backups
from holdfast.views.description.subject import Subject
from holdfast.views.go_live import ITEMS, Facts, Result, checklist_lines, evaluate_checklist


def check_go_live(
    skip: Annotated[
        list[str] | None, typer.Option("--skip", help="An item that you choose to do without. May be repeated.")
    ] = None,
    file: FileOption = CLUSTER_FILE,
    output: OutputOption = Format.TEXT,
) -> None:
    """Check the cluster file and the running cluster against the checklist for going live. No server is changed.

    Exit code 3 while an item is open, else 5 if one is unknown. Items marked manual are yours to check.
    """
    names = [item.name for item in ITEMS]
    if unknown := [name for name in skip or () if name not in names]:
        raise UsageError(f"--skip {unknown[0]}: no such item; known: {', '.join(names)}")
    cluster = open_cluster(file)
    say("checking the file, the servers and the backups")
    outcomes = evaluate_checklist(_collect_facts(cluster), skip or ())
    items = [
        {"name": item.name, "goal": item.goal, **outcome._asdict(), "remedy": item.remedy}
        for item, outcome in outcomes
    ]
    emit(
        output, {"schema_version": 1, "cluster": cluster.design.spec.name, "items": items}, checklist_lines(outcomes)
    )
    results = {outcome.result for _, outcome in outcomes}
    if Result.OPEN in results:
        raise typer.Exit(Exit.DEGRADED)
    raise typer.Exit(Exit.UNKNOWN if Result.UNKNOWN in results else Exit.OK)


def _collect_facts(cluster: Cluster) -> Facts:
    file, design, in_lab = cluster.file, cluster.design, is_lab(cluster.file)
    # Results from a former lab in this folder do not apply to the real servers.
    past = tuple(record for record in read_run_records(file) if record.run.lab == in_lab)
    active = cache(lambda: without_standby(cluster))
    return Facts(
        Subject(design, collect_findings(file, design), records=past),
        datetime.now(UTC),
        status=lambda: asyncio.run(cluster.status(thorough=True)),
        plan=lambda: asyncio.run(cluster.plan()),
        backups=cache(lambda: asyncio.run(active().backups(thorough=True))),
        expected_backups=lambda: expected_backups(design, active().without),
        canaries=lambda: asyncio.run(try_canaries(active())),
        handshakes=lambda: _handshakes(cluster),
    )


def _handshakes(cluster: Cluster) -> tuple[tls.Handshake, ...]:
    """Test TLS on each edge host directly: DNS may still point to the old site. The console is not for visitors."""
    stay_in_lab(cluster.file, cluster.design.spec)
    edges = (endpoint for endpoint in tls.public_endpoints(cluster.design) if endpoint.port != PAGE_PORT)
    return tls.probe_endpoints(edges, authority_file(cluster.file))
