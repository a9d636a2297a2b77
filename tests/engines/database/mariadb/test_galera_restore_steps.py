"""The steps of MariaDB's restore on one member: its journal, its data, and what is left when a step fails."""

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from holdfast.engines.database.mariadb.service import facts, recovery_target, restore, restore_journal, run, status
from holdfast.engines.database.mariadb.service.archive_progress import RepositoryState
from holdfast.engines.database.mariadb.service.catalog import CatalogEntry
from holdfast.engines.database.mariadb.service.decision import BUSY, RESTORING, RUNS
from holdfast.engines.database.mariadb.service.layer_names import TOOL
from holdfast.engines.database.mariadb.service.restore_journal import read_ended_histories, read_last_restore
from holdfast.engines.database.mariadb.service.state import (
    DONE,
    PREPARED,
    RESTORED,
    MemberState,
    RecoveryTarget,
    Restore,
)
from holdfast.host import commands, files
from holdfast.host.counters import Counter, Mark, Marks
from holdfast.host.errors import HostError
from tests.support.galera import Scripted, member_a, server

JOB = Restore("latest", "7.0", old_history="one", target=RecoveryTarget("one"), host="a", last_host="b")


@dataclass
class Host:
    """Member a. ``calls``: each of systemctl, with the journal's phase then. ``refuses``: the verb that fails."""

    facts: facts.GaleraFacts
    data: Path
    others: dict[str, MemberState] = field(default_factory=dict)
    role: str = "writer"
    refuses: str = ""
    calls: list[str] = field(default_factory=list)
    advanced_past: list[Marks] = field(default_factory=list)

    def systemctl(self, verb: str, *_: str, **__: float) -> commands.Result:
        self.calls.append(f"{verb} while {read_last_restore().phase or 'none'}")
        return commands.Result("systemctl", int(verb == self.refuses))

    def as_server(self, *argv: str) -> str:
        if argv[0] == TOOL:
            return ""
        return commands.output([each.replace("sync -f", ":") for each in argv], 10.0)

    def ended(self) -> set[str]:
        return set(read_ended_histories(self.facts))

    def has(self) -> list[str]:
        return [each.name for each in self.data.glob("[!.]*")]


@pytest.fixture
def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Host:
    """A member with the data "old", which has prepared the data "new"."""
    found = Host(member_a(tmp_path), tmp_path / "data")
    copies = found.data / ".copies"
    for path in (found.data / "old", copies / "restored/new"):
        files.replace(path, "")
    for module, name in (
        (module, name) for module in (restore_journal, restore) for name in ("JOURNAL_FILE", "ENDED_HISTORIES_FILE")
    ):
        monkeypatch.setattr(module, name, tmp_path / f"{name}.json")
    for name, value in {
        "COPIES": copies,
        "RESTORED_DATA": copies / "restored",
        "FORMER_DATA": copies / "former",
        "LAST_VIEW": found.data / "gvwstate.dat",
        "ARCHIVED_BINLOG_FILE": tmp_path / "archived",
        "NO_UNDO_BACKUP_FILE": tmp_path / "unsaved",
        "MARKS_FILE": tmp_path / "marks.json",
        "START_TIMEOUT_S": 0.0,
        "start": lambda *_: None,
        "stop": lambda _: None,
        "Session": lambda *_: Scripted({}),
        "read_counters": lambda _: [Counter("orders", 81, 1, 1000)],
        "advance_all": lambda _, marks: found.advanced_past.append(marks) or [Counter("orders", 172, 1, 1000)],
        "run_as_server_user": found.as_server,
        "restored_copy_at": lambda folder: SimpleNamespace(remove=lambda: files.remove(folder)),
        "fetch_states": lambda *_: found.others,
        "fetch_state": lambda *_: MemberState(role=found.role),
    }.items():
        monkeypatch.setattr(restore, name, value)
    monkeypatch.setattr(commands, "systemctl", found.systemctl)
    monkeypatch.setattr(files, "flush", lambda *_: None)
    return found


def test_restored_counters_pass_the_former_ones_even_if_the_hold_is_repeated(
    host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    restore.hold(host.facts, JOB)
    monkeypatch.setattr(restore, "read_counters", Mock(side_effect=HostError("the server does not run")))
    for step in (restore.hold, restore.finish, restore.finish):
        step(host.facts, JOB)
    assert (host.advanced_past, restore.read_marks()) == ([{"orders": Mark(81)}], {"orders": Mark(172)})


def test_the_journal_is_ahead_of_every_start_and_a_finished_restore_is_not_undone(host: Host) -> None:
    for step in (restore.hold, restore.finish, restore.finish, restore.undo):
        step(host.facts, JOB)
    assert host.calls == [
        "stop while restores",
        "start while restores",
        "stop while restores",
        "start while restored",
    ]
    assert (host.has(), read_last_restore().phase, host.ended()) == (["new"], DONE, {"one"})


def test_data_from_the_other_site_do_not_go_on_under_its_uuid(host: Host) -> None:
    restore.put_in_place(host.facts, replace(JOB, target=RecoveryTarget("theirs", folder="shop")))
    assert host.ended() == {"one", "theirs"}


def test_no_data_are_replaced_while_another_member_serves(host: Host) -> None:
    restore.hold(host.facts, JOB)
    host.others["c"] = MemberState(RUNS)
    with pytest.raises(HostError, match="still running on c"):
        restore.finish(host.facts, JOB)
    assert (host.has(), read_last_restore().phase) == (["old"], RESTORING)


def test_no_data_are_replaced_under_a_server_that_did_not_stop(host: Host) -> None:
    restore.hold(host.facts, JOB)
    host.refuses = "stop"
    with pytest.raises(HostError, match="systemctl"):
        restore.finish(host.facts, JOB)
    assert (host.has(), host.ended()) == (["old"], set())


def test_restored_data_that_do_not_start_are_rolled_back_with_their_journal(host: Host) -> None:
    restore.record_phase(replace(JOB, planned_at="3.0"), DONE)
    earlier = read_last_restore()
    restore.record_phase(JOB, PREPARED)
    restore.hold(host.facts, JOB)
    host.role = ""
    with pytest.raises(HostError, match="continues with its previous data"):
        restore.finish(host.facts, JOB)
    assert (host.has(), read_last_restore(), host.ended()) == (["old"], earlier, set())
    assert host.calls[-1] == "start while done"


def test_one_member_does_not_roll_back_what_the_others_serve(host: Host) -> None:
    restore.put_in_place(host.facts, JOB)
    restore.record_phase(JOB, RESTORED)
    host.others["c"] = MemberState(RUNS, "replica")
    with pytest.raises(HostError, match="is on c already"):
        restore.undo(host.facts, JOB)
    assert (host.has(), read_last_restore().phase, (restore.FORMER_DATA / "old").exists()) == (
        ["new"],
        RESTORED,
        True,
    )


@pytest.mark.parametrize(("repositories", "kept"), [(["full", "c"], []), (["full"], ["before-7.0"])])
def test_the_former_data_stay_unless_a_repository_took_a_backup_of_them(
    host: Host, monkeypatch: pytest.MonkeyPatch, repositories: list[str], kept: list[str]
) -> None:
    def upload(_facts: facts.GaleraFacts, repository: str, _history: str) -> None:
        if repository == "full":
            raise HostError("no room")

    monkeypatch.setattr(restore, "upload_backup", upload)
    restore.back_up_current_data(host.facts, JOB, repositories)
    restore.hold(host.facts, JOB)
    restore.finish(host.facts, JOB)
    assert [each.name for each in (host.data / ".copies").iterdir()] == kept


def test_the_former_data_of_a_member_that_was_down_stay(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(restore, "read_catalog", lambda *_: ((), {}))
    monkeypatch.setattr(restore, "recover_beside_database", lambda *_, **__: 9)
    host.role = ""
    restore.prepare(host.facts, JOB)
    restore.hold(host.facts, JOB)
    host.role = "writer"
    restore.finish(host.facts, JOB)
    assert (host.data / ".copies/before-7.0/old").exists()


@pytest.mark.parametrize(("told", "left"), [("two", "two"), ("", "saved"), ("one", "saved")])
def test_a_restore_ends_the_history_of_a_cluster_that_is_down(
    monkeypatch: pytest.MonkeyPatch, told: str, left: str
) -> None:
    down = MemberState(BUSY, cluster=told, ended_histories=frozenset({"one"}))
    backup = CatalogEntry("c", "1", "all.mbstream", "a", 1, 2, 1, 1, is_full=True, history="saved", after_number=5)
    monkeypatch.setattr(recovery_target, "fetch_states", lambda *_: {"a": down})
    monkeypatch.setattr(recovery_target, "read_catalog", lambda _: ((backup,), {}))
    (new,) = recovery_target.list_choices(member_a(Path("/")), "latest")
    assert (new.old_history, new.target) == (left, RecoveryTarget(left))


def test_undoing_a_prepared_restore_stops_nothing(host: Host) -> None:
    restore.record_phase(JOB, PREPARED)
    restore.undo(host.facts, JOB)
    assert (host.calls, host.has(), read_last_restore()) == ([], ["old"], Restore())
    assert not restore.RESTORED_DATA.exists()


def test_the_last_writer_says_that_its_binlog_is_archived_only_when_it_is(
    host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fails(*_: object, **__: object) -> None:
        raise HostError("the binlog cannot be read")

    job, archived = replace(JOB, host="b", last_host="a"), host.data.parent / "archived"
    monkeypatch.setattr(restore, "archive_binlogs", fails)
    with pytest.raises(HostError, match="cannot be read"):
        restore.hold(host.facts, job)
    assert not archived.exists()
    monkeypatch.setattr(restore, "archive_binlogs", lambda *_, **__: {})
    restore.hold(host.facts, job)
    assert archived.read_text() == '{"since": "7.0"}'
    lacking = {"b": RepositoryState(last_archived=9, has_gap=True), "c": RepositoryState(last_archived=None)}
    monkeypatch.setattr(restore, "archive_binlogs", lambda *_, **__: lacking)
    restore.hold(host.facts, job)
    assert "incomplete" in archived.read_text()


def choices(monkeypatch: pytest.MonkeyPatch, last: Restore | None, wanted: str) -> list[Restore]:
    serving = MemberState(RUNS, "writer", cluster="two", restore=last)
    monkeypatch.setattr(recovery_target, "fetch_states", lambda *_: {"a": serving})
    return recovery_target.list_choices(member_a(Path("/")), wanted)


@pytest.mark.parametrize(
    "text", ["", "{}", "[]", '{"since": 7, "phase": "restores"}', '{"since": "7", "phase": "x"}']
)
def test_a_damaged_journal_never_passes_for_none(host: Host, monkeypatch: pytest.MonkeyPatch, text: str) -> None:
    files.replace(former := restore.FORMER_DATA / "only copy", "")
    restore_journal.JOURNAL_FILE.write_text(text)
    member = status.MemberMonitor(host.facts, server())
    acts: tuple[Callable[[], object], ...] = (
        lambda: run.wait_for_restore(host.facts),
        lambda: restore.recover_beside_database(host.facts, JOB.target, ()),
        lambda: choices(monkeypatch, member.state().restore, "latest"),
        *(partial(step, host.facts, JOB) for step in (restore.hold, restore.finish, restore.undo)),
    )
    for act in acts:
        with pytest.raises(HostError, match=r"JOURNAL_FILE\.json is damaged"):
            act()
    assert (host.calls, host.has(), former.exists()) == ([], ["old"], True)
    assert restore_journal.JOURNAL_FILE.read_text() == text


def test_a_damaged_record_of_ended_histories_revives_none(host: Host) -> None:
    restore_journal.ENDED_HISTORIES_FILE.write_text('{"ended": ["on')
    with pytest.raises(HostError, match=r"ENDED_HISTORIES_FILE\.json is damaged"):
        host.ended()


def test_an_unfinished_restore_is_resumed_or_rolled_back_but_not_overtaken(monkeypatch: pytest.MonkeyPatch) -> None:
    begun = replace(JOB, phase=RESTORED)
    assert choices(monkeypatch, begun, "latest") == [begun]
    assert choices(monkeypatch, begun, "undo") == [replace(begun, is_abandoned=True)]
    with pytest.raises(HostError, match="unfinished"):
        choices(monkeypatch, begun, "before-drop")


def test_a_restore_that_was_only_prepared_gives_way_on_the_same_host(monkeypatch: pytest.MonkeyPatch) -> None:
    (new,) = choices(monkeypatch, replace(JOB, request="before-drop", phase=PREPARED), "latest")
    assert (new.host, new.phase, new.target) == ("a", "", RecoveryTarget("two"))


def test_undo_goes_to_the_end_of_the_history_that_the_last_restore_left(monkeypatch: pytest.MonkeyPatch) -> None:
    done = replace(JOB, phase=DONE, finished_at="9.0")
    (new,) = choices(monkeypatch, done, "undo")
    assert (new.target, new.old_history, new.target_time) == (RecoveryTarget("one"), "two", 9.0)
    for last in (None, replace(done, request="seed")):
        with pytest.raises(HostError, match="nothing to undo"):
            choices(monkeypatch, last, "undo")
