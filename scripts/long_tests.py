"""A pytest plugin: it notes the result of each long test on their page, and chooses those that have waited longest.

The page is the only record. `scripts/test-long` loads this plugin.
"""

import re
import statistics
import subprocess
import textwrap
import time
from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from itertools import groupby
from pathlib import Path

import pytest

PAGE = "docs/long-tests.md"
# What long tests write themselves.
RESULTS = (PAGE, "docs/soak-matrix.md", "scripts/soak/record.toml")
PASSED, FAILED, SKIPPED, NEVER_RUN = "passed", "failed", "skipped", "never run"
# Guesses: a test of whose file none has passed yet, and making the lab that the tests of a file share.
TEST_S, LAB_S = 120.0, 90.0
ROW = re.compile(r"\| `(.+?)` \| (.+) \| (.*) \| (.*) \| (\d*) \|")
HEAD = """\
# The long tests

<!-- Written by scripts/long_tests.py. `make docs` adds and removes tests, and resolves a merge conflict. -->

The last result of every long test. `make test-long` updates a row as soon as its test ends, and
`make test-long MINUTES=60` runs those that have waited longest.

- *Never run* means that no run is on record. The record was not kept for every run until 2026-12-26.
- A *skipped* test proved nothing: it lacked a program, or missed a time limit on an overloaded computer.
- `-dirty`: the code differed from that commit.
- `about`: the commit was not recorded. The test ran on this one or an earlier one, while the code still changed.
- A duration includes making the lab, if the test was the first to use it.
"""


@dataclass(frozen=True, slots=True)
class Row:
    """The last run of a test. `result` is an outcome, then perhaps a colon and why; `date` sorts as text."""

    result: str = NEVER_RUN
    commit: str = ""
    date: str = ""
    took_s: int | None = None

    @property
    def outcome(self) -> str:
        """The result without its reason."""
        return self.result.partition(":")[0]


# By pytest's id of the test, in the order in which they run.
Rows = Mapping[str, Row]


def file_of(test: str) -> str:
    """Return the file in the id of a test."""
    return test.partition("::")[0]


def rows_of(text: str) -> dict[str, Row]:
    """Read the page. Of a test that is there twice, as in a merge conflict, the later run counts."""
    rows, file = dict[str, Row](), ""
    for line in text.splitlines():
        if line.startswith("## "):
            file = line.removeprefix("## ")
        elif found := ROW.fullmatch(line):
            name, result, commit, date, took_s = (each.replace("\\|", "|") for each in found.groups())
            row, test = Row(result, commit, date, int(took_s) if took_s else None), f"{file}::{name}"
            rows[test] = max(row, rows.get(test, row), key=lambda each: each.date)
    return rows


def page(rows: Rows) -> str:
    """Return the page: a table for each file."""
    count = Counter(row.outcome for row in rows.values())
    counts = ", ".join(f"{count[each]} {each}" for each in (PASSED, FAILED, SKIPPED, NEVER_RUN))
    lines = [HEAD, f"Of {len(rows)} tests: {counts}."]
    for file, tests in groupby(sorted(rows, key=file_of), file_of):
        lines += ["", f"## {file}", "", "| test | result | commit | date (UTC) | took (s) |", "|---|---|---|---|---|"]
        lines += [line_of(test, rows[test]) for test in tests]
    return "\n".join([*lines, ""])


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
    """Return the result of an attempt from the reports of its phases; None if it never began, or runs again."""
    if reports[0].skipped or any(str(each.outcome) == "rerun" for each in reports):
        return None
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


@dataclass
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
            path.write_text(page(rows_of(path.read_text()) | {nodeid: row}))


@dataclass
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


def pytest_configure(config: pytest.Config) -> None:
    commit = git(config.rootpath, "rev-parse", "--short=10", "HEAD")
    config.pluginmanager.register(Recorder(config.rootpath, commit, differs(config.rootpath, commit)))
    if (minutes := config.getoption("minutes")) is not None:
        config.pluginmanager.register(Budget(60 * minutes))
