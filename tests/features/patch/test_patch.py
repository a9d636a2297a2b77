"""Patching: who goes when, what the gates refuse, what a rollback covers, and what status says."""

from dataclasses import replace

import pytest

from holdfast.common.errors import KnownError
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Reading, State
from holdfast.engines.system.base.readings import read_host
from holdfast.features.patch.engine.readings import DAY_S, read_patching
from holdfast.features.patch.engine.service import gate
from holdfast.features.patch.engine.service.apt import InstalledPackage
from holdfast.features.patch.engine.service.gate import ClusterHealth, MemberHealth
from holdfast.features.patch.engine.service.patch_steps import merge_updates
from holdfast.features.patch.engine.service.pending import filter_unfixed
from holdfast.features.patch.orders import find_hosts_to_roll_back, plan_patch_steps
from holdfast.features.patch.types import PatchOrder, PendingUpdates, Phase, Turn, Update, read_updates
from holdfast.host import records
from tests.support.patching import design

TLS, ZONES = Update("libssl3t64", "1", "2"), Update("tzdata", "1", "2")
WELL = ClusterHealth("a", [MemberHealth("sql", host, True, "ok", is_standby=host != "a") for host in "abc"])


def down(*hosts: str) -> ClusterHealth:
    return ClusterHealth("a", [replace(each, state="down") if each.host in hosts else each for each in WELL.members])


def test_a_simulation_of_apt_is_read() -> None:
    found = read_updates(
        [
            "Inst tzdata [1] (2 Debian:13.8/stable, Debian-Security:13/stable-security [all]) []",
            "Inst linux-image-6 (6.1 Debian:13.8/stable [amd64])",
            "Remv socat [1.8] [other:amd64 ]",
            "Conf tzdata (2 Debian:13.8/stable [all])",
        ]
    )
    assert [(each.old, each.new, each.is_security_update) for each in found] == [
        ("1", "2", True),
        ("", "6.1", False),
        ("1.8", "", False),
    ]
    assert records.parse(Turn, records.to_json(Turn(updates=found))).updates == found


def test_an_unfinished_host_goes_first_and_the_leader_last() -> None:
    made = design()
    readings = dict.fromkeys(made.members, Reading(State.OK)) | {Member("postgres", "a"): Reading(State.OK, "leader")}
    pending = {
        "a": PendingUpdates((TLS,)),
        "b": PendingUpdates((TLS,)),
        "c": PendingUpdates(last_turn=Turn("first", 1, Phase.FAILED)),
        "d": PendingUpdates(),
    }
    found = plan_patch_steps(made, pending, readings, PatchOrder("second"), connect=None)
    assert [(each.host, bool(each.interruption)) for each in found] == [("c", False), ("b", False), ("a", True)]
    assert found[-1].order == PatchOrder("first", ("libssl3t64=2",))


def test_a_schedule_gives_no_further_host_access_to_the_dcs() -> None:
    assert design().contexts[Member("patcher", "d")].identities == ("patch",)


def test_a_schedule_that_cannot_work_is_refused() -> None:
    with pytest.raises(KnownError, match="such as Sun 03:00"):
        design("database: {}", "Sunday 3am")


def test_a_rollback_covers_the_latest_run_and_no_earlier_one() -> None:
    turns = {
        "old": Turn("last week", 1, updates=(ZONES,)),
        "before the cut": Turn("today", 2, updates=(TLS,)),
        "after the cut": Turn("again", 3, updates=(TLS,)),
        "back already": Turn("again", 4, updates=(TLS,), is_rollback=True),
        "never": Turn(),
    }
    assert find_hosts_to_roll_back({host: PendingUpdates(last_turn=turn) for host, turn in turns.items()}) == [
        "before the cut",
        "after the cut",
    ]


def test_a_second_try_keeps_the_way_back_to_before_the_first() -> None:
    assert merge_updates([TLS], [Update(TLS.name, "2", "3"), ZONES]) == (Update(TLS.name, "1", "3"), ZONES)


def test_a_turn_begins_only_in_a_healthy_cluster_where_nobody_else_works() -> None:
    locked = replace(WELL, locked_hosts=["b"])
    assert not gate.objections_to_begin(WELL, scheduled=True)
    assert not gate.objections_to_begin(locked, scheduled=False)
    others = (
        replace(WELL, host_errors=["b is silent"]),
        replace(WELL, patching_hosts=["b"]),
        replace(WELL, failed_hosts=["b"]),
    )
    assert all(gate.objections_to_begin(view, scheduled=True) for view in (locked, down("b"), *others))


def test_a_broken_host_may_leave_but_not_one_that_stands_in_for_another() -> None:
    assert not gate.objections_to_leave(down("a"))
    assert not gate.objections_to_leave(down("a", "b"))
    assert gate.objections_to_leave(down("b")) == ["sql@b: down"]


def test_a_turn_ends_when_the_host_counts_again() -> None:
    assert not gate.objections_to_finish(WELL, Turn(standby_counts={"sql": 2}))
    assert gate.objections_to_finish(WELL, Turn(standby_counts={"sql": 3})) == ["sql has 2 of 3 standbys"]
    rollback = Turn(ignored_members=gate.list_excused_members(down("a", "b"), Turn()))
    assert gate.objections_to_finish(down("a", "b"), rollback) == ["sql@a: down"]


def wiki(states: str) -> ClusterHealth:
    pairs = zip("abc", states.split(), strict=True)
    return ClusterHealth("a", [MemberHealth("app", host, True, state, application="wiki") for host, state in pairs])


def begun(view: ClusterHealth) -> Turn:
    return Turn(
        updates=(TLS,),
        ignored_members=gate.list_excused_members(view, Turn()),
        unhealthy_applications=view.unhealthy_applications,
    )


@pytest.mark.parametrize("states", ["down down down", "unknown unknown unknown", "ok down ok", "degraded ok ok"])
def test_an_application_that_was_sick_blocks_nothing(states: str) -> None:
    turn = begun(view := wiki(states))
    assert (
        not gate.objections_to_begin(view, True)
        + gate.objections_to_leave(view)
        + gate.objections_to_finish(view, turn)
    )
    assert gate.list_excused_members(view, turn, is_rollback=True) == turn.ignored_members
    assert gate.with_suspects(view.members, turn) == view.members


def test_a_broken_worker_may_move() -> None:
    assert not gate.objections_to_finish(wiki("ok degraded ok"), begun(wiki("degraded ok ok")))


@pytest.mark.parametrize("before", ["ok ok ok", "degraded ok ok", "ok down ok"])
def test_only_the_operator_excuses_what_an_update_broke(before: str) -> None:
    turn, view = replace(begun(wiki(before)), phase=Phase.FAILED), wiki("down ok ok")
    assert (
        "--despite wiki"
        in gate.objections_to_finish(view, replace(turn, ignored_members=gate.list_excused_members(view, turn)))[0]
    )
    assert not gate.objections_to_finish(
        view, replace(turn, ignored_members=gate.list_excused_members(view, turn, ignored_apps=["wiki"]))
    )


def test_harm_that_shows_late_keeps_that_update_from_the_next_host() -> None:
    view = ClusterHealth("b", gate.with_suspects(wiki("down ok ok").members, begun(wiki("ok ok ok"))))
    assert gate.objections_to_begin(view, True, versions=[TLS.apt_argument])
    assert not gate.objections_to_begin(view, True, versions=[ZONES.apt_argument])


def test_the_last_server_of_an_application_leaves_only_at_the_operators_word() -> None:
    view = wiki("ok down down")
    assert gate.objections_to_begin(view, False) == gate.objections_to_leave(view) != []
    assert not gate.objections_to_begin(view, False, ["wiki"]) + gate.objections_to_leave(view, ["wiki"])


def test_a_vulnerability_of_the_kernel_is_open_until_the_reboot() -> None:
    holes = {"linux": {"version": "6.12.1-amd64"}, "openssl": {"version": "1"}}
    assert list(filter_unfixed(holes, [InstalledPackage("openssl", "2", "libssl3t64", "2")], "6.12.1-amd64")) == [
        "linux"
    ]


def test_status_says_what_is_open_and_that_old_lists_tell_nothing() -> None:
    holes = {"openssl": {"exploited": ["CVE-1"], "remote": [], "as_of": "2026-12-01"}}
    found = {"fetched_s": 6 * DAY_S, "since_s": {"libssl3t64": 0, "tzdata": DAY_S}, "holes": holes}
    reading = read_patching({"now": 9 * DAY_S, "folder": {"patch": 0}, "open": found, "turn": {}, "result": {}})
    assert (reading.state, reading.facts["days unpatched"], reading.facts["exploited vulnerabilities"]) == (
        State.OK,
        "9",
        "1",
    )
    for words in ("are 3 days old", "pending for 9 days", "exploited, as of 2026-12-01: CVE-1 in openssl"):
        assert words in reading.warning


def test_only_the_units_that_had_failed_before_are_excused() -> None:
    def host(failed: str, disk: str = "") -> ClusterHealth:
        found = read_host({"system": "degraded", "container": "lxc", "failed": failed, "disk": disk})
        return ClusterHealth(
            "a",
            [
                MemberHealth(
                    "base", "a", not found.minor_failed_units, found.state, minor_units=found.minor_failed_units
                )
            ],
        )

    turn = begun(host("old.service older.service"))
    assert not gate.objections_to_finish(host("old.service"), turn)
    assert gate.objections_to_finish(host("old.service cron.service"), turn)
    assert gate.objections_to_finish(host("old.service", "/:100:1:0MB"), turn)
