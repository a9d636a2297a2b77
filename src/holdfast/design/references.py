"""Check the references of a cluster file to variables and secrets."""

from pathlib import Path

from holdfast.design.design import Design
from holdfast.design.errors import SpecError
from holdfast.design.load import cluster_text
from holdfast.design.parse import locate_problems


def refuse_unknown_references(file: Path, design: Design) -> None:
    """Raise SpecError if the cluster file refers to a variable or secret that does not exist."""
    problems = dict.fromkeys(
        problem
        for member, context in design.contexts.items()
        for problem in design.components[member.component].rules.check_references(context)
    )
    if problems:
        raise SpecError(locate_problems(cluster_text(file), str(file), problems))
