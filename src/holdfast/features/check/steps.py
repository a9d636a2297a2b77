"""Collect the findings about a cluster file and its applications' source files."""

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from holdfast.cli.terminal import say
from holdfast.common.finding import Finding, Severity
from holdfast.common.grouping import group_by_key
from holdfast.common.text import counted
from holdfast.config.load import list_undecided_paths, source_folder, weaknesses
from holdfast.config.sources.project_folder import format_paths
from holdfast.config.validation.references import reference_findings
from holdfast.config.validation.refusals import read_source_tree
from holdfast.core.design.design import Design
from holdfast.features.check.failures import failure_findings
from holdfast.features.sites.findings import site_findings
from holdfast.state.git import find_foreign_repository

MAX_REPEATED_FINDINGS = 3


def summarize_file(file: Path, design: Design) -> None:
    """Print the reminders and the summary line that follow the findings of a cluster file."""
    spec = design.spec
    if not spec.patch_every:
        say("this file schedules no security updates: run holdfast host patch yourself, or remove `patch.every`")
    size = f"{counted(len(design.members), 'member')} on {counted(len(spec.hosts), 'host')}"
    say(f"{file}: cluster {spec.name}, design {design.name}, {size}")


def collect_findings(file: Path, design: Design) -> tuple[Finding, ...]:
    """Return every finding about a cluster file and its applications."""
    return (
        *weaknesses(file, design.spec),
        *reference_findings(design),
        *failure_findings(design.at_main_site()),
        *site_findings(design),
        *source_findings(file, design),
    )


def source_findings(file: Path, design: Design) -> Iterator[Finding]:
    """Yield the findings about the applications' source files, each with its location and remedy.

    A finding that occurs more than `MAX_REPEATED_FINDINGS` times is reported only once, with a count.
    """
    groups = group_by_key(((finding.message, finding.remedy), finding) for finding in _scan_sources(file, design))
    for first, *duplicates in groups.values():
        if len(duplicates) < MAX_REPEATED_FINDINGS:
            yield from (first, *duplicates)
        else:
            yield replace(first, message=f"{first.message} (and in {len(duplicates)} more places)")


def _scan_sources(file: Path, design: Design) -> Iterator[Finding]:
    spec = design.spec
    for name in spec.sources:
        if ignored_paths := list_undecided_paths(file, spec, spec.sources[name]):
            message = f"what git ignores is not deployed: {format_paths(ignored_paths)}"
            remedy = "list what the site needs under `include`, or write `include: []`"
            yield Finding(message, f"layers.{name}.source", remedy, Severity.LOW)
        if git_file := find_foreign_repository(source_folder(file, spec.sources[name])):
            message = f"{git_file} points at a repository that does not name this folder, so releases name no commit"
            remedy = "if the repository is this folder's, run git worktree repair, or set its core.worktree"
            yield Finding(message, f"layers.{name}.source", remedy, Severity.LOW)
        if tree := read_source_tree(file, spec, name):
            yield from design.components[design.member_name_for(name)].releases.weaknesses(
                spec, spec.layers[name], tree
            )
