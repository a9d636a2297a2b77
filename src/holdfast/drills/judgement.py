"""From what a drill saw to its record: what was promised, what was measured, what that shows. Pure."""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import TypeVar

from holdfast.design.design import Design
from holdfast.drills.check.bank import check_bank
from holdfast.drills.check.cache import check_cache
from holdfast.drills.check.files import check_files
from holdfast.drills.check.ledger import check_ledger
from holdfast.drills.check.lost_tail import lost_tail, recovery_point_s, without_tail
from holdfast.drills.check.register import check_register
from holdfast.drills.check.values import LedgerHistory
from holdfast.drills.check.verdict import overall
from holdfast.drills.drill import READ_PATHS, WRITE_PATHS, DrillRun
from holdfast.drills.history import History, Kind, Outcome, of_application, without_application
from holdfast.drills.maintenance import MaintenanceResult
from holdfast.drills.record import (
    CheckResult,
    DrillRecord,
    LatencyPoint,
    Moment,
    PathNumbers,
    Promise,
    Verdict,
    worst,
)
from holdfast.drills.scenario import SITE_FAILOVER, SITE_SWITCH, Scenario

# A cache that replicates without waiting may lose what it acknowledged when its primary was failing already: one that
# is alone refuses writes after 3 s (a lag of 1 in whole seconds, looked at once a second), and half a second for
# clients and clocks.
CACHE_BOUND_S = 3.5
# A time that nobody wrote into the cluster's file is ours, measured on a quiet computer. A busy one may take twice as
# long. What somebody wrote is judged as it is written.
BUSY_COMPUTER_FACTOR = 2.0
H = TypeVar("H")


def record_of(drill: DrillRun, design: Design, begun: str, repeat: str) -> DrillRecord:
    """Return the record of a drill. ``begun``: wall time in ISO 8601; ``repeat``: the command that repeats it."""
    paths = drill.loads.numbers(drill.fault_s if drill.faults or drill.scenario.during else None)
    checks = all_checks(drill)
    safety, reason = safety_of(drill, checks)
    promised = (
        design.spec.site_promises if drill.scenario.during in (SITE_SWITCH, SITE_FAILOVER) else design.spec.promises
    )
    pause_s, promised_s = drill.scenario.pause_s, promised.rto_s
    rto_s = min(pause_s or promised_s, promised_s)
    room = BUSY_COMPUTER_FACTOR if rto_s < promised_s else 1.0
    promises = (
        *recovers_in_time(paths, rto_s, drill.healed_s if drill.scenario.gives_up else None, room),
        *(no_request_fails(drill.loads.histories) if pause_s else ()),
        *writing_stops(drill, paths),
        *(
            loses_nothing(paths, safety)
            if drill.gone_s is None
            else loses_little(_ledgers(drill).values(), drill.gone_s, promised.rpo_s, safety)
        ),
        *one_leader_at_a_time(drill),
        *served_by_two(drill.seen.overlaps, paths, drill.loads.histories),
        *(leader_stays(_sql_writes(drill), drill.fault_s) if drill.scenario.stays else ()),
        *maintenance_ends(drill.scenario, drill.maintenance),
        *runs_to_its_end(drill.stopped),
    )
    whole = recovers_by_itself(drill)
    verdict = worst([safety, *(each.verdict for each in promises), whole.verdict])
    return DrillRecord(
        name=drill.scenario.name,
        title=drill.scenario.title,
        verdict=verdict,
        reason=reason if verdict is safety else first_broken((*promises, whole)),
        begun=begun,
        seed=drill.seed,
        length_s=drill.length_s,
        faults=drill.faults,
        promises=(*promises, whole),
        checks=checks,
        paths=paths,
        moments=moments_of(drill),
        points=points_of(drill),
        # A planned switch of sites has no election; the journals would show the way back.
        phases_s={} if drill.scenario.both_sites and not drill.gone_s else dict(drill.seen.phases_s),
        old_side_acked_s=old_side_acked_s(drill),
        whole_after_s=drill.whole_after_s,
        by_hand=drill.maintenance.left
        or ("" if drill.whole_after_s is not None else "it did not recover in time without help"),
        diagnosis="; ".join(drill.diagnoses),
        repeat=repeat,
    )


def all_checks(drill: DrillRun) -> tuple[CheckResult, ...]:
    """Return what every checker says of every history, and the readings that could not be had."""
    loads, failures_s = drill.loads, tuple((each.from_s, each.to_s) for each in drill.faults)
    ledgers = _ledgers(drill)
    if drill.gone_s is not None:
        ledgers = {name: without_tail(each, drill.gone_s) for name, each in ledgers.items()}
    checked = (
        *(result for name, each in ledgers.items() for result in _checked(name, each, check_ledger)),
        *_checked("registers", loads.registers.history if loads.registers else None, check_register),
        *_checked("bank", loads.bank.history if loads.bank else None, check_bank),
        *_checked("cache", loads.cache.history(CACHE_BOUND_S, failures_s) if loads.cache else None, check_cache),
        *_checked("files", loads.files.history if loads.files else None, check_files),
    )
    unread = tuple(
        CheckResult(f"read back {member}", Verdict.UNKNOWN, f"{member} could not be read back: {why}")
        for member, why in drill.unread.items()
    )
    return (*checked, *unread)


def _ledgers(drill: DrillRun) -> dict[str, LedgerHistory]:
    found = {of_application("orders", name): each.history for name, each in drill.loads.customers.items()}
    found["sql"] = drill.loads.ledger.history if drill.loads.ledger else None
    return {name: each for name, each in found.items() if each}


def _checked(name: str, history: H | None, check: Callable[[H], tuple[CheckResult, ...]]) -> tuple[CheckResult, ...]:
    if history is None:
        return ()
    try:
        found = check(history)
    except ValueError as error:
        # A history that cannot be: our own measuring is at fault, so nothing is known.
        return (CheckResult(f"{name}: checker", Verdict.UNKNOWN, f"the history makes no sense: {error}"),)
    return tuple(replace(each, rule=f"{name}: {each.rule}") for each in found)


def safety_of(drill: DrillRun, checks: tuple[CheckResult, ...]) -> tuple[Verdict, str]:
    """Judge whether anything acknowledged was lost or contradicted, and whether it was really tried."""
    histories = drill.loads.histories.values()
    writes = [each for history in histories for each in history if each.kind is Kind.WRITE]
    reads = sum(each.ok for history in histories for each in history if each.kind is Kind.READ)
    during = sum(drill.fault_s <= each.started_s <= drill.healed_s + 1.0 for each in writes)
    confirmed, present = all(each.confirmed for each in drill.faults), drill.loads.present
    if not present:
        return without_writes(reads, confirmed, anybody=bool(drill.loads.all))
    # A cache may lose something, so it counts only where it is all that there is.
    kept = [keys for path, keys in present.items() if without_application(path) in WRITE_PATHS] or [*present.values()]
    return overall(
        checks,
        acknowledged=sum(each.ok for each in writes),
        reads=reads,
        attempted_during_fault=during,
        confirmed=confirmed,
        final_read=None not in kept,
    )


def without_writes(reads: int, confirmed: bool, *, anybody: bool) -> tuple[Verdict, str]:
    """Judge the safety of a cluster in which no client can write: there is nothing to lose, only to be served.

    ``anybody``: whether clients have a way in at all.
    """
    data = "no database and no cache with a primary"
    if not anybody:
        return Verdict.UNKNOWN, f"No client has a way in: the file has no edge with a vip, {data}."
    if not confirmed:
        return Verdict.UNKNOWN, "Too little was seen: nothing shows that the fault had an effect."
    if not reads:
        return Verdict.UNKNOWN, "Too little was seen: no read succeeded."
    return Verdict.KEPT, f"{reads} reads succeeded. No client writes: the file has {data}."


def recovers_in_time(
    paths: Sequence[PathNumbers], rto_s: float, writes_from_s: float | None = None, room: float = 1.0
) -> tuple[Promise, ...]:
    """Compare the longest gaps of what clients do at the edge with the promised time to recover.

    ``writes_from_s``: when the time for writes begins to count, for a drill in which they must stop until then.
    ``room``: how many times as long it may take on a busy computer.
    """
    reads = [(each, "reads", each.longest_gap_s) for each in _served(paths, READ_PATHS)]
    writes = [(each, "writes", each.longest_gap_s) for each in _served(paths, WRITE_PATHS)]
    if writes_from_s is not None:
        writes = [(each, "after the healing writes", _gap_to_s(each) - writes_from_s) for each, *_ in writes]
    return tuple(_back(path, what, max(0.0, took_s), rto_s, room) for path, what, took_s in (*writes, *reads))


def _served(paths: Sequence[PathNumbers], names: Sequence[str]) -> tuple[PathNumbers, ...]:
    """Return the paths with the first of some names on which clients were served, one for each application."""
    known = [(without_application(each.name), each) for each in paths if each.acknowledged]
    first = next((name for name in names if name in dict(known)), "")
    return tuple(each for name, each in known if name == first)


def _gap_to_s(path: PathNumbers) -> float:
    return path.gap_from_s + path.longest_gap_s


def _back(path: PathNumbers, what: str, took_s: float, rto_s: float, room: float) -> Promise:
    back = path.recovered_s is not None
    measured = f"{took_s:.2f} s" + ("" if back else ", and not back in the end")
    verdict = Verdict.KEPT if took_s <= rto_s * room and back else Verdict.BROKEN
    whose = path.name.removeprefix(without_application(path.name))
    target = f"{rto_s:g} s" + (f", on a busy computer {rto_s * room:g} s" if room > 1 else "")
    return Promise(f"{what}{whose} are back within the promised time", target, measured, verdict)


def writing_stops(drill: DrillRun, paths: Sequence[PathNumbers]) -> tuple[Promise, ...]:
    """Return whether writing had stopped by the time the first fault was undone, in a drill that demands it."""
    if not drill.scenario.gives_up or not (written := _served(paths, WRITE_PATHS)):
        return ()
    write, undone_s = written[0], min((each.to_s for each in drill.faults), default=drill.healed_s)
    stopped = write.gap_from_s < undone_s < _gap_to_s(write)
    found = f"the last write was acknowledged {write.gap_from_s - drill.fault_s:.2f} s after the first fault"
    verdict = Verdict.KEPT if stopped else Verdict.BROKEN
    return (Promise("without a quorum writing stops", "before the first fault is undone", found, verdict),)


def no_request_fails(requests: Mapping[str, History]) -> tuple[Promise, ...]:
    """Count the requests at the edge that got no good answer; one that a customer repeated has failed too."""
    failed, made = _edge_tries(requests)
    verdict = Verdict.BROKEN if failed else Verdict.KEPT if made else Verdict.UNKNOWN
    return (Promise("no request fails", "0 failed", f"{failed} failed of {made}", verdict),)


def _edge_tries(requests: Mapping[str, History]) -> tuple[int, int]:
    """Return how many requests at the edge failed, and how many were made."""
    wanted = (WRITE_PATHS[0], *READ_PATHS)
    front = [history for path, history in requests.items() if without_application(path) in wanted]
    failed = sum(each.failed_tries for history in front for each in history)
    return failed, sum(each.tries for history in front for each in history)


def loses_nothing(paths: Sequence[PathNumbers], safety: Verdict) -> tuple[Promise, ...]:
    """Count what was acknowledged and is gone, on all ways that promise to lose nothing, if there are any."""
    own = [each for each in paths if without_application(each.name) in WRITE_PATHS]
    counted = [each for each in own if each.lost is not None]
    lost, acknowledged = sum(each.lost or 0 for each in counted), sum(each.acknowledged for each in counted)
    verdict = Verdict.BROKEN if lost else safety if counted else Verdict.UNKNOWN
    promise = Promise("nothing acknowledged is lost", "0 lost", f"{lost} lost of {acknowledged}", verdict)
    return (promise,) if own else ()


def loses_little(
    ledgers: Collection[LedgerHistory], gone_s: float, rpo_s: float, safety: Verdict
) -> tuple[Promise, ...]:
    """Compare what a lost site took with it with the promised recovery point. Any other loss breaks ``safety``."""
    if not ledgers:
        return ()
    lost = sum(write.ok for each in ledgers for write in lost_tail(each, gone_s))
    acknowledged = sum(write.ok for each in ledgers for write in each.writes)
    point_s = max(recovery_point_s(each, gone_s) for each in ledgers)
    measured, verdict = (
        f"{point_s:.2f} s, {lost} lost of {acknowledged}",
        Verdict.BROKEN if point_s > rpo_s else safety,
    )
    return (Promise("only the site's last writes are lost", f"{rpo_s:g} s", measured, verdict),)


def one_leader_at_a_time(drill: DrillRun) -> tuple[Promise, ...]:
    """Return what was seen of roles that only one host may have at a time."""
    seen = drill.seen.violations
    longest_s = max(((each.until_s or drill.length_s) - each.at_s for each in seen), default=0.0)
    found = f"{longest_s:.2f} s at most, {len(seen)} times: {seen[0].text}" if seen else "0 s"
    verdict = Verdict.BROKEN if seen else Verdict.KEPT
    return (Promise("one host at a time has each leading role", "0 s with two", found, verdict),)


def served_by_two(
    overlaps: Sequence[Moment], paths: Sequence[PathNumbers], requests: Mapping[str, History]
) -> tuple[Promise, ...]:
    """Tell what it cost customers that two hosts held the floating address, where no host could know better."""
    if not overlaps:
        return ()
    length_s = sum((each.until_s or each.at_s) - each.at_s for each in overlaps)
    gap_s = max((each.longest_gap_s for each in _served(paths, READ_PATHS)), default=0.0)
    failed, made = _edge_tries(requests)
    found = f"{length_s:.1f} s with two; {failed} of {made} requests failed, {gap_s:.1f} s without a page at most"
    sentence = "customers are served while two hosts that are cut off from each other hold the floating address"
    return (Promise(sentence, "in the promised time", found, Verdict.KEPT),)


def maintenance_ends(scenario: Scenario, maintenance: MaintenanceResult) -> tuple[Promise, ...]:
    """Return whether what went on meanwhile came to its end and left nothing behind.

    Alone it must come to its end. Under a fault it may fail, but only after it had begun: else nothing was tried.
    """
    name, found = scenario.during, []
    if scenario.loses_site or (name and not scenario.faults):
        verdict = Verdict.BROKEN if maintenance.failed else Verdict.KEPT
        found.append(Promise(f"the {name} comes to its end", "done", maintenance.text, verdict))
    elif maintenance.failed and not maintenance.begun:
        found.append(
            Promise(f"the {name} is under way when the fault strikes", "begun", maintenance.text, Verdict.UNKNOWN)
        )
    if maintenance.left:
        found.append(Promise(f"nothing of the {name} is left", "nothing", maintenance.left, Verdict.BROKEN))
    return tuple(found)


def runs_to_its_end(stopped: str) -> tuple[Promise, ...]:
    """Return that a drill was stopped, and why, if it was: what would have come later is not known."""
    return (Promise("the drill is played to its end", "to its end", stopped, Verdict.UNKNOWN),) if stopped else ()


def _sql_writes(drill: DrillRun) -> History:
    """Return the acknowledged writes of the ledger."""
    written = drill.loads.ledger.history.writes if drill.loads.ledger else ()
    return tuple(each for each in written if each.outcome is Outcome.OK)


def leader_stays(writes: History, fault_s: float) -> tuple[Promise, ...]:
    """Return whether the same database led all the time, by the timelines, or else the servers, that took the writes.

    Where several servers write, those count as one that did so before ``fault_s``.
    """
    sentence, target = "nobody else takes the lead of the database", "0 failovers"
    leaders = {each.timeline or each.host for each in writes}
    peers = {each.host for each in writes if each.timeline is None and each.ended_s < fault_s}
    failovers = len(leaders) - max(1, len(peers))
    verdict = Verdict.UNKNOWN if not leaders else Verdict.BROKEN if failovers else Verdict.KEPT
    return (Promise(sentence, target, f"{failovers} failovers" if leaders else "not told", verdict),)


def recovers_by_itself(drill: DrillRun) -> Promise:
    """Return whether the cluster healed itself after the faults were undone."""
    limit = f"healthy within {drill.scenario.settle_s:g} s of healing"
    if drill.whole_after_s is None:
        return Promise("the cluster recovers by itself", limit, drill.stopped or "not recovered", Verdict.BROKEN)
    verdict = Verdict.KEPT if drill.whole_after_s <= drill.scenario.settle_s else Verdict.BROKEN
    return Promise("the cluster recovers by itself", limit, f"{drill.whole_after_s:.1f} s", verdict)


def first_broken(promises: Iterable[Promise]) -> str:
    """Return the sentence for the first promise that is not kept."""
    unkept = (each for wanted in (Verdict.BROKEN, Verdict.UNKNOWN) for each in promises if each.verdict is wanted)
    return next((f"{each.sentence}: {each.measured} (target {each.target})." for each in unkept), "")


def moments_of(drill: DrillRun) -> tuple[Moment, ...]:
    """Return everything that was seen happening, sorted."""
    maintenance = (Moment(drill.fault_s, "maintenance", drill.maintenance.text),) if drill.maintenance.text else ()
    return tuple(sorted((*drill.seen.moments, *drill.seen.violations, *maintenance), key=lambda each: each.at_s))


def points_of(drill: DrillRun) -> tuple[LatencyPoint, ...]:
    """Return every request as a point of the latency plot."""
    return tuple(
        LatencyPoint(path, round(each.intended_s, 4), round(each.ended_s - each.intended_s, 5), each.outcome.value)
        for path, history in drill.loads.histories.items()
        for each in history
    )


def old_side_acked_s(drill: DrillRun) -> float | None:
    """Return how long after the fault the old leader still acknowledged writes; None when nobody else took over."""
    writes = [each for each in _sql_writes(drill) if each.timeline is not None]
    timelines = {each.timeline or 0 for each in writes}
    if len(timelines) < 2:
        return None
    return max(0.0, max(each.ended_s for each in writes if (each.timeline or 0) < max(timelines)) - drill.fault_s)
