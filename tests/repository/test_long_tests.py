"""The results of the long tests: what each last did, and which run next."""

import subprocess
import sys
from pathlib import Path

import pytest

from scripts.long_tests import LAB_S, RESULTS_FILE, TEST_S, Row, expected_s, format_rows, longest_waiting, parse_rows
from scripts.release_tests import LIMIT_S, RELEASE_TESTS, is_release_test
from tests.support.project import ROOT

PYTEST = (sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider")
OLD = Row("passed", "2026-01-01", 100)
NEW = Row("passed", "2026-01-01 08:00", 100)
TOYS = """
import os, pytest

@pytest.fixture
def no_lab(): pytest.skip("no lab")
@pytest.fixture
def trace(): yield; raise OSError("a lab is left")

def test_passes(): pass
def test_fails(): assert 1 == 2
def test_unjudged(): pytest.skip("not judged")
def test_never_begins(no_lab): pass
def test_leaves_a_trace(trace): pass
@pytest.mark.flaky(reruns=1)
def test_second_attempt(request): assert request.node.execution_count == 2
@pytest.mark.flaky(reruns=1)
def test_is_killed(request): assert request.node.execution_count == 2; os._exit(9)
"""


@pytest.mark.slow
def test_the_release_tier_names_long_tests_and_takes_at_most_two_hours() -> None:
    argv = (*PYTEST, "--collect-only", "-m", "long", "tests/lab")
    listed = subprocess.run(argv, cwd=ROOT, capture_output=True, text=True, check=False)
    assert listed.returncode == 0, listed.stdout
    tests = [line for line in listed.stdout.splitlines() if is_release_test(line)]
    for entry in RELEASE_TESTS:
        assert any(test.startswith(f"tests/lab/{entry}") for test in tests), entry
    rows = parse_rows((ROOT / RESULTS_FILE).read_text())
    assert sum(row.took_s for test, row in rows.items() if test in tests and row.outcome == "passed") <= LIMIT_S


def test_the_results_are_read_as_they_were_written() -> None:
    rows = {"a.py::x[a | b]": Row("failed", "2026-01-01 08:00", 0), "b.py::y": OLD}
    assert parse_rows(format_rows(rows)) == rows


@pytest.mark.parametrize(("ours", "theirs"), [(OLD, NEW), (NEW, OLD)])
def test_the_later_run_wins_a_merge_conflict(ours: Row, theirs: Row) -> None:
    text = f"{format_rows({'a.py::x': ours})}=======\n{format_rows({'a.py::x': theirs})}"
    assert parse_rows(text) == {"a.py::x": NEW}


def test_a_renamed_test_has_never_run_and_its_old_name_is_not_chosen() -> None:
    rows = {"a.py::old_name": OLD, "a.py::kept": OLD}
    assert longest_waiting(["a.py::kept", "a.py::new_name"], (), rows, 1) == {"a.py::new_name"}


def test_only_a_test_that_passed_tells_how_long_it_takes() -> None:
    rows = {"a.py::x": OLD, "a.py::y": Row("failed", "2026-01-01", 1)}
    assert [expected_s(test, rows) for test in (*rows, "a.py::new", "b.py::new")] == [100, 100, 100, TEST_S]


def test_what_never_ran_comes_first_and_then_the_oldest() -> None:
    rows = {"a.py::new": NEW, "a.py::old": OLD, "a.py::never": Row()}
    chosen = [longest_waiting(list(rows), (), rows, LAB_S + budget_s) for budget_s in (0, 199, 200, 300)]
    assert chosen == [{"a.py::never"}, {"a.py::never"}, {"a.py::never", "a.py::old"}, set(rows)]


def test_each_file_costs_a_lab() -> None:
    rows = {"a.py::x": OLD, "b.py::x": OLD, "a.py::y": NEW}
    assert longest_waiting(sorted(rows), (), rows, LAB_S + 200) == {"a.py::x", "a.py::y"}


def test_a_sequential_file_runs_whole() -> None:
    rows = {"a.py::x": OLD, "b.py::first": NEW, "b.py::second": Row(), "b.py::third": NEW}
    sequential = set(rows) - {"a.py::x"}
    assert longest_waiting(list(rows), sequential, rows, 1) == sequential


def test_many_cases_are_worked_off_in_several_sessions() -> None:
    rows = {f"a.py::cut[{seed}]": Row() for seed in range(60)}
    sessions = []
    while Row() in rows.values():
        sessions.append(longest_waiting(list(rows), (), rows, LAB_S + 10 * TEST_S))
        rows |= dict.fromkeys(sessions[-1], Row("passed", "2026-01-01", int(TEST_S)))
    assert [len(each) for each in sessions] == 6 * [10]


@pytest.fixture
def toys(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A folder with toy tests, two of which have run before."""
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    monkeypatch.setenv("PYTHONDONTWRITEBYTECODE", "1")
    (tmp_path / "scripts").mkdir()
    rows = {"test_a.py::test_never_begins": OLD, "test_a.py::test_is_killed": OLD}
    (tmp_path / RESULTS_FILE).write_text(format_rows(rows))
    (tmp_path / "pytest.ini").write_text("[pytest]\nmarkers = sequential\n")
    (tmp_path / "test_a.py").write_text(TOYS)
    return tmp_path


def recorded(root: Path, *arguments: str) -> dict[str, Row]:
    subprocess.run((*PYTEST, "-p", "scripts.long_tests", *arguments), cwd=root, check=False)
    rows = parse_rows((root / RESULTS_FILE).read_text())
    return {test.partition("::test_")[2]: row for test, row in rows.items()}


@pytest.mark.slow
def test_a_run_that_is_killed_has_recorded_all_that_ended(toys: Path) -> None:
    rows = recorded(toys)
    assert rows.pop("never_begins") == OLD
    assert {name: row.outcome for name, row in rows.items()} == {
        "passes": "passed",
        "fails": "failed",
        "unjudged": "skipped",
        "leaves_a_trace": "failed",
        "second_attempt": "passed",
        "is_killed": "failed",
    }


@pytest.mark.slow
def test_when_the_time_is_up_only_a_sequential_file_goes_on(toys: Path) -> None:
    """All of them fit, to judge by their last run. But the clock jumps."""
    (toys / "test_a.py").write_text(
        "import pytest, time\npytestmark = pytest.mark.sequential\n"
        "def test_first(): time.monotonic = lambda: 1e12\ndef test_second(): pass\n"
    )
    (toys / "test_b.py").write_text("def test_third(): pass\n")
    assert set(recorded(toys, "--minutes=60")) - {"never_begins", "is_killed"} == {"first", "second"}
