"""Gluster's program on servers when commands fail or hang."""

import os
import subprocess
import time
from pathlib import Path

import pytest

from holdfast.engines.files.gluster.service import facts, volume
from holdfast.host import commands, files, records
from holdfast.host.errors import HostError


@pytest.fixture
def path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The first folder of PATH, on a server that knows its volume."""
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setattr(facts, "SETTINGS_FILE", tmp_path / "facts")
    records.write(
        facts.SETTINGS_FILE, facts.VolumeSettings("uploads", "a", {"a": "1"}, Path("/brick"), "/mounted", {})
    )
    return tmp_path


def fake(command: Path, script: str) -> None:
    files.replace(command, f"#!/bin/sh\n{script}\n", 0o755)


def test_a_check_of_the_mount_that_cannot_be_killed_is_left_behind(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    fake(path / "mountpoint", "exec sleep 60")
    unkillable: list[subprocess.Popen[bytes]] = []
    monkeypatch.setattr(commands, "_kill", unkillable.append)
    monkeypatch.setattr(commands, "REAP_TIMEOUT_S", 0.1)
    monkeypatch.setattr(volume, "MOUNTPOINT_TIMEOUT_S", 0.1)
    begun = time.monotonic()
    assert not volume.is_mounted()
    assert time.monotonic() - begun < 30
    unkillable[0].kill()
    unkillable[0].wait()


def test_the_client_is_restarted_until_it_has_the_folder(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    fake(path / "systemctl", f'echo "$@" >> {path}/asked')
    fake(path / "mountpoint", f'[ "$(cat {path}/asked | wc -l)" = 2 ]')
    monkeypatch.setattr(volume, "CLIENT_TIMEOUT_S", 0)
    volume.mount("files.service")
    assert (path / "asked").read_text() == "restart files.service\n" * 2
    fake(path / "mountpoint", "exit 32")
    monkeypatch.setattr(volume, "MOUNT_TIMEOUT_S", 0.1)
    with pytest.raises(HostError, match="/mounted is not mounted"):
        volume.mount("files.service")


def test_options_that_a_busy_server_rejects_are_sent_again(path: Path) -> None:
    fake(path / "gluster", f'echo "$@" >> {path}/asked; echo Staging failed; [ "$(wc -l < {path}/asked)" = 2 ]')
    volume.send_options([("client.strict-locks", "on")])
    assert (path / "asked").read_text() == "--mode=script volume set uploads client.strict-locks on\n" * 2


def test_options_for_replicas_wait_for_the_second_brick(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    options = {"cluster.quorum-type": "auto", "client.ssl": "on"}
    records.write(
        facts.SETTINGS_FILE,
        facts.VolumeSettings("uploads", "a", {"a": "1", "b": "2"}, Path("/brick"), "/mounted", options),
    )
    monkeypatch.setattr(facts, "STATE_FOLDER", path)
    info = path / "vols/uploads/info"
    info.parent.mkdir(parents=True)
    info.write_text("client.ssl=on\nbrick-0=a:-brick\n")
    assert volume.find_missing_options() == []
    info.write_text(f"{info.read_text()}brick-1=b:-brick\n")
    assert volume.find_missing_options() == [("cluster.quorum-type", "auto")]


def test_only_a_transient_refusal_is_tried_again(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("time.sleep", lambda _: None)
    once = '[ -e "$0.asked" ] && echo done && exit; touch "$0.asked"; echo {} >&2; exit 1'
    fake(path / "gluster", once.format("Another transaction is in progress"))
    assert facts.run_gluster("volume", "start") == "done\n"
    (path / "gluster.asked").unlink()
    fake(path / "gluster", once.format("it already exists"))
    with pytest.raises(HostError, match="gluster volume create: it already exists"):
        facts.run_gluster("volume", "create")
