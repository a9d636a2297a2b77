"""A request waits for the one that a killed command has left at work."""

from contextlib import ExitStack
from pathlib import Path
from types import ModuleType

import pytest

from holdfast.host.locks import LockBusyError
from holdfast.runner.onhost import act, retire, turn


@pytest.fixture(autouse=True)
def lock(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("holdfast.host.ledger.LEDGER", tmp_path / "ledger.json")
    monkeypatch.setattr(turn, "LOCK", tmp_path / "lock")
    monkeypatch.setattr(turn, "TIMEOUT_S", 0)


@pytest.mark.parametrize("module", [act, retire])
def test_it_does_not_begin_beside_another(module: ModuleType) -> None:
    with turn.exclusive_change(), pytest.raises(LockBusyError):
        module.answer({})


def test_it_goes_on_when_the_other_has_ended(monkeypatch: pytest.MonkeyPatch) -> None:
    with ExitStack() as other:
        other.enter_context(turn.exclusive_change())
        monkeypatch.setattr(turn, "emit_event", lambda **_: other.close())
        assert retire.answer({}) == {"kept_files": []}
