"""The tests mirror `src/holdfast/`, and share code only through `tests/support/`."""

import ast
from collections.abc import Iterator
from pathlib import Path

from tests.support import project
from tests.support.rules import must_be_empty

TESTS = project.ROOT / "tests"
# Folders without a namesake in src/holdfast/. `lab` is for real machines.
OTHER_FOLDERS = {"examples", "lab", "repository", "soak"}


def imported_names(path: Path) -> Iterator[tuple[int, str]]:
    """Yield the line and the dotted name of each import at the top level of a file."""
    for node in project.tree(path).body:
        if isinstance(node, ast.Import):
            yield from ((node.lineno, alias.name) for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            yield from ((node.lineno, f"{node.module}.{alias.name}") for alias in node.names)


def test_nothing_imports_a_test() -> None:
    must_be_empty(
        (
            f"{project.name(path)}:{line} imports {name}"
            for path in (*project.python("tests"), *project.python("scripts"), *project.python("benchmarks"))
            for line, name in imported_names(path)
            if any(part.startswith("test_") for part in name.split("."))
        ),
        "code that several test files need belongs in tests/support/",
    )


def test_every_test_is_in_a_folder_that_mirrors_the_source() -> None:
    folders = {path.parent.relative_to(TESTS) for path in project.python("tests") if path.name.startswith("test_")}
    must_be_empty(
        (
            f"tests/{folder}"
            for folder in folders
            if str(folder) not in OTHER_FOLDERS and not (folder.parts and (project.SRC / folder).is_dir())
        ),
        "a test goes into the folder that has the name of the package that it tests",
    )
