"""A pytest plugin that records each attempt at a long test in docs/long-tests.md, and chooses which tests run.

That page is the only record. `scripts/test-long` loads this plugin.
"""

import re
import statistics
import subprocess
import textwrap
import time
from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from itertools import groupby
from pathlib import Path

import pytest

from scripts.release_tests import is_release_test

PAGE = "docs/long-tests.md"
# What long tests write themselves.
RESULTS = (PAGE, "docs/soak-matrix.md", "scripts/soak/record.toml")
PASSED, FAILED, SKIPPED, NEVER_RUN = "passed", "failed", "skipped", "never run"
# Guesses: a test of whose file none has passed yet, and making the lab that the tests of a file share.
TEST_S, LAB_S = 120.0, 90.0
# For each test, the page keeps this many failures before its last result.
MAX_FAILURES = 10
ROW = re.compile(r"\| `(.+?)` \| (.+) \| (.*) \| (.*) \| (\d*) \|")
HEAD = """\
# The long tests

<!-- Written by scripts/long_tests.py. `make docs` adds and removes tests, and resolves a merge conflict. -->

The last result of every long test, preceded by its earlier failures. `make test-long` and `make test-release` update
this page as soon as a test ends. `make test-long MINUTES=60` runs the tests that have waited longest.

- A failed attempt keeps its row when the test passes later, so that flaky tests show. This began on 2027-01-03.
- `retried`: the attempt failed while the computer was short of CPU time, and the test was started again at once.
- *Never run* means that no run is on record. The record was not kept for every run until 2026-12-26.
- A *skipped* test proved nothing: it lacked a program, or missed a time limit on an overloaded computer.
- `-dirty`: the code differed from that commit.
- `about`: the commit was not recorded. The test ran on this one or an earlier one, while the code still changed.
- A duration includes making the lab, if the test was the first to use it.
"""


@dataclass(frozen=True, slots=True)
class Row:
    """One attempt at a test. `result` is an outcome, then perhaps a colon and why; `date` sorts as text.

    The last attempt also has the failed attempts before it, oldest first.
    """

    result: str = NEVER_RUN
    commit: str = ""
    date: str = ""
    took_s: int | None = None
    earlier_failures: tuple["Row", ...] = ()

    @property
    def outcome(self) -> str:
        """The result without its reason."""
        return self.result.partition(":")[0]


# By pytest's id of the test, in the order in which they run.
Rows = Mapping[str, Row]


def file_of(test: str) -> str:
    """Return the file in the id of a test."""
    return test.partition("::")[0]


def attempts_of(row: Row) -> list[Row]:
    """Return the attempts that are on record for a test, oldest first."""
    return [*row.earlier_failures, replace(row, earlier_failures=())]


def last_attempt(attempts: Iterable[Row]) -> Row:
    """Return the latest attempt, with the failures before it. Both sides of a merge conflict may list an attempt."""
    *earlier, last = sorted(dict.fromkeys(attempts), key=lambda attempt: attempt.date)
    failures = [attempt for attempt in earlier if attempt.outcome == FAILED]
    return replace(last, earlier_failures=tuple(failures[-MAX_FAILURES:]))


def rows_of(text: str) -> dict[str, Row]:
    """Read the page, which may have several rows for a test, in any order."""
    attempts, file = dict[str, list[Row]](), ""
    for line in text.splitlines():
        if line.startswith("## "):
            file = line.removeprefix("## ")
        elif match := ROW.fullmatch(line):
            name, result, commit, date, took_s = (cell.replace("\\|", "|") for cell in match.groups())
            attempt = Row(result, commit, date, int(took_s) if took_s else None)
            attempts.setdefault(f"{file}::{name}", []).append(attempt)
    return {test: last_attempt(rows) for test, rows in attempts.items()}


def page(rows: Rows) -> str:
    """Return the page: a summary, and a table for each file."""
    count = Counter(row.outcome for row in rows.values())
    counts = ", ".join(f"{count[outcome]} {outcome}" for outcome in (PASSED, FAILED, SKIPPED, NEVER_RUN))
    lines = [HEAD, f"Of {len(rows)} tests: {counts}.", *flaky_table(rows)]
    for file, tests in groupby(sorted(rows, key=file_of), file_of):
        lines += ["", f"## {file}", "", "| test | result | commit | date (UTC) | took (s) |", "|---|---|---|---|---|"]
        lines += [line_of(test, attempt) for test in tests for attempt in attempts_of(rows[test])]
    return "\n".join([*lines, ""])


def flaky_table(rows: Rows) -> list[str]:
    """Return the lines of a table of the tests that passed after a failure; none if there are no such tests."""
    lines = []
    for test, row in rows.items():
        if row.outcome == PASSED and row.earlier_failures:
            name = test.replace("|", "\\|")
            lines.append(f"| `{name}` | {len(row.earlier_failures)} |")
    if not lines:
        return []
    return ["", "| passed, but failed earlier | failures |", "|---|---|", *lines]


def line_of(test: str, row: Row) -> str:
    """Return a line of a table."""
    took_s = "" if row.took_s is None else str(row.took_s)
    cells = (f"`{test.partition('::')[2]}`", row.result, row.commit, row.date, took_s)
    return "| " + " | ".join(each.replace("|", "\\|") for each in cells) + " |"


def in_step(text: str, tests: Iterable[str]) -> str:
    """Return the page with exactly these tests, each with the result that it has."""
    rows = rows_of(text)
    return page({test: rows.get(test, Row()) for test in tests})


def expected_s(test: str, rows: Rows) -> float:
    """Return how long a test will take. One that did not pass may have ended early: its neighbours tell more."""
    passed = {each: row.took_s or 0 for each, row in rows.items() if row.outcome == PASSED}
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


def result_of(reports: Sequence[pytest.TestReport]) -> str | None:
    """Return the result of an attempt from the reports of its phases; None if it never began."""
    if reports[0].skipped:
        return None
    for report in reports:
        if str(report.outcome) == "rerun":
            return f"{FAILED}: retried, {reason_of(report)}"
    worst = next((each for outcome in (FAILED, SKIPPED) for each in reports if each.outcome == outcome), None)
    return f"{worst.outcome}: {reason_of(worst)}" if worst else PASSED


def reason_of(report: pytest.TestReport) -> str:
    """Return in one short line why a test did not pass; a failed comparison can quote whole files."""
    if isinstance(report.longrepr, tuple):
        text = report.longrepr[2].removeprefix("Skipped: ")
    else:
        text = getattr(getattr(report.longrepr, "reprcrash", None), "message", report.longreprtext)
    # A path of this computer means nothing to a reader.
    line = re.sub(r"(?<![\w/:])(?:/[\w.-]+){2,}/", "…/", text.partition("\n")[0])
    return textwrap.shorten(line if report.when == "call" else f"in its {report.when}, {line}", 160, placeholder=" …")


def git(root: Path, *words: str) -> str:
    """Ask git. Tests run as root, who must not leave an index behind that its owner cannot write."""
    argv = ("git", "--no-optional-locks", *words)
    return subprocess.run(argv, cwd=root, capture_output=True, text=True, check=True, timeout=60).stdout.strip()


def differs(root: Path, commit: str) -> bool:
    """Return whether the files differ from a commit in more than the results."""
    others = ("--", ".", *(f":!{each}" for each in RESULTS))
    uncommitted = git(root, "status", "--porcelain", *others)
    return bool(uncommitted or git(root, "diff-tree", "-r", commit, "HEAD", *others))


# pluggy keeps plugins in sets, so this class and `Budget` must stay hashable.
@dataclass(eq=False)
class Recorder:
    """Writes the page after each test, so that a run that is killed loses nothing."""

    root: Path
    commit: str
    # Once true it stays so: the tests were imported when the run began.
    dirty: bool
    reports: list[pytest.TestReport] = field(default_factory=list)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self.reports.append(report)

    def pytest_runtest_logfinish(self, nodeid: str) -> None:
        reports, self.reports = self.reports, []
        if result := result_of(reports):
            self.dirty = self.dirty or differs(self.root, self.commit)
            commit = f"{self.commit}-dirty" if self.dirty else self.commit
            took_s = round(sum(each.duration for each in reports))
            row = Row(result, commit, f"{datetime.now(UTC):%Y-%m-%d %H:%M}", took_s)
            # In place: a new file would belong to root.
            path = self.root / PAGE
            rows = rows_of(path.read_text())
            rows[nodeid] = last_attempt([*attempts_of(rows.get(nodeid, Row())), row])
            path.write_text(page(rows))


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
        rows = rows_of((config.rootpath / PAGE).read_text())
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
    commit = git(config.rootpath, "rev-parse", "--short=10", "HEAD")
    config.pluginmanager.register(Recorder(config.rootpath, commit, differs(config.rootpath, commit)))
    if (minutes := config.getoption("minutes")) is not None:
        config.pluginmanager.register(Budget(60 * minutes))
