"""Warnings have codes, and nothing decides by their text."""

import ast
import re
from collections.abc import Iterator

import pytest

from holdfast.core.contract.probes import Reading, State, merge_readings
from holdfast.core.contract.warnings import Code, by_code
from holdfast.core.status.status import derive_status
from holdfast.engines.metrics.prometheus.alerts import DEDICATED_ALERTS, HOST_ALERTS
from tests.support import project
from tests.support.layouts import home

SOURCES = {path: path.read_text() for path in sorted(project.SRC.rglob("*.py"))}
SEARCHES = {"startswith", "endswith", "find", "index", "count", "search", "match", "fullmatch", "findall"}


def searches(source: str) -> Iterator[int]:
    """Yield the lines that compare or search the text of a warning."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Compare):
            operands = [node.left, *node.comparators]
        elif isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute) and node.func.attr in SEARCHES:
            operands = [node.func.value, *node.args]
        else:
            continue
        if any(re.search(r"(\.warning|\['warning'\]|\.warnings\[.+\])$", ast.unparse(each)) for each in operands):
            yield node.lineno


@pytest.mark.parametrize(
    "line", ['"disk" in it.warning', 'it["warning"].startswith("open")', 're.search("x", it.warnings[code])']
)
def test_a_search_in_the_text_is_noticed(line: str) -> None:
    assert list(searches(line)) == [1]


def test_no_code_searches_the_text_of_a_warning() -> None:
    assert not [f"{path}:{line}" for path, text in SOURCES.items() if "warning" in text for line in searches(text)]


def test_no_query_matches_a_sentence() -> None:
    selector = re.compile(r"holdfast_member_\w+\{[^\n]*\b(warning|reason|remedy)(=~|!~|!=|=)")
    assert selector.search('holdfast_member_warning{host="a",warning!~"open .*"}')
    assert not [path for path, text in SOURCES.items() if selector.search(text)]


def test_every_code_is_raised_somewhere() -> None:
    texts = (text for path, text in SOURCES.items() if path.name != "alerts.py")
    assert {code.name for code in Code} <= {name for text in texts for name in re.findall(r"\bCode\.(\w+)", text)}


def test_the_alerts_that_stand_in_for_warnings_exist() -> None:
    assert set(filter(None, DEDICATED_ALERTS.values())) <= {each.name for each in HOST_ALERTS}


def test_texts_of_one_code_are_joined_and_empty_ones_dropped() -> None:
    found = by_code([(Code.JOB_FAILED, "a"), (Code.JOB_DELAYED, ""), (Code.JOB_FAILED, "b")])
    assert found == {Code.JOB_FAILED: "a; b"}


def test_status_has_the_warnings_of_all_probes_by_code_and_as_one_text() -> None:
    design = home("base")
    reading = merge_readings(
        (Reading(State.OK, warnings={Code.JOB_FAILED: "a"}), Reading(State.DOWN, warnings={Code.JOB_DELAYED: "b"}))
    )
    member = derive_status(design, dict.fromkeys(design.members, reading)).as_json()["members"][0]
    assert (member["warnings"], member["warning"]) == ({"JOB_FAILED": "a", "JOB_DELAYED": "b"}, "a; b")
