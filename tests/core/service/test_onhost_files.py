"""What strangers leave in the way of root: links, pipes, devices, second names of files, paths that lead elsewhere.

Each function that writes on a server is tried with each of them; `test_tidy.py` holds that there are no others.
"""

import ast
import base64
import inspect
import io
import json
import os
import re
import shutil
import stat
import subprocess
import tarfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from hashlib import sha256
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from holdfast.core.service import act, archives, build, look, unpack
from holdfast.core.service.pieces import LARGE_BYTES, PIECES
from holdfast.host import files
from holdfast.host.errors import HostError
from holdfast.host.ledger import Ledger
from tests.support import project
from tests.support.archives import let_everybody_in, packed

ME, MINE = os.geteuid(), os.getegid()
AS_ROOT = pytest.mark.skipif(ME != 0, reason="only root can make devices and give files away")
READERS = {"open_path", "stat_path", "is_file", "is_folder", "open_for_reading", "digest_of", "link_mark", "flush"}
# For the operator's own files, such as reports. They follow links, so code on servers must not use them as root.
UNGUARDED = {"write", "naming"}


def entered(place: Any) -> None:
    with place:
        pass


def a_source(place: Path) -> Path:
    source = place.parent.parent / "source"
    source.write_text("source")
    return source


def extracted(folder: Path) -> None:
    with tarfile.open(fileobj=packed(("in/file", "x"))) as tar:
        unpack.extract_with_bundles(tar, folder, {}, folder)


# What writes, as it is called for one place.
WRITERS: dict[str, Callable[[Path], object]] = {
    "make_folder": lambda place: files.make_folder(place, 0o777, ME + 1 if ME == 0 else ME, MINE),
    "replace": lambda place: files.replace(place, b"new", 0o777, ME, MINE),
    "replacing": lambda place: entered(files.replacing(place, 0o777, ME, MINE)),
    "copy": lambda place: files.copy(a_source(place), place),
    "copy from": lambda place: files.copy(place, a_source(place)),
    "link": lambda place: files.link(place, "/new"),
    "hard_link": lambda place: files.hard_link(place, a_source(place)),
    "hard_link to": lambda place: files.hard_link(place.parent.parent / "name", place),
    "remove": files.remove,
    "remove_empty_folder": files.remove_empty_folder,
    "move": lambda place: files.move(a_source(place), place),
    "move away": lambda place: files.move(place, place.parent.parent / "moved"),
    "discard": files.discard,
    "temporary_folder": lambda place: entered(files.temporary_folder(place)),
    "chown_tree": lambda place: archives.chown_tree(place, ME + 1 if ME == 0 else ME),
    "touch_tree": lambda place: archives.touch_tree(place, 1),
    "open_lock_file": lambda place: entered(files.open_lock_file(place)),
    "receive_stdin": lambda place: entered(archives.receive_stdin(place, 0)),
    "extract_safely": extracted,
}


def test_every_function_that_writes_is_tried_here() -> None:
    functions = (each for each in (vars(files) | vars(archives)).values() if inspect.isfunction(each))
    known = {each.__name__ for each in functions if each.__module__ in (files.__name__, archives.__name__)}
    tried = {name.split()[0] for name in WRITERS}
    assert {name for name in known if not name.startswith("_")} == READERS | UNGUARDED | tried


WRITING = re.compile(
    "write_text|write_bytes|touch|mkdir|makedirs|rmdir|removedirs|unlink|renames?|utime|mknod|mkfifo|setxattr|rmtree|"
    "[lf]?chmod|[lf]?chown|symlink|symlink_to|hardlink_to|copy2?|copyfile|copytree|copymode|extractall|mk[ds]temp|"
    "(Named)?TemporaryFile|TemporaryDirectory"
)
# Each with its reason.
WRITES_ITSELF = {
    *("facts.py: TemporaryFile", "sources.py", "transfer.py: utime"),  # Without a name, temporary, or open already.
    # A program of its own that has nothing of ours beside it; it writes into a folder in /run that only root enters.
    "switch.py",
    *("boot.py: mkdir", "boot.py: write_bytes"),  # The same.
    *("canary.py: TemporaryDirectory", "canary.py: write_bytes"),  # Into a new folder that only root enters.
    *("program.py: chmod", "program.py: mkdir", "program.py: write_bytes"),  # The same.
    "processes.py: write_text",  # The kernel's own file of a process.
}


def writes(call: ast.Call) -> str:
    """Return the name of what a call writes with, "" when it writes nothing."""
    name = call.func.attr if isinstance(call.func, ast.Attribute) else getattr(call.func, "id", "")
    owner = (
        call.func.value.id if isinstance(call.func, ast.Attribute) and isinstance(call.func.value, ast.Name) else ""
    )
    if owner == "files" or name in WRITERS:
        return ""
    words = [each.value for each in call.args if isinstance(each, ast.Constant) and isinstance(each.value, str)]
    opens = name == "open" and (owner == "os" or any(set(mode) & set("wax+") for mode in words if len(mode) <= 3))
    # A path has one argument for it, a text two.
    moves = name == "replace" and isinstance(call.func, ast.Attribute) and len(call.args) == 1
    return name if WRITING.fullmatch(name) or opens or moves else ""


def test_nobody_else_writes_on_a_server() -> None:
    owners = ("core", "core/preflight", "features/audit", "features/backup", "features/diagnose", "testing/*")
    found = {
        f"{path.name}: {name}"
        for owner in owners
        for path in project.SRC.glob(f"{owner}/service/*.py")
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.Call) and (name := writes(node))
        if path.name != "archives.py" and path.name not in WRITES_ITSELF
    }
    assert found <= WRITES_ITSELF, "root writes by host/files.py only: it alone follows no link of a stranger"


@contextmanager
def untouched(folder: Path) -> Iterator[None]:
    """Hold that nothing in a folder changes: no name, owner, mode or content."""

    def seen() -> dict[str, object]:
        found = {path: path.lstat() for path in (folder, *folder.rglob("*"))}
        return {
            str(path): (each.st_mode, each.st_uid, each.st_gid, path.read_text() if path.is_file() else "")
            for path, each in found.items()
        }

    before = seen()
    yield
    assert seen() == before


@pytest.fixture
def victim(tmp_path: Path) -> Path:
    folder = tmp_path / "etc"
    (folder / "empty").mkdir(parents=True)
    (folder / "shadow").write_text("secret")
    return folder


def attempt(writer: str, place: Path) -> bool:
    """Return whether it was refused."""
    try:
        WRITERS[writer](place)
    except (HostError, OSError):
        return True
    return False


@pytest.mark.parametrize("writer", WRITERS)
@pytest.mark.parametrize("name", ["shadow", "empty", "new"])
def test_nothing_is_written_behind_a_folder_that_is_a_link(
    writer: str, name: str, tmp_path: Path, victim: Path
) -> None:
    (tmp_path / "own").symlink_to(victim)
    with untouched(victim):
        assert attempt(writer, tmp_path / "own" / name)


@pytest.mark.parametrize("writer", WRITERS)
@pytest.mark.parametrize("target", ["shadow", "empty", "new", ""])
def test_what_a_link_leads_to_stays_as_it_is(writer: str, target: str, tmp_path: Path, victim: Path) -> None:
    place = tmp_path / "own" / "place"
    place.parent.mkdir()
    place.symlink_to(victim / target)
    with untouched(victim):
        attempt(writer, place)


@pytest.mark.parametrize("writer", WRITERS)
def test_a_second_name_of_a_file_changes_nothing_of_it(writer: str, tmp_path: Path, victim: Path) -> None:
    place = tmp_path / "own" / "place"
    place.parent.mkdir()
    place.hardlink_to(victim / "shadow")
    with untouched(victim):
        attempt(writer, place)
        attempt(writer, place.parent)


@pytest.mark.parametrize("writer", WRITERS)
def test_a_path_that_is_not_whole_is_refused(
    writer: str, tmp_path: Path, victim: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "own").mkdir()
    monkeypatch.chdir(tmp_path)
    with untouched(victim):
        for name in ("shadow", "empty", "new"):
            assert attempt(writer, tmp_path / "own" / ".." / "etc" / name)
            assert attempt(writer, Path("etc") / name)


@pytest.mark.parametrize("writer", WRITERS)
def test_nobody_waits_for_a_pipe(writer: str, tmp_path: Path) -> None:
    place = tmp_path / "own" / "pipe"
    place.parent.mkdir()
    os.mkfifo(place)
    attempt(writer, place)


@AS_ROOT
@pytest.mark.parametrize("writer", WRITERS)
def test_a_device_is_neither_read_nor_written_nor_given_away(writer: str, tmp_path: Path) -> None:
    place = tmp_path / "own" / "device"
    place.parent.mkdir()
    # A number that no device has: whoever opens it fails.
    os.mknod(place, 0o600 | stat.S_IFCHR, os.makedev(240, 77))
    before = place.lstat()
    attempt(writer, place)
    if place.exists() and stat.S_ISCHR(place.lstat().st_mode):
        assert (place.lstat().st_mode, place.lstat().st_uid) == (before.st_mode, before.st_uid)


def test_links_of_root_itself_are_followed(tmp_path: Path) -> None:
    """Debian's /var/run is one; so may be that of an administrator whose database has a disk of its own."""
    found = files.stat_path(Path("/var/run"))
    assert found
    assert stat.S_ISDIR(found.st_mode)
    (tmp_path / "own").symlink_to("/etc")
    with pytest.raises(HostError, match=rf"{tmp_path}/own is a link to /etc .*remove it \(rm {tmp_path}/own\)"):
        files.stat_path(tmp_path / "own" / "passwd")


# Links that lead outside, by themselves or by way of others; nothing is to be written through them either.
@pytest.mark.parametrize(
    "members",
    [
        (("a", ">/usr/lib"), ("a/evil", "x")),
        (("a", ">/usr/lib"), ("a/evil", ">b")),
        (("p/q/r/s", ">../../.."), ("t", ">p/q/r/s/../../../etc")),
        (("a\n", ">/etc"),),
    ],
    ids=("through a link", "a link through a link", "two links", "with a newline"),
)
def test_no_archive_leads_out_of_its_folder(members: tuple[tuple[str, str], ...], tmp_path: Path) -> None:
    with pytest.raises((HostError, OSError)), tarfile.open(fileobj=packed(*members)) as tar:
        archives.extract_safely(tar, tmp_path)
    assert not Path("/usr/lib/evil").is_symlink()
    assert not Path("/usr/lib/evil").exists()


def test_no_rights_come_out_of_an_archive(tmp_path: Path) -> None:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        info = tarfile.TarInfo("program")
        info.mode = 0o6777
        tar.addfile(info)
    buffer.seek(0)
    with tarfile.open(fileobj=buffer) as tar:
        archives.extract_safely(tar, tmp_path)
    assert (tmp_path / "program").stat().st_mode & 0o7777 == 0o755


def test_an_archive_that_does_not_fit_is_refused_before_it_fills_the_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=3))
    with tarfile.open(fileobj=packed(("film", "large"))) as tar, pytest.raises(HostError, match="GB are free"):
        archives.extract_safely(tar, tmp_path)
    assert not list(tmp_path.iterdir())


def unpacked(tmp_path: Path, names: str, *members: tuple[str, str], piece: bytes = b"large") -> Path:
    """Unpack a release that names its large files so; there is one of them beside it."""
    known = tmp_path / "releases" / PIECES / sha256(piece).hexdigest()
    files.replace(known, piece, 0o644, ME, MINE)
    part: dict[str, Any] = {"path": str(tmp_path / "releases" / "1"), "beside": "", "keep": 5}
    unpack.unpack(cast(Ledger, {"archives": [], "files": {}}), part, packed((PIECES, names), *members))
    return Path(part["path"])


PIECE = sha256(b"large").hexdigest()


@pytest.mark.parametrize(
    "names",
    [
        f'{{"x/evil.pth": "{PIECE}"}}',
        f'{{"inner/evil": "{PIECE}"}}',
        f'{{"../evil": "{PIECE}"}}',
        f'{{"/evil": "{PIECE}"}}',
        '{"evil": "../../secret"}',
        '{"evil": "/etc/passwd"}',
        f'{{"evil": "{PIECE}\\n"}}',
    ],
)
def test_no_large_file_of_a_release_lies_outside_or_is_another_one(names: str, tmp_path: Path) -> None:
    (tmp_path / "secret").write_text("secret")
    (tmp_path / "outside").mkdir()
    members = (("x", ">/usr/lib/python3/dist-packages"), ("inner", ">deep"), ("deep/file", "x"))
    with pytest.raises(HostError):
        unpacked(tmp_path, names, *members)
    assert [each.name for each in (tmp_path / "releases").iterdir()] == [PIECES]
    assert unpacked(tmp_path, f'{{"deep/film": "{PIECE}"}}', *members).joinpath("deep/film").read_text() == "large"


def test_a_piece_is_what_its_name_says(tmp_path: Path) -> None:
    for name, text in ((PIECE, "another"), ("film", "large"), (PIECE, ">/etc/passwd")):
        with pytest.raises(HostError):
            unpack.store_piece(tmp_path / PIECES / name, packed((name, text)))
    assert not list((tmp_path / PIECES).glob("*"))


def test_a_build_that_leaves_our_own_list_ends_there(tmp_path: Path) -> None:
    """It was a way to root: the list was written into the directory, through whatever had that name."""
    (tmp_path / "film").write_bytes(b"x" * LARGE_BYTES)
    assert list(build.split_into_pieces(tmp_path, tmp_path)) == ["film"]
    (tmp_path / PIECES).symlink_to(tmp_path / "taken")
    with pytest.raises(HostError, match=rf"build created {PIECES} in .*rm -r {PIECES}"):
        build.split_into_pieces(tmp_path, tmp_path)
    (tmp_path / PIECES).unlink()
    os.mkfifo(tmp_path / "pipe")
    with pytest.raises(HostError, match="'pipe', which is a pipe"):
        build.split_into_pieces(tmp_path, tmp_path)
    (tmp_path / "pipe").unlink()
    with (tmp_path / "holes").open("wb") as file:
        file.truncate(2**43)
    with pytest.raises(HostError, match="the largest file is 'holes'"):
        build.split_into_pieces(tmp_path, tmp_path)


@AS_ROOT
def test_foreign_code_of_a_build_writes_nothing_as_root(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """The whole way of a release through the server that builds it; its commands run as they would, as nobody."""

    def built(script: str) -> bytes:
        def shell(root: Path, folder: str, *_: object) -> None:
            own, nobody = build.path_in_root(root, folder), archives.NOBODY
            subprocess.run(["sh", "-ec", script], cwd=own, check=True, user=nobody, group=nobody, extra_groups=())

        monkeypatch.setattr(build, "run_build_commands", shell)
        request = {
            "release_dir": "/releases/1",
            "dependencies_dir": "",
            "on_server": False,
            "user_id": archives.NOBODY,
            "finish": [],
            "environment": {},
            "known_pieces": [],
            "source": str(tmp_path / "source"),
            "pieces": {},
        }
        build.build_release(tmp_path, None, request, packed(("page", "text")))
        events = [json.loads(line) for line in capsys.readouterr().out.splitlines()]
        return b"".join(base64.b64decode(each["data"]) for each in events if each["part"] == "release")

    let_everybody_in(tmp_path)
    monkeypatch.setattr(build, "FOLDER", tmp_path / "build")
    data = built("truncate -s 2M film; ln -s page link; chmod 4755 page")
    with tarfile.open(fileobj=io.BytesIO(data)) as tar:
        assert tar.getnames()[0].endswith(PIECES)
        assert sorted(tar.getnames()) == [".", "./.pieces", "./link", "./page"]
    with pytest.raises(HostError, match="name is reserved"):
        built(f"ln -s {tmp_path}/taken .pieces")
    assert not (tmp_path / "taken").exists()
    assert not list((tmp_path / "releases").iterdir())


def test_a_folder_that_its_service_made_a_link_is_no_way_to_another(tmp_path: Path, victim: Path) -> None:
    """It was a way to root: an application that may write its folder had /etc given to it at the next apply."""
    (tmp_path / "uploads").symlink_to(victim)
    part = {"kind": "directory", "key": "directory:u", "path": str(tmp_path / "uploads"), "mode": 0o750}
    part |= {"owner": "nobody", "group": "nogroup"}
    with untouched(victim):
        assert "uploads is a link to" in look.inspect_part(part, {})["reason"]
        with pytest.raises(HostError, match=r"uploads is a link to .* \(made by "):
            act.make_directory(part)
