"""The SSH host keys that are recorded beside the cluster file, and what a new folder trusts."""

import asyncio
import json
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from holdfast.common.errors import Exit, UsageError
from holdfast.config.load import HOST_KEYS_FILE, load, tree_of
from holdfast.core.opening import address_of
from holdfast.ssh import client as ssh
from holdfast.ssh.client import HostKey
from holdfast.ssh.connection import Address, WireError
from holdfast.ssh.known_keys import KnownKeys
from holdfast.ssh.library import asyncssh
from holdfast.state.host_keys import read_recorded_keys, record_host_keys
from holdfast.state.vault import FOLDER, LAB_KEY_FILE
from tests.support.cli import Desk, a_shop, released
from tests.support.state import KEY, another, recovery_key

A, B = "10.77.0.11", "10.77.0.12"
SERVER = """\
name: shop
hosts: {a: 10.77.0.11}
layers:
  app: {source: ., command: serve}
  database: {}
  backup:
    to: [{s3: {endpoint: store.example.org, bucket: shop-backups, access_key: me, secret_key: s3.key}}]
"""


def known_keys(folder: Path) -> KnownKeys:
    return KnownKeys(folder / FOLDER / "known_hosts.json")


@pytest.fixture
def file(tmp_path: Path) -> Path:
    (tmp_path / "s3.key").write_text("a secret\n")
    (tmp_path / "index.php").write_text("")
    (tmp_path / "cluster.yaml").write_text(SERVER)
    return tmp_path / "cluster.yaml"


@pytest.mark.slow
def test_an_apply_records_the_keys_and_a_clone_accepts_no_others(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    a_shop(tmp_path / "ann")
    ann = released(Desk(tmp_path / "ann", monkeypatch, capsys), "first", "second")
    known_keys(ann.folder).store(A, "ssh-ed25519 real")
    assert f"{HOST_KEYS_FILE}: commit it" in ann.holdfast("apply", "-y")[2]
    monkeypatch.setenv(KEY, recovery_key(ann))
    clone = another(ann).folder / "cluster.yaml"
    address = address_of(clone, load(clone), "a")
    assert not ssh.is_trusted(address, HostKey("ssh-ed25519 other", ""))
    assert ssh.is_trusted(address, HostKey("ssh-ed25519 real", ""))


def test_the_record_follows_replaced_and_removed_hosts_and_is_in_no_release(file: Path) -> None:
    spec = load(file)
    (file.parent / HOST_KEYS_FILE).write_text(json.dumps({A: "old", B: "removed"}))
    assert (bool(record_host_keys(file, spec)), read_recorded_keys(file)) == (True, {A: "old"})
    known_keys(file.parent).store(A, "new")
    assert (bool(record_host_keys(file, spec)), read_recorded_keys(file)) == (True, {A: "new"})
    assert not record_host_keys(file, spec)
    assert [name for name, *_ in tree_of(file, spec, spec.sources["app"])] == ["index.php"]


def test_a_lab_neither_writes_nor_heeds_the_record(file: Path) -> None:
    (file.parent / HOST_KEYS_FILE).write_text(json.dumps({A: "production"}))
    (file.parent / FOLDER / LAB_KEY_FILE).parent.mkdir(parents=True)
    (file.parent / FOLDER / LAB_KEY_FILE).touch()
    assert ssh.is_trusted(address_of(file, load(file), "a"), HostKey("lab", ""))
    assert (record_host_keys(file, load(file)), read_recorded_keys(file)) == ("", {A: "production"})


@pytest.mark.parametrize("text", ["<<<<<<< HEAD", "[]", '{"10.77.0.11": 1}'])
def test_a_damaged_record_is_refused(file: Path, text: str) -> None:
    (file.parent / HOST_KEYS_FILE).write_text(text)
    with pytest.raises(UsageError, match="restore it from git"):
        address_of(file, load(file), "a")


def test_only_a_verified_server_gets_the_storage_s_credentials(
    file: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    desk = Desk(file.parent, monkeypatch, capsys)
    monkeypatch.setenv(KEY, "a key")
    monkeypatch.setattr(
        "holdfast.features.join.steps.fetch_host_key", AsyncMock(return_value=HostKey("seen", "SHA256:a"))
    )
    known_keys(file.parent).store(A, "seen")
    for options, reason in (((), "once its SSH host key is verified"), (("--host-key", "SHA256:b"), "SHA256:b")):
        exit_code, _, said = desk.holdfast("join", *options)
        assert (exit_code, reason in said, desk.machines["a"].files) == (Exit.ERROR, True, {})
    desk.holdfast("join", "--host-key", "SHA256:a")
    assert "a secret" in "".join(desk.machines["a"].files.values())


def test_a_real_handshake_with_another_key_fails_and_names_the_record(tmp_path: Path) -> None:
    async def connect() -> None:
        key = asyncssh.generate_private_key("ssh-ed25519")
        async with asyncssh.listen("127.0.0.1", 0, server_host_keys=[key]) as server:
            where = ("a", "127.0.0.1", server.get_port(), "root", None, tmp_path / "known.json")
            await ssh.connect(Address(*where, recorded_key="ssh-ed25519 other", in_lab=True))

    with pytest.raises(WireError, match=r"not the one recorded .* join --host-key"):
        asyncio.run(connect())
    assert not (tmp_path / "known.json").exists()
