"""Restores, imports, exports and the mirror keep a volume usable, with the real restic, rsync and tar.

Plain folders stand for the shared folders, and the mirror has no TLS.
"""

import asyncio
import os
import shutil
import socket
import subprocess
import tarfile
import time
from contextlib import nullcontext
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest

from holdfast.config.options.volumes import FIRST_ID
from holdfast.core.contract.member import Member
from holdfast.core.contract.templates import render
from holdfast.engines.app.containers import as_container_root
from holdfast.engines.backup.restic.service import (
    backups,
    placing,
    progress,
    receipts,
    repository,
    restoring,
    settings,
)
from holdfast.engines.files.rsync.service import copying
from holdfast.features.app_export.streams import pack_command
from holdfast.features.app_import import transfer
from holdfast.features.app_import.attributes import with_attributes, without_mount_point
from holdfast.features.app_import.uploads import UploadFolder, assign_to_folders, open_file_tree
from holdfast.host import files, records
from holdfast.host.waiting import retry_call
from holdfast.ssh.local import LocalWire
from tests.support.archives import let_everybody_in
from tests.support.cluster_files import build_spec, cluster_file
from tests.support.file_backups import WITH_RESTIC, write
from tests.support.volumes import AS_ROOT, WITH_UTIL_LINUX, describe_tree, make_tree

pytestmark = [pytest.mark.slow, AS_ROOT, WITH_UTIL_LINUX]
NAME, APP_UID = "app++data", 444


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """The folder of a volume with files."""
    let_everybody_in(tmp_path)
    files.make_folder(tmp_path / "here" / NAME, 0o700, FIRST_ID, FIRST_ID)
    make_tree(tmp_path / "here" / NAME / "files")
    return tmp_path / "here" / NAME


def damage(contents: Path, bait: Path) -> None:
    """Change files as a hostile container might: a directory becomes a symlink to the host's ``bait``."""
    write(bait, key="of the host")
    shutil.rmtree(contents / "ssh")
    (contents / "ssh").symlink_to(bait)
    (contents / "git/hook").write_text("changed")
    (contents / "git/new").touch()
    for name in ("ssh", "git/new"):
        os.lchown(contents / name, FIRST_ID, FIRST_ID)


def is_untouched(bait: Path) -> bool:
    return (bait / "key").read_text() == "of the host" and (bait / "key").stat().st_uid == bait.stat().st_uid == 0


@WITH_RESTIC
def test_a_restore_brings_back_owners(folder: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    paths = {
        settings: ("SETTINGS",),
        progress: ("LOCK", "RESTORE_STATUS_FOLDER", "PROGRESS"),
        repository: ("KEY", "CACHE"),
        receipts: ("KEYS",),
    }
    for module, names in paths.items():
        for name in names:
            monkeypatch.setattr(module, name, tmp_path / name)
    monkeypatch.setattr(placing, "ROOT", tmp_path)
    monkeypatch.setattr(restoring, "start_upkeep", lambda: None)
    (tmp_path / "KEY").write_text("the key of the backups")
    write(tmp_path / "KEYS", app="a signing key")
    place = settings.Repository("b", str(tmp_path / "repository"))
    application = settings.Application((str(folder),), "app-of-a-test", volumes=(str(folder),))
    records.write(tmp_path / "SETTINGS", settings.ResticSettings("a", 7, (place,), {"app": application}))
    repository.restic(place, "init")
    assert backups.back_up("app", [place], lock_wait=repository.SHORT_LOCK_WAIT) == {}
    expected, mounted_inode = describe_tree(folder), (folder / "files").stat().st_ino

    damage(folder / "files", tmp_path / "bait")
    restoring.restore("app", "latest", only_missing=False)
    assert describe_tree(folder) == expected
    assert (folder / "files").stat().st_ino == mounted_inode
    assert is_untouched(tmp_path / "bait")

    (folder / "files/ssh/key").unlink()
    (folder / "files/git/hook").write_text("newer")
    restoring.restore("app", "latest", only_missing=True)
    assert describe_tree(folder) == expected | {"files/git/hook": ("-rwxr-xr-x", 1000, 1000, "newer")}

    # A new server.
    shutil.rmtree(folder)
    restoring.restore_initial_files("app")
    assert describe_tree(folder) | {".": expected["."]} == expected


def test_the_mirror_keeps_owners(folder: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    root, owners, first_ids = tmp_path / "standby", {NAME: APP_UID}, {NAME: FIRST_ID}
    files.make_folder(root, 0o750, 0, copying.GROUP)
    files.make_folder(root / NAME, 0o700, FIRST_ID, FIRST_ID)
    values = {"root": folder.parent, "cached_root": folder.parent, "local_copy": folder.parent, "is_current": "true"}
    config = render("holdfast.engines.files.rsync", "rsyncd.conf.j2", owners=owners, volumes=first_ids, **values)
    (tmp_path / "rsyncd.conf").write_text(config)
    port = 20000 + os.getpid() % 9999
    # In place of socat. Only root can read this script, as only root can read the TLS key.
    relay = f"#!/bin/bash\nexec 3<> /dev/tcp/127.0.0.1/{port}\ncat <&0 >&3 & exec cat <&3\n"
    files.replace(tmp_path / "bin/socat", relay, 0o700)
    monkeypatch.setenv("PATH", f"{tmp_path}/bin:{os.environ['PATH']}")
    monkeypatch.chdir(root)
    mirror = copying.MirrorSettings("y", "data", str(root), "", owners, {"a": ""}, port, "", str(root), first_ids)
    daemon_argv = ("rsync", "--daemon", "--no-detach", "--address=127.0.0.1", f"--port={port}")
    with subprocess.Popen((*daemon_argv, f"--config={tmp_path}/rsyncd.conf"), stdin=subprocess.DEVNULL) as daemon:
        try:
            retry_call(lambda: socket.create_connection(("127.0.0.1", port)).close(), (OSError,), 10, 0.05)
            copying.mirror_folders(mirror, "a", lambda: None, {})
            assert describe_tree(root / NAME) == describe_tree(folder)

            # A quick pass.
            damage(root / NAME / "files", tmp_path / "bait")
            histories = {NAME: copying.PassHistory(time.monotonic(), 60, frozenset())}
            copying.mirror_folders(mirror, "a", lambda: None, histories)
            assert histories[NAME].full_pass_duration_s == 60
            assert describe_tree(root / NAME) == describe_tree(folder)
            assert is_untouched(tmp_path / "bait")
            assert [path.read_text() for path in root.glob(f".replaced/*/{NAME}/files/git/hook")] == ["changed"]

            # The other site cannot create files of the host's root, nor remove what containers have mounted.
            os.chown(folder / "files/git/hook", 0, FIRST_ID)
            copying.mirror_folders(mirror, "a", lambda: None, {})
            assert (root / NAME / "files/git/hook").stat().st_uid == APP_UID
            shutil.rmtree(folder / "files")
            copying.mirror_folders(mirror, "a", lambda: None, {})
            assert (root / NAME / "files").is_dir()
        finally:
            daemon.kill()


def test_an_export_is_imported_again_as_it_was(folder: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("holdfast.engines.app.spec.first_container_id", lambda _: FIRST_ID)
    layer = build_spec(cluster_file("app: {image: example.org/a:1, volumes: {/srv/data: local}}")).layers["app"]
    contents = folder / "files"
    volume = UploadFolder(Member("app", "a"), "/srv/data", partial(as_container_root, layer), directory=str(contents))
    expected, archive = describe_tree(contents), tmp_path / "files.tar"
    # In the cluster that imports it, another volume is mounted on this folder.
    files.replace(contents / "inner/file", "", 0o644, FIRST_ID, FIRST_ID)
    archive.write_bytes(subprocess.check_output(pack_command([volume])))
    with tarfile.open(archive) as members:
        assert members.getmember("srv/data/./git/hook").uid == 1000

    for path in ("git/empty", "git/hook", "git/link", "ssh/key", "inner"):
        files.discard(contents / path)
    # A settings file is mounted on this one.
    files.replace(contents / "git/app.ini", "", 0o644, FIRST_ID, FIRST_ID)
    files.replace(contents / "git/unwanted", "", 0o644, FIRST_ID, FIRST_ID)
    old_files = assign_to_folders(archive, ("/srv/data", "/other"))["/srv/data"]
    with open_file_tree(old_files, tmp_path / "scratch") as plain_tree:
        tree, skipped_names = with_attributes(plain_tree, old_files)
        tree = without_mount_point(tree, "inner")
        reporter = transfer.Reporter(lambda *_: nullcontext(print), print)
        target = replace(volume, mount_points=("git/app.ini",))
        assert asyncio.run(transfer.replace_files(LocalWire(), target, tree, reporter)) == tree.size
    assert not skipped_names
    assert describe_tree(contents) == expected | {"git/app.ini": ("-rw-r--r--", 0, 0, "")}
