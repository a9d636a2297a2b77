"""The ``check`` command: validate a cluster file."""

from dataclasses import asdict
from typing import Annotated, Any

import typer

from holdfast.cli.findings import findings_lines
from holdfast.cli.options import FileOption, Format, OutputOption, emit
from holdfast.cli.terminal import say, show
from holdfast.common.finding import Finding, Severity
from holdfast.config.explain import as_json
from holdfast.config.load import explain
from holdfast.config.validation.references import refuse_unknown_references
from holdfast.config.validation.refusals import refuse_unsafe_applications
from holdfast.core.opening import CLUSTER_FILE, open_design
from holdfast.features.check.failures import cost_of, double_failures, find_smallest_remedy, single_failures
from holdfast.features.check.output import explain_lines, failure_lines
from holdfast.features.check.steps import collect_findings, summarize_file
from holdfast.features.check.switchovers import describe_switchover_costs, list_switchover_costs
from holdfast.state.vault import Vault


def check(
    file: FileOption = CLUSTER_FILE,
    output: OutputOption = Format.TEXT,
    show_all: Annotated[bool, typer.Option("--explain", help="Show all settings, including defaults.")] = False,
    failures: Annotated[
        bool, typer.Option("--failures", help="Show the outages and data loss that single and double failures cause.")
    ] = False,
) -> None:
    """Check a cluster file offline. Report its errors, and what would be lost if a machine or zone died."""
    design = open_design(file)
    # The cluster file may refer to secrets, which are stored in the vault. Without the vault (as in CI), or before
    # the first apply, a reference to an unknown name may still become valid, so it is only a finding.
    if (vault := Vault.beside(file)).path.exists():
        refuse_unknown_references(file, design, allows_unset=vault.is_new)
    refuse_unsafe_applications(file, design)
    spec = design.spec
    all_findings = collect_findings(file, design)
    settings_rows = explain(file) if show_all else ()
    switchover_costs = list(list_switchover_costs(design.at_main_site()))
    data: dict[str, Any] = {
        "cluster": spec.name,
        "digest": design.digest,
        "sources": list(spec.sources),
        "findings": [_finding_as_json(finding) for finding in all_findings],
        "switchovers": [asdict(cost) for cost in switchover_costs],
    }
    if show_all:
        data["settings"] = as_json(settings_rows)
        data["members"] = [member.name for member in design.members]
    if failures:
        main_site_design = design.at_main_site()
        single_failure_costs = [cost_of(main_site_design, failure) for failure in single_failures(main_site_design)]
        double_failure_costs = [cost_of(main_site_design, failure) for failure in double_failures(main_site_design)]
        data["failures"] = [cost.as_json() for cost in (*single_failure_costs, *double_failure_costs)]
    if output is Format.TEXT and show_all:
        show(explain_lines(settings_rows))
    if output is Format.TEXT and failures:
        show(failure_lines(single_failure_costs, double_failure_costs, find_smallest_remedy(spec)))
    emit(output, data, findings_lines(all_findings))
    for sentence in describe_switchover_costs(switchover_costs):
        say(sentence)
    summarize_file(file, design)


def _finding_as_json(finding: Finding) -> dict[str, str]:
    severity = "info" if finding.severity is Severity.LOW else "warning"
    return {
        "kind": "finding",
        "what": finding.message,
        "where": finding.location,
        "remedy": finding.remedy,
        "severity": severity,
    }
