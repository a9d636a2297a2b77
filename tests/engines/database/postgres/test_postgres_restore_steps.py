"""A point-in-time recovery of PostgreSQL on its servers: what each step decides, and what is left when it fails."""

import json
import sys
from collections.abc import Mapping
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from holdfast.engines.database.postgres.readings import read_postgres
from holdfast.engines.database.postgres.service import (
    former_data,
    maintenance,
    partial_restore,
    restore,
    sessions,
    start,
)
from holdfast.engines.database.postgres.service.facts import MemberFacts
from holdfast.engines.database.postgres.service.recovery import Recovery, recovery_limits
from holdfast.engines.database.postgres.service.recovery_target import plan_restore
from holdfast.engines.database.postgres.service.replay import ARCHIVE_END, ENDED_TOO_EARLY, increase_prepared_limit
from holdfast.engines.database.postgres.service.restore_note import RestoreRecord
from holdfast.host import commands, files, records
from holdfast.host.counters import Counter, Mark
from holdfast.host.dcs import DcsError
from holdfast.host.errors import HostError, TimedOutError
from tests.support.databases import Keys, facts

NOTE = RestoreRecord("latest", ("latest",), host="b", former_leader="a", former_timeline=4)
CONFIG = {"synchronous_mode": "quorum", "synchronous_mode_strict": False}


@pytest.fixture(autouse=True)
def as_ourselves(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sessions, "AS_POSTGRES", ())
    for name in ("LEASE", "LEADER", "ROLLBACK", "REPLICA", "STOP"):
        monkeypatch.setattr(restore, f"{name}_TIMEOUT_S", 0.0)


def command(path: Path, text: str) -> str:
    path.parent.mkdir(exist_ok=True)
    path.write_text(text if text.startswith("#!") else f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)
    return str(path)


def test_a_note_keeps_the_keys_that_earlier_versions_wrote() -> None:
    found = {"wanted": "latest", "leads": "", "timeline": 0, "what": "", "at": "", "since": "x", "to": ["latest"]}
    for data in (found, found | {"host": "b", "former": "", "before": 0, "until": "y", "given_up": True}):
        assert records.load(RestoreRecord, data).as_data() == data


# The steps


class Cluster(Keys):
    """A dcs in which the member that the note names takes the lead at once."""

    def change(self, put: Mapping[str, str], delete: Any = ()) -> None:
        super().change(put, delete)
        if (note := self.pending_restore()) and note.next_leader:
            super().change({"leader": note.next_leader})


class Patroni:
    """Records changes of the configuration, or refuses them."""

    def __init__(self, *, refuses: bool = False) -> None:
        self.refuses = refuses
        self.patches: list[object] = []

    def request(self, _path: str, _method: str, body: object) -> None:
        if self.refuses:
            raise ConnectionRefusedError
        self.patches.append(body)

    def try_get(self, _path: str) -> dict[str, Any]:
        return {}


@pytest.fixture
def own(tmp_path: Path) -> MemberFacts:
    """Member b, whose server does not run."""
    (tmp_path / "data/base").mkdir(parents=True)
    data, strict, held = (str(tmp_path / name) for name in ("data", "strict", "held"))
    return facts(name="b", data=data, strict_marker=strict, hold_file=held)


def fail(*_: object) -> None:
    raise HostError("no room")


def test_a_restore_ends_with_a_new_leader_and_the_old_configuration(
    own: MemberFacts, monkeypatch: pytest.MonkeyPatch
) -> None:
    dcs, patroni = Cluster({"config": json.dumps(CONFIG), "sync": "old", "initialize": "7"}), Patroni()
    deeds: list[str] = []
    monkeypatch.setattr(restore, "recover", lambda *_: deeds.append("recover") or {})
    monkeypatch.setattr(restore, "set_passwords", lambda *_: deeds.append("passwords"))
    monkeypatch.setattr(restore, "PatroniApi", lambda *_: patroni)
    restore.restore(own, dcs, NOTE)
    assert set(dcs.all()) == {"config", "initialize", "restores", "leader", "marks"}
    assert json.loads(dcs.all()["config"])["synchronous_mode_strict"], "commits waited for a replica"
    assert (patroni.patches, Path(own.strict_marker).exists()) == ([{"synchronous_mode_strict": False}], False)
    restore.hold(own, dcs, NOTE)
    restore.restore(own, dcs, NOTE)
    assert deeds == ["recover", "passwords", "passwords"], "run again, it loses nothing that was written since"


def test_nothing_is_restored_while_a_leader_renews_its_lease(
    own: MemberFacts, monkeypatch: pytest.MonkeyPatch
) -> None:
    dcs = Keys({"leader": "c"})
    monkeypatch.setattr(restore, "recover", fail)
    with pytest.raises(HostError, match="c could not be stopped"):
        restore.restore(own, dcs, NOTE)
    assert (dcs.keys, Path(own.data).exists()) == ({"leader": "c"}, True)


def test_a_failed_recovery_gives_the_lead_back_and_removes_its_data(
    own: MemberFacts, monkeypatch: pytest.MonkeyPatch
) -> None:
    dcs = Cluster({"config": "{}"})
    monkeypatch.setattr(restore, "recover", fail)
    with pytest.raises(HostError, match="no room; the cluster is as it was before, led by a"):
        restore.restore(own, dcs, NOTE)
    assert (dcs.keys, Path(own.data).exists()) == ({"config": "{}", "leader": "a"}, False)


ALONE = replace(NOTE, former_leader="b", planned_at="2026-12-18T14:03:00+00:00")


def test_a_restore_of_a_database_that_was_down_can_be_undone(
    own: MemberFacts, monkeypatch: pytest.MonkeyPatch
) -> None:
    dcs, note = Cluster({"config": "{}"}), replace(ALONE, former_leader="", former_timeline=0)
    segment = Path(own.data, "pg_wal/000000050000000000000009")
    monkeypatch.setattr(restore, "recover", lambda *_: files.replace(segment, "") or {})
    for name in ("set_passwords", "wait_for_replica"):
        monkeypatch.setattr(restore, name, lambda *_: None)
    restore.restore(own, dcs, note)
    assert plan_restore(own, "undo", dcs.past_restores()).timeline == 4
    assert restore.is_accepted(dcs, note)
    assert not restore.is_accepted(dcs, replace(note, planned_at="2027-01-01T00:00:00+00:00"))


def test_the_only_member_waits_for_no_replica(own: MemberFacts, monkeypatch: pytest.MonkeyPatch) -> None:
    dcs = Cluster({"config": json.dumps(CONFIG)})
    monkeypatch.setattr(restore, "recover", lambda *_: files.replace(Path(own.data, "PG_VERSION"), "") or {})
    monkeypatch.setattr(restore, "set_passwords", lambda *_: None)
    monkeypatch.setattr(restore, "wait_for_replica", fail)
    restore.restore(own, dcs, replace(ALONE, is_only_member=True))
    assert (json.loads(dcs.read_keys("config")["config"]), dcs.pending_restore()) == (CONFIG, None)


def overwrite(own: MemberFacts, *_: object) -> None:
    Path(own.data, "half").mkdir(parents=True)
    raise HostError("zst error")


@pytest.mark.parametrize(
    ("former", "outcome"), [("b", "the cluster is as it was before"), ("", "the members start again")]
)
def test_a_failed_recovery_leaves_the_only_server_its_data(
    own: MemberFacts, monkeypatch: pytest.MonkeyPatch, former: str, outcome: str
) -> None:
    monkeypatch.setattr(restore, "recover", overwrite)
    dcs = Cluster({"config": "{}"})
    with pytest.raises(HostError, match=f"zst error; {outcome}"):
        restore.restore(own, dcs, replace(ALONE, former_leader=former))
    assert start.may_start(own, dcs)
    assert [each.name for each in Path(own.data).iterdir()] == ["base"]


@pytest.mark.parametrize("step", ["read_current_limits", "recover", "prepare_acceptance"])
@pytest.mark.parametrize("error", [DcsError, ValueError])
def test_any_failure_before_the_acceptance_rolls_back(
    own: MemberFacts, monkeypatch: pytest.MonkeyPatch, step: str, error: type[Exception]
) -> None:
    monkeypatch.setattr(restore, "recover", lambda *_: None)
    monkeypatch.setattr(restore, step, Mock(side_effect=error("why")))
    with pytest.raises(HostError, match="why; the cluster is as it was before"):
        restore.restore(own, Cluster({"config": "{}"}), ALONE)
    assert Path(own.data, "base").exists()


def test_a_rollback_without_the_dcs_says_what_to_do(own: MemberFacts) -> None:
    assert "restore --undo" in restore.try_roll_back(own, Keys(None), ALONE)


@pytest.mark.parametrize(("past", "left"), [([], "base"), ([NOTE], "base"), ([ALONE], "restored")])
def test_after_a_crash_the_restored_data_counts_only_if_it_was_accepted(
    own: MemberFacts, past: list[RestoreRecord], left: str
) -> None:
    data = Path(own.data)
    former_data.set_aside(data, ALONE)
    (data / "restored").mkdir(parents=True)
    former_data.settle_former_data(data, Keys({"restores": json.dumps([each.as_data() for each in past])}))
    assert ([each.name for each in data.iterdir()], former_data.list_former_data(data)) == ([left], [])


def test_without_room_the_only_data_is_overwritten_only_on_request(
    own: MemberFacts, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(former_data, "require_free_space", fail)
    monkeypatch.setattr(restore, "recover", overwrite)
    with pytest.raises(HostError, match=r"no room.*--without-undo.*as it was before"):
        restore.restore(own, Cluster({"config": "{}"}), ALONE)
    assert not Path(own.data, "half").exists()
    with pytest.raises(HostError, match="zst error; no member can lead with the former data"):
        restore.restore(own, Cluster({"config": "{}"}), replace(ALONE, without_undo=True))


def test_a_leader_whose_last_wal_is_not_archived_leads_again(
    own: MemberFacts, monkeypatch: pytest.MonkeyPatch
) -> None:
    def stop_and_hold(*_: str) -> commands.Result:
        Path(own.hold_file).touch()
        return commands.Result("systemctl", 0)

    monkeypatch.setattr(commands, "systemctl", stop_and_hold)
    monkeypatch.setattr(restore, "prepare_recovery", fail)
    with pytest.raises(HostError, match="add --without-undo; the cluster is as it was before"):
        restore.hold(own, Cluster({}), ALONE)
    restore.hold(own, Cluster({}), replace(ALONE, without_undo=True))
    assert own.archived_marker.read_text() == "no room"


def test_all_others_stay_held_until_the_former_leader_is_back(own: MemberFacts) -> None:
    dcs = Keys({})
    assert "does not lead yet" in restore.roll_back(own, dcs, NOTE)
    assert dcs.pending_restore() == replace(NOTE, next_leader="a")


def test_a_rollback_on_another_member_removes_no_data(own: MemberFacts) -> None:
    restore.undo(replace(own, name="a"), Cluster({"restore": NOTE.as_text()}), NOTE)
    assert Path(own.data).exists()


def test_a_member_that_does_not_stop_is_not_called_archived(
    own: MemberFacts, monkeypatch: pytest.MonkeyPatch
) -> None:
    dcs = Keys({})
    monkeypatch.setattr(commands, "systemctl", lambda *_: commands.Result("systemctl", 0))
    with pytest.raises(TimedOutError, match="this member to stop"):
        restore.hold(own, dcs, NOTE)
    assert (dcs.pending_restore(), own.archived_marker.exists()) == (NOTE, False)


@pytest.mark.parametrize(("waiting", "fact"), [(False, "all WAL"), (True, "not all WAL")])
def test_a_held_leader_claims_all_wal_only_if_none_waits_for_the_archive(
    own: MemberFacts, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, waiting: bool, fact: str
) -> None:
    for name in ("global/pg_control", f"pg_wal/archive_status/0007.{'ready' if waiting else 'done'}"):
        Path(own.data, name).parent.mkdir(parents=True)
        Path(own.data, name).touch()
    command(tmp_path / "bin/pg_controldata", "echo 'Database cluster state: shut down'")
    dcs = Keys({})
    monkeypatch.setattr(commands, "systemctl", lambda *_: commands.Result("systemctl", start.may_start(own, dcs)))
    monkeypatch.setattr(restore, "stop_server", lambda _: None)
    monkeypatch.setattr(
        restore, "prepare_recovery", lambda _: Recovery(f"{tmp_path}/bin", Path(own.data), tmp_path, "")
    )
    monkeypatch.setattr(Recovery, "_server", lambda _: nullcontext(True))
    restore.hold(own, dcs, NOTE)
    assert not start.may_start(own, dcs)
    found = read_postgres(json.loads(Path(own.hold_file).read_text()))
    assert (found.facts["archived"], "no repository has accepted 0007" in found.reason) == (fact, waiting)


@pytest.mark.parametrize(("leader", "generation"), [("b", "16400"), ("", "")], ids=["the leader", "no leader"])
def test_marks_are_exact_only_from_the_leader_and_for_one_restore(
    own: MemberFacts, monkeypatch: pytest.MonkeyPatch, leader: str, generation: str
) -> None:
    dcs, record = Keys({}), replace(NOTE, former_leader=leader)
    recovery = Mock()
    recovery.read_counters.side_effect = HostError("killed"), [Counter("app.orders", 81, 1, 1000, "16400")]
    monkeypatch.setattr(restore, "prepare_recovery", lambda _: recovery)
    restore.save_marks(own, dcs, record)
    assert restore.read_marks(dcs, record) == {"app.orders": Mark(81, generation)}
    recovery.read_counters, later_record = fail, replace(record, planned_at="later")
    restore.save_marks(own, dcs, later_record)
    assert restore.read_marks(dcs, later_record) == {"app.orders": Mark(81)}


def test_the_marker_of_strict_mode_stays_until_patroni_has_taken_the_change(own: MemberFacts) -> None:
    Path(own.strict_marker).write_text('{"synchronous_mode_strict": false}')
    with pytest.raises(ConnectionRefusedError):
        maintenance.leave_strict_mode(own, Patroni(refuses=True))  # type: ignore[arg-type]
    assert Path(own.strict_marker).exists()


# The recovery

# Logs what the file "script" says, and gives up if that is fatal; a second replay has another target.
POSTGRES = f"""#!{sys.executable}
import pathlib, signal, sys
data = pathlib.Path(sys.argv[2])
if "-C" in sys.argv:
    print("true")
    sys.exit()
said = "" if "-crecovery_target_time=" in sys.argv else (data / "script").read_text()
print(said, flush=True)
if "FATAL" not in said:
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGINT])
    (data / "ready").touch()
    signal.sigwait([signal.SIGINT])
    (data / "ready").unlink()
"""
RESTORED = 'LOG:  restored log file "000000010000000000000005" from archive'


def recovery(folder: Path, log: str, archive: str = "true") -> Recovery:
    (folder / "pg_wal").mkdir()
    (folder / "pg_wal/000000020000000000000005").touch()
    (folder / "script").write_text(log)
    command(folder / "bin/postgres", POSTGRES)
    command(folder / "bin/pg_isready", f"test -e {folder}/ready")
    command(folder / "bin/psql", "grep -q last_value || echo app")
    return Recovery(str(folder / "bin"), folder, folder, command(folder / "archive", archive))


def test_a_recovery_says_where_it_stopped_and_shuts_down_cleanly(tmp_path: Path) -> None:
    log = f"{RESTORED}\nLOG:  recovery stopping before commit of transaction 7"
    assert recovery(tmp_path, log).run("latest") == "recovery stopping before commit of transaction 7"
    assert not (tmp_path / "ready").exists()


def test_a_recovery_gets_todays_limits_but_keeps_room_for_prepared_transactions() -> None:
    found = recovery_limits({"max_connections": 150, "max_prepared_transactions": 0, "archive_command": "false"})
    assert (found["max_connections"], found["max_wal_senders"]) == ("150", "10")
    assert found.keys().isdisjoint({"max_prepared_transactions", "archive_command"})


@pytest.mark.parametrize(("had", "gets"), [(0, "1"), (10, "20")])
def test_a_replay_without_room_for_a_prepared_transaction_gets_more(had: int, gets: str) -> None:
    log = f'HINT:  Increase "max_prepared_transactions" (currently {had}).'
    assert (increase_prepared_limit(log), increase_prepared_limit(RESTORED)) == (
        {"max_prepared_transactions": gets},
        {},
    )


def test_a_target_after_the_last_write_replays_all_wal(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    log = f"starting point-in-time recovery to 2026-12-18\n{RESTORED}\nredo done at 0/5\nFATAL:  {ENDED_TOO_EARLY}"
    recovery(tmp_path, log).run("time", "2026-12-18")
    assert "all WAL was replayed" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("log", "archive", "words"),
    [
        ("", "echo no such backup >&2; exit 1", "cannot be restored: no such backup"),
        ("FATAL:  invalid checkpoint record", "true", "cannot be replayed: invalid checkpoint record"),
        (RESTORED, f"""echo '{{"segment": "{"F" * 24}"}}' > $2/{ARCHIVE_END}""", "has the WAL after segment"),
        ('ERROR: timeout\nFATAL:  could not restore file "5" from archive', "true", r"deliver 5 \(timeout\)"),
    ],
)
def test_a_recovery_that_may_be_incomplete_fails(log: str, archive: str, words: str, tmp_path: Path) -> None:
    with pytest.raises(HostError, match=words):
        recovery(tmp_path, log, archive).run("latest")


def test_a_recovery_fails_rather_than_reuse_a_timeline_of_the_other_site(tmp_path: Path) -> None:
    archive = f"""echo '{{"segment": "000000030000000000000009"}}' > $2/{ARCHIVE_END}"""
    with pytest.raises(HostError, match="would reuse timeline 2"):
        recovery(tmp_path, "LOG:  recovery stopping before commit", archive).run("time", "2026-12-18", record=NOTE)


def test_the_data_that_were_set_aside_tell_which_timelines_are_used(tmp_path: Path) -> None:
    files.replace(former_data.former_data_path(tmp_path / "data", NOTE) / "pg_wal/0000000A.history", "")
    assert restore.read_timeline_on_disk(tmp_path / "data") == 10


# A partial restore


def test_a_table_is_committed_only_if_all_of_its_dump_has_arrived(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    got = tmp_path / "got"
    got.touch()
    command(tmp_path / "psql", f"exec cat > {got}")
    (tmp_path / "postmaster.pid").write_text("1\n2\n3\n5432\n/run\n")
    monkeypatch.setattr(partial_restore, "find_bin_dir", lambda _: str(tmp_path))
    partial_restore.load(tmp_path, "app", "app", [("echo", "one"), ("echo", "two")])
    assert got.read_text() == "BEGIN;\none\ntwo\nCOMMIT;\n"
    got.write_text("")
    with pytest.raises(HostError, match="nothing was restored: lost"):
        partial_restore.load(tmp_path, "app", "app", [("sh", "-c", "echo half; echo lost >&2; exit 1")])
    assert "COMMIT" not in got.read_text()


def test_a_database_is_dumped_in_its_own_encoding(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "postmaster.pid").write_text("1\n2\n3\n5432\n/run\n")
    (tmp_path / "PG_VERSION").write_text("17")
    monkeypatch.setattr(sessions, "sql", lambda *_: "SQL_ASCII")
    assert "--encoding=SQL_ASCII" in partial_restore.build_dump_command(tmp_path, "old")
