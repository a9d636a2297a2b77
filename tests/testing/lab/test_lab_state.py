"""State never passes between a lab and real servers. The commands are real; servers and machines are imitated."""

import io
import shutil
from pathlib import Path

import pytest

from holdfast.common.errors import Exit
from holdfast.ssh.library import asyncssh
from holdfast.state.vault import FOLDER, LAB_KEY_FILE, Vault
from holdfast.testing.lab.lab import Lab
from tests.support.cli import Desk, Settled, a_shop, released

STATE = Path(FOLDER)


@pytest.fixture
def desk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Desk:
    for verb in ("up", "down"):
        monkeypatch.setattr(Lab, verb, lambda *_: None)
    a_shop(tmp_path)
    return Desk(tmp_path, monkeypatch, capsys)


@pytest.fixture
def production(desk: Desk) -> Desk:
    released(desk, "first", "second")
    (STATE / "known_hosts.json").write_text('{"10.77.0.11": "ssh-ed25519 pinned"}')
    return desk


def succeed(desk: Desk, *commands: str) -> None:
    for command in commands:
        code, _, stderr = desk.holdfast(*command.split())
        assert code == Exit.OK, stderr


def deploy(desk: Desk) -> None:
    for mark in ("first", "second"):
        desk.paint(mark)
        succeed(desk, "release -y")


def vault() -> Vault:
    return Vault.beside(Path("cluster.yaml"))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "code"), [("lab up", Exit.USAGE), ("lab demo", Exit.USAGE), ("lab down", Exit.OK)]
)
def test_lab_commands_change_nothing_in_a_production_folder(production: Desk, command: str, code: Exit) -> None:
    before = production.files()
    assert production.holdfast(*command.split())[0] == code
    assert production.files() == before


def test_production_survives_a_lab_that_version_1_0_started_in_its_folder(production: Desk) -> None:
    before = production.files()
    (STATE / LAB_KEY_FILE).parent.mkdir()
    asyncssh.generate_private_key("ssh-ed25519").write_private_key(STATE / LAB_KEY_FILE)
    assert "state of real servers" in production.holdfast("apply", "-y")[2]
    succeed(production, "lab down")
    assert production.files() == before


def test_a_lab_cannot_join_production(production: Desk) -> None:
    production.monkeypatch.setenv("HOLDFAST_RECOVERY_KEY", vault().recovery_key)
    shutil.rmtree(STATE)
    succeed(production, "lab up")
    before = production.files()
    assert "state of real servers" in production.holdfast("join")[2]
    assert production.files() == before


def test_a_lab_does_not_get_secrets_that_were_set_before_it(desk: Desk) -> None:
    desk.monkeypatch.setattr("sys.stdin", io.StringIO("the live key"))
    succeed(desk, "secret set PAYMENT_KEY")
    refusal = desk.holdfast("lab", "up")[2]
    assert "not set for a lab" in refusal
    assert "secret remove NAME" in refusal
    succeed(desk, "secret remove PAYMENT_KEY", "lab up")


@pytest.mark.slow
@pytest.mark.parametrize("removed_by_version_1_0", [False, True])
def test_real_servers_get_no_secret_of_an_earlier_lab(desk: Desk, removed_by_version_1_0: bool) -> None:
    succeed(desk, "lab up")
    deploy(desk)
    lab_secrets = set(vault().secret_names())
    desk.machines = {name: Settled(name) for name in "abc"}
    if removed_by_version_1_0:
        (STATE / LAB_KEY_FILE).unlink()
        (STATE / "layout.json").unlink(missing_ok=True)
        assert "secrets of a former lab" in desk.holdfast("release", "-y")[2]
    succeed(desk, "lab down", "lab down")
    assert desk.line() == ()
    deploy(desk)
    assert lab_secrets
    assert lab_secrets.isdisjoint(vault().secret_names())


@pytest.mark.slow
def test_one_lab_may_follow_another(desk: Desk) -> None:
    succeed(desk, "lab up")
    deploy(desk)
    succeed(desk, "lab up", "lab down", "lab up")
