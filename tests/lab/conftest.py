"""What only tests on real machines need.

Fixtures that make labs belong in `tests/support/lab/cluster.py` and are imported here by name. A fixture whose
value has a method ``evidence() -> str`` is asked for it when a test that uses it fails: the last journal lines of the
members that are not healthy, for instance. What it answers is printed with the failure.
"""

from collections.abc import Generator
from pathlib import Path
from typing import Protocol, runtime_checkable

import pytest

from tests.support.cpu_steal import PATIENCE, UNJUDGED, LateError
from tests.support.lab.agency import agency
from tests.support.lab.cluster import NEVER, LabCluster, cluster, shared_cluster
from tests.support.lab.engines import Database, database, engine, for_another_engine
from tests.support.lab.measurements import FIGURES, Measured, measured, table
from tests.support.lab.programs import programs
from tests.support.lab.session_labs import SessionLabs

__all__ = ["agency", "cluster", "database", "engine", "measured", "programs", "shared_cluster"]


@runtime_checkable
class Witness(Protocol):
    """A fixture that can say what it saw."""

    def evidence(self) -> str:
        """Return lines that help to understand a failure."""
        ...


def pytest_configure(config):
    config.pluginmanager.register(SessionLabs())


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Leave out the cases of a test that is for another engine. With its own parameter it would get its own lab."""
    config.hook.pytest_deselected(items=[item for item in items if for_another_engine(item)])
    items[:] = [item for item in items if not for_another_engine(item)]
    for item in items:
        # Customers of a shop without power are cut off in the middle of a handshake: such sockets close themselves.
        if item.path.parent == Path(__file__).parent:
            item.add_marker(pytest.mark.filterwarnings("ignore:unclosed:ResourceWarning"))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Print what was taken from a test that failed, and the evidence of all its witnesses.

    A test that missed a bound or waited in vain, at its last attempt and without processors, has neither failed nor
    passed: it is skipped.
    """
    report = yield
    error = call.excinfo.value if call.excinfo else None
    if report.failed and call.when == "call" and isinstance(error, LateError) and Measured(item).excuses(error):
        report.outcome = "skipped"
        given = getattr(item, "funcargs", {})
        left = given["database"].cluster if isinstance(given.get("database"), Database) else given.get("cluster")
        if isinstance(left, LabCluster):
            left.failures_mended = NEVER
    if call.when == "call" and not report.failed and (missed := item.stash.get(UNJUDGED, [])):
        report.outcome = "skipped"
        report.longrepr = (str(item.path), item.location[1] or 0, f"Skipped: not judged, {'; '.join(missed)}")
    if report.failed:
        taken = f"up to {item.config.stash[PATIENCE].steal.stolen_share():.0%} of the processor time that was wanted"
        report.sections.append(("taken away", taken))
        item.config.stash.setdefault(FIGURES, []).append((item.name, f"failed in its {call.when}; taken away", taken))
        for name, value in getattr(item, "funcargs", {}).items():
            if isinstance(value, Witness):
                report.sections.append((f"evidence of {name}", testimony(value)))
    return report


def testimony(witness: Witness) -> str:
    """Return a witness' evidence; a witness that fails must not hide the failure it was asked about."""
    try:
        return witness.evidence()
    except Exception as error:
        return f"could not be collected: {type(error).__name__}: {error}"


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    """Print every figure that was measured."""
    if figures := config.stash.get(FIGURES, []):
        terminalreporter.section("measured")
        for line in table(figures):
            terminalreporter.write_line(line)
