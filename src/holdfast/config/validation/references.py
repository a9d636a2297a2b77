"""Check the references of a cluster file to variables and secrets."""

from pathlib import Path

from holdfast.common.finding import Finding
from holdfast.config.errors import SpecError
from holdfast.config.load import cluster_text
from holdfast.config.parse import locate_problems
from holdfast.config.spec import Problem
from holdfast.core.design.design import Design


def refuse_unknown_references(file: Path, design: Design, allows_unset: bool = False) -> None:
    """Raise SpecError for a reference to an unknown variable or secret, or a secret that hides a variable.

    With ``allows_unset``, the values under ``environment`` may refer to secrets that are still to be set.
    """
    problems = [each for each in find_reference_problems(design) if not (allows_unset and "environment" in each.path)]
    if problems:
        raise SpecError(locate_problems(cluster_text(file), str(file), problems))


def reference_findings(design: Design) -> list[Finding]:
    """Return a finding for each reference to an unknown variable or secret."""
    return [
        Finding(problem.message, ".".join(map(str, problem.path)), problem.hint)
        for problem in find_reference_problems(design)
    ]


def find_reference_problems(design: Design) -> list[Problem]:
    """Return the problems that depend on which secrets are set."""
    problems = (
        problem
        for member, context in design.contexts.items()
        for problem in design.components[member.component].rules.check_references(context)
    )
    return list(dict.fromkeys(problems))
