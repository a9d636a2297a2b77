"""A release whose files are not what they came as is noticed, and unpacked anew: the live one in its host's turn."""

import asyncio
import io
import os
import shutil
from collections.abc import Callable
from dataclasses import replace
from hashlib import sha256
from pathlib import Path

import pytest

from holdfast.core.contract.parts import Archive, Effect
from holdfast.core.contract.probes import State
from holdfast.core.service import manifests, unpack
from holdfast.core.service.pieces import PIECES
from holdfast.core.service.protocol import Data
from holdfast.host import files
from holdfast.host.ledger import read_ledger
from holdfast.state.releases import Releases
from tests.support.archives import packed
from tests.support.fake_cluster import Lab
from tests.support.toy_engines import TOYS

FILM = sha256(b"large").hexdigest()
RELEASE = ((PIECES, f'{{"film": "{FILM}"}}'), ("app/main.py", "print(1)"), ("start", ">app/main.py"))


class Host:
    """The home of an application's releases, with a first one that is live."""

    def __init__(self, home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.path, self.boot, self.monkeypatch = home / "releases/1", home / "boot", monkeypatch
        monkeypatch.setattr("holdfast.host.ledger.LEDGER", home / "ledger.json")
        monkeypatch.setattr("holdfast.host.ledger.replace", lambda *words: files.replace(*words[:2]))
        monkeypatch.setattr(manifests, "BOOT_ID", self.boot)
        self.boot.write_text("first")
        self.deliver()
        files.link(home / "current", str(self.path))

    def deliver(self) -> None:
        for piece in unpack.answer({"path": str(self.path), "pieces": [FILM]})["missing"]:
            self.send(packed((piece, "large")), piece=piece)
        self.send(packed(*RELEASE), beside="", unit="app.service")

    def send(self, data: io.BytesIO, **request: str) -> None:
        self.monkeypatch.setattr("sys.stdin", io.TextIOWrapper(data))
        unpack.answer({"path": str(self.path), "size_bytes": len(data.getvalue()), "keep": 5, **request})

    def state(self) -> Data:
        return manifests.state_of(self.path, "")


@pytest.fixture
def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Host:
    return Host(tmp_path, monkeypatch)


def changed_unseen(path: Path) -> None:
    before = path.stat()
    path.write_text("print(2)")
    os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))


DAMAGES: dict[str, tuple[str, Callable[[Path], object]]] = {
    "empty": ("app/main.py", lambda path: path.write_text("")),
    "same size and time": ("app/main.py", changed_unseen),
    "missing": ("app/main.py", Path.unlink),
    "unreadable": ("app/main.py", lambda path: path.chmod(0o600)),
    "link": ("start", lambda path: files.link(path, "film")),
    "shared piece": ("film", lambda path: path.write_text("")),
}


@pytest.mark.parametrize("damage", DAMAGES)
def test_damage_is_named_and_mended_and_a_restart_owed(damage: str, host: Host) -> None:
    name, do = DAMAGES[damage]
    sound = manifests.make_manifest(host.path)
    assert (host.state(), read_ledger()["owed"]) == ({}, {})
    do(host.path / name)
    for _ in range(2):
        assert host.state() == {"state": "differs", "reason": f"damaged or missing: {name!r}", "live": True}
    host.deliver()
    assert (host.state(), read_ledger()["owed"]) == ({}, {"app.service": "restart"})
    assert manifests.make_manifest(host.path) == sound
    assert (host.path / "film").read_text() == "large"


def test_files_are_read_once_for_each_boot(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    assert host.state() == {}
    monkeypatch.setattr(manifests, "_describe_entry", lambda _: "other bytes under the same times")
    assert host.state() == {}
    host.boot.write_text("second")
    assert host.state()["state"] == "differs"


@pytest.mark.parametrize("torn", [False, True])
def test_a_live_release_of_an_earlier_version_is_checked_before_it_is_touched(torn: bool, host: Host) -> None:
    shutil.rmtree(host.path.with_name(manifests.MANIFESTS))
    if torn:
        (host.path / "app/main.py").write_text("")
    before = host.path.stat().st_ino
    assert host.state()["unchecked"]
    host.deliver()
    assert (host.path.stat().st_ino, read_ledger()["owed"]) == (before, {})
    assert bool(host.state()) is torn
    host.deliver()
    assert (host.state(), bool(read_ledger()["owed"])) == ({}, torn)


def test_what_a_live_release_depends_on_is_live_and_no_other_is(host: Host, tmp_path: Path) -> None:
    files.link(host.path / ".venv", str(tmp_path / "dependencies/1/.venv"))
    found = [manifests.is_live(tmp_path / each) for each in ("dependencies/1", "dependencies/2", "releases/2")]
    assert found == [True, False, False]


def test_apply_mends_a_live_release_host_by_host_and_out_of_use(tmp_path: Path) -> None:
    lab, archive = Lab(tmp_path), Archive("/opt/store/releases/1", "store", "1" * 64, unit="store.service")
    lab.roles(a="replica", b="replica", c="replica")
    lab.toys = TOYS | {"store": replace(TOYS["store"], build=lambda each: (*TOYS["store"].build(each), archive))}
    Releases.beside(lab.file).store(archive.digest, tuple)
    lab.apply()
    key, a = f"archive:{archive.path}", lab.machines["a"]
    a.damaged[key] = {"state": "differs", "reason": "damaged or missing: 'page'", "live": True}
    a.done.clear()
    sick = {member.name: each for member, each in asyncio.run(lab.cluster().status()).members if each.reason}
    assert {name: each.state for name, each in sick.items()} == {"store@a": State.DEGRADED}
    assert "'page'" in sick["store@a"].reason
    assert [(change.key, change.effect) for change in lab.plan().changes] == [(key, Effect.RESTART)]
    lab.apply()
    drains = [number for number, each in enumerate(a.done) if "drain" in each]
    assert drains[0] < a.done.index(key) < drains[-1]
    assert lab.plan().is_empty
