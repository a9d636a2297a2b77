"""A request waits for the one that a killed command has left at work."""

from contextlib import ExitStack
from pathlib import Path
from types import ModuleType

import pytest

from holdfast.core.service import act, exclusive, retire
from holdfast.host.locks import LockBusyError


@pytest.fixture(autouse=True)
def lock(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("holdfast.host.ledger.LEDGER", tmp_path / "ledger.json")
    monkeypatch.setattr(exclusive, "LOCK", tmp_path / "lock")
    monkeypatch.setattr(exclusive, "TIMEOUT_S", 0)


@pytest.mark.parametrize("module", [act, retire])
def test_it_does_not_begin_beside_another(module: ModuleType) -> None:
    with exclusive.exclusive_change(), pytest.raises(LockBusyError):
        module.answer({})


def test_it_goes_on_when_the_other_has_ended(monkeypatch: pytest.MonkeyPatch) -> None:
    with ExitStack() as other:
        other.enter_context(exclusive.exclusive_change())
        monkeypatch.setattr(exclusive, "emit_event", lambda **_: other.close())
        assert retire.answer({}) == {"kept_files": []}
