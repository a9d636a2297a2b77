"""Check the references of a cluster file to variables and secrets."""

from pathlib import Path

from holdfast.design.design import Design
from holdfast.design.errors import SpecError
from holdfast.design.load import cluster_text
from holdfast.design.parse import locate_problems
from holdfast.model.finding import Finding
from holdfast.model.spec import Problem


def refuse_unknown_references(file: Path, design: Design) -> None:
    """Raise SpecError if the cluster file refers to a variable or secret that does not exist."""
    if problems := _find_problems(design):
        raise SpecError(locate_problems(cluster_text(file), str(file), problems))


def reference_findings(design: Design) -> list[Finding]:
    """Return a finding for each reference to an unknown variable or secret."""
    return [
        Finding(problem.message, ".".join(map(str, problem.path)), problem.hint) for problem in _find_problems(design)
    ]


def _find_problems(design: Design) -> list[Problem]:
    problems = (
        problem
        for member, context in design.contexts.items()
        for problem in design.components[member.component].rules.check_references(context)
    )
    return list(dict.fromkeys(problems))
