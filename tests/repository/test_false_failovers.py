"""The benchmark of false failovers: its cluster has what it counts, its disturbances are faults that there are."""

import signal
from collections.abc import Sequence
from pathlib import Path

import pytest
from benchmarks import plan
from benchmarks.false_failovers import DISTURBANCES, SPEC
from benchmarks.plan import PACKAGES

from holdfast.testing.drills.faults.catalogue import faults_of
from tests.support.cluster_files import build_design


def test_the_disturbances_are_faults_of_a_cluster_with_early_failover() -> None:
    made = build_design(SPEC.replace("PACKAGES", PACKAGES))
    assert "watcher" in made.components
    known = [fault.name for fault in faults_of(made)]
    for disturbance in DISTURBANCES:
        assert disturbance.faults or disturbance.stops
        assert set(disturbance.faults) <= set(known)


def test_a_benchmark_that_is_ended_leaves_no_lab(monkeypatch: pytest.MonkeyPatch) -> None:
    done: list[tuple[str, bool]] = []

    def run(argv: Sequence[str], folder: Path) -> None:
        done.append((" ".join(argv[3:]), folder.exists()))

    monkeypatch.setattr(plan, "run", run)
    before = signal.getsignal(signal.SIGTERM)
    with pytest.raises(SystemExit, match="143"), plan.cluster(3):
        signal.raise_signal(signal.SIGTERM)
    assert done == [("lab up --disk-gb 8", True), ("apply --yes", True), ("lab down", True)]
    assert signal.getsignal(signal.SIGTERM) is before
