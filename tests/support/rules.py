"""Helpers of the checks that read the whole repository."""

from collections.abc import Iterable
from pathlib import Path

import pytest

from tests.support import project


def must_be_empty(faults: Iterable[str], why: str) -> None:
    if found := sorted(set(faults)):
        pytest.fail(f"{why}\n  " + "\n  ".join(found), pytrace=False)


def core_files() -> list[Path]:
    return [
        path for path in project.committed() if path.is_relative_to(project.SRC) and path.suffix in (".py", ".j2")
    ]


def texts_of(path: Path) -> Iterable[tuple[int, str]]:
    return project.texts(path) if path.suffix == ".py" else project.template_texts(path)
