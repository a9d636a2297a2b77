"""A pytest plugin that keeps the last result of each long test, and chooses which tests run.

`scripts/test-long` loads this plugin. A test without a result has never run; the result of a deleted test is ignored.
"""

import re
import statistics
import time
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from itertools import groupby
from pathlib import Path

import pytest

from scripts.release_tests import is_release_test

RESULTS_FILE = "scripts/long_tests.tsv"
HEAD = "# Written by scripts/long_tests.py: test, last result, date (UTC), seconds.\n"
LINE = re.compile(r"^(.+)\t(\w+)\t(.+)\t(\d+)$", re.MULTILINE)
PASSED, FAILED, SKIPPED, NEVER_RUN = "passed", "failed", "skipped", "never run"
# Guesses: a test of whose file none has passed yet, and making the lab that the tests of a file share.
TEST_S, LAB_S = 120.0, 90.0


@dataclass(frozen=True, slots=True)
class Row:
    """The last run of a test. `date` sorts as text. `took_s` includes making the lab, if the test had to."""

    outcome: str = NEVER_RUN
    date: str = ""
    took_s: int = 0


# By pytest's id of the test.
Rows = Mapping[str, Row]


def file_of(test: str) -> str:
    """Return the file in the id of a test."""
    return test.partition("::")[0]


def parse_rows(text: str) -> dict[str, Row]:
    """Read the results. If a merge left several for a test, the latest counts."""
    lines = sorted(LINE.findall(text), key=lambda cells: cells[2])
    return {test: Row(outcome, date, int(took_s)) for test, outcome, date, took_s in lines}


def format_rows(rows: Rows) -> str:
    """Return the text of the results file."""
    return HEAD + "".join(f"{test}\t{row.outcome}\t{row.date}\t{row.took_s}\n" for test, row in sorted(rows.items()))


def expected_s(test: str, rows: Rows) -> float:
    """Return how long a test will take. One that did not pass may have ended early: its neighbours tell more."""
    passed = {each: row.took_s for each, row in rows.items() if row.outcome == PASSED}
    if test in passed:
        return passed[test]
    return statistics.median([passed[each] for each in passed if file_of(each) == file_of(test)] or [TEST_S])


def longest_waiting(tests: Sequence[str], sequential: Collection[str], rows: Rows, budget_s: float) -> set[str]:
    """Choose what has waited longest and fits into the time. The tests of a sequential file come all or none.

    The first choice need not fit, or a test that is longer than every session would never run.
    """
    groups = [list(group) for _, group in groupby(tests, lambda test: file_of(test) if test in sequential else test)]
    chosen, spent_s = set[str](), 0.0
    for group in sorted(groups, key=lambda group: min(rows.get(test, Row()).date for test in group)):
        lab_s = 0.0 if file_of(group[0]) in map(file_of, chosen) else LAB_S
        cost_s = lab_s + sum(expected_s(test, rows) for test in group)
        if not chosen or spent_s + cost_s <= budget_s:
            chosen.update(group)
            spent_s += cost_s
    return chosen


def outcome_of(reports: Sequence[pytest.TestReport]) -> str | None:
    """Return the outcome of an attempt from the reports of its phases; None if it never began."""
    if reports[0].skipped:
        return None
    outcomes = {str(report.outcome) for report in reports}
    if outcomes & {FAILED, "rerun"}:
        return FAILED
    return SKIPPED if SKIPPED in outcomes else PASSED


# pluggy keeps plugins in sets, so this class and `Budget` must stay hashable.
@dataclass(eq=False)
class Recorder:
    """Writes the results after each test, so that a run that is killed loses nothing."""

    path: Path
    reports: list[pytest.TestReport] = field(default_factory=list)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self.reports.append(report)

    def pytest_runtest_logfinish(self, nodeid: str) -> None:
        reports, self.reports = self.reports, []
        if outcome := outcome_of(reports):
            rows = parse_rows(self.path.read_text())
            took_s = round(sum(report.duration for report in reports))
            rows[nodeid] = Row(outcome, f"{datetime.now(UTC):%Y-%m-%d %H:%M}", took_s)
            # In place: a new file would belong to root.
            self.path.write_text(format_rows(rows))


@dataclass(eq=False)
class Budget:
    """Keeps a run within its time: by what it chooses, and by beginning nothing new when the time is up."""

    budget_s: float
    begun_s: float = field(default_factory=time.monotonic)
    last_file: Path | None = None
    over: bool = False

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, config: pytest.Config, items: list[pytest.Item]) -> None:
        """Choose among what the other arguments left, and keep its order: the tests of a file share a lab."""
        sequential = {item.nodeid for item in items if item.get_closest_marker("sequential")}
        rows = parse_rows((config.rootpath / RESULTS_FILE).read_text())
        chosen = longest_waiting([item.nodeid for item in items], sequential, rows, self.budget_s)
        config.hook.pytest_deselected(items=[item for item in items if item.nodeid not in chosen])
        items[:] = [item for item in items if item.nodeid in chosen]

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_protocol(self, item: pytest.Item) -> bool | None:
        """Leave a test out, by answering True, once the time is up; a sequential file that has begun is finished."""
        goes_on = item.path == self.last_file and item.get_closest_marker("sequential")
        if self.last_file and not goes_on and time.monotonic() - self.begun_s > self.budget_s:
            self.over = True
        self.last_file = item.path
        return self.over or None

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        if self.over:
            terminalreporter.write_line("the time was up before all chosen tests had run: the others are next")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--minutes", type=float, help="run the tests that have waited longest, for about so long")
    parser.addoption("--release", action="store_true", help="run the tests of scripts/release_tests.py")


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if config.getoption("release"):
        config.hook.pytest_deselected(items=[item for item in items if not is_release_test(item.nodeid)])
        items[:] = [item for item in items if is_release_test(item.nodeid)]


def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.register(Recorder(config.rootpath / RESULTS_FILE))
    if (minutes := config.getoption("minutes")) is not None:
        config.pluginmanager.register(Budget(60 * minutes))
