"""The ``check security`` command: check the security of a cluster."""

import typer

from holdfast.cli.options import FileOption, Format, ListsOption, OutputOption, WithoutOption, emit
from holdfast.cli.terminal import say
from holdfast.common.errors import Exit
from holdfast.common.finding import Severity
from holdfast.core.opening import CLUSTER_FILE, open_cluster
from holdfast.features.audit.output import audit_lines
from holdfast.features.audit.steps import AUDIT_FILE, audit_cluster


def check_security(
    file: FileOption = CLUSTER_FILE,
    lists: ListsOption = None,
    output: OutputOption = Format.TEXT,
    without: WithoutOption = None,
) -> None:
    """Audit the cluster's security, and write a report as Markdown, HTML and JSON.

    It tries every port from this computer and between the servers, and compares the open ones with the design. It
    looks for known vulnerabilities, missing updates and readable secrets, and checks logins and the edge's TLS
    settings. The exit code is 3 if a finding has a severity above low, and otherwise 5 if a check was inconclusive.
    """
    result, folder = audit_cluster(open_cluster(file, without=without), lists)
    emit(output, result.as_json(), audit_lines(result))
    say(f"the report: {folder}/report.html (also report.md, {AUDIT_FILE})")
    if any(finding.severity > Severity.LOW for finding in result.findings):
        raise typer.Exit(Exit.DEGRADED)
    raise typer.Exit(Exit.UNKNOWN if result.incomplete_checks else Exit.OK)
