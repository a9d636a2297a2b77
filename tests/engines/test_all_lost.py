"""All servers are lost, and there is no PostgreSQL: the state, the database and the files come from the storage."""

import json
import os
import subprocess
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from threading import Event
from typing import Any

import pytest

from holdfast.core.contract.hooks.backups import STATE_FETCH_FOLDER, STATE_FOLDER
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Step, fill_values
from holdfast.core.contract.probes import Reading, State
from holdfast.engines.backup.restic.build import RESTORE_STATUS_FOLDER
from holdfast.engines.backup.restic.readings import read_files
from holdfast.engines.backup.restic.service import cluster_state, progress, receipts, repository, restoring
from holdfast.engines.backup.restic.service import settings as restic_settings
from holdfast.engines.backup.restic.service.backups import back_up
from holdfast.engines.backup.status import STATE_LAG_S
from holdfast.engines.database.mariadb.readings import read_member
from holdfast.engines.database.mariadb.service import facts, run, seed
from holdfast.engines.database.mariadb.service.catalog import NoBackupError, choose_seed_backup
from holdfast.engines.database.mariadb.service.decision import READY
from holdfast.engines.database.mariadb.service.state import MemberState
from holdfast.host import records
from holdfast.host.errors import HostError
from tests.support.backups import full, log
from tests.support.file_backups import WITH_RESTIC, design, read, settings, write
from tests.support.lab.storage import sftp_storage
from tests.support.probing import http_answer

TEXT = """\
name: blog
hosts: {a: 10.5.0.1, b: 10.5.0.2, c: 10.5.0.3}
layers:
  app: {source: app, command: app, files: [uploads]}
  uploads: {kind: files}
  database: {engine: galera}
  backup: {to: [{hosts: [c]}, PLACES]}
"""
SFTP = '{sftp: {server: "box:23", user: me, path: /b, key: k, known_hosts: h}}'
S3 = '{s3: {endpoint: "store:9000", bucket: blog, access_key: me, secret_key: s}}'
BLOG = TEXT.replace("PLACES", f"{SFTP}, {S3}")


# The design


def test_the_state_is_fetched_from_where_one_host_sends_it() -> None:
    made = design(BLOG)
    sent = {host: [each["state"] for each in settings(made, host)["places"] if "state" in each] for host in "abc"}
    assert sent == {
        "a": [],
        "b": [],
        "c": ["sftp://me@box:23//b/blog/sealed", "s3:https://store:9000/blog/blog/sealed"],
    }
    for copy, address in zip(made.state_copies(), sent["c"], strict=True):
        assert address in copy.files[copy.argv[-1]]


def test_no_copy_of_the_state_is_promised_that_nobody_makes() -> None:
    nothing = BLOG.replace(", files: [uploads]}\n  uploads: {kind: files}\n  database: {engine: galera}", "}")
    assert design(nothing).state_copies() == ()


def test_the_store_is_there_before_the_database_asks_it_and_both_before_the_application() -> None:
    at = {name: number for number, names in enumerate(design(BLOG).stages) for name in names}
    assert at["restic"] < at["galera"] < at["app"]


def test_programs_and_design_mean_the_same_files() -> None:
    assert str(cluster_state.STATE) == STATE_FOLDER


@pytest.mark.parametrize(
    ("age_s", "note", "expected", "fact"),
    [
        (9000, {"version": 1000.5}, State.OK, "sent"),
        (5, {"version": 900.0}, State.OK, "not sent yet"),
        (5, {"version": 900.0, "why": "Access Denied"}, State.DEGRADED, "not sent yet"),
        (STATE_LAG_S + 1, {"version": 900.0}, State.DEGRADED, "not sent yet"),
        (STATE_LAG_S + 1, {}, State.DEGRADED, "not sent yet"),
    ],
)
def test_status_notices_a_storage_without_the_state(age_s: int, note: object, expected: State, fact: str) -> None:
    answer = {"now": 1000 + age_s, "note": {}, "checks": {}, "changed": 1000, "sent": {"s3:blog": note}}
    found = read_files(answer, has_files=False, storages=("s3:blog",))
    assert (found.state, found.facts["state"]) == (expected, fact)


# The database


def test_a_cluster_without_data_goes_on_with_the_newest_backup_of_any_place_and_history() -> None:
    kept = (full(100, 5), full(300, 2, "two", "far"), full(200, 9), log(9, 20, 400))
    assert choose_seed_backup(kept, {"dead": "dead does not answer"}) == kept[1]


def test_a_database_is_new_only_if_every_place_says_that_it_has_nothing() -> None:
    assert choose_seed_backup((), {}) is None
    with pytest.raises(NoBackupError, match="cannot determine whether there are backups: far does not answer"):
        choose_seed_backup((), {"far": "far does not answer"})
    with pytest.raises(NoBackupError, match="no matching full backup"):
        choose_seed_backup((log(0, 5, 100),), {})


def test_a_cluster_without_data_waits_for_a_repository_that_may_be_newer(
    alone: facts.GaleraFacts, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(seed, "read_catalog", lambda _: ((full(100, 5),), {"far": "far does not answer"}))
    with pytest.raises(HostError, match=r"far does not answer.*on a: touch /run/galera-seed/skip-unreachable"):
        seed.seed(alone, "")


class WaitsError(Exception):
    """A member has decided to wait."""


@pytest.fixture
def alone(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> facts.GaleraFacts:
    """The only member of a database with backups, whose first pause ends the test's call."""

    def once(_timeout_s: float, _interval_s: float) -> Iterator[float]:
        yield 0.0
        raise WaitsError

    for name in ("DATA", "FORCED_BOOTSTRAP_FILE", "START_EMPTY_FILE", "SEED_WANTED", "SEED_PROGRESS_FILE"):
        monkeypatch.setattr(run, name, type(getattr(run, name))(tmp_path / name))
    monkeypatch.setattr(run, "polls", once)
    monkeypatch.setattr(run, "fetch_states", lambda *_: {})
    told = dict.fromkeys(facts.GaleraFacts.__dataclass_fields__, "")
    known: dict[str, Any] = told | {
        "host": "a",
        "members": {"a": ""},
        "store_program": "x",
        "starting_file": tmp_path / "starting",
    }
    return facts.GaleraFacts(**known)


def waiting(member: facts.GaleraFacts) -> Reading:
    with pytest.raises(WaitsError):
        run.wait_for_turn(member, MemberState(READY))
    return read_member(http_answer(Path(member.starting_file).read_text()))


def test_a_member_without_data_starts_no_cluster_until_it_is_known_to_be_new(
    alone: facts.GaleraFacts, tmp_path: Path
) -> None:
    assert waiting(alone).state is State.STARTING
    (tmp_path / "SEED_PROGRESS_FILE").write_text('{"restores": "the backup of noon"}')
    assert waiting(alone).is_full_copy
    (tmp_path / "SEED_PROGRESS_FILE").write_text('{"failed": "far does not answer"}')
    assert (waiting(alone).state, "far does not answer" in waiting(alone).reason) == (State.DOWN, True)
    (tmp_path / "SEED_WANTED").rename(tmp_path / "START_EMPTY_FILE")
    assert run.wait_for_turn(alone, MemberState(READY)) == ["--wsrep-new-cluster"]


def test_a_member_with_data_or_without_backups_asks_nobody(alone: facts.GaleraFacts, tmp_path: Path) -> None:
    (tmp_path / "SEED_WANTED").touch()
    assert run.wait_for_turn(alone, MemberState(READY, cluster="one", position=7)) == ["--wsrep-new-cluster"]
    assert not (tmp_path / "SEED_WANTED").exists()
    assert run.wait_for_turn(replace(alone, store_program=""), MemberState(READY)) == ["--wsrep-new-cluster"]


# With the real engine, and a real storage


@pytest.fixture
def silent() -> Event:
    return Event()


@pytest.fixture
def server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, silent: Event) -> Iterator[str]:
    """This computer as the host that looks after a storage, and has two folders; yields the cluster file."""
    with sftp_storage("127.0.0.1", tmp_path / "storage", tmp_path, silent) as place:
        text = TEXT.replace("{hosts: [c]}, PLACES", place)
        told = json.dumps(settings(design(text), "c")).replace("/etc/restic/1.", f"{tmp_path}/storage.")
        own = {"folders": [f"{tmp_path}/uploads", f"{tmp_path}/invoices"], "user": "app-of-a-test"}
        known = json.loads(fill_values(told, {}).replace("storage.known_hosts", "storage.hosts"))
        (tmp_path / "SETTINGS").write_text(json.dumps(known | {"applications": {"app": own}}))
        (tmp_path / "storage.key").chmod(0o600)
        (tmp_path / "KEY").write_text("the key of the backups")
        write(tmp_path / "KEYS", app="a signing key")
        paths = {
            restic_settings: "SETTINGS",
            progress: "LOCK RESTORE_STATUS_FOLDER",
            repository: "KEY CACHE",
            receipts: "KEYS",
            cluster_state: "STATE UPLOADS_FILE",
        }
        for module, name in ((module, name) for module, every in paths.items() for name in every.split()):
            monkeypatch.setattr(module, name, tmp_path / name)
        monkeypatch.setattr(restoring, "UNREACHABLE_TIMEOUT_S", 0)
        monkeypatch.setattr(restoring, "start_upkeep", lambda: None)
        repository.restic(restic_settings.read_settings().file_repositories[0], "init")
        yield text


def fetched(text: str, folder: Path) -> dict[str, str]:
    """Do what `join` has an empty server do."""
    (copy,) = design(text).state_copies()
    here = folder / "fetched"
    write(here)
    (here / "state").mkdir()
    values = {"backup/1/key": "storage.key", "backup/1/known_hosts": "storage.hosts"}
    for path, content in copy.files.items():
        filled = fill_values(content, {name: (folder / file).read_text() for name, file in values.items()})
        (here / Path(path).name).write_text(
            filled.replace(STATE_FETCH_FOLDER, str(here)).replace(STATE_FOLDER, f"{folder}/STATE")
        )
        (here / Path(path).name).chmod(0o600)
    subprocess.run(["sh", str(here / "fetch")], check=True, capture_output=True)
    return read(here / "state")


@WITH_RESTIC
def test_the_newest_state_comes_back_without_the_key_of_the_backups(
    server: str, tmp_path: Path, silent: Event
) -> None:
    def change(**contents: str) -> cluster_state.Upload:
        write(tmp_path / "STATE", **contents)
        (tmp_path / "STATE/link").symlink_to(tmp_path / "KEY")
        cluster_state.upload_state()
        (found,) = records.read(dict[str, cluster_state.Upload], tmp_path / "UPLOADS_FILE").values()
        return found

    assert fetched(server, tmp_path) == {}
    change(current="first", old="a release")
    assert not change(current="second", new="another").error
    assert len(list((tmp_path / "storage/backups/blog/sealed/snapshots").iterdir())) == 1
    (tmp_path / "KEY").write_text("that of a cluster which was set up without join")
    assert change(current="knows nothing of these backups").is_foreign
    assert fetched(server, tmp_path) == {"current": "second", "new": "another"}
    silent.set()
    with pytest.raises(subprocess.CalledProcessError):
        fetched(server, tmp_path)


@WITH_RESTIC
@pytest.mark.usefixtures("server")
def test_each_empty_folder_gets_its_files_and_none_counts_as_new_while_a_place_is_silent(
    tmp_path: Path, silent: Event
) -> None:
    uploads, invoices = tmp_path / "uploads", tmp_path / "invoices"
    write(uploads, picture="old")
    write(invoices, first="1", second="2")
    assert (
        back_up("app", restic_settings.read_settings().file_repositories, lock_wait=repository.SHORT_LOCK_WAIT) == {}
    )
    write(uploads, picture="of the other hosts")
    write(invoices)
    silent.set()
    with pytest.raises(HostError, match="cannot determine whether app has files"):
        restoring.restore_initial_files("app")
    assert not progress.has_complete_files("app")
    silent.clear()
    # As after a restore that was cut off.
    progress.set_restore_status("app", str(invoices))
    write(invoices, first="")
    assert is_due(tmp_path)
    restoring.restore_initial_files("app")
    assert (read(uploads), read(invoices)) == ({"picture": "of the other hosts"}, {"first": "1", "second": "2"})
    assert not is_due(tmp_path)


def is_due(folder: Path) -> bool:
    """Tell whether `apply` would bring the files back."""
    (step,) = (part for part in design(BLOG).parts[Member("restic", "a")] if isinstance(part, Step))
    argv = [word.replace(RESTORE_STATUS_FOLDER, f"{folder}/RESTORE_STATUS_FOLDER") for word in step.unless]
    return subprocess.run(argv, check=False).returncode != os.EX_OK
