"""The page of the long tests: it lists those that exist, keeps what they last did, and says who is next."""

import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from scripts.long_tests import LAB_S, PAGE, TEST_S, Row, expected_s, git, in_step, longest_waiting, page, rows_of
from scripts.release_tests import LIMIT_S, RELEASE_TESTS, is_release_test
from tests.support.generated_pages import must_be_fresh
from tests.support.project import ROOT

PYTEST = (sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider")
OLD = Row("passed", "abc", "2026-01-01", 100)
NEW = Row("passed", "def", "2026-01-01 08:00", 100)
FAILURE = Row("failed: assert 1 == 2", "abc", "2026-01-01 07:00", 5)
TOYS = """
import os, pytest

@pytest.fixture
def no_lab(): pytest.skip("no lab")
@pytest.fixture
def trace(): yield; raise OSError("/home/me/lab/a is left")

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
def test_the_page_lists_the_long_tests_that_exist() -> None:
    argv = (*PYTEST, "--collect-only", "-m", "long", "tests/lab")
    listed = subprocess.run(argv, cwd=ROOT, capture_output=True, text=True, check=False)
    assert listed.returncode == 0, listed.stdout
    tests = [line for line in listed.stdout.splitlines() if "::" in line]
    must_be_fresh(ROOT / PAGE, in_step((ROOT / PAGE).read_text(), tests))


def test_the_page_is_read_as_it_was_written() -> None:
    rows = {"a.py::x[a | b]": Row("failed: `c` | d", "abc-dirty", "2026-01-01 08:00", 0), "b.py::y": Row()}
    assert rows_of(page(rows)) == rows
    assert "Of 2 tests: 0 passed, 1 failed, 0 skipped, 1 never run." in page(rows)


def test_a_new_test_has_never_run_and_a_deleted_one_vanishes() -> None:
    text = in_step(page({"a.py::kept": OLD, "a.py::deleted": OLD}), ["a.py::new", "a.py::kept"])
    assert list(rows_of(text).items()) == [("a.py::new", Row()), ("a.py::kept", OLD)]


@pytest.mark.parametrize(("ours", "theirs"), [(OLD, NEW), (NEW, OLD)])
def test_the_later_run_wins_a_merge_conflict(ours: Row, theirs: Row) -> None:
    assert rows_of(f"{page({'a.py::x': ours})}=======\n{page({'a.py::x': theirs})}") == {"a.py::x": NEW}


def test_a_failure_stays_on_the_page_when_the_test_passes_later() -> None:
    ours, theirs = page({"a.py::x": FAILURE}), page({"a.py::x": NEW})
    rows = rows_of(f"{ours}=======\n{theirs}{ours}")
    assert rows == {"a.py::x": replace(NEW, earlier_failures=(FAILURE,))}
    assert rows_of(page(rows)) == rows
    assert "| `a.py::x` | 1 |" in page(rows)


def test_every_entry_of_the_release_tier_names_a_long_test() -> None:
    tests = rows_of((ROOT / PAGE).read_text())
    for entry in RELEASE_TESTS:
        assert any(test.startswith(f"tests/lab/{entry}") for test in tests), entry


def test_the_release_tier_takes_at_most_two_hours() -> None:
    rows = rows_of((ROOT / PAGE).read_text())
    passed = [row for test, row in rows.items() if is_release_test(test) and row.outcome == "passed"]
    assert sum(row.took_s or 0 for row in passed) <= LIMIT_S


def test_only_a_test_that_passed_tells_how_long_it_takes() -> None:
    rows = {"a.py::x": OLD, "a.py::y": Row("failed: at once", "abc", "2026-01-01", 1)}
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
        rows |= dict.fromkeys(sessions[-1], Row("passed", "abc", "2026-01-01", int(TEST_S)))
    assert [len(each) for each in sessions] == 6 * [10]


def commit(root: Path) -> str:
    git(root, "add", ".")
    git(root, "-c", "user.name=a", "-c", "user.email=a@example.org", "commit", "--no-gpg-sign", "-m", "toys")
    return git(root, "rev-parse", "--short=10", "HEAD")


@pytest.fixture
def toys(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A repository with toy tests, two of which have run before."""
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    monkeypatch.setenv("PYTHONDONTWRITEBYTECODE", "1")
    (tmp_path / "docs").mkdir()
    (tmp_path / PAGE).write_text(page({"test_a.py::test_never_begins": OLD, "test_a.py::test_is_killed": OLD}))
    (tmp_path / "pytest.ini").write_text("[pytest]\nmarkers = sequential\n")
    (tmp_path / "test_a.py").write_text(TOYS)
    git(tmp_path, "init")
    return tmp_path


def recorded(root: Path, *arguments: str) -> dict[str, Row]:
    subprocess.run((*PYTEST, "-p", "scripts.long_tests", *arguments), cwd=root, check=False)
    return {test.partition("::test_")[2]: row for test, row in rows_of((root / PAGE).read_text()).items()}


@pytest.mark.slow
def test_a_run_that_is_killed_has_recorded_all_that_ended(toys: Path) -> None:
    head = commit(toys)
    rows = recorded(toys)
    assert rows.pop("never_begins") == OLD
    assert rows.pop("is_killed").result.startswith("failed: retried, assert 1 == 2")
    assert [row.outcome for row in rows["second_attempt"].earlier_failures] == ["failed"]
    assert {name: row.result for name, row in rows.items()} == {
        "passes": "passed",
        "fails": "failed: assert 1 == 2",
        "unjudged": "skipped: not judged",
        "leaves_a_trace": "failed: in its teardown, OSError: …/a is left",
        "second_attempt": "passed",
    }
    assert {row.commit for row in rows.values()} == {head}, "the page itself makes nothing dirty"


@pytest.mark.slow
def test_other_code_than_the_commits_is_marked(toys: Path) -> None:
    head = commit(toys)
    (toys / "new.py").touch()
    assert recorded(toys, "-k", "passes")["passes"].commit == f"{head}-dirty"


@pytest.mark.slow
def test_when_the_time_is_up_only_a_sequential_file_goes_on(toys: Path) -> None:
    """All of them fit, to judge by their last run. But the clock jumps."""
    (toys / "test_a.py").write_text(
        "import pytest, time\npytestmark = pytest.mark.sequential\n"
        "def test_first(): time.monotonic = lambda: 1e12\ndef test_second(): pass\n"
    )
    (toys / "test_b.py").write_text("def test_third(): pass\n")
    commit(toys)
    assert set(recorded(toys, "--minutes=60")) - {"never_begins", "is_killed"} == {"first", "second"}
