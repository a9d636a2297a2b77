"""What a power cut leaves of a state transfer, a restored copy, a patch or a new user is noticed, and mended."""

import json
import os
import pwd
import subprocess
import sys
from pathlib import Path

import pytest

from holdfast.core.contract.templates import render
from holdfast.core.service.users import lacks_group
from holdfast.engines.database.mariadb import recovery
from holdfast.engines.database.mariadb.names import STANDARD, import_database_name, replaced_database_name
from holdfast.engines.database.mariadb.readings import read_member
from holdfast.engines.database.mariadb.service import binlog_files, partial_restore, run
from holdfast.engines.database.mariadb.service import restored_copy as galera_copy
from holdfast.engines.database.mariadb.service.restore import PUT_IN_PLACE_SCRIPT, ROLL_BACK_SCRIPT
from holdfast.engines.database.postgres.service import restored_copy, start, wal
from holdfast.features.patch.engine.service import state
from holdfast.host import files
from holdfast.host.errors import HostError
from tests.support import databases
from tests.support.galera import context_on
from tests.support.probing import http_answer


def lay(folder: Path, *names: str) -> None:
    for name in names:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).touch()


def names_in(folder: Path) -> set[str]:
    return {path.name for path in folder.iterdir()}


@pytest.fixture(autouse=True)
def _no_flush(monkeypatch: pytest.MonkeyPatch) -> None:
    """It would wait for all that this computer has written."""
    monkeypatch.setattr(files, "flush", lambda *_: None)


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (("ibdata1", "shop/orders.ibd", "wsrep_sst.pid"), {"ibdata1", "shop"}),
        (("ibdata1", "shop/orders.ibd", ".sst/undo001", ".copies/open/x"), {"installed", ".copies"}),
        (("shop/orders.ibd",), {"installed", "shop"}),
    ],
)
def test_only_data_of_an_unfinished_transfer_are_removed(
    tmp_path: Path, before: tuple[str, ...], after: set[str]
) -> None:
    lay(tmp_path, *before)
    # Meanwhile the data count as unfinished.
    run.initialize_if_incomplete(tmp_path, ("sh", "-c", 'cd "$0" && test -d .sst && touch installed', str(tmp_path)))
    assert names_in(tmp_path) == after


def test_a_server_starts_without_the_connection_to_the_other_site(tmp_path: Path) -> None:
    """A power cut leaves its files empty: "Initialized Master_info from 'master-other_site.info' failed"."""
    connection = ("master-other_site.info", "relay-log-other_site.info", "relay-other_site.000001")
    lay(tmp_path, "ibdata1", "binlog.000001", "multi-master.info", *connection)
    run.reset_replication(tmp_path)
    assert names_in(tmp_path) == {"ibdata1", "binlog.000001"}


def test_a_replication_that_is_not_ours_stays(tmp_path: Path) -> None:
    lay(tmp_path, "multi-master.info", "master-old_server.info")
    run.reset_replication(tmp_path)
    assert names_in(tmp_path) == {"multi-master.info", "master-old_server.info"}


def test_restored_data_are_not_taken_for_an_unfinished_transfer(tmp_path: Path) -> None:
    lay(tmp_path, "half", ".sst/other-half", ".copies/restored/new")
    for script, left in ((PUT_IN_PLACE_SCRIPT, {"new"}), (ROLL_BACK_SCRIPT, {"half", ".sst"})):
        subprocess.run(["sh", "-c", script.replace("sync -f", ":")], cwd=tmp_path / ".copies", check=True)
        assert names_in(tmp_path) - {".copies"} == left


@pytest.mark.parametrize(("verb", "first"), [("--move-back", ["-f /var/lib/mysql"]), ("--backup", [])])
def test_a_transfer_is_flushed_before_it_is_put_in_place(verb: str, first: list[str]) -> None:
    assert f"{STANDARD.sst_wrappers}/environment" == run.SST_ENVIRONMENT
    script = render("holdfast.engines.database.mariadb", "mariadb-backup.sh.j2", clear=["true"], names=STANDARD)
    told = script.replace("rm -f", "true").replace("sync -f", "echo -f").replace("/usr/bin/mariadb-backup", "echo")
    said = subprocess.check_output(["sh", "-c", told, "sh", "--defaults-file=x", verb], text=True)
    assert said.splitlines() == [*first, f"--defaults-file=x {verb}"]


def test_the_number_of_a_dead_copy_is_not_taken_for_its_server(tmp_path: Path) -> None:
    argv = [sys.executable, "-c", "print(flush=True); input()", f"--datadir={tmp_path}"]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout
        process.stdout.readline()
        assert galera_copy.is_server_of(str(process.pid), tmp_path)
        process.communicate(b"\n")
    assert not any(galera_copy.is_server_of(str(pid), tmp_path) for pid in (process.pid, os.getpid(), "", "\0\0"))


def test_a_dead_copy_of_postgres_counts_as_stopped(tmp_path: Path) -> None:
    (tmp_path / "postmaster.pid").write_text(f"{os.getpid()}\n")
    restored_copy.stop(tmp_path)
    assert not names_in(tmp_path)


def test_a_replica_whose_rewind_was_cut_off_is_copied_anew(tmp_path: Path) -> None:
    (tmp_path / "backup_label").touch()
    assert not wal.has_checkpoint(databases.facts(data=str(tmp_path)), wal.ControlData("7", 1, 40, was_primary=False))


def test_half_a_table_that_was_dropped_is_not_the_last_drop() -> None:
    assert binlog_files.is_user_data_drop("DROP TABLE precious in shop")
    assert not binlog_files.is_user_data_drop(f"DROP TABLE shop.{binlog_files.LOADING_TABLE}")
    assert not binlog_files.is_user_data_drop(f"DROP TABLE shop.{partial_restore.INCOMPLETE_MARKER}")
    assert not binlog_files.is_user_data_drop("")
    assert not binlog_files.is_user_data_drop(f"DROP DATABASE {replaced_database_name('shop')}")
    assert not binlog_files.is_user_data_drop(f"DROP TABLE orders in {import_database_name('shop')}")


def test_a_patch_knows_of_a_cut_until_it_is_mended(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(state, "STATE_FOLDER", tmp_path)
    seen = []

    def attempt(*, fails: bool) -> None:
        with state.flush_afterwards("installing") as cut:
            seen.append((cut, bool(state.load_state(dict[str, str], "installing"))))
            if fails:
                raise HostError

    for record in ({}, {"boot": "an earlier one"}):
        state.save_state("installing", record)
        with pytest.raises(HostError):
            attempt(fails=True)
        attempt(fails=False)
        assert not state.load_state(dict[str, str], "installing")
    assert seen == [(False, True), (False, True), (True, True), (True, True)]


def test_a_user_without_its_group_is_noticed() -> None:
    assert not lacks_group(pwd.getpwuid(0))
    assert lacks_group(pwd.struct_passwd(("half-made", "x", 64123, 64123, "", "/", "")))


@pytest.mark.parametrize(("handed_over", "late"), [("", ["a"]), ("3.0", ["a"]), ("7.0", []), (None, [])])
def test_a_writer_that_a_cut_has_stopped_still_hands_its_log_over(handed_over: str | None, late: list[str]) -> None:
    contexts = [context_on(name) for name in "ab"]
    a, b = (context.member for context in contexts)
    note = {"since": "7.0", "former": "a", "phase": recovery.RESTORING}
    writer = {"phase": "ready", "position": 9, "why": "waits for b", "handed_over": handed_over}
    readings = {
        a: read_member({"error": "refused"} if handed_over is None else http_answer(json.dumps(writer))),
        b: read_member(http_answer(json.dumps({"phase": recovery.RESTORING, "why": "", "restore": note}))),
    }
    assert [each.host for each in recovery._hold_task(contexts[0], contexts[1], note).pending(readings)] == late


@pytest.mark.parametrize(
    ("there", "starts"),
    [((), True), (("main.rewinding",), False), (("main.rewinding", "main/postmaster.opts"), True)],
)
def test_half_rewound_data_do_not_start(tmp_path: Path, there: tuple[str, ...], starts: bool) -> None:
    lay(tmp_path, "main/global/pg_control", *there)
    start.disable_interrupted_rewind(tmp_path / "main")
    assert ((tmp_path / "main/global/pg_control").exists(), names_in(tmp_path)) == (starts, {"main"})


@pytest.mark.parametrize(
    ("version", "more", "anew"),
    [("", (), True), ("11.8", (), False), ("", ("grastate.dat",), False), ("", ("shop/orders.ibd",), False)],
)
def test_half_an_installation_is_made_anew(tmp_path: Path, version: str, more: tuple[str, ...], anew: bool) -> None:
    lay(tmp_path, "ibdata1", "mysql/user.frm", *more)
    (tmp_path / "mariadb_upgrade_info").write_text(version)
    run.initialize_if_incomplete(tmp_path, ("touch", str(tmp_path / "installed")))
    assert (names_in(tmp_path) == {"installed"}) == anew
