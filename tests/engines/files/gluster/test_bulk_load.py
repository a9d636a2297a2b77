"""A brick stores what the sender of a bulk load packs. The brick is a directory on this computer; no engine runs."""

import io
import os
import stat
import struct
import uuid
from dataclasses import replace
from pathlib import Path

import pytest

from holdfast.engines.files.gluster.service import handles
from holdfast.engines.files.gluster.service.entries import ROOT_GFID, TIMES_XATTR, locate_entry, read_entry
from holdfast.engines.files.gluster.service.loading import measure_tree, pack_tree
from holdfast.engines.files.gluster.service.receiving import (
    END_LINE,
    LANDING_FOLDER,
    TREE_NAME,
    WORKSPACE,
    LoadAnnouncement,
    TreeItem,
    store_tree,
)
from holdfast.host import records
from holdfast.host.errors import HostError

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="only root can set the engine's attributes")

LOAD = LoadAnnouncement(hosts=("a",), disk_bytes=0, uid=450, gid=451, changed_ns=1_800_000_000 * 10**9)


def make_brick(brick: Path) -> Path:
    (brick / ".glusterfs").mkdir(parents=True)
    (brick / LANDING_FOLDER).mkdir()
    try:
        os.setxattr(brick, handles.GFID_XATTR, uuid.UUID(ROOT_GFID).bytes)
    except OSError as error:
        pytest.skip(f"this file system has no trusted attributes: {error}")
    os.setxattr(brick / LANDING_FOLDER, handles.GFID_XATTR, uuid.UUID(int=2).bytes)
    handles.create(brick / LANDING_FOLDER, handles.handle_of(brick, str(uuid.UUID(int=2))), ROOT_GFID)
    return brick


def receive(brick: Path, stream: bytes, load: LoadAnnouncement = LOAD) -> None:
    list(store_tree(brick, load, io.BytesIO(stream), reserve_percent=0))


def leftovers(brick: Path) -> list[Path]:
    handle_paths = brick.glob(".glusterfs/??/??/*")
    others = [path for path in handle_paths if path.name != str(uuid.UUID(int=2))]
    return [*others, *brick.glob(WORKSPACE), *(brick / LANDING_FOLDER).iterdir()]


@pytest.fixture
def source(tmp_path: Path) -> Path:
    (root := tmp_path / "source").joinpath("2026/01").mkdir(parents=True)
    (root / "2026/01/video").write_bytes(os.urandom(3_000_000))
    (root / "2026" / os.fsdecode(b"odd\n\xff")).write_text("\n")
    (root / "empty").touch(0o600)
    (root / "link").symlink_to("/etc/passwd")
    os.utime(root / "empty", ns=(0, 1_600_000_000_123_456_789))
    return root


def test_all_bricks_get_the_same_entries(source: Path, tmp_path: Path) -> None:
    stream, bricks = b"".join(pack_tree(source)) + END_LINE, [make_brick(tmp_path / host) for host in "ab"]
    for brick in bricks:
        receive(brick, stream)
    for path in source.rglob("*"):
        first, second = (brick / LANDING_FOLDER / TREE_NAME / path.relative_to(source) for brick in bricks)
        entry, status = read_entry(bricks[0], first), first.lstat()
        assert entry == read_entry(bricks[1], second)
        assert entry.changed_ns == LOAD.changed_ns
        assert os.path.samestat(locate_entry(bricks[0], entry.gfid).lstat(), status)
        assert (status.st_uid, status.st_gid) == (LOAD.uid, LOAD.gid)
        assert (status.st_mode, status.st_mtime_ns) == (path.lstat().st_mode, path.lstat().st_mtime_ns)
        if path.is_symlink():
            assert first.readlink() == path.readlink()
        elif path.is_file():
            assert first.read_bytes() == path.read_bytes()


def ext4_hash(value: bytes) -> int:
    """Return the hash of an attribute's value, as `ext4_xattr_hash_entry` in Linux computes it."""
    digest = 0
    for (word,) in struct.iter_unpack("<I", value + bytes(-len(value) % 4)):
        digest = (digest << 16 ^ digest >> 16 ^ word) & 0xFFFFFFFF
    return digest


def test_the_times_of_different_files_do_not_collide_in_ext4(source: Path, tmp_path: Path) -> None:
    """With equal hashes, the time of a load grows with the square of the number of files."""
    brick = make_brick(tmp_path / "a")
    receive(brick, b"".join(pack_tree(source)) + END_LINE)
    old, new = (
        os.getxattr(brick / LANDING_FOLDER / TREE_NAME / name, TIMES_XATTR) for name in ("empty", "2026/01/video")
    )
    assert ext4_hash(old) != ext4_hash(new)


@pytest.mark.parametrize("share", [0.0, 0.5, 1.0])
def test_a_load_that_is_not_committed_leaves_nothing(source: Path, tmp_path: Path, share: float) -> None:
    stream, brick = b"".join(pack_tree(source)), make_brick(tmp_path / "a")
    with pytest.raises(HostError):
        receive(brick, stream[: round(len(stream) * share)])
    assert leftovers(brick) == []


@pytest.mark.parametrize(
    "change", [{"name": "../../x"}, {"name": ".."}, {"depth": 2}, {"gfid": "../x"}, {"gfid": str(uuid.UUID(int=2))}]
)
def test_a_peer_cannot_write_outside_the_tree(tmp_path: Path, change: dict[str, object]) -> None:
    brick = make_brick(tmp_path / "a")
    top = TreeItem(0, TREE_NAME, str(uuid.uuid4()), stat.S_IFDIR | 0o755, 0, 0)
    link = TreeItem(1, "link", str(uuid.uuid4()), stat.S_IFLNK, 0, len(str(tmp_path)))
    file = records.dump(TreeItem(1, "x", str(uuid.uuid4()), stat.S_IFREG, 0, 0)) | change
    stream = f"{records.to_json(top)}\n{records.to_json(link)}\n{tmp_path}{records.to_json(file)}\n\n\n"
    with pytest.raises(ValueError, match=r"outside|in use|UUID"):
        receive(brick, stream.encode())
    assert (leftovers(brick), list(tmp_path.rglob("x"))) == ([], [])
    assert handles.handle_of(brick, str(uuid.UUID(int=2))).is_symlink()


def test_a_load_that_does_not_fit_is_refused(tmp_path: Path) -> None:
    with pytest.raises(HostError, match="no space"):
        receive(make_brick(tmp_path / "a"), b"", replace(LOAD, disk_bytes=2**60))


def test_holes_are_not_sent_as_zeros(source: Path) -> None:
    assert measure_tree(source) > 3_000_000
    os.truncate(source / "empty", 2**40)
    with pytest.raises(HostError, match="sparse"):
        measure_tree(source)
