"""The reasons that a plan gives for its changes."""

from pathlib import Path

import pytest

from holdfast.common.quoting import systemd_value
from holdfast.config.load import load
from holdfast.core.apply.steps import warn_of_unreleased_source
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File, key_of
from holdfast.core.manifest import serialize_for_look
from holdfast.core.plan.plan import HostState, member_changes
from holdfast.core.service import look
from holdfast.state.releases import Releases

KEY = systemd_value('begin"\nhunter2="x"\nhunter3=\n')


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        (f'# A "comment\nKEY={KEY}\nOLD="1"\nSAME="1"\n\n', "(changes KEY, adds NEW, removes OLD)"),
        ("KEY='edited by hand\nhunter2=\"x\"\n'\n", "(content)"),
    ],
)
def test_variables_are_named_without_any_piece_of_a_value(tmp_path: Path, text: str, reason: str) -> None:
    part = File(str(tmp_path / "app.env"), 'KEY="@@app/key@@"\nNEW="1"\nSAME="1"\n', sensitive=True)
    Path(part.path).write_text(text)
    request = serialize_for_look(part, {"app/key": "hunter4"})
    state = look.inspect_file(request, {"ledger": {}})
    (change,) = member_changes(Member("app", "a"), [part], HostState({key_of(part): state}, {}, {"design": ""}), {})
    assert change.description.endswith(reason)
    assert "hunter" not in str((request, state, change))


def test_a_step_whose_check_is_not_installed_has_not_run_yet(tmp_path: Path) -> None:
    missing = str(tmp_path / "missing")
    assert look.inspect_step({"unless": [missing]})["reason"] == "not run yet"
    assert missing in look.inspect_step({"unless": ["cat", missing]})["reason"]


def test_the_reminder_to_release_names_the_environment(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    file = tmp_path / "cluster.yaml"
    (tmp_path / "site").mkdir()
    (tmp_path / "site/Makefile").write_text("all:\n")
    app = "{source: site, command: serve, build: [make], environment: {COLOUR: red}}"
    file.write_text(f"name: toy\nhosts: {{a: 10.77.0.11}}\nlayers:\n  app: {app}\n")
    Releases.beside(file).select_releases({"app": load(file).sources["app"].digest})
    Releases.beside(file).mark_live()
    file.write_text(file.read_text().replace("red", "blue"))
    warn_of_unreleased_source(file, load(file))
    assert "site: its files, build settings or environment changed" in capsys.readouterr().err
