"""When the soak test gives a killed command again."""

from pathlib import Path
from unittest.mock import Mock

import pytest

from scripts.soak.errors import SoakError
from scripts.soak.operator import Operator
from scripts.soak.plan import Disturbance, Kind, Step
from scripts.soak.scene import Scene

STALE = "echo the plan is stale:; false"


def killed(folder: Path, monkeypatch: pytest.MonkeyPatch, *scripts: str) -> Scene:
    """Return a step whose commands are these scripts, one after the other."""
    monkeypatch.setattr(Operator, "_argv", Mock(side_effect=[["sh", "-c", each] for each in scripts]))
    monkeypatch.setattr(Operator, "hosts", ["a"])
    return Scene(Step(1, Kind.ROLLBACK, Disturbance.KILL, 1.0, 0), Operator(folder, folder / "log", Mock()), Mock())


def test_only_one_stale_plan_is_excused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert killed(tmp_path, monkeypatch, "exec sleep 60", STALE, "true").command("apply", usual_s=0)
    for scripts in ((STALE, STALE, "true"), ("false", "true")):
        with pytest.raises(SoakError):
            killed(tmp_path, monkeypatch, "exec sleep 60", *scripts).command("apply", usual_s=0)


def test_a_rollback_that_has_told_its_end_is_not_repeated(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    scene = killed(tmp_path, monkeypatch, "echo released.", "false")
    monkeypatch.setattr(Scene, "_survives", lambda *_: scene.operator.run("release", "rollback"))
    assert not scene.command("release", "rollback", usual_s=0)


def test_a_failure_quotes_only_its_own_command(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    operator = killed(tmp_path, monkeypatch, "echo earlier", "echo why; false").operator
    operator.run("plan")
    with pytest.raises(SoakError, match=r"^holdfast apply ended with exit code 1:\nwhy$"):
        operator.run("apply")
