"""The cutover's record on the old server: whatever is killed, and whenever, exactly one side serves in the end."""

import ast
import ctypes
import mmap
import os
import re
import stat
import subprocess
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import asdict, dataclass, field
from itertools import count
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from holdfast.features.live_import import cutover_state
from holdfast.features.live_import.cutover_state import Record
from holdfast.features.live_import.old_server import list_program_files
from holdfast.features.live_import.service import old_server, old_site
from holdfast.features.live_import.service.access import Grant
from holdfast.features.live_import.service.old_server import Session
from holdfast.features.live_import.service.old_site import OldSite

JOBS, EDGES, LIMIT_S, OPEN_MODE = ["database", "folder uploads"], ["a"], 30.0, 0o2775


class KilledError(Exception):
    """The process that was about to act is gone."""


@dataclass
class Server:
    """An old server with real files. Its clock, its boots and the commands for its database are imitated.

    The fence has two commands, so it can be half closed. The effect number ``fatal_effect`` raises KilledError.
    """

    site: OldSite
    uploads: Path
    fatal_effect: int = -1
    effect_count: int = 0
    boot_id: str = "first"
    now_s: float = 0.0
    fence: set[str] = field(default_factory=set)
    has_committed: bool = False

    def killable(self, action: Callable[..., object]) -> Callable[..., None]:
        def act(*arguments: object) -> None:
            self.effect_count += 1
            if self.effect_count == self.fatal_effect:
                raise KilledError
            action(*arguments)
            self.check()

        return act

    def monotonic(self) -> float:
        return self.now_s

    def time_ns(self) -> int:
        return round(self.now_s * 10**9)

    def sleep(self, _seconds: float) -> None:
        self.now_s += 1

    def run_command(self, command: dict[str, Any]) -> None:
        verb, part = command["argv"]
        if verb == "fail":
            raise old_site.OldSiteError(part)
        (self.fence.add if verb == "close" else self.fence.discard)(part)

    @property
    def state(self) -> str:
        return str(self.site.load("record", {"state": cutover_state.PREPARING})["state"])

    def check(self) -> None:
        """Assert what must hold after every effect, because the cluster may read the record at any moment."""
        mode = stat.S_IMODE(self.uploads.stat().st_mode)
        self.has_committed |= self.state == cutover_state.COMMITTED
        assert self.has_committed == (self.state == cutover_state.COMMITTED)
        if self.state in (cutover_state.FENCED, cutover_state.COMMITTED):
            assert (self.fence, mode) == ({"logins", "sessions"}, 0o700)
        elif self.state not in (cutover_state.CLOSING, cutover_state.REOPENING):
            assert (self.fence, mode) == (set(), OPEN_MODE)

    def vote(self, voter: str, first_command: str = "close") -> None:
        record = self.site.read_record()
        close = [
            {"argv": [verb, part], "timeout_s": 1}
            for verb, part in (("close", "logins"), (first_command, "sessions"))
        ]
        reopen = [{"argv": ["reopen", part]} for part in ("logins", "sessions")]
        Session(self.site).vote(voter, record.attempt, record.state, fence={"close": close, "reopen": reopen})

    def steps(self, last_voters: list[str]) -> Iterator[Callable[[], object]]:
        """Yield the steps of the operator, of the cluster and of the guard in one cutover."""
        session = Session(self.site)
        yield lambda: session.begin(JOBS, EDGES, LIMIT_S)
        for voters, next_step in ((EDGES + JOBS, session.proceed), (EDGES, self.site.guard_once)):
            yield from (lambda voter=voter: self.vote(voter) for voter in voters)
            yield next_step
        for voter in last_voters:
            yield lambda voter=voter: self.vote(voter) if self.state == cutover_state.FENCED else None  # type: ignore[misc]
        yield self.site.guard_once
        self.now_s += LIMIT_S + 1
        yield self.site.guard_once

    def cut_over(self, last_voters: list[str] = JOBS) -> None:
        for step in self.steps(last_voters):
            step()

    def pause(self) -> None:
        """Run a cutover until the site is fenced."""
        for step in self.steps([]):
            step()
            if self.state == cutover_state.FENCED:
                return


def make_server(folder: Path, monkeypatch: pytest.MonkeyPatch) -> Server:
    monkeypatch.undo()
    server = Server(OldSite(folder), folder / "uploads")
    server.uploads.mkdir(parents=True)
    server.uploads.chmod(OPEN_MODE)
    monkeypatch.setattr(os, "fsync", lambda _descriptor: None)
    server.site.store("setup", {"folders": [str(server.uploads)], "sources": [], "check": None})
    Session(server.site).start()
    for module in (old_site, old_server):
        monkeypatch.setattr(module, "read_boot_id", lambda: server.boot_id)
        monkeypatch.setattr(module, "time", server)
    monkeypatch.setattr(old_server, "_run", lambda *_argv: None)
    monkeypatch.setattr(old_site, "run_command", server.killable(server.run_command))
    for name in ("write_file", "_set_access"):
        monkeypatch.setattr(old_site, name, server.killable(getattr(old_site, name)))
    return server


@pytest.fixture
def server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Server:
    return make_server(tmp_path, monkeypatch)


@pytest.mark.parametrize("last_voters", [JOBS, JOBS[:1]], ids=["all vote", "one job is lost"])
@pytest.mark.parametrize("victim", ["process", "server", "cluster"])
def test_a_kill_at_any_step_leaves_exactly_one_side(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, victim: str, last_voters: list[str]
) -> None:
    """A killed process is started again and the others go on. After the other victims, only the guard is left."""
    for fatal_effect in count(1):
        server = make_server(tmp_path / str(fatal_effect), monkeypatch)
        monkeypatch.setattr(old_site, "_find_writer", lambda _prefixes: "")
        server.fatal_effect = fatal_effect
        with suppress(KilledError):
            for step in server.steps(last_voters):
                try:
                    step()
                except KilledError:
                    if victim != "process":
                        raise
                    step()
        if server.effect_count < fatal_effect:
            break
        if victim == "server":
            server.boot_id, server.now_s = "second", 0.0
        else:
            server.now_s += LIMIT_S + 1
        server.site.guard_once()
        assert server.state in (cutover_state.FOLLOWING, cutover_state.COMMITTED)
        assert last_voters == JOBS or not server.has_committed
        server.cut_over()
        assert server.state == cutover_state.COMMITTED
    assert fatal_effect > 14


def test_late_votes_do_not_count(server: Server) -> None:
    server.cut_over(last_voters=JOBS[:1])
    assert server.site.read_record().failure == "the deadline of 30 s passed while waiting for folder uploads"
    server.pause()
    for job in JOBS:
        Session(server.site).vote(job, 1, cutover_state.FENCED)
        Session(server.site).vote(job, 2, cutover_state.VERIFYING, fence={"reopen": []})
    assert server.site.guard_once().state == cutover_state.FENCED
    for job in JOBS:
        server.vote(job)
    server.now_s += LIMIT_S + 1
    assert server.site.guard_once().state == cutover_state.FOLLOWING


def test_an_abort_wins_until_the_commit(server: Server) -> None:
    server.pause()
    for job in JOBS:
        server.vote(job)
    server.site.update(cutover_state.request_abort)
    server.site.guard_once()
    assert Session(server.site).abort().state == cutover_state.ABORTED
    assert Session(server.site).begin(JOBS, EDGES, LIMIT_S).state == cutover_state.ABORTED


def test_a_commit_is_final(server: Server) -> None:
    server.cut_over()
    server.boot_id = "second"
    Session(server.site).vote("database", 1, cutover_state.COMMITTED, failure="too late")
    assert Session(server.site).abort() == server.site.guard_once()
    assert (server.state, server.site.read_record().failure) == (cutover_state.COMMITTED, "")


def test_a_fence_that_fails_is_lifted(server: Server) -> None:
    session = Session(server.site)
    session.begin(JOBS, [], LIMIT_S)
    for job in JOBS:
        server.vote(job, first_command="fail")
    session.proceed()
    server.site.guard_once()
    record = server.site.guard_once()
    assert (record.state, record.failure) == (cutover_state.FOLLOWING, "the old site could not be closed: sessions")


def test_a_folder_that_cannot_be_changed_does_not_keep_the_site_paused(
    server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(os, "fchown", Mock(side_effect=PermissionError("Operation not permitted")))
    monkeypatch.setattr(old_site, "write_file", lambda path, data: path.write_bytes(data))
    server.cut_over()
    record = server.site.read_record()
    assert (record.state, record.failure.endswith("not permitted")) == (cutover_state.FOLLOWING, True)


def test_an_upload_that_is_still_open_cancels_the_cutover(server: Server) -> None:
    (server.uploads / "old.jpg").touch()
    with (server.uploads / "old.jpg").open("rb"):
        with (server.uploads / "new.jpg").open("wb"):
            server.cut_over()
        assert server.site.read_record().failure.endswith("new.jpg open for writing")
        server.cut_over()
    assert server.state == cutover_state.COMMITTED


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can start a process as another user")
@pytest.mark.parametrize("handle", ["working directory", "descriptor"])
def test_a_process_inside_a_subfolder_cancels_the_cutover(server: Server, handle: str) -> None:
    (subfolder := server.uploads / "2026").mkdir()
    descriptor = os.open(subfolder, os.O_RDONLY)
    options: dict[str, Any] = {"pass_fds": [descriptor]} if handle == "descriptor" else {"cwd": subfolder}
    with subprocess.Popen(("cat",), stdin=subprocess.PIPE, user="nobody", **options):
        server.cut_over()
    assert server.site.read_record().failure.endswith(f"works in the folder {subfolder}")
    # This process still has the folder open, but root could write anyway.
    server.cut_over()
    os.close(descriptor)
    assert server.state == cutover_state.COMMITTED


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can follow the links to mapped files")
def test_a_mapped_file_cancels_the_cutover(server: Server) -> None:
    (server.uploads / "index").write_text("x")
    # Python's own mmap would keep a descriptor open.
    libc = ctypes.CDLL(None)
    libc.mmap.restype = ctypes.c_void_p
    with (server.uploads / "index").open("r+b") as file:
        address = libc.mmap(None, 1, mmap.PROT_WRITE, mmap.MAP_SHARED, file.fileno(), ctypes.c_long(0))
    server.cut_over()
    libc.munmap(ctypes.c_void_p(address), 1)
    assert server.site.read_record().failure.endswith("index open for writing")


def test_no_pause_begins_without_the_operator() -> None:
    record = cutover_state.begin_attempt(Record(cutover_state.FOLLOWING), ("database",), (), LIMIT_S, "boot", 0)
    record = cutover_state.vote(record, "database", 1, cutover_state.VERIFYING)
    assert cutover_state.advance(record, "boot", cutover_state.VERIFICATION_LEASE_S).state == cutover_state.VERIFYING
    assert (
        cutover_state.advance(record, "boot", cutover_state.VERIFICATION_LEASE_S + 1).state == cutover_state.FOLLOWING
    )


@pytest.mark.parametrize("before", [None, b"ssh-ed25519 AAAA owner\n", b"ssh-ed25519 AAAA no final newline"])
def test_revoking_the_key_restores_the_file(tmp_path: Path, before: bytes | None) -> None:
    site, keys_file = OldSite(tmp_path), tmp_path / "authorized_keys"
    site.store("setup", {"keys_file": str(keys_file), "uid": os.geteuid()})
    if before:
        keys_file.write_bytes(before)
    for key in ("BBBB", "CCCC"):
        site.set_keys([f"restrict ssh-ed25519 {key}"])
    line = f"restrict ssh-ed25519 CCCC holdfast-cutover-{tmp_path.name}".encode()
    assert keys_file.read_bytes().splitlines() == [line, *(before or b"").splitlines()]
    site.set_keys([])
    assert (keys_file.read_bytes() if keys_file.exists() else None) == before


def test_each_key_has_a_command_an_address_and_an_end(tmp_path: Path) -> None:
    site, keys_file = OldSite(tmp_path), tmp_path / "authorized_keys"
    site.store("setup", {"keys_file": str(keys_file), "uid": os.geteuid()})
    edge, database = Grant("EDGE", "192.0.2.1", ()), Grant("DATABASE", "192.0.2.2", (), tunnel="127.0.0.1:5432")
    Session(site).authorize_echo("ECHO")
    Session(site).authorize({"e": asdict(edge), "d": asdict(database)}, 60)
    text = re.sub(r'command="[^"]*/run (serve .)",expiry-time="\d{12}"', r"\1", keys_file.read_text())
    assert [line.rpartition(" ")[0] for line in text.splitlines()] == [
        'restrict,serve e,from="192.0.2.1" EDGE',
        'restrict,serve d,from="192.0.2.2",port-forwarding,permitopen="127.0.0.1:5432",'
        'permitlisten="127.0.0.1:1" DATABASE',
    ]


def test_the_program_has_only_its_own_modules_and_the_syntax_of_python_3_8() -> None:
    sources = {path: text for path, text in list_program_files().items() if text}
    assert {Path(path).stem for path in sources} == {
        "run",
        "old_server",
        "old_site",
        "access",
        "cutover_state",
        "listing",
    }
    for text in sources.values():
        ast.parse(text, feature_version=(3, 8))
