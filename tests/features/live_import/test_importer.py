"""The importer's folders and hooks, against the old server's real program. Only ssh is imitated."""

import base64
import os
import shutil
import subprocess
import threading
import time
from collections.abc import Iterator
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, ClassVar

import pytest
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from holdfast.core.contract.hooks.live_import import Command, Fence, FollowJob, FollowState, Shell
from holdfast.features.live_import import cutover_state
from holdfast.features.live_import.cutover_state import Record
from holdfast.features.live_import.engine.names import KEY_LENGTH, KEY_TEXT
from holdfast.features.live_import.engine.service import download
from holdfast.features.live_import.engine.service.database import DatabaseJob
from holdfast.features.live_import.engine.service.folders import Changes, FolderCopy, follow_folder, release_folder
from holdfast.features.live_import.engine.service.link import ARMED_S, Link, LinkError, open_link
from holdfast.features.live_import.engine.service.settings import (
    DatabaseSettings,
    FolderSettings,
    ImporterSettings,
    Reports,
)
from holdfast.features.live_import.engine.service.visitors import VisitorsJob
from holdfast.features.live_import.old_server import list_program_files
from holdfast.features.live_import.service.access import Grant
from holdfast.features.live_import.service.old_server import Session
from holdfast.features.live_import.service.old_site import OldSite
from holdfast.host import commands
from holdfast.host.errors import HostError
from holdfast.host.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.skipif(os.geteuid() != 0, reason="only root can act as a folder's owner")]

# Runs the forced command of the key of host a.
SSH = '#!/bin/sh\nexec python3 -BI "${0%/*}/../run" serve a\n'
ODD_NAMES = ("#note", "-rf", "new\nline", "a b*[?\\", os.fsdecode(b"latin-\xe9"), ".hidden")


@dataclass(frozen=True)
class Pair:
    """An old server's folder, and the host that copies it."""

    settings: ImporterSettings
    site: OldSite
    source: Path
    target: Path

    def copy(self, link: Link) -> FolderCopy:
        return FolderCopy(self.settings.folders[0], link, lambda _state: None)

    def write(self, *names: str, text: str = "x") -> None:
        for name in names:
            (self.source / name).parent.mkdir(parents=True, exist_ok=True)
            (self.source / name).write_text(text)

    def assert_equal(self) -> None:
        assert subprocess.run(("diff", "-r", self.source, self.target), check=False).returncode == 0
        assert {path.owner() for path in self.target.rglob("*")} <= {"nobody"}

    def authorize(self, valid_s: float = 600, **rights: object) -> None:
        grant = asdict(Grant("key", "192.0.2.1", ("a",))) | rights
        self.site.store("access", {"grants": {"a": grant}, "expires_at_s": time.time() + valid_s})

    def enter(self, state: str) -> None:
        self.site.update(lambda record: replace(record.enter(state), pause_limit_s=30))


@pytest.fixture
def pair(monkeypatch: pytest.MonkeyPatch) -> Iterator[Pair]:
    # The folders of pytest are closed to other users.
    with TemporaryDirectory() as name:
        root = Path(name)
        root.chmod(0o755)
        for path, text in (list_program_files() | {"bin/ssh": SSH}).items():
            (root / path).parent.mkdir(parents=True, exist_ok=True)
            (root / path).write_text(text)
        (root / "bin/ssh").chmod(0o755)
        monkeypatch.setenv("PATH", f"{root}/bin:{os.environ['PATH']}")
        for folder in ("source", "target", "hooks", "state"):
            (root / folder).mkdir()
        shutil.chown(root / "target", "nobody")
        folders = (FolderSettings("folder uploads", f"{root}/source", f"{root}/target", "nobody"),)
        settings = ImporterSettings("a", root, root, root / "hooks", root / "state/opened", None, folders)
        made = Pair(settings, OldSite(root), root / "source", root / "target")
        made.enter(cutover_state.FOLLOWING)
        made.authorize(voters=("a", "database", "folder uploads"), folders=(folders[0].source,), user="root")
        yield made


def test_a_folder_follows_all_kinds_of_changes(pair: Pair) -> None:
    pair.write(*ODD_NAMES, "was-file", "was-folder/deep/file", *(f"many/{number}" for number in range(30)))
    with open_link(pair.settings) as link:
        copy = pair.copy(link)
        copy.update()
        pair.assert_equal()
        (pair.source / "was-file").unlink()
        shutil.rmtree(pair.source / "was-folder")
        (pair.source / "many").rename(pair.source / "moved")
        (pair.source / "-rf").unlink()
        # The size stays, and the time changes by less than a second.
        pair.write("was-file/file", "was-folder", "#note", text="y")
        copy.update()
        pair.assert_equal()


def test_another_host_continues_and_the_checksums_find_what_times_hide(pair: Pair) -> None:
    pair.write("kept", "damaged", "deleted")
    with open_link(pair.settings) as link:
        pair.copy(link).update()
    (pair.source / "deleted").unlink()
    (pair.target / "damaged").write_text("y")
    shutil.copystat(pair.source / "damaged", pair.target / "damaged")
    with open_link(pair.settings) as link:
        copy = pair.copy(link)
        assert copy.update() == {"deleted"}
        copy.verify()
    pair.assert_equal()
    release_folder(pair.settings.folders[0], keep_files=False)
    assert list(pair.target.iterdir()) == []


def test_many_new_files_are_bulk_loaded(pair: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        "holdfast.features.live_import.engine.service.folders.SPOOL_FOLDER", pair.site.folder / "spool"
    )
    load = ("sh", "-c", f'cp -a "$0" "$1" && chown -R nobody "$1" && touch {pair.site.folder}/loaded')
    pair.write(*ODD_NAMES, *(f"many/{number}" for number in range(200)))
    with open_link(pair.settings) as link:
        FolderCopy(replace(pair.settings.folders[0], bulk_load=load), link, lambda _state: None).update()
    pair.assert_equal()
    assert (pair.site.folder / "loaded").exists()


def test_an_empty_source_deletes_nothing(pair: Pair) -> None:
    pair.write(*map(str, range(10)))
    with open_link(pair.settings) as link:
        copy = pair.copy(link)
        copy.update()
        shutil.rmtree(pair.source)
        pair.source.mkdir()
        with pytest.raises(HostError, match="is its disk mounted"):
            copy.update()
    with open_link(pair.settings) as link, pytest.raises(HostError, match="is its disk mounted"):
        pair.copy(link).update()
    assert len(list(pair.target.iterdir())) == 10


def test_a_late_copy_leaves_the_files_of_the_new_site_alone(pair: Pair) -> None:
    pair.settings.armed_file.touch()
    pair.enter(cutover_state.COMMITTED)
    (pair.target / "new upload").touch()
    for _ in range(2):
        with open_link(pair.settings) as link, pytest.raises(HostError, match="the import is committed"):
            pair.copy(link).update()
        # An old server that was restored from a snapshot cannot take the commit back.
        pair.enter(cutover_state.FOLLOWING)
    assert (pair.target / "new upload").exists()


@pytest.mark.parametrize("name", ["../escape", "/etc/passwd", "a/../../escape", "", "a\0../escape"])
def test_a_hostile_path_is_refused(pair: Pair, monkeypatch: pytest.MonkeyPatch, name: str) -> None:
    with open_link(pair.settings) as link:
        monkeypatch.setattr(link, "call", lambda *_arguments, **_options: Changes({name: (1, 1)}, ()))
        with pytest.raises(HostError, match="invalid path"):
            pair.copy(link).update()


def test_commands_run_on_the_old_server_and_a_lost_link_says_why(pair: Pair) -> None:
    pair.authorize(user="nobody")
    with open_link(pair.settings) as link:
        assert link.run(Command(("sh", "-c", "cat; id -un"), "input ", user="nobody")) == "input nobody\n"
        with pytest.raises(HostError, match="on the old server: sleep timed out"):
            link.run(Command(("sleep", "5"), user="nobody", timeout_s=0.05))
        pair.authorize(valid_s=-1)
        with pytest.raises(LinkError, match=r"this key has expired .*repeat holdfast app import --from"):
            link.watch()


@pytest.mark.parametrize("user", ["", "nobody"], ids=["edge", "database"])
def test_a_host_can_do_no_more_than_its_jobs_need(pair: Pair, user: str) -> None:
    pair.authorize(user=user)
    pair.enter(cutover_state.VERIFYING)
    marker, folder = pair.site.folder / "marker", str(pair.source)
    command, vote = Command(("touch", str(marker))), {"attempt": 0, "state": cutover_state.VERIFYING}
    requests: list[tuple[str, dict[str, Any]]] = [
        ("run", {"command": command}),
        ("run", {"command": replace(command, user="")}),
        ("change", {"description": "", "apply": [command], "undo": []}),
        ("vote", {"voter": "a", "fence": Fence(reopen=(command,)), **vote}),
        ("vote", {"voter": "folder uploads", **vote}),
        ("list_changes", {"folder": folder}),
        ("digest", {"folder": folder, "names": []}),
        ("read", {"folder": folder, "pieces": []}),
        *((method, {}) for method in ("proceed", "abort", "remove", "authorize", "__init__")),
    ]
    with open_link(pair.settings) as link:
        for method, arguments in requests:
            with pytest.raises(HostError, match="a is not permitted"):
                link.call(object, method, **arguments)
        link.vote("a", link.watch())
    assert (marker.exists(), pair.site.load("fence"), pair.site.read_record().votes) == (False, None, ("a",))


def test_a_host_reads_nothing_outside_its_folder(pair: Pair) -> None:
    (pair.site.folder / "marker").write_text("private")
    (pair.source / "up").symlink_to("..")
    (pair.source / "link").symlink_to("../marker")
    names, folder = ["../marker", "up/marker", "link", f"{pair.site.folder}/marker"], str(pair.source)
    with open_link(pair.settings) as link:
        pieces = [download.Piece(name, 0, 7) for name in names]
        assert link.call(object, "read", folder=folder, pieces=pieces) == [None] * len(names)
        assert link.call(object, "digest", folder=folder, names=names) == {}


def test_a_commit_counts_only_while_the_operator_has_armed_the_host(pair: Pair) -> None:
    pair.enter(cutover_state.COMMITTED)
    with open_link(pair.settings) as link:
        for _ in ("never armed", "armed long ago"):
            with pytest.raises(HostError, match="unexpected commit"):
                link.watch()
            assert not pair.settings.opened_file.exists()
            pair.settings.armed_file.touch()
            os.utime(pair.settings.armed_file, (0, time.time() - ARMED_S - 1))
        pair.settings.armed_file.touch()
        assert link.watch().state == cutover_state.COMMITTED


def test_no_more_is_written_than_was_listed(pair: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    pair.write("grown", "unlisted", text="x" * 1000)
    with open_link(pair.settings) as link:
        answers: dict[str, object] = {"list_changes": Changes({"grown": (10, 1)}, ())}
        call = link.call
        monkeypatch.setattr(link, "call", lambda *args, **options: answers.get(args[1]) or call(*args, **options))
        pair.copy(link).update()
        assert {path.name: path.stat().st_size for path in pair.target.iterdir()} == {"grown": 10}
        answers = {"list_changes": Changes({"grown": (10, 2)}, ()), "read": [base64.b64encode(bytes(11)).decode()]}
        with pytest.raises(HostError, match="has sent more"):
            pair.copy(link).update()
        answers = {"list_changes": Changes({"grown": (2**60, 2)}, ())}
        with pytest.raises(HostError, match="nearly full"):
            pair.copy(link).update()


def test_empty_files_cannot_use_up_the_inodes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    disk = os.statvfs_result((4096, 4096, 10**6, 10**6, 10**6, 1000, 500, 500, 0, 255))
    monkeypatch.setattr(os, "statvfs", lambda _path: disk)
    download.require_space(tmp_path, [0] * 100)
    with pytest.raises(HostError, match="without inodes"):
        download.require_space(tmp_path, [0] * 499)


def test_large_and_empty_files_arrive_and_replace_links(pair: Pair) -> None:
    pair.write("empty", "folder/empty", text="")
    for name, extra_bytes in (("even", 0), ("odd", 5)):
        (pair.source / name).write_bytes(os.urandom(2 * download.REQUEST_BYTES + extra_bytes))
    (pair.target / "folder").symlink_to("../hooks")
    (pair.target / "odd").symlink_to("../hooks/marker")
    with open_link(pair.settings) as link:
        pair.copy(link).update()
    pair.assert_equal()
    assert list(pair.settings.hooks_folder.iterdir()) == []
    with open_link(pair.settings) as link:
        assert not pair.copy(link).update()


def test_a_link_that_the_application_plants_gets_no_write_by_root(pair: Pair) -> None:
    pair.write("folder/first")
    with open_link(pair.settings) as link:
        copy = pair.copy(link)
        copy.update()
        shutil.rmtree(pair.target / "folder")
        (pair.target / "folder").symlink_to("../hooks")
        pair.write("folder/marker")
        with pytest.raises(PermissionError):
            copy.update()
    assert list(pair.settings.hooks_folder.iterdir()) == []


def test_a_host_that_missed_the_end_changes_nothing(pair: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Path, "is_mount", lambda _path: True)
    folder = replace(pair.settings.folders[0], ended_file=f"{pair.site.folder}/ended")
    with open_link(pair.settings) as link:
        absent_host = FolderCopy(folder, link, lambda _state: None)
        absent_host.update()
        release_folder(folder, keep_files=True)
        (pair.target / "new upload").touch()
        pair.write("late")
        # The old server was absent too, so its record still says "following".
        for copy in (absent_host, FolderCopy(folder, link, lambda _state: None)):
            with pytest.raises(HostError, match="the import has ended"):
                copy.update()
    follow_folder(pair.settings, folder, Reports(pair.site.folder))
    assert [path.name for path in pair.target.iterdir()] == ["new upload"]


def test_the_hooks_follow_the_record(pair: Pair) -> None:
    hook, log = pair.settings.hooks_folder / "edge", pair.site.folder / "modes"
    hook.write_text(f'#!/bin/sh\necho "$1" $(ls {pair.settings.opened_file.parent} | grep -v armed) >> {log}\n')
    hook.chmod(0o755)
    log.touch()
    pair.settings.armed_file.touch()
    job = threading.Thread(target=VisitorsJob(pair.settings, Reports(pair.site.folder)).run, daemon=True)
    job.start()
    for number, state in enumerate(
        (cutover_state.HOLDING, cutover_state.FOLLOWING, cutover_state.FENCED, cutover_state.COMMITTED), 1
    ):
        wait_until("the hook", lambda: len(log.read_text().splitlines()) == number, 10, 0.02)  # noqa: B023
        pair.enter(state)
        if state == cutover_state.HOLDING:
            wait_until("the vote", lambda: pair.site.read_record().votes == ("a",), 10, 0.02)
    job.join(10)
    assert log.read_text().splitlines() == ["forward", "hold", "forward", "hold", "open opened"]
    assert pair.site.read_record() == Record(cutover_state.COMMITTED, pause_limit_s=30)


class SlowDatabase:
    """Imitates an engine. Its first drain takes too long, and its fence is a file."""

    calls: ClassVar[list[str]] = []

    def __init__(self, job: FollowJob, _old: Shell, _new: Shell) -> None:
        self._fence_file = job.settings["fence"]

    def is_leader(self) -> bool:
        return True

    def follow(self) -> FollowState:
        return FollowState(is_copied=True, lag_s=0.0)

    def compare(self) -> tuple[str, ...]:
        return ()

    def prepare_cutover(self) -> Fence:
        return Fence((Command(("touch", self._fence_file)),), (Command(("rm", "-f", self._fence_file)),))

    def drain(self, timeout_s: float) -> None:
        assert Path(self._fence_file).exists()
        time.sleep(0 if self.calls else timeout_s)
        self.calls.append("drain")

    def stop(self, *, keep_data: bool) -> None:
        self.calls.append(f"stop, keep {keep_data}")


def test_all_jobs_and_the_guard_pass_a_deadline_then_commit(pair: Pair) -> None:
    root, folder, jobs = pair.site.folder, pair.settings.folders[0], ["database", "folder uploads"]
    (root / "password").touch()
    (root / "bin/systemctl").symlink_to("/bin/true")
    job = FollowJob("token", "", 0, 0, "", "", {"fence": f"{root}/fence"})
    settings = replace(pair.settings, database=DatabaseSettings(f"{__name__}:SlowDatabase", job))
    uploads = {"folders": [folder.source], "sources": [folder.source], "check": None}
    pair.site.store("setup", {**uploads, "keys_file": f"{root}/authorized_keys"})
    reports, session, open_mode = Reports(root), Session(pair.site), pair.source.stat().st_mode

    def cut_over(pause_limit_s: float) -> Record:
        session.begin(jobs, ["a"], pause_limit_s)
        wait_until("the verification", lambda: not session.watch().missing_jobs, 30, 0.02)
        pair.write(f"written just before a pause of at most {pause_limit_s} s")
        settings.armed_file.touch()
        session.proceed()
        wait_until("the end of the pause", lambda: session.watch().state not in cutover_state.PAUSED_STATES, 30, 0.02)
        return session.watch()

    works = (VisitorsJob(settings, reports).run, DatabaseJob(settings, reports).follow)
    threads = [threading.Thread(target=work, daemon=True) for work in works]
    threads.append(threading.Thread(target=follow_folder, args=(settings, folder, reports), daemon=True))
    with commands.spawn(("python3", "-BI", root / "run", "guard"), 120):
        for thread in threads:
            thread.start()
        assert cut_over(2).failure.startswith("the deadline of 2 s passed")
        assert ((root / "fence").exists(), pair.source.stat().st_mode) == (False, open_mode)
        assert cut_over(30).state == cutover_state.COMMITTED
        for thread in threads:
            thread.join(30)
    pair.assert_equal()
    assert SlowDatabase.calls[-2:] == ["drain", "stop, keep True"]
    assert (session.remove().state, session.list_late_files()) == (cutover_state.COMMITTED, [])
    assert (root / "fence").exists()


def test_a_host_does_not_copy_before_its_shared_folder_is_mounted(pair: Pair) -> None:
    lock_file = pair.site.folder / "import.lock"
    folder = replace(pair.settings.folders[0], lock_file=str(lock_file))
    pair.site.update(lambda record: record.enter(cutover_state.ABORTED))
    follow_folder(pair.settings, folder, Reports(pair.site.folder))
    assert not lock_file.exists()


@pytest.mark.parametrize("character", "09AZaz")
def test_any_secret_completes_the_key(character: str) -> None:
    load_pem_private_key(KEY_TEXT.format(character * KEY_LENGTH).encode(), None)
