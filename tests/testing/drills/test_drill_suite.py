"""The report of a suite names the command that repeats it."""

from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from holdfast.testing.drills import steps as drill_suite
from tests.support.cli import a_shop


@pytest.mark.parametrize(
    ("names", "selection"),
    [((), "--fast"), (("leader-crash", "leader-power-off"), "--only leader-crash --only leader-power-off")],
)
def test_the_repeat_command_selects_the_same_drills(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, names: tuple[str, ...], selection: str
) -> None:
    a_shop(tmp_path)
    file = tmp_path / "cluster.yaml"
    monkeypatch.setattr(drill_suite, "environment_of", lambda _file, design: Mock(design=design))
    monkeypatch.setattr(drill_suite, "find_obstacle", Mock(return_value="there are no servers"))
    monkeypatch.setattr(drill_suite, "fetch_package_versions", AsyncMock(return_value={}))
    proof, _ = drill_suite.run_suite(file, is_full=False, drill_names=names, seed=7, yes=True, shows_each_drill=False)
    assert proof.repeat_command == f"holdfast drill prove {selection} --seed 7 -f {file}"
