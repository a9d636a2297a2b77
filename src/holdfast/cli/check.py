"""The ``check`` command: validate a cluster file."""

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Annotated, Any

import typer

from holdfast.cli.common import CLUSTER_FILE, FileOption, open_design
from holdfast.cli.terminal import Format, OutputOption, emit, say, show
from holdfast.design.design import Design, plain
from holdfast.design.errors import SourceError
from holdfast.design.explain import as_json
from holdfast.design.failures import cost_of, double_failures, failure_findings, remedy, single_failures
from holdfast.design.load import LINK_MODE, MAX_FILE_BYTES, explain, tree_of, weaknesses
from holdfast.design.site_findings import site_findings
from holdfast.model.grouping import group_by_key
from holdfast.model.spec import Finding
from holdfast.model.tree import Tree
from holdfast.views.failures import failure_lines
from holdfast.views.tables import explain_lines, findings_lines
from holdfast.views.text import counted

MAX_REPEATED_FINDINGS = 3


def check(
    file: FileOption = CLUSTER_FILE,
    output: OutputOption = Format.TEXT,
    show_all: Annotated[bool, typer.Option("--explain", help="Show every setting with its default.")] = False,
    failures: Annotated[
        bool, typer.Option("--failures", help="Show the cost of single and double failures.")
    ] = False,
) -> None:
    """Check a cluster file offline: errors, and what would be lost when a machine or zone dies."""
    design = open_design(file)
    spec = design.spec
    all_findings = collect_findings(file, design)
    rows = explain(file) if show_all else ()
    data: dict[str, Any] = {
        "schema_version": 1,
        "cluster": spec.name,
        "digest": design.digest,
        "sources": list(spec.sources),
        "findings": [plain(finding) for finding in all_findings],
    }
    if show_all:
        data["settings"] = as_json(rows)
        data["members"] = [member.name for member in design.members]
    if failures:
        site_design = design.at(spec.sites[0].name) if spec.sites else design
        singles, doubles = (
            tuple(cost_of(site_design, failure) for failure in list_failures(site_design))
            for list_failures in (single_failures, double_failures)
        )
        data["failures"] = [cost.as_json() for cost in (*singles, *doubles)]
    if output is Format.TEXT and show_all:
        show(explain_lines(rows))
    if output is Format.TEXT and failures:
        show(failure_lines(singles, doubles, remedy(spec)))
    emit(output, data, findings_lines(all_findings))
    if not spec.patch_every:
        say('this file schedules no security updates: run holdfast patch, or add patch: {every: "Sun 03:00"}')
    size = f"{counted(len(design.members), 'member')} on {counted(len(spec.hosts), 'host')}"
    say(f"{file}: cluster {spec.name}, design {design.name}, {size}")


def collect_findings(file: Path, design: Design) -> tuple[Finding, ...]:
    """Return every weakness of a cluster file and its applications."""
    spec = design.spec
    site_design = design.at(spec.sites[0].name) if spec.sites else design
    return (
        *weaknesses(file, spec),
        *failure_findings(site_design),
        *site_findings(design),
        *source_findings(file, design),
    )


def source_findings(file: Path, design: Design) -> Iterator[Finding]:
    """Yield the problems found in the applications' source files, each with its location and remedy.

    A finding that occurs in many places is reported once.
    """
    for first, *duplicates in group_by_key(
        ((finding.what, finding.remedy), finding) for finding in _scan_sources(file, design)
    ).values():
        if len(duplicates) < MAX_REPEATED_FINDINGS:
            yield from (first, *duplicates)
        else:
            yield replace(first, what=f"{first.what} (and in {len(duplicates)} more places)")


def _scan_sources(file: Path, design: Design) -> Iterator[Finding]:
    spec = design.spec
    for name, source in spec.sources.items():
        weaknesses_of = design.components[design.serving(name)].releases.weaknesses
        # Once there is a release, the folder need not be on this computer.
        with suppress(SourceError, OSError):
            entries = tree_of(file, spec, source)
            names = tuple(path for path, _, mode in entries if mode != LINK_MODE)
            links = tuple(path for path, _, mode in entries if mode == LINK_MODE)
            read = partial(_read_head, file.resolve().parent / source.path)
            yield from weaknesses_of(spec, spec.layers[name], Tree(names, read, links))


def _read_head(root: Path, name: str) -> str:
    """Return the first MAX_FILE_BYTES of a file as text, or "" if it cannot be read."""
    with suppress(OSError), (root / name).open("rb") as file:
        return file.read(MAX_FILE_BYTES).decode(errors="replace")
    return ""
