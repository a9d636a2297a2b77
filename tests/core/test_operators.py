"""Whose SSH key may log in stands in the cluster file."""

import asyncio
import shutil
import subprocess
import time
from pathlib import Path

import pytest

from holdfast.config.fields import FieldError
from holdfast.config.options.ssh import Ssh, parse_public_key
from holdfast.engines.system.base.service import operators
from holdfast.features.audit.access import find_unlisted_keys
from holdfast.features.audit.service.audit import parse_authorized_key
from holdfast.ssh import client as ssh
from holdfast.ssh.connection import Address, WireError
from holdfast.ssh.library import asyncssh
from tests.support.audit import facts

PRIVATE = asyncssh.generate_private_key("ssh-ed25519")
ANN, BOB = (
    each.export_public_key().decode().strip() for each in (PRIVATE, asyncssh.generate_private_key("ssh-ed25519"))
)


@pytest.mark.parametrize(
    "wrong", ["", ANN[:-4], f"{ANN}\n{BOB}", PRIVATE.export_private_key().decode()], ids=range(4)
)
def test_only_one_whole_public_key_is_taken(wrong: str) -> None:
    assert parse_public_key(f"{ANN} ann@laptop") == ANN
    with pytest.raises(FieldError):
        parse_public_key(wrong)


def test_other_keys_are_taken_out_of_both_files_and_put_aside(tmp_path: Path) -> None:
    wanted = [f"{ANN} ann"]
    (tmp_path / "authorized_keys").write_text(f"{ANN} ann\n")
    (tmp_path / "authorized_keys2").write_text(f"no-pty {BOB} bob\n")
    assert not operators.has_only_allowed_keys(tmp_path, wanted)
    operators.authorize_only(tmp_path, wanted)
    assert operators.has_only_allowed_keys(tmp_path, wanted)
    assert [path.name for path in tmp_path.iterdir() if BOB in path.read_text()] == ["removed_keys"]


def test_an_audit_finds_keys_that_are_not_listed() -> None:
    keys = [parse_authorized_key(f"{ANN} ann"), parse_authorized_key(f"{BOB} bob")]
    told = facts(accounts=[{"user": "root", "uid": 0, "password": False, "no_password": False, "keys": keys}])
    assert [each.evidence[-3:] for each in find_unlisted_keys("a", told, Ssh("root", 22, "", {"ann": ANN}))] == [
        "bob"
    ]
    assert list(find_unlisted_keys("a", told, Ssh("root", 22, ""))) == []


async def log_in(folder: Path, key: Path | None) -> None:
    """Try a server that lets Ann in: when she is listed, and when only Bob is."""
    allowed = asyncssh.import_authorized_keys(ANN)
    async with asyncssh.listen("127.0.0.1", 0, server_host_keys=[PRIVATE], authorized_client_keys=allowed) as server:
        where = ("a", "127.0.0.1", server.get_port(), "root", key, folder / "known.json")
        await (await ssh.connect(Address(*where, allowed_keys=(BOB, ANN)))).close()
        with pytest.raises(WireError, match="lock yourself out"):
            await ssh.connect(Address(*where, allowed_keys=(BOB,)))


@pytest.mark.slow
@pytest.mark.parametrize("source", ["ssh.key", "usual file", "ssh_config", "agent"])
def test_nobody_logs_in_with_a_key_that_is_not_listed(
    source: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder, socket = tmp_path / ".ssh", tmp_path / "agent"
    folder.mkdir()
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("SSH_AUTH_SOCK", str(socket))
    key = folder / ("id_ed25519" if source == "usual file" else "own")
    key.touch(mode=0o600)
    PRIVATE.write_private_key(key)
    if source == "ssh_config":
        (folder / "config").write_text(f"Host 127.0.0.1\n  IdentityFile {key}\n")
    if source != "agent":
        asyncio.run(log_in(tmp_path, key if source == "ssh.key" else None))
        return
    if not shutil.which("ssh-agent"):
        pytest.skip("OpenSSH's client is not installed")
    with subprocess.Popen(("ssh-agent", "-D", "-a", socket), stdout=subprocess.DEVNULL) as agent:
        try:
            while not socket.exists() and agent.poll() is None:
                time.sleep(0.01)
            subprocess.run(("ssh-add", "-q", key), check=True)
            asyncio.run(log_in(tmp_path, None))
        finally:
            agent.terminate()
