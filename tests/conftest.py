"""Tests marked `lab` need root and systemd-nspawn: elsewhere they skip with the reason, but never in CI.

Any test that failed while the computer's processors were taken away says nothing yet: it runs once more.
"""

import gc
import os
import signal
from collections.abc import Generator
from functools import cache
from pathlib import Path

import pytest
from pytest_rerunfailures import StatusDB  # type: ignore[import-untyped]

from holdfast.testing.lab.lab import lab_obstacle
from tests.support import effort
from tests.support.cli import Desk, a_shop
from tests.support.cpu_steal import PATIENCE, UNJUDGED, patience

IN_CI = os.environ.get("CI", "").lower() in ("1", "true", "yes")


@pytest.fixture
def desk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Desk:
    """The command line in a folder with the example cluster, whose servers are fakes."""
    a_shop(tmp_path)
    return Desk(tmp_path, monkeypatch, capsys)


@pytest.hookimpl(trylast=True)
def pytest_configure(config: pytest.Config) -> None:
    """Heed Ctrl-C: what a shell starts in the background ignores it, and so would all that tests interrupt."""
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    # Most objects live as long as the session: searching them for garbage often would take a sixth of its time.
    gc.set_threshold(100_000, 20, 20)
    effort.choose(config.option.markexpr)
    config.stash[PATIENCE] = patience()
    count_reruns_locally(config)


def pytest_sessionstart() -> None:
    """Refuse a Python that cannot run the code for servers: some of its tests would hang."""
    if missing := [name for name in ("pidfd_open", "memfd_create") if not hasattr(os, name)]:
        raise pytest.UsageError(
            f"this Python was built without os.{missing[0]}, as conda's is. Try: make test PYTHON=/usr/bin/python3"
        )


def count_reruns_locally(config: pytest.Config) -> None:
    """Spare each test of a worker a round trip to the controller, needed only to repeat a test after a crash."""
    if hasattr(config, "workerinput"):
        # The connection stays open until the worker exits, as the controller expects.
        vars(config).update(unused_failures_db=vars(config)["failures_db"], failures_db=StatusDB())


def pytest_collection_finish(session: pytest.Session) -> None:
    """Spare a worker a tenth of its time: what was collected stays, and need not be looked at for garbage."""
    if hasattr(session.config, "workerinput"):
        gc.freeze()


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Let a test without processors run again."""
    for item in items:
        item.add_marker(pytest.mark.flaky(reruns=1, condition=config.stash[PATIENCE].again))


@cache
def obstacle() -> str | None:
    """Why no lab can be made here; asked once, and only when a lab test is about to run."""
    return lab_obstacle()


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Skip a lab test where there can be no lab; begin it, and what runs again, when the processors are there."""
    steal = item.config.stash[PATIENCE].steal
    lab = item.get_closest_marker("lab")
    if lab and (reason := obstacle()):
        pytest.skip(reason)
    if lab or getattr(item, "execution_count", 1) > 1:
        steal.rest()
    else:
        steal.begin()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """In CI a lab test that skips has failed: else nobody would notice that it never runs.

    One that ran to its end without processors may be skipped: its reason changes from run to run.
    """
    report = yield
    if IN_CI and report.skipped and item.get_closest_marker("lab") and not item.stash.get(UNJUDGED, []):
        report.outcome = "failed"
        report.longrepr = f"a lab test must not skip in CI, but did: {call.excinfo.value if call.excinfo else ''}"
    return report
