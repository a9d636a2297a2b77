"""Turn a drill's raw data into its record: each promise (a tested guarantee), its measurement and its verdict.

A *path* is a type of request, such as ``read page``. A *ledger* is the history of a client's uniquely keyed writes.
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import TypeVar

from holdfast.common.verdict import Verdict
from holdfast.core.contract.hooks.guarantees import Feature
from holdfast.core.design.design import Design
from holdfast.testing.drills.check.bank import check_bank
from holdfast.testing.drills.check.cache import check_cache
from holdfast.testing.drills.check.files import check_files
from holdfast.testing.drills.check.lost_tail import lost_tail, recovery_point_s, without_tail
from holdfast.testing.drills.check.register import check_register
from holdfast.testing.drills.check.values import LedgerHistory
from holdfast.testing.drills.check.verdict import overall_verdict
from holdfast.testing.drills.check.writes import check_ledger
from holdfast.testing.drills.drill import READ_PATHS, WRITE_PATHS
from holdfast.testing.drills.faults.catalogue import default_component
from holdfast.testing.drills.history import History, Outcome, RequestKind, qualify_path, without_application
from holdfast.testing.drills.maintenance import MaintenanceResult
from holdfast.testing.drills.raw_data import DrillRun
from holdfast.testing.drills.record import (
    WORST_FIRST,
    CheckResult,
    DrillRecord,
    LatencyPoint,
    Moment,
    PathStatistics,
    Promise,
    worst,
)
from holdfast.testing.drills.scenario import SITE_FAILOVER, SITE_SWITCH, Scenario
from holdfast.testing.load.crowd import IN_TIME_S, OVERWHELMED_SHARE, Crowd

# A cache may lose writes that were acknowledged within this time of the start of a fault. An isolated primary accepts
# writes for at most 3 s: it tolerates 1 s of replication lag, rounds the lag to whole seconds, and checks it once a
# second. The extra half second allows for slow clients and clock errors.
CACHE_BOUND_S = 3.5
# A scenario's ``max_pause_s`` was measured on an idle computer, so it is extended by this factor for a busy one.
BUSY_COMPUTER_FACTOR = 2.0
# Under a crowd, a site must serve this share of its best rate, and place this share of the orders at the first try.
# The shares allow for a lab, in which the crowd itself takes processor time from the servers.
CROWD_SERVED_SHARE, CROWD_ORDERS_SHARE = 0.5, 0.95
HistoryT = TypeVar("HistoryT")


def build_record(drill: DrillRun, design: Design, start_time: str, repeat_command: str) -> DrillRecord:
    """Return the record of a drill. ``start_time`` is the wall-clock time of its start, in ISO 8601."""
    paths = drill.loads.statistics(drill.fault_s if drill.faults or drill.scenario.maintenance else None)
    checks = all_checks(drill)
    safety, reason = judge_safety(drill, checks)
    promises = tuple(_judge_promises(drill, design, paths, safety))
    verdict = worst([safety, *(promise.verdict for promise in promises)])
    is_planned_switch = drill.scenario.uses_both_sites and not drill.site_lost_s
    recovery_error = "the cluster did not recover by itself in time" if drill.recovery_s is None else ""
    return DrillRecord(
        name=drill.scenario.name,
        title=drill.scenario.title,
        verdict=verdict,
        reason=reason if verdict is safety else describe_first_unkept(promises),
        started_at=start_time,
        seed=drill.seed,
        length_s=drill.length_s,
        faults=drill.faults,
        promises=promises,
        checks=checks,
        paths=paths,
        moments=collect_moments(drill),
        points=latency_points(drill),
        # A planned switch of sites has no election, so it has no failover phases. Any phases in the system logs
        # would come from undoing the switch.
        phases_s={} if is_planned_switch else dict(drill.observations.phases_s),
        old_leader_acked_s=measure_old_leader_acks_s(drill),
        healthy_after_s=drill.recovery_s,
        manual_repair_reason=drill.maintenance.undo_error or recovery_error,
        diagnosis="; ".join(drill.diagnoses),
        repeat_command=repeat_command,
    )


def _judge_promises(
    drill: DrillRun, design: Design, paths: Sequence[PathStatistics], safety: Verdict
) -> Iterable[Promise]:
    scenario, spec = drill.scenario, design.spec
    limits = spec.site_promises if scenario.maintenance in (SITE_SWITCH, SITE_FAILOVER) else spec.promises
    writes_from_s = drill.healed_s if scenario.must_refuse_writes else None
    if 0 < scenario.max_pause_s < limits.rto_s:
        yield from judge_recovery_time(paths, scenario.max_pause_s, writes_from_s, BUSY_COMPUTER_FACTOR)
    elif is_time_promised(scenario, design):
        yield from judge_recovery_time(paths, limits.rto_s, writes_from_s)
    if scenario.max_pause_s:
        yield from judge_failed_requests(drill.loads.histories)
    if drill.crowds:
        yield judge_crowd(drill.crowds)
        yield from judge_buyers(drill.loads.histories, drill.fault_s, drill.healed_s)
    yield from judge_writes_stop(drill, paths)
    if drill.site_lost_s is None:
        yield from judge_no_loss(paths, safety)
    else:
        yield from judge_recovery_point(_ledgers(drill).values(), drill.site_lost_s, limits.rpo_s, safety)
    yield from judge_single_leader(drill)
    yield from report_vip_overlaps(drill.observations.overlaps, paths, drill.loads.histories)
    if scenario.must_keep_leader:
        yield from judge_no_failover(_sql_writes(drill), drill.fault_s)
    yield from judge_maintenance(scenario, drill.maintenance)
    yield from judge_completion(drill.stop_reason)
    yield judge_self_healing(drill)


def is_time_promised(scenario: Scenario, design: Design) -> bool:
    """Return False if two members fail at once (code I1), and the database is right to wait for them."""
    name = default_component(design, "sql") if "I1" in scenario.codes else ""
    if not name or not (get_guarantees := design.components[name].rules.guarantees):
        return True
    return Feature.DOUBLE_FAILOVER not in get_guarantees(design.spec, design.context_of(name).layer).missing_features


def all_checks(drill: DrillRun) -> tuple[CheckResult, ...]:
    """Return the results of all checkers, and an unknown result for each source that could not be read back."""
    loads, fault_periods_s = drill.loads, tuple((fault.from_s, fault.to_s) for fault in drill.faults)
    ledgers = _ledgers(drill)
    if drill.site_lost_s is not None:
        ledgers = {name: without_tail(ledger, drill.site_lost_s) for name, ledger in ledgers.items()}
    results = (
        *(result for name, ledger in ledgers.items() for result in _run_checker(name, ledger, check_ledger)),
        *_run_checker("registers", loads.registers.history if loads.registers else None, check_register),
        *_run_checker("bank", loads.bank.history if loads.bank else None, check_bank),
        *_run_checker(
            "cache", loads.cache.history(CACHE_BOUND_S, fault_periods_s) if loads.cache else None, check_cache
        ),
        *_run_checker("files", loads.files.history if loads.files else None, check_files),
    )
    read_failures = tuple(
        CheckResult(f"read back {member}", Verdict.UNKNOWN, f"{member} could not be read back: {reason}")
        for member, reason in drill.read_errors.items()
    )
    return (*results, *read_failures)


def _ledgers(drill: DrillRun) -> dict[str, LedgerHistory]:
    histories = {qualify_path("orders", name): load.history for name, load in drill.loads.customers.items()}
    histories["sql"] = drill.loads.ledger.history if drill.loads.ledger else None
    return {name: history for name, history in histories.items() if history}


def _run_checker(
    name: str, history: HistoryT | None, check: Callable[[HistoryT], tuple[CheckResult, ...]]
) -> tuple[CheckResult, ...]:
    if history is None:
        return ()
    try:
        results = check(history)
    except ValueError as error:
        # A malformed history is a bug in the drill's measurements, so the verdict is unknown.
        return (CheckResult(f"{name}: checker", Verdict.UNKNOWN, f"the history is malformed: {error}"),)
    return tuple(replace(result, rule=f"{name}: {result.rule}") for result in results)


def judge_safety(drill: DrillRun, checks: tuple[CheckResult, ...]) -> tuple[Verdict, str]:
    """Judge whether any acknowledged write was lost or contradicted, and whether the drill really tested that."""
    histories = drill.loads.histories.values()
    writes = [request for history in histories for request in history if request.kind is RequestKind.WRITE]
    reads = sum(request.ok for history in histories for request in history if request.kind is RequestKind.READ)
    fault_end_s = drill.healed_s + 1.0  # The extra second gives an instantaneous fault a duration.
    writes_during_fault = sum(drill.fault_s <= request.started_s <= fault_end_s for request in writes)
    is_confirmed = all(fault.is_confirmed for fault in drill.faults)
    keys_by_path = drill.loads.final_keys
    if not keys_by_path:
        return judge_read_only(reads, is_confirmed, has_clients=bool(drill.loads.active_loads))
    # The data must have been read back at the end of the drill. A cache may lose writes, so reading it back is
    # required only if clients write nowhere else.
    durable_keys = [keys for path, keys in keys_by_path.items() if without_application(path) in WRITE_PATHS]
    final_keys = durable_keys or list(keys_by_path.values())
    return overall_verdict(
        checks,
        acknowledged=sum(write.ok for write in writes),
        reads=reads,
        attempted_during_fault=writes_during_fault,
        confirmed=is_confirmed,
        final_read=None not in final_keys,
    )


def judge_read_only(reads: int, is_confirmed: bool, *, has_clients: bool) -> tuple[Verdict, str]:
    """Judge the safety of a cluster in which no client can write, so that only successful reads matter.

    ``has_clients`` is whether any client can reach the cluster at all.
    """
    no_data_layers = "the cluster file has neither a database nor a cache with a primary"
    if not has_clients:
        return Verdict.UNKNOWN, f"No client can reach the cluster: {no_data_layers}, and no edge with a `vip`."
    if not is_confirmed:
        return Verdict.UNKNOWN, "Not enough evidence: nothing shows that the fault had an effect."
    if not reads:
        return Verdict.UNKNOWN, "Not enough evidence: no read succeeded."
    return Verdict.KEPT, f"{reads} reads succeeded. No client wrote anything: {no_data_layers}."


def judge_recovery_time(
    paths: Sequence[PathStatistics], rto_s: float, writes_from_s: float | None = None, slack_factor: float = 1.0
) -> tuple[Promise, ...]:
    """Compare the longest gaps in the clients' service with the promised recovery time.

    In some drills, writes must stop until the fault is undone. ``writes_from_s`` is then the time at which it was
    undone, and the recovery of writes is measured from that time. ``slack_factor`` is the factor by which the limit
    is extended on a busy computer.
    """
    write_paths = _served_paths(paths, WRITE_PATHS)
    if writes_from_s is None:
        outages = [(path, "writes", path.longest_gap_s) for path in write_paths]
    else:
        label = "once the fault is undone, writes"
        outages = [(path, label, max(0.0, _gap_end_s(path) - writes_from_s)) for path in write_paths]
    outages += [(path, "reads", path.longest_gap_s) for path in _served_paths(paths, READ_PATHS)]
    return tuple(_judge_outage(path, label, outage_s, rto_s, slack_factor) for path, label, outage_s in outages)


def _served_paths(paths: Sequence[PathStatistics], names: Sequence[str]) -> tuple[PathStatistics, ...]:
    """Pick the first path in ``names`` that had acknowledged requests; return its statistics for each application."""
    for name in names:
        if matches := tuple(path for path in paths if path.acknowledged and without_application(path.name) == name):
            return matches
    return ()


def _gap_end_s(path: PathStatistics) -> float:
    return path.gap_from_s + path.longest_gap_s


def _judge_outage(path: PathStatistics, label: str, outage_s: float, rto_s: float, slack_factor: float) -> Promise:
    has_recovered = path.recovered_s is not None
    measured = f"{outage_s:.2f} s" + ("" if has_recovered else ", and never recovered")
    verdict = Verdict.KEPT if outage_s <= rto_s * slack_factor and has_recovered else Verdict.BROKEN
    of_application = path.name.removeprefix(without_application(path.name))
    target = f"{rto_s:g} s" + (f" ({rto_s * slack_factor:g} s on a busy computer)" if slack_factor > 1 else "")
    return Promise(f"{label}{of_application} are back within the promised time", target, measured, verdict)


def judge_writes_stop(drill: DrillRun, paths: Sequence[PathStatistics]) -> tuple[Promise, ...]:
    """Judge whether writes had stopped before the first fault was undone, if the drill demands that they stop."""
    if not drill.scenario.must_refuse_writes or not (write_paths := _served_paths(paths, WRITE_PATHS)):
        return ()
    write_path, undone_s = write_paths[0], min((fault.to_s for fault in drill.faults), default=drill.healed_s)
    has_stopped = write_path.gap_from_s < undone_s < _gap_end_s(write_path)
    measured = f"the last write was acknowledged {write_path.gap_from_s - drill.fault_s:.2f} s after the first fault"
    verdict = Verdict.KEPT if has_stopped else Verdict.BROKEN
    return (Promise("writes stop without a quorum", "before the first fault is undone", measured, verdict),)


def judge_crowd(crowds: Sequence[Crowd]) -> Promise:
    """Check that the site did not collapse under the last crowd, by what it served of the smaller ones."""
    # The last answers of a short step come after its end, so the site is only known to be this fast.
    best_per_s = max(each.served_per_s * each.duration_s / (each.duration_s + IN_TIME_S) for each in crowds)
    crowd = crowds[-1]
    target, measured = f"{CROWD_SERVED_SHARE * best_per_s:.0f} requests a second", crowd.describe()
    if crowd.served_per_s >= OVERWHELMED_SHARE * crowd.rate_per_s and not crowd.visitors.turned_away_count:
        measured += "; this computer cannot send a crowd that is too large"
    is_kept = best_per_s and crowd.served_per_s >= CROWD_SERVED_SHARE * best_per_s
    return Promise("the site goes on serving a crowd", target, measured, Verdict.KEPT if is_kept else Verdict.BROKEN)


def judge_buyers(requests: Mapping[str, History], from_s: float, to_s: float) -> tuple[Promise, ...]:
    """Check that the orders of a period were placed at the first try. Returns no promise if there were none."""
    histories = (history for path, history in requests.items() if without_application(path) == "write order")
    orders = [order for history in histories for order in history if from_s <= order.intended_s <= to_s]
    placed = sum(not order.failed_tries for order in orders)
    verdict = Verdict.KEPT if placed >= CROWD_ORDERS_SHARE * len(orders) else Verdict.BROKEN
    target, measured = f"{CROWD_ORDERS_SHARE:.0%} at the first try", f"{placed} of {len(orders)}"
    return (Promise("buyers place their orders", target, measured, verdict),) if orders else ()


def judge_failed_requests(requests: Mapping[str, History]) -> tuple[Promise, ...]:
    """Check that no HTTP request of a customer failed. A try that the customer had to repeat counts as failed."""
    failed, total = _count_http_tries(requests)
    if failed:
        verdict = Verdict.BROKEN
    else:
        verdict = Verdict.KEPT if total else Verdict.UNKNOWN
    return (Promise("no request fails", "0 failed", f"{failed} failed of {total}", verdict),)


def _count_http_tries(requests: Mapping[str, History]) -> tuple[int, int]:
    """Return how many tries of the customers' HTTP requests failed, and how many there were in total."""
    http_paths = ("write order", *READ_PATHS)
    histories = [history for path, history in requests.items() if without_application(path) in http_paths]
    failed = sum(request.failed_tries for history in histories for request in history)
    return failed, sum(request.tries for history in histories for request in history)


def judge_no_loss(paths: Sequence[PathStatistics], safety: Verdict) -> tuple[Promise, ...]:
    """Check that no acknowledged write is missing on the `WRITE_PATHS`. Returns no promise if the drill used none."""
    write_paths = [path for path in paths if without_application(path.name) in WRITE_PATHS]
    verified_paths = [path for path in write_paths if path.lost is not None]
    lost = sum(path.lost or 0 for path in verified_paths)
    acknowledged = sum(path.acknowledged for path in verified_paths)
    if lost:
        verdict = Verdict.BROKEN
    else:
        verdict = safety if verified_paths else Verdict.UNKNOWN
    promise = Promise("nothing acknowledged is lost", "0 lost", f"{lost} lost of {acknowledged}", verdict)
    return (promise,) if write_paths else ()


def judge_recovery_point(
    ledgers: Collection[LedgerHistory], site_lost_s: float, rpo_s: float, safety: Verdict
) -> tuple[Promise, ...]:
    """Check that a failed site lost at most ``rpo_s`` seconds of writes. If so, the verdict is ``safety``."""
    if not ledgers:
        return ()
    lost = sum(write.ok for ledger in ledgers for write in lost_tail(ledger, site_lost_s))
    acknowledged = sum(write.ok for ledger in ledgers for write in ledger.writes)
    loss_window_s = max(recovery_point_s(ledger, site_lost_s) for ledger in ledgers)
    measured = f"{loss_window_s:.2f} s, {lost} lost of {acknowledged}"
    verdict = Verdict.BROKEN if loss_window_s > rpo_s else safety
    return (Promise("only the site's last writes are lost", f"{rpo_s:g} s", measured, verdict),)


def judge_single_leader(drill: DrillRun) -> tuple[Promise, ...]:
    """Check that no two hosts held the same leading role at the same time."""
    violations = drill.observations.violations
    longest_s = max(((violation.until_s or drill.length_s) - violation.at_s for violation in violations), default=0.0)
    measured = f"{len(violations)} times, for up to {longest_s:.2f} s: {violations[0].text}" if violations else "0 s"
    verdict = Verdict.BROKEN if violations else Verdict.KEPT
    return (Promise("no two hosts hold the same leading role at once", "0 s with two leaders", measured, verdict),)


def report_vip_overlaps(
    overlaps: Sequence[Moment], paths: Sequence[PathStatistics], requests: Mapping[str, History]
) -> tuple[Promise, ...]:
    """Report the effect on customers while two hosts, cut off from each other, both held the floating address."""
    if not overlaps:
        return ()
    length_s = sum((overlap.until_s or overlap.at_s) - overlap.at_s for overlap in overlaps)
    gap_s = max((path.longest_gap_s for path in _served_paths(paths, READ_PATHS)), default=0.0)
    failed, total = _count_http_tries(requests)
    measured = (
        f"{length_s:.1f} s with two holders; {failed} of {total} requests failed, "
        f"no page was served for up to {gap_s:.1f} s"
    )
    sentence = "customers are served while two hosts, cut off from each other, both hold the floating address"
    return (Promise(sentence, "in the promised time", measured, Verdict.KEPT),)


def judge_maintenance(scenario: Scenario, maintenance: MaintenanceResult) -> tuple[Promise, ...]:
    """Judge whether the drill's maintenance operation completed and left nothing behind.

    Without a fault, the operation must complete. Under a fault it may fail. But if it fails before it has changed
    anything, the drill has tested nothing, and the verdict is unknown.
    """
    name, promises = scenario.maintenance, []
    if scenario.loses_site or (name and not scenario.faults):
        verdict = Verdict.BROKEN if maintenance.has_failed else Verdict.KEPT
        promises.append(Promise(f"the {name} completes", "done", maintenance.text, verdict))
    elif maintenance.has_failed and not maintenance.has_begun:
        promises.append(
            Promise(f"the {name} is under way when the fault strikes", "begun", maintenance.text, Verdict.UNKNOWN)
        )
    if maintenance.undo_error:
        promises.append(Promise(f"the {name} is undone afterwards", "undone", maintenance.undo_error, Verdict.BROKEN))
    return tuple(promises)


def judge_completion(stop_reason: str) -> tuple[Promise, ...]:
    """Return a promise with the verdict "unknown" if the drill was stopped early, and nothing otherwise."""
    promise = Promise("the drill runs to completion", "completed", stop_reason, Verdict.UNKNOWN)
    return (promise,) if stop_reason else ()


def _sql_writes(drill: DrillRun) -> History:
    """Return the acknowledged writes of the client that writes to the database directly."""
    writes = drill.loads.ledger.history.writes if drill.loads.ledger else ()
    return tuple(write for write in writes if write.outcome is Outcome.OK)


def judge_no_failover(writes: History, fault_s: float) -> tuple[Promise, ...]:
    """Check that the database never failed over, which means that one leader acknowledged all ``writes``.

    A leader is identified by its timeline (a number that rises at each failover), or else by its host. In a
    multi-primary database, all hosts that acknowledged writes before ``fault_s`` count as one leader.
    """
    sentence, target = "the database does not fail over", "0 failovers"
    leaders = {write.timeline or write.host for write in writes}
    if not leaders:
        return (Promise(sentence, target, "not reported", Verdict.UNKNOWN),)
    hosts_before_fault = {write.host for write in writes if write.timeline is None and write.ended_s < fault_s}
    failovers = len(leaders) - max(1, len(hosts_before_fault))
    verdict = Verdict.BROKEN if failovers else Verdict.KEPT
    return (Promise(sentence, target, f"{failovers} failovers", verdict),)


def judge_self_healing(drill: DrillRun) -> Promise:
    """Judge whether the cluster recovered by itself after the faults were undone."""
    target = f"healthy within {drill.scenario.settle_s:g} s after the faults are undone"
    if drill.recovery_s is None:
        return Promise("the cluster recovers by itself", target, drill.stop_reason or "not recovered", Verdict.BROKEN)
    verdict = Verdict.KEPT if drill.recovery_s <= drill.scenario.settle_s else Verdict.BROKEN
    return Promise("the cluster recovers by itself", target, f"{drill.recovery_s:.1f} s", verdict)


def describe_first_unkept(promises: Iterable[Promise]) -> str:
    """Describe the first broken promise, or else the first unknown one; "" if all were kept."""
    promise = min(promises, key=lambda candidate: WORST_FIRST.index(candidate.verdict))
    if promise.verdict is Verdict.KEPT:
        return ""
    return f"{promise.sentence}: {promise.measured} (target {promise.target})."


def collect_moments(drill: DrillRun) -> tuple[Moment, ...]:
    """Return all events (`Moment`) that were observed during the drill, sorted by time."""
    maintenance = (Moment(drill.fault_s, "maintenance", drill.maintenance.text),) if drill.maintenance.text else ()
    moments = (*drill.observations.moments, *drill.observations.violations, *maintenance)
    return tuple(sorted(moments, key=lambda moment: moment.at_s))


def latency_points(drill: DrillRun) -> tuple[LatencyPoint, ...]:
    """Return every request as a point of the latency plot."""
    return tuple(
        LatencyPoint(
            path, round(request.intended_s, 4), round(request.ended_s - request.intended_s, 5), request.outcome.value
        )
        for path, history in drill.loads.histories.items()
        for request in history
    )


def measure_old_leader_acks_s(drill: DrillRun) -> float | None:
    """Return how long after the fault the old leader still acknowledged writes; None if there was no failover."""
    writes = [write for write in _sql_writes(drill) if write.timeline is not None]
    timelines = {write.timeline or 0 for write in writes}
    if len(timelines) < 2:
        return None
    last_old_ack_s = max(write.ended_s for write in writes if (write.timeline or 0) < max(timelines))
    return max(0.0, last_old_ack_s - drill.fault_s)
