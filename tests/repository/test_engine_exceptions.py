"""A lab test of a database's promise runs for every engine, or says why not."""

import inspect
import re
from collections.abc import Callable
from importlib import import_module
from types import ModuleType

import pytest

from tests.support.databases import ENGINES
from tests.support.project import ROOT

NAMES_AN_ENGINE = re.compile("postgres|patroni|pgbackrest|pg_|galera|mariadb|wsrep", re.IGNORECASE)
LAB = [path.stem for path in sorted((ROOT / "tests/lab").glob("test_*.py"))]
SUITE = [name for name in LAB if name.startswith("test_database_")]
LEAST_WORDS = 6


def functions_of(module: ModuleType) -> list[Callable[..., None]]:
    return [each for name, each in vars(module).items() if name.startswith("test_")]


def exceptions(owner: object) -> list[pytest.Mark | pytest.MarkDecorator]:
    """Return the marks of a module or a test that keep it to one engine."""
    marks = getattr(owner, "pytestmark", [])
    return [each for each in (marks if isinstance(marks, list) else [marks]) if each.name == "one_engine"]


@pytest.mark.parametrize("name", SUITE)
def test_the_suite_has_a_lab_for_every_engine_and_names_none_in_its_promises(name: str) -> None:
    module = import_module(f"tests.lab.{name}")
    assert tuple(each.name for each in module.SETUPS) == ENGINES
    for test in functions_of(module):
        assert "database" in inspect.signature(test).parameters, f"{test.__name__} would run once only"
        assert exceptions(test) or not NAMES_AN_ENGINE.search(inspect.getsource(test)), f"{test.__name__} needs @only"


@pytest.mark.slow
def test_every_exception_names_its_engine_and_says_why() -> None:
    for module in (import_module(f"tests.lab.{name}") for name in LAB):
        assert exceptions(module) or not NAMES_AN_ENGINE.search(module.__name__), f"{module.__name__} needs only(…)"
        for owner in (module, *functions_of(module)):
            for mark in exceptions(owner):
                assert mark.args[0] in ENGINES, owner
                assert len(mark.kwargs["reason"].split()) >= LEAST_WORDS, owner
