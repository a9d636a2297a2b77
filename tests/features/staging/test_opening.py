"""When a copy's fence is open, and what the operator is told. `test_real_fence.py` has the rules themselves."""

import json
from pathlib import Path

import pytest

from holdfast.common.errors import UsageError
from holdfast.features.staging.engine.openings import OPEN_REQUEST, SHUT_REQUEST
from holdfast.features.staging.engine.readings import read_fence
from holdfast.features.staging.engine.service.opening import OpeningRules, run_updater
from holdfast.features.staging.opening import FenceState, parse_opening_time
from holdfast.host import commands
from tests.support.project import ROOT

SAMPLES = ROOT / "src/holdfast/features/staging/engine/samples"


def test_a_time_has_a_unit_and_a_limit() -> None:
    assert [parse_opening_time(text) for text in ("1s", "30min", "24h")] == [1, 1800, 86400]
    for text in ("", "0s", "30", "-5min", "1.5h", "25h", "86401s", "1d", "never", "5min\n"):
        with pytest.raises(UsageError, match="at most 24h"):
            parse_opening_time(text)


@pytest.mark.parametrize(
    ("sample", "is_open", "words"),
    [
        ("shut", False, "it is shut: "),
        ("open", True, "it is open: it reaches outside services until 2026-12-3"),
        ("updating", False, "except for the downloads of staging update"),
        ("missing", None, "it may reach outside services"),
    ],
)
def test_status_says_whether_and_until_when_a_copy_is_open(sample: str, is_open: bool | None, words: str) -> None:
    state = FenceState.of(read_fence(json.loads((SAMPLES / f"fence-{sample}.json").read_text())))
    assert (state.data["open"], bool(state.data["open_until"])) == (is_open, bool(is_open))
    assert words in state.text


def test_an_opening_that_cannot_be_read_is_not_called_shut() -> None:
    answer = json.loads((SAMPLES / "fence-open.json").read_text())
    answer["all"] = {"exit_code": 1, "stdout": "", "stderr": "out of memory"}
    assert FenceState.of(read_fence(answer)).data["open"] is None


@pytest.mark.parametrize(
    ("ending", "output"), [(f"ask '{SHUT_REQUEST}'; cat state; exit 3", "shut open shut"), ("exit 3", "shut open")]
)
def test_the_updater_has_its_opening_only_while_it_asks_for_it(
    ending: str, output: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """A file stands for the kernel's rules. An earlier update was killed, and has left them open."""
    (state := tmp_path / "state").write_text("open\n")

    def load(_argv: object, _timeout_s: float, stdin_data: str) -> None:
        state.write_text("open\n" if "add element" in stdin_data else "shut\n")

    monkeypatch.setattr(commands, "output", load)
    monkeypatch.chdir(tmp_path)
    script = f"""ask() {{ echo "$1"; read -r _; }}; cat state; ask '{OPEN_REQUEST}'; cat state; {ending}"""
    assert run_updater(OpeningRules("table", Path("rules")), ("sh", "-c", script)) == 3
    assert (capsys.readouterr().out.split(), state.read_text()) == (output.split(), "shut\n")
