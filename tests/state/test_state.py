"""Another computer goes on with a cluster: its state is kept, sealed, by the servers."""

import base64
import json
from pathlib import Path

import pytest

from holdfast.common.errors import Exit
from holdfast.config.load import load
from holdfast.core.contract.hooks.backups import STATE_FOLDER
from holdfast.core.contract.parts import Directory
from holdfast.core.design.design import make_design
from holdfast.core.service import state, storage
from holdfast.host.errors import HostError
from tests.support.cli import Desk, Settled, a_shop, released
from tests.support.state import ELSEWHERE, KEY, another, recovery_key

pytestmark = pytest.mark.slow


@pytest.fixture
def desk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Desk:
    """A cluster with a release that is live, and two folders that could know of it: this one does."""
    (tmp_path / "ann").mkdir()
    a_shop(tmp_path / "ann")
    return released(Desk(tmp_path / "ann", monkeypatch, capsys), "first", "second")


def test_a_new_computer_goes_on_with_the_recovery_key_alone(desk: Desk) -> None:
    key = recovery_key(desk)
    bob = another(desk)
    code, _, said = bob.holdfast("plan")
    assert (code, "holdfast join" in said) == (Exit.ERROR, True)
    # As one types it from paper.
    bob.monkeypatch.setenv(KEY, f" {key.lower().replace('-', ' ').replace('0', 'o').replace('1', 'l')}")
    assert bob.holdfast("join")[0] == Exit.OK
    assert bob.holdfast("plan", "--exit-code")[0] == Exit.OK
    assert bob.line() == desk.line()
    assert [each["result"] for each in json.loads(bob.holdfast("show", "history", "-o", "json")[1])["runs"]][-1:] == [
        "done"
    ]
    private = bob.folder / ".holdfast"
    assert all(path.stat().st_mode & 0o077 == 0 for path in private.rglob("*"))


def test_another_key_opens_nothing_and_leaves_no_trace(desk: Desk) -> None:
    bob = another(desk)
    before = bob.files()
    bob.monkeypatch.setenv(KEY, "0000-0000-0000-0000-0000-0000-0000")
    code, _, said = bob.holdfast("join")
    assert (code, "not this cluster's recovery key" in said) == (Exit.ERROR, True)
    assert bob.files() == before


def test_whoever_missed_a_change_is_told_whose_it_was_and_does_not_undo_it(desk: Desk) -> None:
    desk.monkeypatch.setenv(KEY, recovery_key(desk))
    bob = another(desk)
    bob.holdfast("join")
    bob.paint("by bob")
    assert bob.holdfast("release", "-y")[0] == Exit.OK
    desk.monkeypatch.chdir(desk.folder)
    code, _, said = desk.holdfast("apply", "-y")
    assert (code, "(holdfast release)" in said, "holdfast join" in said) == (Exit.ERROR, True, True)
    assert desk.holdfast("join")[0] == Exit.OK
    assert desk.line() == bob.line()
    assert desk.holdfast("plan", "--exit-code")[0] == Exit.OK


def overtaken(desk: Desk, *words: str) -> None:
    """Let a job do something to the cluster that this desk does not know of."""
    with desk.monkeypatch.context() as job:
        job.setenv(KEY, recovery_key(desk))
        job.setenv("HOLDFAST_OPERATOR", "pipeline 7")
        bob = another(desk)
        bob.holdfast("join")
        bob.paint("by bob")
        bob.holdfast(*words, "-y")
    desk.monkeypatch.chdir(desk.folder)


def test_the_history_has_the_plans_of_others_and_a_stale_folder_overwrites_nothing(desk: Desk) -> None:
    overtaken(desk, "release")
    last = json.loads(desk.holdfast("show", "history", "-o", "json")[1])["runs"][-1]
    assert (last["by"], last["command"], last["result"]) == ("pipeline 7", "release", "done")
    assert "app@a" in desk.holdfast("show", "history", last["id"])[1]
    kept = dict(desk.machines["a"].kept)
    code, _, said = desk.holdfast("app", "restart", "-y")
    assert (code, "pipeline 7 changed the cluster" in said) == (Exit.ERROR, True)
    assert desk.machines["a"].kept == kept


def test_the_history_has_the_failures_of_others(desk: Desk) -> None:
    desk.machines["a"].unfit = desk.machines["a"].live
    overtaken(desk, "app", "restart", "--timeout", "1")
    last = json.loads(desk.holdfast("show", "history", "-o", "json")[1])["runs"][-1]
    assert (last["command"], last["result"].partition(":")[0]) == ("restart app", "failed")


def test_a_job_without_the_key_is_told_the_variable(desk: Desk) -> None:
    code, _, said = another(desk).holdfast("join")
    assert (code, KEY in said) == (Exit.ERROR, True)


def test_a_host_that_was_away_does_not_bring_an_older_state(desk: Desk) -> None:
    old = dict(desk.machines["c"].ledger["state"]), dict(desk.machines["c"].kept)
    desk.paint("newer")
    assert desk.holdfast("release", "-y")[0] == Exit.OK
    desk.machines["c"].ledger["state"], desk.machines["c"].kept = old
    desk.monkeypatch.setenv(KEY, recovery_key(desk))
    bob = another(desk)
    assert bob.holdfast("join")[0] == Exit.OK
    assert bob.line() == desk.line()


def test_after_a_fire_a_copy_from_the_backups_is_enough(desk: Desk, tmp_path: Path) -> None:
    copy = tmp_path / "copy"
    copy.mkdir()
    for name, data in desk.machines["a"].kept.items():
        (copy / name).write_bytes(base64.b64decode(data))
    desk.monkeypatch.setenv(KEY, recovery_key(desk))
    bob = another(desk)
    desk.down.update("abc")
    assert bob.holdfast("join")[0] != Exit.OK
    assert bob.holdfast("join", "--from", str(tmp_path))[0] == Exit.ERROR
    assert bob.holdfast("join", "--from", str(copy))[0] == Exit.OK
    assert (bob.folder / ".holdfast/former-layout.json").exists(), "it has the numbers of removed sites"
    assert bob.line() == desk.line()


def test_an_older_copy_does_not_take_the_place_of_what_a_folder_knows(desk: Desk, tmp_path: Path) -> None:
    copy = tmp_path / "copy"
    copy.mkdir()
    for name, data in desk.machines["a"].kept.items():
        (copy / name).write_bytes(base64.b64decode(data))
    desk.paint("newer")
    assert desk.holdfast("release", "-y")[0] == Exit.OK
    before = desk.files()
    code, _, said = desk.holdfast("join", "--from", str(copy))
    assert (code, "nothing was changed" in said) == (Exit.ERROR, True)
    assert desk.files() == before


def test_after_a_fire_a_new_server_gets_the_state_from_the_storage(desk: Desk) -> None:
    desk.monkeypatch.setenv(KEY, recovery_key(desk))
    stored = dict(desk.machines["a"].kept)
    bob = another(desk)
    bob.machines = {name: Settled(name) for name in "abc"}
    file = bob.folder / "cluster.yaml"
    file.write_text(file.read_text().replace("promises:", f"{ELSEWHERE}promises:"))
    (bob.folder / "s3.key").write_text("a secret\n")
    before = bob.files()
    code, _, said = bob.holdfast("join")
    assert (code, "s3:shop-backups has no state of this cluster" in said) == (Exit.ERROR, True)
    assert bob.files() == before
    for machine in bob.machines.values():
        machine.stored = stored
    assert bob.holdfast("join")[0] == Exit.OK
    assert bob.line() == desk.line()
    assert any("repo1-s3-key-secret=a secret\n" in text for text in bob.machines["a"].files.values())
    # The machines that were known by their host keys are gone.
    assert not (bob.folder / ".holdfast/known_hosts.json").exists()


def test_a_server_gets_files_out_of_a_storage_and_keeps_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("holdfast.host.ledger.LEDGER", tmp_path / "ledger.json")
    installed: list[str] = []
    monkeypatch.setattr(storage, "install", lambda _ledger, parts: installed.append(parts[0]["name"]))
    folder = tmp_path / "storage"
    request = {"package": "cat", "files": {f"{folder}/secret": "word"}, "target": f"{folder}/target"}
    found = storage.answer(request | {"argv": ["cp", f"{folder}/secret", f"{folder}/target/current"]})
    assert (found, installed) == ({"current": base64.b64encode(b"word").decode()}, ["cat"])
    with pytest.raises(HostError, match="exit code 1"):
        storage.answer(request | {"argv": ["false"]})
    assert not folder.exists()


def test_servers_cannot_read_what_they_keep(desk: Desk) -> None:
    vault = json.loads((desk.folder / ".holdfast/vault.json").read_text())
    kept = b"".join(base64.b64decode(data) for data in desk.machines["a"].kept.values())
    assert kept
    # Three or four letters, such as a flag or the cluster's name, turn up in ciphertext by chance.
    assert not [text for text in (*vault.values(), "vault.json") if len(text) > 4 and text.encode() in kept]


def test_a_server_keeps_a_state_when_it_has_all_of_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("holdfast.host.ledger.LEDGER", tmp_path / "ledger.json")
    monkeypatch.setattr(state, "FOLDER", tmp_path / "state")
    first = {"names": ["current", "r1"], "stamp": {"number": 1}, "files": {"current": "YQ=="}}
    assert state.answer(first) == {"missing": ["r1"]}
    assert state.answer({"file_to_read": "current"}) == {"names": [], "stamp": {}, "data": ""}
    assert state.answer(first | {"files": {"current": "YQ==", "r1": "Yg=="}}) == {"missing": []}
    assert state.answer({"file_to_read": "r1"}) == {
        "names": ["current", "r1"],
        "stamp": {"number": 1},
        "data": "Yg==",
    }
    assert state.answer({"names": ["current"], "stamp": {"number": 2}, "files": {}}) == {"missing": []}
    assert state.answer({"file_to_read": "r1"}) == {"names": ["current"], "stamp": {"number": 2}, "data": ""}
    state.answer(first | {"private": True})
    assert (tmp_path / "state").stat().st_mode & 0o777 == 0o700
    (tmp_path / "state").chmod(0o750)
    state.answer(first | {"private": True})
    assert (tmp_path / "state").stat().st_mode & 0o777 == 0o750


def test_only_root_and_who_backs_it_up_may_read_the_state_on_a_server(desk: Desk) -> None:
    file = desk.folder / "cluster.yaml"
    file.write_text(file.read_text().replace("promises:", "  backup: {to: [{hosts: [c]}]}\npromises:"))
    design = make_design(load(file))
    folders = [(member.host, part) for member, parts in design.parts.items() for part in parts]
    modes = {host: part.mode for host, part in folders if isinstance(part, Directory) and part.path == STATE_FOLDER}
    assert (modes, state.FOLDER) == ({"c": 0o750}, Path(STATE_FOLDER))
    for machine in desk.machines.values():
        machine.private = False
    assert desk.holdfast("app", "restart", "-y")[0] == Exit.OK
    assert {name for name, machine in desk.machines.items() if machine.private} == {"a", "b"}
