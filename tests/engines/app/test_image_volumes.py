"""Volumes and settings files of images. A folder stands for the image; tests/lab/test_volumes.py has Podman."""

import json
import os
import sqlite3
import subprocess
from contextlib import closing
from dataclasses import replace
from hashlib import sha256
from pathlib import Path

import pytest

from holdfast.config.errors import SpecError
from holdfast.config.options.volumes import FIRST_ID, VolumeSettings, folder_name
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Directory, File
from holdfast.core.contract.warnings import Code
from holdfast.engines.app.readings import read_sqlite_report
from holdfast.engines.app.service import seeding, sqlite, volumes
from holdfast.host.errors import HostError
from tests.support.cluster_files import build_design, build_spec, cluster_file
from tests.support.volumes import AS_ROOT, describe_tree, make_tree

TEXT = cluster_file(
    "app: {image: registry.example.org/git:1, volumes: {/data: shared, /data/index: local, /work: temporary}, "
    "settings: {/.env: env}}, data: {kind: files}, backup: {}"
)


def write_image(folder: Path, config: object) -> Path:
    def write_blob(content: object) -> dict[str, str]:
        data = json.dumps(content).encode()
        (folder / "blobs/sha256" / sha256(data).hexdigest()).write_bytes(data)
        return {"digest": f"sha256:{sha256(data).hexdigest()}"}

    (folder / "blobs/sha256").mkdir(parents=True)
    manifest = write_blob({"config": write_blob({"config": config})})
    (folder / "index.json").write_text(json.dumps({"manifests": [manifest]}))
    return folder


@pytest.fixture(autouse=True)
def local_root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(volumes, "LOCAL_ROOT", str(tmp_path / "local"))


def make_settings(root: Path, kinds: dict[str, str]) -> VolumeSettings:
    parents = {"local": root / "local", "shared": root / "shared/uploads"}
    folders = {path: parents[kind] / folder_name("app", path) for path, kind in kinds.items() if kind in parents}
    for folder in folders.values():
        folder.mkdir(parents=True, exist_ok=True)
    folder_names = {path: str(folder) for path, folder in folders.items()}
    return VolumeSettings("app", "app", FIRST_ID, kinds, folder_names, str(root / "shared"))


def contents_of(settings: VolumeSettings, path: str) -> Path:
    return Path(settings.folders[path], "files")


def follow_instructions(error: HostError) -> None:
    for line in str(error).splitlines():
        if line.startswith("  "):
            subprocess.run(("sh", "-c", f"systemctl() {{ :; }}; sync() {{ :; }}; {line}"), check=True)


def files_of(component: str, text: str = TEXT) -> dict[str, File]:
    return {part.path: part for part in build_design(text).parts[Member(component, "a")] if isinstance(part, File)}


@pytest.mark.parametrize(
    ("config", "paths"),
    [(None, set()), ({"Volumes": None}, set()), ({"Volumes": {"/data/": {}, "a/../b": {}}}, {"/data", "/b"})],
)
def test_volumes_are_read_however_they_are_spelled(config: object, paths: set[str], tmp_path: Path) -> None:
    assert volumes.read_volumes(write_image(tmp_path, config)) == paths


def test_an_unreadable_image_is_refused(tmp_path: Path) -> None:
    with pytest.raises(HostError, match="cannot tell"):
        volumes.read_volumes(write_image(tmp_path, {"Volumes": 7}))


def test_an_unnamed_volume_is_refused_with_the_line_to_write(tmp_path: Path) -> None:
    settings = make_settings(tmp_path, {"/cache": "temporary"})
    volumes.refuse_unnamed_volumes(settings, {"/cache", "/var/lib/app"})
    with pytest.raises(HostError, match=r"volumes: \{/cache: temporary, /cache/data: shared\}"):
        volumes.refuse_unnamed_volumes(settings, {"/cache", "/cache/data"})


@pytest.mark.parametrize(
    ("before", "after", "new_place"),
    [
        ({"/data": "local"}, {"/data": "shared"}, "shared/uploads/app++data/files/db"),
        ({"/data": "shared"}, {"/data": "local"}, "local/app++data/files/db"),
        ({"/data": "shared"}, {"/data": "shared", "/data/db": "local"}, "local/app++data+db/files"),
        ({"/data": "local"}, {"/data": "temporary"}, "local/.unused/app++data/db"),
        ({"/data": "shared"}, {}, "shared/uploads/.unused/app++data/db"),
    ],
)
def test_a_change_that_would_hide_files_is_refused_until_they_are_moved(
    before: dict[str, str], after: dict[str, str], new_place: str, tmp_path: Path
) -> None:
    old_settings = make_settings(tmp_path, before)
    (contents_of(old_settings, "/data") / "db").mkdir(parents=True)
    (contents_of(old_settings, "/data") / "db/rows").write_text("precious")
    volumes.refuse_hiding(old_settings)
    with pytest.raises(HostError, match="no longer see") as refusal:
        volumes.refuse_hiding(make_settings(tmp_path, after))
    follow_instructions(refusal.value)
    volumes.refuse_hiding(make_settings(tmp_path, after))
    assert (tmp_path / new_place / "rows").read_text() == "precious"


def test_an_anonymous_volume_is_not_erased_before_it_is_saved(tmp_path: Path) -> None:
    (source := tmp_path / "0123456789abcdef/_data").mkdir(parents=True)
    (source / "rows").write_text("precious")
    volumes.refuse_erasing(make_settings(tmp_path, {"/data": "temporary"}), {"/data": source})
    settings = make_settings(tmp_path, {"/data": "shared"})
    with pytest.raises(HostError, match="would erase") as refusal:
        volumes.refuse_erasing(settings, {"/data": source})
    follow_instructions(refusal.value)
    volumes.refuse_erasing(settings, {"/data": source})
    assert (contents_of(settings, "/data") / "rows").read_text() == "precious"


@AS_ROOT
@pytest.mark.slow
def test_a_volume_gets_the_files_of_the_image_and_nothing_of_the_host(tmp_path: Path) -> None:
    image, settings = tmp_path / "image", make_settings(tmp_path, {"/etc/data": "shared", "/etc/data/git": "local"})
    make_tree(image / "var/data")
    expected = describe_tree(image / "var/data")
    os.mkfifo(image / "var/data/special")
    (image / "etc").symlink_to("/../../var")
    # An earlier attempt was cut off.
    draft = tmp_path / "shared/uploads/.seed-app++etc+data" / os.uname().nodename
    draft.mkdir(parents=True)
    (draft / "torn").touch()
    for path in settings.kinds:
        seeding.seed_volume(settings, path, image, "")
    outer = {name: entry for name, entry in expected.items() if not name.startswith("git/")}
    assert describe_tree(contents_of(settings, "/etc/data")) == outer
    assert describe_tree(contents_of(settings, "/etc/data/git")) == describe_tree(image / "var/data/git")
    assert not draft.parent.exists()


@pytest.mark.parametrize(
    ("user", "ids"), [("", (0, 0)), ("node", (1000, 100)), ("1000", (1000, 100)), ("7", (7, 0)), ("7:staff", (7, 50))]
)
def test_the_user_is_looked_up_in_the_image(user: str, ids: tuple[int, int], tmp_path: Path) -> None:
    (tmp_path / "etc").mkdir()
    (tmp_path / "etc/passwd").write_text("node:x:1000:100::/:\n")
    (tmp_path / "etc/group").write_text("staff:x:50:\n")
    assert seeding.find_user_ids(tmp_path, user) == ids
    for impossible_user in ("nobody", "65536"):
        with pytest.raises(HostError, match="does not exist"):
            seeding.find_user_ids(tmp_path, impossible_user)


def test_nothing_is_created_under_a_missing_mount(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(seeding, "MOUNT_TIMEOUT_S", 0)
    settings = replace(make_settings(tmp_path, {}), kinds={"/data": "shared"}, folders={"/data": f"{tmp_path}/data"})
    with pytest.raises(HostError, match="timed out"):
        seeding.prepare_volumes(settings, tmp_path)
    assert not any(tmp_path.iterdir())


def test_sqlite_is_found_on_shared_volumes_only_and_behind_no_link(tmp_path: Path) -> None:
    settings = make_settings(tmp_path, {"/data": "shared", "/other": "shared", "/own": "local"})
    for path in settings.kinds:
        (contents_of(settings, path) / "a").mkdir(parents=True)
        (contents_of(settings, path) / "link").symlink_to(contents_of(settings, "/own"))
    for path in ("/data", "/own"):
        with closing(sqlite3.connect(contents_of(settings, path) / "a/store")) as database:
            database.execute("CREATE TABLE notes (text)")
    report, other = tmp_path / "report", ("/other", str(contents_of(settings, "/other")))
    folders = ("/data", str(contents_of(settings, "/data")), *other)
    sqlite.main(str(report), *folders)
    os.utime(contents_of(settings, "/own") / "a/store", (0, 0))
    sqlite.main(str(report), *folders)
    assert report.read_text() == ""
    os.utime(contents_of(settings, "/data") / "a/store", (0, 0))
    with pytest.raises(HostError, match="would damage the SQLite database /data/a/store: "):
        sqlite.main(str(report), *folders)
    reading = read_sqlite_report({"sqlite": report.read_text()})
    assert "(/data/a/store)" in reading.warnings[Code.SQLITE_ON_SHARED_VOLUME]
    assert not read_sqlite_report({"sqlite": None}).warnings


def test_all_containers_mount_the_volumes_and_backups_cover_them() -> None:
    shared, local = "/srv/files/data/app++data", "/var/lib/holdfast-volumes/app++data+index"
    for path in ("/etc/systemd/system/app.service", "/usr/local/lib/holdfast/app-run"):
        for option in (f"{shared}/files:/data:", f"{local}/files:/data/index:", "/work"):
            assert f"--volume={option}" in files_of("app")[path].content
    backed_up = json.loads(files_of("restic")["/etc/restic/files.json"].content)["applications"]["app"]
    assert sorted(backed_up["folders"]) == backed_up["volumes"] == [shared, local]


def test_bricks_check_permissions_unless_a_container_has_a_volume_there() -> None:
    plain_text = cluster_file("app: {source: app, command: app, files: [uploads]}, data: {kind: files}")
    assert '"features.acl": "off"' in files_of("data")["/etc/glusterfs/holdfast.json"].content
    assert "features.acl" not in files_of("data", plain_text)["/etc/glusterfs/holdfast.json"].content


def test_a_settings_file_lies_in_a_folder_that_only_root_enters() -> None:
    file = files_of("app")["/etc/holdfast/app-settings/.env"]
    assert (file.mode, file.sensitive) == (0o644, True)
    assert Directory("/etc/holdfast/app-settings", mode=0o700) in build_design(TEXT).parts[Member("app", "a")]


@pytest.mark.parametrize(
    ("before", "after", "message"),
    [
        (", data: {kind: files}", "", "the shared volume /data needs a layer of kind files"),
        ("/work:", "/a/../etc:", "must be an absolute path"),
        ("/work:", "/a+b:", "must be an absolute path"),
        ("/work:", "/proc/1:", "every container has its own /proc/1"),
        ("temporary", "tmp", "temporary"),
        ("/.env:", "/data:", "/data is a folder"),
        ("image: registry.example.org/git:1", "source: app, command: app", "only an image has volumes"),
        ("image: registry.example.org/git:1", "package: git, command: git", "must be a file below /etc/NAME"),
    ],
)
def test_impossible_volumes_are_refused(before: str, after: str, message: str) -> None:
    with pytest.raises(SpecError, match=message):
        build_spec(TEXT.replace(before, after))


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ("volumes: {/data: local}, single: true", "each host has its own /data"),
        ("volumes: {/var/lib/app/uploads: shared}", "would hide existing files"),
    ],
)
def test_volumes_that_would_lose_sight_of_files_are_refused(options: str, message: str) -> None:
    with pytest.raises(SpecError, match=message):
        build_spec(cluster_file(f"app: {{image: registry.example.org/git:1, {options}}}, data: {{kind: files}}"))


def test_the_printed_command_follows_no_link_of_the_container(tmp_path: Path) -> None:
    settings = make_settings(tmp_path, {"/data": "shared"})
    (saved := tmp_path / "saved").mkdir()
    (saved / "planted").touch()
    (victim := tmp_path / "etc").mkdir()
    contents_of(settings, "/data").mkdir()
    (contents_of(settings, "/data") / "a").symlink_to(victim)
    with pytest.raises(subprocess.CalledProcessError):
        follow_instructions(HostError(volumes.describe_reuse(settings, "/data/a/b", saved)))
    assert not list(victim.iterdir())
