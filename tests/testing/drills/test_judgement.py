"""From what a drill saw to its verdict: promises compared with numbers, and the order of verdicts."""

from pathlib import Path

import pytest
from benchmarks.failover import keep_row, kept_rows, row_of, run_rested, wanted
from benchmarks.plan import CommandError
from benchmarks.steal import StealMonitor

from holdfast.common.errors import Exit
from holdfast.common.verdict import Verdict
from holdfast.core.opening import open_design
from holdfast.testing.drills.environment import Environment, find_obstacle
from holdfast.testing.drills.faults.catalogue import faults_of, scenarios
from holdfast.testing.drills.history import Outcome, Request, RequestKind
from holdfast.testing.drills.judgement import (
    describe_first_unkept,
    judge_completion,
    judge_failed_requests,
    judge_maintenance,
    judge_no_failover,
    judge_no_loss,
    judge_read_only,
    judge_recovery_time,
    report_vip_overlaps,
)
from holdfast.testing.drills.maintenance import MaintenanceResult
from holdfast.testing.drills.record import Moment, PathStatistics, Promise, worst
from holdfast.testing.drills.scenario import PlannedFault, Scenario, derive_drill_seed
from tests.support.cli import Desk, a_shop
from tests.support.fake_wire import FakeWire
from tests.support.histories import write

EXAMPLES = ("cluster.yaml", "examples/standard/cluster.yaml")


def path(
    name: str, gap_s: float, *, lost: int | None = 0, back: bool = True, acknowledged: int = 100
) -> PathStatistics:
    recovered_s = gap_s if back else None
    return PathStatistics(name, acknowledged, 0, 0, 0, lost, gap_s, 5.0, recovered_s, 0.01, 0.02, 0.03)


def test_gaps_are_compared_with_the_promised_time() -> None:
    writes, reads = judge_recovery_time([path("write order", 30.1), path("read page", 0.2)], 30.0)
    assert (writes.verdict, writes.measured, writes.target) == (Verdict.BROKEN, "30.10 s", "30 s")
    assert reads.verdict is Verdict.KEPT
    assert judge_recovery_time([path("write order", 2.0, back=False)], 30.0)[0].verdict is Verdict.BROKEN
    assert judge_recovery_time([path("sql write", 2.0)], 30.0)[0].verdict is Verdict.KEPT
    assert judge_recovery_time([path("read page", 2.0, acknowledged=0)], 30.0) == ()


def test_only_a_time_that_nobody_wrote_leaves_room_for_a_busy_computer() -> None:
    slow = [path("write order", 2.3)]
    assert judge_recovery_time(slow, 1.5)[0].verdict is Verdict.BROKEN
    (roomy,) = judge_recovery_time(slow, 1.5, slack_factor=2.0)
    assert (roomy.verdict, roomy.target) == (Verdict.KEPT, "1.5 s (3 s on a busy computer)")
    assert judge_recovery_time([path("write order", 3.1)], 1.5, slack_factor=2.0)[0].verdict is Verdict.BROKEN


def test_what_two_holders_of_the_address_cost_is_told_and_breaks_nothing() -> None:
    requests = {"read page": (Request(RequestKind.READ, "/", 0.0, 0.0, 1.0, Outcome.OK, 1),)}
    assert report_vip_overlaps((), [path("read page", 0.4)], requests) == ()
    (told,) = report_vip_overlaps([Moment(5.0, "role", "a and b", until_s=25.0)], [path("read page", 0.4)], requests)
    assert told.verdict is Verdict.KEPT
    assert told.measured == "20.0 s with two holders; 0 of 1 requests failed, no page was served for up to 0.4 s"


def test_each_application_is_judged_by_its_name() -> None:
    news, wiki, writes = (
        path("read page of news", 0.2),
        path("read page of wiki", 31.0),
        path("write order of app", 1.0),
    )
    found = {each.sentence: each.verdict for each in judge_recovery_time([news, wiki, writes], 30.0)}
    assert found == {
        "writes of app are back within the promised time": Verdict.KEPT,
        "reads of news are back within the promised time": Verdict.KEPT,
        "reads of wiki are back within the promised time": Verdict.BROKEN,
    }


def test_where_nobody_may_lead_the_time_counts_from_the_healing() -> None:
    # The gap is from 5.0 to 45.0.
    (writes,) = judge_recovery_time([path("write order", 40.0)], 30.0, writes_from_s=43.0)
    assert (writes.verdict, writes.measured) == (Verdict.KEPT, "2.00 s")
    (late,) = judge_recovery_time([path("write order", 40.0)], 30.0, writes_from_s=10.0)
    assert (late.verdict, late.measured) == (Verdict.BROKEN, "35.00 s")
    assert judge_recovery_time([path("write order", 1.0)], 30.0, writes_from_s=43.0)[0].measured == "0.00 s"


def test_one_lost_write_breaks_the_promise_and_none_read_back_leaves_it_unknown() -> None:
    assert judge_no_loss([path("sql write", 1.0, lost=1)], Verdict.KEPT)[0].verdict is Verdict.BROKEN
    assert judge_no_loss([path("sql write", 1.0)], Verdict.KEPT)[0].measured == "0 lost of 100"
    assert judge_no_loss([path("sql write", 1.0)], Verdict.UNKNOWN)[0].verdict is Verdict.UNKNOWN
    assert judge_no_loss([path("sql write", 1.0, lost=None)], Verdict.KEPT)[0].verdict is Verdict.UNKNOWN
    assert judge_no_loss([path("read page", 1.0)], Verdict.KEPT) == ()


def test_a_cluster_without_data_is_judged_by_its_readers() -> None:
    assert judge_read_only(80, is_confirmed=True, has_clients=True)[0] is Verdict.KEPT
    assert judge_read_only(0, is_confirmed=True, has_clients=True)[0] is Verdict.UNKNOWN
    assert judge_read_only(80, is_confirmed=False, has_clients=True)[0] is Verdict.UNKNOWN
    verdict, reason = judge_read_only(0, is_confirmed=True, has_clients=False)
    assert verdict is Verdict.UNKNOWN
    assert "no edge with a `vip`" in reason


def test_an_order_that_a_customer_had_to_repeat_was_felt() -> None:
    def order(outcome: Outcome, tries: int) -> Request:
        return Request(RequestKind.WRITE, "/api/orders", 0.0, 0.0, 1.0, outcome, tries)

    good, repeated, lost = order(Outcome.OK, 1), order(Outcome.OK, 2), order(Outcome.FAIL, 1)
    elsewhere = {"sql write": (lost,)}
    assert (
        judge_failed_requests({"write order": (good,), "read page": (good,)} | elsewhere)[0].verdict is Verdict.KEPT
    )
    assert judge_failed_requests({"write order": (good, repeated)})[0].measured == "1 failed of 3"
    assert judge_failed_requests({"write order": (good,), "read page": (lost,)})[0].verdict is Verdict.BROKEN
    assert judge_failed_requests(elsewhere)[0].verdict is Verdict.UNKNOWN


def test_broken_outweighs_unknown_and_unknown_outweighs_kept() -> None:
    assert worst([Verdict.KEPT, Verdict.UNKNOWN, Verdict.BROKEN]) is Verdict.BROKEN
    assert worst([Verdict.KEPT, Verdict.UNKNOWN]) is Verdict.UNKNOWN
    assert worst([Verdict.KEPT]) is Verdict.KEPT
    kept = Promise("a", "1", "0", Verdict.KEPT)
    broken = Promise("b", "1 s", "2 s", Verdict.BROKEN)
    unknown = Promise("c", "1", "?", Verdict.UNKNOWN)
    assert describe_first_unkept([kept, unknown, broken]) == "b: 2 s (target 1 s)."
    assert describe_first_unkept([kept]) == ""


def test_what_goes_on_meanwhile_must_come_to_its_end_only_when_nothing_strikes_it() -> None:
    alone = Scenario("x", "x", maintenance="release")
    disturbed = Scenario("x", "x", (PlannedFault("app-kill", "app"),), maintenance="release")
    done, failed = (
        MaintenanceResult("the release took 9.0 s"),
        MaintenanceResult("the release failed after 2.0 s: no answer", has_failed=True),
    )
    assert [each.verdict for each in judge_maintenance(alone, done)] == [Verdict.KEPT]
    assert [each.verdict for each in judge_maintenance(alone, failed)] == [Verdict.BROKEN]
    assert judge_maintenance(disturbed, failed) == ()
    (never,) = judge_maintenance(
        disturbed, MaintenanceResult("the release failed after 1.0 s: no answer", has_failed=True, has_begun=False)
    )
    assert never.verdict is Verdict.UNKNOWN
    (left,) = judge_maintenance(disturbed, MaintenanceResult(undo_error="the release is not undone: no answer"))
    assert (left.verdict, left.measured) == (Verdict.BROKEN, "the release is not undone: no answer")
    assert judge_maintenance(Scenario("x", "x"), MaintenanceResult()) == ()


def test_a_drill_that_was_stopped_is_never_kept() -> None:
    assert judge_completion("") == ()
    (stopped,) = judge_completion("stopped: no write was acknowledged for 3 s")
    assert (stopped.verdict, stopped.measured) == (Verdict.UNKNOWN, "stopped: no write was acknowledged for 3 s")


def test_a_leader_that_is_to_stay_must_acknowledge_on_one_timeline_only() -> None:
    def of(*timelines: int) -> tuple[Request, ...]:
        return tuple(write(str(n), n, n + 0.1, timeline=timeline) for n, timeline in enumerate(timelines))

    assert judge_no_failover(of(3, 3), 0.5)[0].verdict is Verdict.KEPT
    assert judge_no_failover(of(3, 4), 0.5)[0].verdict is Verdict.BROKEN
    assert judge_no_failover(of(3, 4), 0.5)[0].measured == "1 failovers"
    assert judge_no_failover(of(3, 4), 9.0)[0].verdict is Verdict.BROKEN, "also before the fault"
    assert judge_no_failover((), 0.5)[0].verdict is Verdict.UNKNOWN


@pytest.mark.parametrize(("nodes", "verdict"), [("aaaa", "kept"), ("aaab", "broken"), ("abba", "kept")])
def test_without_timelines_the_servers_tell_whether_the_leader_stayed(nodes: str, verdict: str) -> None:
    writes = tuple(write(str(n), n, n + 0.1, node=node) for n, node in enumerate(nodes))
    assert judge_no_failover(writes, fault_s=2.0)[0].verdict.value == verdict


def environment() -> Environment:
    async def nowhere(place: str) -> FakeWire:
        raise AssertionError(place)

    design = open_design(Path("cluster.yaml"))
    faults = {fault.name: fault for fault in faults_of(design)}
    return Environment(design, faults, nowhere, None, {}, {}, Path("ca.crt"), print, print)


def test_what_cannot_be_played_says_why() -> None:
    field = environment()
    cut = Scenario("x", "x", (PlannedFault("machine-power-off", "leader"),))
    assert "only a lab has it" in find_obstacle(cut, field)
    assert "switchover" in find_obstacle(Scenario("x", "x", maintenance="switchover"), field)
    assert find_obstacle(Scenario("x", "x", (PlannedFault("app-kill", "app"),)), field) == ""


@pytest.mark.parametrize("example", EXAMPLES)
def test_every_drill_of_an_example_names_faults_that_are_there(example: str) -> None:
    design = open_design(Path(example))
    known = {fault.name for fault in faults_of(design)}
    assert {planned.fault for scenario in scenarios(design) for planned in scenario.faults} <= known
    assert len([scenario for scenario in scenarios(design) if scenario.is_in_fast_suite]) >= 12


def test_a_suite_gives_each_drill_its_own_seed_again_and_again() -> None:
    assert derive_drill_seed(7, "a") == derive_drill_seed(7, "a") != derive_drill_seed(7, "b")
    assert derive_drill_seed(7, "a") != derive_drill_seed(8, "a")


def test_the_benchmark_counts_every_run() -> None:
    def record(gap_s: float, lost: int, verdict: str) -> dict[str, object]:
        write = {"name": "write order", "longest_gap_s": gap_s, "lost": lost, "acknowledged": 1000}
        return {"paths": [write], "verdict": verdict}

    found = [(record(1.0, 0, "kept"), 0.0), (record(3.0, 2, "broken"), 0.2), (record(2.0, 0, "kept"), 0.0)]
    row = row_of("leader-crash", "as it is", found)
    assert (row.lost, row.acknowledged, row.gaps_s["orders"]) == (2, 3000, (1.0, 3.0, 2.0))
    assert row.verdicts == ("kept", "broken", "kept")


def test_a_benchmark_goes_on_where_it_was_broken_off(tmp_path: Path) -> None:
    keep = tmp_path / "rows"
    write = {"name": "write order", "longest_gap_s": 1.0, "lost": 0, "acknowledged": 10}
    row = row_of("leader-crash", "as it is", [({"paths": [write], "verdict": "kept"}, 0.1)])
    assert kept_rows(None) == kept_rows(keep) == []
    keep_row(row, keep)
    assert kept_rows(keep) == [row]
    drills, variants = ("leader-crash", "leader-power-off", "switchover"), ("as it is", "Pigsty's")
    assert wanted(drills, variants, [row]) == {
        "as it is": ["leader-power-off", "switchover"],
        "Pigsty's": ["leader-power-off"],
    }
    assert wanted(("leader-crash",), ("as it is",), [row]) == {}
    for other in ("{", "[]", '{"drill": "x"}'):
        keep.write_text(other)
        with pytest.raises(CommandError, match="holds no rows of this benchmark"):
            kept_rows(keep)


def test_a_run_without_processors_is_made_again_unless_it_lost_something(monkeypatch: pytest.MonkeyPatch) -> None:
    def runs(lost: int, *taken: float) -> int:
        made: list[str] = []
        record: dict[str, object] = {"paths": [{"name": "sql write", "lost": lost, "longest_gap_s": 1.0}]}

        def run_drill(name: str, _seed: int, _folder: Path) -> dict[str, object]:
            made.append(name)
            return record

        monkeypatch.setattr("benchmarks.failover.run_drill", run_drill)
        shares = iter(taken)
        monkeypatch.setattr(StealMonitor, "rest", lambda _: None)
        monkeypatch.setattr(StealMonitor, "stolen_share", lambda _: next(shares))
        assert run_rested("x", 0, Path(), StealMonitor(0.0)) == (record, taken[len(made) - 1])
        return len(made)

    assert runs(0, 0.1) == 1
    assert runs(0, 0.9, 0.1) == 2
    assert runs(0, 0.9, 0.8, 0.7) == 3, "not for ever: then it counts as it is"
    assert runs(1, 0.9) == 1


def test_drills_are_listed_without_asking_a_server(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    a_shop(tmp_path)
    code, printed, _ = Desk(tmp_path, monkeypatch, capsys, down=set("abc")).holdfast("drill", "list")
    assert code == Exit.OK
    assert "leader-power-off" in printed
    assert "not possible" in printed
