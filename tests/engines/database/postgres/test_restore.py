"""Back to an earlier moment: which one is meant, who may start meanwhile, and in which order."""

import json
import os
from contextlib import nullcontext
from datetime import UTC, datetime, timedelta, timezone
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from holdfast.cli.options import parse_time
from holdfast.common.errors import KnownError
from holdfast.core.contract.hooks.backups import Backup, BackupListing
from holdfast.core.contract.hooks.restore import NoRecoveryTargetError, RecoveryTarget, TargetSearch
from holdfast.core.contract.hooks.site_state import Term
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Output, Reading, State
from holdfast.core.contract.task import Task
from holdfast.core.errors import RunError
from holdfast.core.operation import Operation
from holdfast.engines.database.postgres.operations import read_recovery_targets
from holdfast.engines.database.postgres.service import lineage, recovery_target, start
from holdfast.engines.database.postgres.service.partial_restore import resolve_table_name
from holdfast.engines.database.postgres.service.restore_note import RestoreRecord
from holdfast.features.backup.plan import plan_restore_tests
from holdfast.features.restore.plan import plan_restore, plan_restored_copy, refuse_changed_leader
from holdfast.features.restore.steps import refuse_irreversible, refuse_target_outside_backups
from holdfast.host import records
from holdfast.host.errors import HostError
from tests.support.cluster_files import build_design
from tests.support.databases import Keys, facts

NOW = datetime(2026, 12, 18, 15, 0, tzinfo=timezone(timedelta(hours=1)))
CLUSTER = """\
name: shop
hosts: {a: 10.5.0.1, b: 10.5.0.2, c: 10.5.0.3}
layers:
  database: {}
  backup: {}
"""


# The moment


def test_a_moment_is_told_in_utc() -> None:
    assert parse_time("--to", "2026-12-18 14:03:00+01:00", NOW) == datetime(2026, 12, 18, 13, 3, tzinfo=UTC)


def test_a_moment_without_a_zone_is_in_that_of_this_computer() -> None:
    expected = datetime(2026, 12, 17, 14, 3).astimezone(UTC)
    assert parse_time("--to", "2026-12-17 14:03", NOW) == expected


@pytest.mark.parametrize(("text", "words"), [("yesterday", "write it like"), ("2026-12-18 14:01Z", "in the future")])
def test_what_is_no_moment_of_the_past_is_refused(text: str, words: str) -> None:
    with pytest.raises(KnownError, match=words):
        parse_time("--to", text, NOW)


def test_nothing_stops_while_the_backups_lack_the_present() -> None:
    lacking = [
        BackupListing("database", "b", ends_at_gap=True),
        BackupListing("database", "c", problem="its disk is full"),
    ]
    with pytest.raises(KnownError, match=r"b: its archive has a gap\nc: its disk is full\n.*--without-undo"):
        refuse_irreversible(lacking)
    refuse_irreversible([*lacking, BackupListing("database", "s3", (Backup("F", "full", NOW, NOW, 1, 1),))])


def test_nothing_stops_when_no_backup_reaches_back_so_far() -> None:
    made = datetime(2026, 12, 1, 2, 30, tzinfo=UTC)
    kept = BackupListing("database", "b", (Backup("x", "full", made, made, 1, 1),), NOW)
    refuse_target_outside_backups("2026-12-01T02:31:00+00:00", [kept])
    refuse_target_outside_backups("latest", [kept])
    with pytest.raises(KnownError, match="the oldest backup is from 2026-12-01"):
        refuse_target_outside_backups("2026-12-01T02:29:00+00:00", [kept])
    with pytest.raises(KnownError, match="write `backup"):
        refuse_target_outside_backups("latest", [])
    with pytest.raises(KnownError, match="b has no backup: no answer within 15 s"):
        refuse_target_outside_backups("latest", [BackupListing("database", "b", problem="no answer within 15 s")])


# Who may start


@pytest.mark.parametrize(
    ("name", "note", "leader", "waits"),
    [
        ("a", None, "", False),
        ("a", {"leads": ""}, "", True),
        ("a", {"leads": ""}, "b", True),
        ("a", {"leads": "b"}, "", True),
        ("b", {"leads": "b"}, "", False),
        ("a", {"leads": "b"}, "b", False),
    ],
)
def test_nobody_starts_before_the_restored_member_leads(
    name: str, note: dict[str, str] | None, leader: str, waits: bool, tmp_path: Path
) -> None:
    keys = {"leader": leader} | ({"restore": json.dumps(note)} if note else {})
    assert start.may_start(facts(name=name, hold_file=str(tmp_path / "held")), Keys(keys)) is not waits


# The note of a restore


def note_of(wanted: str, past: list[RestoreRecord]) -> RestoreRecord:
    return recovery_target.plan_restore(facts(), wanted, past)


@pytest.mark.parametrize("term", [1, 3])
def test_after_a_site_switch_a_time_is_refused_without_heartbeats(
    term: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    records.write(tmp_path / "term.json", Term(term, "north"))
    monkeypatch.setattr(recovery_target, "TERM_FILE", str(tmp_path / "term.json"))
    assert (note_of("latest", []).target_args == ("latest",)) == (term == 1)
    with pytest.raises(HostError, match="--latest first") if term > 1 else nullcontext():
        note_of("2026-12-18T11:00:00+00:00", [])


def test_the_heartbeats_that_a_refused_restore_has_left_do_not_count(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    records.write(tmp_path / "term.json", Term(3, "north"))
    monkeypatch.setattr(recovery_target, "TERM_FILE", str(tmp_path / "term.json"))
    monkeypatch.setattr(recovery_target, "read_saved_heartbeats", lambda _: [(1, "a", 10.0), (2, "a", 20.0)])
    refused = RestoreRecord("latest", is_irreversible=True)
    with pytest.raises(HostError, match="--latest first"):
        recovery_target.list_restore_choices(facts(), "2026-12-18T11:00:00+00:00", refused, [])


def test_without_heartbeats_the_latest_data_must_be_from_after_the_takeover(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    term, marker = tmp_path / "term.json", tmp_path / "accept-older"
    records.write(term, Term(3, "north"))
    marker.touch()
    os.utime(term, (100, 100))
    os.utime(marker, (50, 50))
    monkeypatch.setattr(recovery_target, "TERM_FILE", str(term))
    monkeypatch.setattr(lineage, "ACCEPT_OLDER_MARKER", marker)
    check = partial(lineage.check_lineage, note_of("latest", []).target_args[-1])
    check(lambda _: '[[1, "a", 10.0], [2, "z", 99.0], [3, "a", 101.0]]')
    abandoned = '[[1, "a", 20.0], [4, "b", 60.0]]'
    with pytest.raises(HostError, match=f"abandoned timeline.*touch {marker}"):
        check(lambda _: abandoned)
    marker.touch()
    check(lambda _: abandoned)


PAST = [
    RestoreRecord(accepted_at=f"2026-12-18T{hour}:00:00+00:00", former_timeline=before)
    for hour, before in ((12, 3), (14, 6))
]


@pytest.mark.parametrize(
    ("wanted", "timeline"),
    [
        ("2026-12-18T11:00:00+00:00", 3),
        ("2026-12-18T13:00:00+00:00", 6),
        ("2026-12-18T15:00:00+00:00", 0),
        ("undo", 6),
    ],
)
def test_a_moment_lies_on_the_timeline_that_was_in_use(wanted: str, timeline: int) -> None:
    assert note_of(wanted, PAST).timeline == timeline


def test_undo_is_the_last_moment_before_the_last_restore() -> None:
    assert note_of("undo", PAST).target_args == ("time", "2026-12-18 14:00:00.000000+00")


# The operation


def moment(begun: datetime | None = None, **more: Any) -> RecoveryTarget:
    return RecoveryTarget(NOW, "", begun, json.dumps({"to": ["latest"], "wanted": "latest", "leads": "", **more}))


def member(host: str) -> Member:
    return Member("postgres", host)


def readings(**members: Reading) -> dict[Member, Reading]:
    made = {each: Reading(State.OK, facts={"newest_backup": "0"}) for each in build_design(CLUSTER).contexts}
    return made | {member(host): reading for host, reading in members.items()}


def runs(role: str, timeline: int) -> Reading:
    return Reading(State.OK, role, facts={"timeline": str(timeline)})


BEING_COPIED = Reading(State.STARTING, is_full_copy=True)
HELD = Reading(State.DOWN, facts={"held": "b", "archived": "all WAL"})
BEFORE = readings(a=runs("leader", 4), b=runs("sync standby", 4), c=runs("replica", 4))


def planned(now: dict[Member, Reading], *moments: RecoveryTarget) -> tuple[RecoveryTarget, Operation]:
    return plan_restore(build_design(CLUSTER), "postgres", "restore", moments, now, frozenset())


def test_the_leader_stops_last_and_keeps_the_former_data_until_the_end() -> None:
    _, operation = planned(BEFORE, moment())
    tasks = [step for step in operation.steps if isinstance(step, Task)]
    assert [(each.member.name, each.argv[-2]) for each in tasks[:4]] == [
        ("postgres@b", "hold"),
        ("postgres@c", "hold"),
        ("postgres@a", "hold"),
        ("postgres@b", "restore"),
    ]
    assert {each.member.component for each in tasks[4:]} == {"pgbackrest"}


def test_a_step_is_done_when_its_members_are_held_or_on_the_new_timeline() -> None:
    _, operation = planned(BEFORE, moment(begun=NOW, host="b", former="a", before=4))
    tasks = [step for step in operation.steps if isinstance(step, Task)][:4]

    def left(**members: Reading) -> list[int]:
        return [number for number, task in enumerate(tasks) if tuple(task.pending(readings(**members)))]

    assert left(a=runs("leader", 4), b=HELD, c=runs("replica", 4)) == [1, 2, 3]
    assert left(a=HELD, b=HELD, c=HELD) == [3]
    crashed = Reading(State.DOWN, facts={"held": "b"})
    assert left(a=crashed, b=crashed, c=crashed) == [2, 3], "the leader's last WAL must reach the archive"
    assert left(a=HELD, b=runs("leader", 5), c=runs("replica", 5)) == [3]
    assert left(a=runs("replica", 5), b=runs("leader", 5), c=BEING_COPIED) == []
    assert left(a=runs("replica", 5), b=runs("leader", 5), c=Reading(State.STARTING)) == [3]


def test_a_failover_before_all_have_stopped_is_not_taken_for_the_restore() -> None:
    _, operation = planned(BEFORE, moment())
    now = readings(a=runs("replica", 5), b=runs("replica", 5), c=runs("leader", 5))
    assert all(isinstance(step, Task) and tuple(step.pending(now)) for step in operation.steps[:3])


@pytest.mark.parametrize("now", [{"a": runs("replica", 5), "b": runs("leader", 5)}, {"a": Reading(State.DOWN)}])
def test_a_restore_is_refused_if_the_lead_has_moved_since_it_was_planned(now: dict[str, Reading]) -> None:
    refuse_changed_leader(build_design(CLUSTER), "postgres", BEFORE, BEFORE | {member("c"): Reading(State.DOWN)})
    with pytest.raises(RunError, match="nothing was changed"):
        refuse_changed_leader(build_design(CLUSTER), "postgres", BEFORE, readings(**now))


def test_without_a_leader_every_member_must_have_tried_to_archive_its_wal() -> None:
    refused = Reading(State.DOWN, facts={"held": "b"})
    now = readings(a=refused, b=HELD, c=refused)
    _, operation = planned(now, moment(begun=NOW, host="b", former="", before=0))
    left = [step for step in operation.steps[:3] if isinstance(step, Task) and tuple(step.pending(now))]
    assert [each.member.name for each in left] == ["postgres@a", "postgres@c"]


def test_an_interrupted_restore_goes_on_before_a_new_one_begins() -> None:
    begun = moment(begun=NOW, host="b", former="a", before=4)
    assert planned(readings(a=HELD, b=HELD, c=HELD), begun, moment())[0] == begun
    begun = moment(begun=NOW, host="b", former="a", before=4, until=NOW.isoformat())
    after = readings(a=runs("replica", 5), b=runs("leader", 5), c=runs("replica", 5))
    saved = {each: Reading(State.OK, facts={"newest_backup": f"{NOW.timestamp() + 60:.0f}"}) for each in after}
    assert planned(after, begun, moment())[0] == begun
    kept = {each: saved[each] if each.component == "pgbackrest" else reading for each, reading in after.items()}
    assert planned(kept, begun, moment())[0] == moment()


def test_a_leader_that_was_elected_in_the_middle_of_a_restore_is_stopped_too() -> None:
    now = readings(a=HELD, b=HELD, c=runs("leader", 5))
    _, operation = planned(now, moment(begun=NOW, host="b", former="a", before=4))
    left = [step for step in operation.steps[:4] if isinstance(step, Task) and tuple(step.pending(now))]
    assert [(each.member.name, each.argv[-2]) for each in left] == [("postgres@c", "hold"), ("postgres@a", "restore")]
    assert {"former": "c", "before": 5}.items() <= json.loads(left[0].argv[-1]).items()


def test_a_restore_that_has_not_ended_can_be_given_up() -> None:
    given_up = moment(begun=NOW, host="b", former="a", before=4, given_up=True)
    _, operation = planned(readings(a=HELD, b=HELD, c=HELD), given_up)
    first = operation.steps[0]
    assert isinstance(first, Task)
    assert (first.member.name, first.argv[-2]) == ("postgres@b", "undo")


def test_a_search_without_success_says_why() -> None:
    with pytest.raises(NoRecoveryTargetError, match="nothing was restored here yet"):
        read_recovery_targets(Output(1, stderr="nothing was restored here yet, so there is nothing to undo\n"))


def test_a_search_on_a_host_with_older_programs_says_to_apply_first() -> None:
    older = Output(1, stderr="/usr/bin/python3: No module named postgres_tool.recovery_target\n")
    with pytest.raises(NoRecoveryTargetError, match="nothing was changed"):
        TargetSearch((), read_recovery_targets).targets(older)


# A copy beside the database


def test_a_restore_test_runs_on_a_healthy_replica_whatever_else_the_hosts_lead() -> None:
    whole = build_design(f"{CLUSTER}  cache: {{}}\n")
    now = BEFORE | {
        each: Reading(State.OK, whole.components["valkey"].leading.roles[0]) for each in whole.members_of("valkey")
    }

    def host(changes: dict[Member, Reading]) -> str:
        (task,) = plan_restore_tests(whole, NOW, now | changes).steps
        assert isinstance(task, Task)
        return task.member.host

    assert host({}) == "b"
    assert host({member("b"): Reading(State.DOWN)}) == "c"


def test_a_copy_is_made_where_nobody_leads() -> None:
    wanted = RecoveryTarget(NOW, "", None, "", ("time", "2026-12-18 14:00:00+00"))
    copy = plan_restored_copy(build_design(CLUSTER), "postgres", wanted, NOW, BEFORE, frozenset({"b"}))
    assert copy.task.member == Member("pgbackrest", "c")
    assert copy.task.argv[1:] == ("open", "postgres", "time", "2026-12-18 14:00:00+00")
    assert copy.open_argv[-1] == "/var/run/postgresql/shop-copy"
    assert tuple(copy.task.pending(readings()))
    opened = Reading(State.OK, facts={"copy of postgres": f"{NOW.timestamp() + 1:.0f}"})
    assert not tuple(copy.task.pending({copy.task.member: opened}))


@pytest.mark.parametrize(
    ("more", "target"),
    [
        ({"timeline": 0}, ("time", "2026-12-18 14:00:00+00")),
        ({"timeline": 3}, ("time", "2026-12-18 14:00:00+00", "--timeline", "3")),
        ({"timeline": 0, "given_up": True}, ()),
    ],
)
def test_a_moment_tells_the_archive_what_to_give(more: dict[str, Any], target: tuple[str, ...]) -> None:
    note = {"at": None, "what": "", "since": "", "to": ["time", "2026-12-18 14:00:00+00"], **more}
    assert read_recovery_targets(Output(0, json.dumps([note])))[0].arguments == target


# What comes back of it


@pytest.mark.parametrize(
    ("text", "found"),
    [
        ("OrderItem", '"OrderItem"'),
        ('"OrderItem"', '"OrderItem"'),
        ('public."OrderItem"', '"OrderItem"'),
        ("public.OrderItem", '"OrderItem"'),
        ("orders", "orders"),
        ("ORDERS", "orders"),
        ("Order Item", '"Order Item"'),
        ("stock.orders", "stock.orders"),
        ("v1.2", '"v1.2"'),
        ("orderitem", ""),
        ("shop.orders", ""),
        ('a "quoted" one', '"a ""quoted"" one"'),
        ('"a ""quoted"" one"', '"a ""quoted"" one"'),
    ],
)
def test_a_table_is_known_by_every_name_that_people_write(text: str, found: str) -> None:
    names = ("OrderItem", "orders", "Order Item", "v1.2", 'a "quoted" one')
    tables = [("public", name, name if name == "orders" else '"' + name.replace('"', '""') + '"') for name in names]
    assert resolve_table_name(text, [*tables, ("stock", "orders", "stock.orders")]) == found
