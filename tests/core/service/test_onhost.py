"""The helper modules of the servers, on files of this machine in a temporary folder; no unit is touched."""

import getpass
import grp
import hashlib
import io
import json
import os
import subprocess
import tarfile
from pathlib import Path
from typing import Any

import pytest

from holdfast.core import agent
from holdfast.core.service import act, look, processes, unpack
from holdfast.core.service.pieces import PIECES
from holdfast.core.service.requests import OBSERVE
from holdfast.host.commands import Result
from holdfast.host.errors import HostError
from holdfast.host.ledger import read_ledger, write_ledger
from holdfast.testing.drills.priority import AUTOGROUP
from tests.support.probing import shell_entry

Data = dict[str, Any]
NO_UNIT = {"unit": "", "effect": "none"}
USER, GROUP = getpass.getuser(), grp.getgrgid(os.getgid()).gr_name


@pytest.fixture(autouse=True)
def ledger(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    path = tmp_path / "state" / "ledger.json"
    monkeypatch.setattr("holdfast.host.ledger.LEDGER", path)
    monkeypatch.setattr("holdfast.core.service.exclusive.LOCK", tmp_path / "act.lock")
    monkeypatch.setattr(act, "FORMER_FILES_DIR", tmp_path / "former")
    monkeypatch.setattr(act, "apply_units", lambda ledger, *_: write_ledger(ledger))  # Units are systemd's business.
    return path


def a_file(path: Path, content: str, **more: object) -> Data:
    part = {"kind": "file", "key": f"file:{path}", "path": str(path), "content": content, **NO_UNIT}
    return part | {"owner": USER, "group": GROUP, "mode": 0o640, "early": False, "sensitive": False} | more


def looked(*parts: Data) -> Data:
    asked = [
        part | {"sha256": hashlib.sha256(part["content"].encode()).hexdigest()} if "content" in part else part
        for part in parts
    ]
    return look.answer({"parts": asked})


def acted(*parts: Data, **more: object) -> None:
    act.answer({"remove": [], "stop": [], "members": [{"name": "x@a", "parts": list(parts), "restart": []}]} | more)


def state(part: Data) -> str:
    return str(looked(part)["states"][part["key"]]["state"])


def test_a_file_is_absent_then_same_then_differs(tmp_path: Path) -> None:
    part = a_file(tmp_path / "deep" / "x.conf", "hello\n")
    assert state(part) == "absent"
    acted(part)
    assert state(part) == "same"
    path = Path(part["path"])
    assert path.stat().st_mode & 0o777 == 0o640
    path.write_text("by hand\n")
    found = looked(part)["states"][part["key"]]
    assert (found["state"], found["text"]) == ("differs", "by hand\n")


def test_a_wrong_mode_is_seen(tmp_path: Path) -> None:
    part = a_file(tmp_path / "x", "1")
    acted(part)
    Path(part["path"]).chmod(0o600)
    assert "should be" in looked(part)["states"][part["key"]]["reason"]


def test_sensitive_files_are_not_shown(tmp_path: Path) -> None:
    part = a_file(tmp_path / "key", "secret", sensitive=True)
    acted(part)
    Path(part["path"]).write_text("other secret")
    assert "text" not in looked(part)["states"][part["key"]]


def test_a_refused_configuration_leaves_everything_as_it_was(tmp_path: Path, ledger: Path) -> None:
    old = a_file(tmp_path / "x.conf", "good", unit="x.service", effect="none")
    acted(old)
    before = ledger.read_text()
    bad = old | {"content": "bad", "effect": "restart", "mode": 0o600}
    fresh = a_file(tmp_path / "y.conf", "new")
    unit = {"kind": "unit", "key": "unit:x.service", "name": "x.service", "running": True, "timeout_s": 120}
    unit["loads_data"] = False
    unit["verify"] = ["sh", "-c", "echo no such directive >&2; exit 1"]
    for parts in ((bad, fresh), (fresh | {"kind": "link", "target": "/"},)):
        with pytest.raises(HostError, match="no such directive"):
            acted(*parts, unit)
    assert Path(old["path"]).read_text() == "good"
    assert Path(old["path"]).stat().st_mode & 0o777 == 0o640
    assert not Path(fresh["path"]).exists()
    assert json.loads(ledger.read_text()) == json.loads(before)


def test_debts_are_written_down_before_anything_changes(tmp_path: Path, ledger: Path) -> None:
    part = a_file(tmp_path / "x.conf", "1", unit="x.service", effect="restart", owner="no-such-user")
    with pytest.raises(HostError, match="no user no-such-user"):
        acted(part)
    assert json.loads(ledger.read_text())["owed"] == {"x.service": "restart"}


def test_what_is_not_wanted_any_more_goes_only_if_unchanged(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    ours, touched = a_file(tmp_path / "ours", "1"), a_file(tmp_path / "touched", "1")
    acted(ours, touched)
    Path(touched["path"]).write_text("precious")
    monkeypatch.setattr(act, "run", lambda *_: Result("systemctl", 0))
    assert set(looked()["obsolete_files"]) == {ours["path"], touched["path"]}
    acted(remove=[ours["path"], touched["path"]])
    assert not Path(ours["path"]).exists()
    assert Path(touched["path"]).read_text() == "precious"
    assert set(looked()["obsolete_files"]) == {touched["path"]}


def unpacked(
    monkeypatch: pytest.MonkeyPatch, path: Path, packed: bytes, beside: str = "", missing: int = 0, keep: int = 5
) -> None:
    """Have an archive unpacked that comes over standard input; ``missing``: so many of its bytes do not come."""
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(packed[: len(packed) - missing])))
    unpack.answer(
        {"path": str(path), "beside": beside, "unit": "app.service", "keep": keep, "size_bytes": len(packed)}
    )


def archive(*members: tarfile.TarInfo, text: bytes = b"") -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w:gz") as tar:
        for member in members:
            member.size = 0 if member.issym() or member.islnk() or member.isfifo() else len(text)
            tar.addfile(member, io.BytesIO(text))
    return buffer.getvalue()


def test_an_archive_is_there_whole_or_not_at_all(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path, packed = tmp_path / "releases" / "1", archive(entry("app/main.py"), text=b"ok")
    with pytest.raises(HostError, match=f"only {len(packed) - 9} of {len(packed)} bytes arrived"):
        unpacked(monkeypatch, path, packed, missing=9)
    with pytest.raises((EOFError, tarfile.TarError)):
        unpacked(monkeypatch, path, packed[:40])
    assert not list((tmp_path / "releases").iterdir())
    unpacked(monkeypatch, path, packed)
    assert (path / "app" / "main.py").read_bytes() == b"ok"
    assert state({"kind": "archive", "key": "archive:r", "path": str(path), "beside": ""}) == "same"


def entry(name: str, link: str = "", kind: bytes = tarfile.SYMTYPE) -> tarfile.TarInfo:
    info = tarfile.TarInfo(name)
    if link:
        info.type, info.linkname = kind, link
    return info


@pytest.mark.parametrize(
    "strange",
    [
        entry("../evil"),
        entry("/evil"),
        entry("in/../../evil"),
        entry("link", "/etc"),
        entry("a/link", "../../evil"),
        entry("hard", "/etc/passwd", tarfile.LNKTYPE),
        entry("pipe", "x", tarfile.FIFOTYPE),
    ],
    ids=lambda info: f"{info.name} {info.linkname}".strip(),
)
def test_an_archive_cannot_write_outside_its_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, strange: tarfile.TarInfo
) -> None:
    with pytest.raises(HostError, match="is not allowed"):
        unpacked(monkeypatch, tmp_path / "in" / "1", archive(strange))
    assert not (tmp_path / "in" / "evil").exists()
    assert not (tmp_path / "in" / "1").exists()


def test_a_release_finds_what_it_depends_on_beside_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A Python environment points to Debian's own Python; nothing is written through such a link."""
    needed, own = tmp_path / "dependencies/1", tmp_path / "releases/1"
    unpacked(monkeypatch, needed, archive(entry("v", "/usr/bin/python3")))
    (needed / ".venv").mkdir()
    unpacked(monkeypatch, own, archive(entry("main.py")), beside=str(needed))
    assert (needed / "v").readlink() == Path("/usr/bin/python3")
    assert sorted(path.name for path in own.iterdir()) == [".venv", "main.py"]
    assert (own / ".venv").readlink() == needed / ".venv"


def test_releases_share_their_large_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def names(text: str) -> bytes:
        return archive(entry(PIECES), text=text.encode())

    def piece(path: Path, name: str) -> None:
        packed = archive(entry(name), text=b"large")
        monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(packed)))
        unpack.answer({"path": str(path), "piece": name, "size_bytes": len(packed)})

    film, old = hashlib.sha256(b"large").hexdigest(), hashlib.sha256(b"large").hexdigest() + "x"
    first, second, kept = tmp_path / "releases/1", tmp_path / "releases/2", tmp_path / "releases" / PIECES
    asked = {"path": str(first), "pieces": [film, old]}
    assert unpack.answer(asked) == {"missing": [film, old]}
    piece(first, film)
    piece(first, old)
    unpacked(monkeypatch, first, names(f'{{"film": "{film}", "old": "{old}"}}'))
    assert unpack.answer(asked) == {"missing": []}
    unpacked(monkeypatch, second, names(f'{{"film": "{film}"}}'))
    assert (second / "film").read_text() == "large"
    assert (second / "film").samefile(first / "film")
    # What no release has any more is gone with the next one.
    unpacked(monkeypatch, tmp_path / "releases/3", names(f'{{"film": "{film}"}}'), keep=2)
    assert [each.name for each in kept.iterdir()] == [film]
    with pytest.raises(HostError, match="is not allowed"):
        unpacked(monkeypatch, tmp_path / "releases/4", names(f'{{"../film": "{film}"}}'))


def test_what_is_done_once_for_all_hosts_is_marked_on_each(tmp_path: Path) -> None:
    mark = tmp_path / "mark"
    part = {"kind": "once", "key": "once:m", "name": "m", "unless": ["test", "-e", str(mark)], "timeout_s": 9.0}
    assert state(part) == "differs"
    with pytest.raises(HostError, match="false: exit code 1"):
        acted(part | {"mark": ["false"]})
    # Another host has done it.
    acted(part | {"argv": ["false"], "mark": ["touch", str(mark)]})
    assert state(part) == "same"


def test_a_link_is_moved_and_given_up_like_a_file(tmp_path: Path) -> None:
    part = {
        "kind": "link",
        "key": "link:l",
        "path": str(tmp_path / "l"),
        "target": "/a",
        "unit": "",
        "effect": "none",
    }
    acted(part)
    acted(part | {"target": "/b"})
    assert state(part | {"target": "/b"}) == "same"
    assert looked()["obsolete_files"] == {part["path"]: "link to /b"}


def a_step(flag: Path) -> Data:
    name = flag.name
    own = {"unless": ["test", "-e", str(flag)], "timeout_s": 5, "needs_only_packages": False}
    return {"kind": "step", "key": f"step:{name}", "name": name, **own}


def test_a_step_runs_once_and_must_bring_its_state_about(tmp_path: Path) -> None:
    flag = tmp_path / "flag"
    part = a_step(flag)
    assert state(part | {"argv": []}) == "differs"
    with pytest.raises(HostError, match="its check still fails"):
        acted(part | {"argv": ["true"]})
    acted(part | {"argv": ["touch", str(flag)]})
    assert state(part | {"argv": []}) == "same"


def test_a_step_that_comes_too_early_is_due_again_and_those_after_it_wait(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    first, second = tmp_path / "first", tmp_path / "second"
    early = a_step(first) | {"argv": ["sh", "-c", "echo all data come first; exit 75"]}
    acted(early, a_step(second) | {"argv": ["touch", str(second)]})
    assert "all data come first" in capsys.readouterr().out
    assert not second.exists()


def test_the_modules_run_by_themselves_on_a_bare_python() -> None:
    request = {"probes": [shell_entry("echo out; echo err >&2; exit 3")]}
    done = subprocess.run(agent.ARGV, input=agent.encode_request(OBSERVE, request), capture_output=True, timeout=30)
    (event,) = [json.loads(line) for line in done.stdout.splitlines()]
    assert event["answer"] == {"k": {"exit_code": 3, "stdout": "out\n", "stderr": "err\n"}}


def test_a_probe_that_hangs_is_ended() -> None:
    request = {"probes": [shell_entry("sleep 60", 0.2)]}
    done = subprocess.run(agent.ARGV, input=agent.encode_request(OBSERVE, request), capture_output=True, timeout=30)
    assert json.loads(done.stdout)["answer"]["k"]["exit_code"] == 124


@pytest.mark.parametrize("leads", [True, False])
@pytest.mark.skipif(os.geteuid() != 0, reason="the kernel limits how often others may renice a session")
def test_looking_comes_after_what_the_server_is_there_for(leads: bool) -> None:
    probe = shell_entry("ps -o ni= -p $$; cat /proc/self/autogroup")
    done = subprocess.run(
        agent.ARGV,
        input=agent.encode_request(OBSERVE, {"probes": [probe]}),
        capture_output=True,
        timeout=30,
        start_new_session=leads,
    )
    niceness, *group = json.loads(done.stdout)["answer"]["k"]["stdout"].splitlines()
    assert int(niceness) == max(os.getpriority(os.PRIO_PROCESS, 0), processes.READ_ONLY_NICE)
    assert not group or group[0].endswith(f"nice {processes.READ_ONLY_NICE}")
    assert not AUTOGROUP.exists() or not AUTOGROUP.read_text().endswith(f"nice {processes.READ_ONLY_NICE}\n")


def test_nothing_but_the_standard_library_is_sent() -> None:
    for ask in ("look", "act", "observe", "hold"):
        for name, source in agent._required_modules(f"holdfast.core.service.{ask}").items():
            assert "import holdfast" not in source, name
            foreign = [line for line in source.splitlines() if line.startswith("from holdfast.")]
            assert all(
                line.startswith(("from holdfast.host", "from holdfast.catalog", "from holdfast.core.service"))
                for line in foreign
            ), name


DOWN = {"ActiveState": "inactive", "UnitFileState": "disabled"}
UP = {"ActiveState": "active", "UnitFileState": "enabled"}


class Systemd:
    """Every unit is in the same state; what is asked of it is remembered."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, ledger: Path) -> None:
        self.asked: list[str] = []
        self.state = DOWN
        monkeypatch.undo()
        monkeypatch.setattr("holdfast.host.ledger.LEDGER", ledger)
        monkeypatch.setattr("holdfast.core.service.exclusive.LOCK", ledger.with_name("act.lock"))
        monkeypatch.setattr(act, "unit_states", lambda names: dict.fromkeys(names, self.state))
        monkeypatch.setattr(act, "run_checked", self.remember)
        monkeypatch.setattr(act, "run", self.remember)

    def remember(self, argv: list[str], _timeout_s: float = 0) -> Result:
        self.asked.append(argv[1])
        return Result(argv[0], 0)

    def settled(self, state: Data, *files: Data, running: bool = True) -> list[str]:
        self.asked, self.state = [], state
        unit = {"kind": "unit", "key": "unit:x.service", "name": "x.service", "verify": [], "timeout_s": 120}
        unit["loads_data"] = False
        acted(*files, unit | {"running": running})
        return self.asked


@pytest.fixture
def systemd(monkeypatch: pytest.MonkeyPatch, ledger: Path) -> Systemd:
    return Systemd(monkeypatch, ledger)


def test_a_unit_is_ours_from_its_first_start_on(systemd: Systemd, ledger: Path) -> None:
    assert systemd.settled(DOWN) == ["enable", "reset-failed", "start"]
    assert json.loads(ledger.read_text())["units"] == {"x.service": {"member": "x@a"}}


def test_what_another_member_owes_waits_for_its_new_files(systemd: Systemd, ledger: Path) -> None:
    units = {name: {"member": f"{name}@a"} for name in ("x.service", "other.service")}
    owed = {"other.service": "reload", "of-the-system.service": "restart"}
    write_ledger(read_ledger() | {"units": units, "owed": owed})
    assert systemd.settled(UP) == ["restart"]
    assert json.loads(ledger.read_text())["owed"] == {"other.service": "reload"}


def test_a_unit_that_shall_not_run_is_masked_once(systemd: Systemd) -> None:
    # An update of its package would enable one that is only disabled.
    assert systemd.settled(DOWN, running=False) == ["mask"]
    assert systemd.settled(UP, running=False) == ["mask"]
    masked = {"ActiveState": "inactive", "UnitFileState": "masked", "LoadState": "masked"}
    assert systemd.settled(masked, running=False) == []
    assert systemd.settled({"ActiveState": "inactive", "LoadState": "not-found"}, running=False) == []
    assert systemd.settled(masked) == ["unmask", "reset-failed", "start"]


def test_what_lay_in_the_place_of_a_file_of_ours_is_kept(tmp_path: Path) -> None:
    path = tmp_path / "site.conf"
    path.write_text("precious")
    path.chmod(0o600)
    acted(a_file(path, "ours"))
    acted(a_file(path, "ours, too"))
    kept = tmp_path / "former" / path.relative_to("/")
    assert (kept.read_text(), kept.stat().st_mode & 0o777) == ("precious", 0o600)


def test_units_are_read_anew_only_when_one_has_changed(
    systemd: Systemd, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    settings, folder = a_file(tmp_path / "x.conf", "1"), tmp_path / "units"
    monkeypatch.setattr(act, "UNIT_FILES", f"{folder}/")
    assert systemd.settled(UP, settings) == []
    assert systemd.settled(UP, a_file(folder / "x.service.d" / "holdfast.conf", "1")) == ["daemon-reload"]
    # An apply that was cut off after it wrote the file.
    assert systemd.settled(UP | {"NeedDaemonReload": "yes"}) == ["daemon-reload"]


def test_a_package_whose_installation_was_cut_off_is_not_taken_for_installed() -> None:
    part = {"kind": "package", "key": "package:dpkg", "name": "dpkg", "unit": "", "masked": False}
    assert state(part) == "same"
    write_ledger(read_ledger() | {"installing": ["dpkg"]})
    assert state(part) == "differs"
