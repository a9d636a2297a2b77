"""What a command creates under sudo belongs to the user. These tests need root, but no machines."""

import os
import subprocess
from pathlib import Path

import pytest

from tests.support.lab.cluster import CLI

pytestmark = pytest.mark.lab

UID = 54321


def sudo_holdfast(folder: Path, command: str) -> None:
    environment = os.environ | {"SUDO_UID": str(UID), "SUDO_GID": str(UID)}
    subprocess.run([*CLI, *command.split()], cwd=folder, env=environment, input=b"a secret", check=True)


def test_new_files_go_to_the_user_and_those_of_root_stay(tmp_path: Path) -> None:
    home, system = tmp_path / "home", tmp_path / "system"
    for folder in (home / ".holdfast/runs", system):
        folder.mkdir(parents=True)
    os.chown(home, UID, UID)
    (home / "of-root.txt").touch()
    (system / "shadow").touch()
    # init would refuse a state folder with these in it.
    sudo_holdfast(home, "init -a peak=2")
    (home / ".holdfast/link").symlink_to(system)
    (home / ".holdfast/hard").hardlink_to(system / "shadow")
    for command in (
        "lab copy a/trial --network 10.9.0.0/24",
        "secret set KEY -f a/trial/cluster.yaml",
        "show topology --svg ../system/picture.svg",
    ):
        sudo_holdfast(home, command)
    assert (home / "a/trial/.holdfast/vault.json").exists()
    of_root = {path.name for path in tmp_path.rglob("*") if path.lstat().st_uid == 0}
    assert of_root == {"of-root.txt", "system", "shadow", "hard", "picture.svg"}
