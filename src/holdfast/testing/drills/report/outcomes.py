"""Pure helpers shared by all drill reports: they format verdicts, counts and worst results.

A `Proof` is the result of a suite of drills. A *client path* is one kind of request that the drill's clients send,
such as writing an order. A `Moment` is an event during a drill.
"""

import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from holdfast.common.grouping import group_by_key
from holdfast.common.text import counted, format_list, format_timestamp, unique
from holdfast.common.verdict import Verdict
from holdfast.testing.drills.history import without_application
from holdfast.testing.drills.record import (
    WORST_FIRST,
    DrillRecord,
    InjectedFault,
    Moment,
    PathStatistics,
    Promise,
    Proof,
)
from holdfast.testing.drills.statistics import format_seconds, round_up

_SECONDS_PER_UNIT: Mapping[str, float] = {"ms": 0.001, "min": 60.0, "h": 3600.0}
_WORD = re.compile(r"[\w.-]+")
_AMOUNT = re.compile(r"(\d[\d,]*(?:\.\d+)?)\s*(ms|min|h)?\b")


class WorstResult(NamedTuple):
    """The worst result of one promise in a suite.

    ``drill_title`` names the drill that had this result. ``drill_count`` counts the drills that tested the promise.
    """

    promise: Promise
    drill_title: str
    drill_count: int


def format_duration(value_s: float | None) -> str:
    """Format a duration, rounded up: ``830 ms``, ``21.4 s``, ``12 min 5 s``; ``–`` for None."""
    if value_s is None or value_s < 120:
        return format_seconds(value_s)
    minutes, rest = divmod(int(round_up(value_s, 0)), 60)
    return f"{minutes} min {rest} s" if rest else f"{minutes} min"


def format_offset(offset_s: float) -> str:
    """Format a point in time, given in seconds on the drill's clock."""
    return f"{offset_s:.1f} s"


def describe_setup(proof: Proof) -> dict[str, str]:
    """Return the facts about a proof's setup, keyed by label. Unknown values are empty."""
    return {
        "cluster": proof.cluster,
        "design": proof.digest,
        "promised": "; ".join(f"{name}: {target}" for name, target in proof.promises.items()),
        "holdfast": proof.holdfast_version,
        "engines": ", ".join(f"{name} {version}" for name, version in proof.engine_versions.items()),
        "suite": f"{proof.suite}, seed {proof.seed}",
        "begun": f"{format_timestamp(proof.started_at)} UTC, {format_duration(proof.length_s)} long",
        "machine": proof.machine,
    }


def format_count(value: int | None) -> str:
    """Format a count with thousands separators; ``–`` for None."""
    return "–" if value is None else f"{value:,}"


def count_verdicts(proof: Proof) -> Counter[Verdict]:
    """Return how many drills ended with each verdict."""
    return Counter(drill.verdict for drill in proof.drills)


def headline(proof: Proof) -> str:
    """Return the outcome of all drills in one short sentence."""
    counts, total = count_verdicts(proof), len(proof.drills)
    if not total:
        return "No drill was run"
    if counts[Verdict.KEPT] == total:
        return f"Every promise was kept in {counted(total, 'drill')}"
    parts = [f"{counts[verdict]} {verdict.value}" for verdict in WORST_FIRST if counts[verdict]]
    return f"{', '.join(parts)}, out of {counted(total, 'drill')}"


def is_write(path: PathStatistics) -> bool:
    """Return whether the requests of a client path write data."""
    return "write" in without_application(path.name).lower().split()


def count_violations(drills: Sequence[DrillRecord]) -> int:
    """Count the broken rules, broken promises and observed violations of invariants."""
    verdicts = [check.verdict for drill in drills for check in drill.checks]
    verdicts += [promise.verdict for drill in drills for promise in drill.promises]
    return verdicts.count(Verdict.BROKEN) + sum(len(moments_of_kind(drill, "violation")) for drill in drills)


def summarize_proof(proof: Proof) -> str:
    """Summarize a proof in one line: the numbers of violations, drills, writes and faults, and the seed."""
    violation_count, broken_count = count_violations(proof.drills), count_verdicts(proof)[Verdict.BROKEN]
    outcome = counted(violation_count, "violation")
    if not violation_count:
        # A drill can be broken without violating a rule or promise, for example if the cluster stays unhealthy.
        outcome = counted(broken_count, "broken drill") if broken_count else "no violation"
    write_count = sum(path.acknowledged for drill in proof.drills for path in drill.paths if is_write(path))
    fault_count = sum(fault.is_confirmed for drill in proof.drills for fault in drill.faults)
    totals = f"{write_count:,} acknowledged writes, {counted(fault_count, 'fault')}"
    return f"{outcome} in {counted(len(proof.drills), 'drill')}, {totals}, seed {proof.seed}"


def path_names(drills: Iterable[DrillRecord]) -> tuple[str, ...]:
    """Return the names of all paths, in the order they first appear."""
    return unique(path.name for drill in drills for path in drill.paths)


def path_gap_s(drill: DrillRecord, name: str) -> float | None:
    """Return the longest time between two successes on a path, or None if the drill did not monitor the path."""
    return next((path.longest_gap_s for path in drill.paths if path.name == name), None)


def count_lost_writes(paths: Sequence[PathStatistics]) -> int | None:
    """Return how many acknowledged writes were lost; None if no writes could be read back for verification."""
    counts = [path.lost for path in paths if path.lost is not None]
    return sum(counts) if counts else None


def describe_lossy_paths(paths: Sequence[PathStatistics]) -> str:
    """List the paths that lost writes, or whose writes could not be read back. Returns "" if there are none."""
    lossy_names = unique(path.name for path in paths if path.lost)
    unverified_names = unique(
        path.name for path in paths if is_write(path) and path.lost is None and path.acknowledged
    )
    return "; ".join((*lossy_names, *(f"{name} not read back" for name in unverified_names)))


def describe_loss(paths: Sequence[PathStatistics]) -> str:
    """Describe how many acknowledged writes were lost, and on which paths: ``3 (write order)``."""
    lost_count, details = format_count(count_lost_writes(paths)), describe_lossy_paths(paths)
    return f"{lost_count} ({details})" if details else lost_count


def worst_promises(drills: Iterable[DrillRecord]) -> list[WorstResult]:
    """Return the worst result of each promise."""
    groups = group_by_key(
        ((promise.sentence, promise.target), (promise, drill.title)) for drill in drills for promise in drill.promises
    )
    worst_results = []
    for results in groups.values():
        promise, drill_title = max(results, key=_rank_result)
        worst_results.append(WorstResult(promise, drill_title, drill_count=len(results)))
    return worst_results


def _rank_result(result: tuple[Promise, str]) -> tuple[int, float]:
    """Rank a (promise, drill title) pair by its verdict, then by its measured amount. The worst ranks highest."""
    promise, _ = result
    return -WORST_FIRST.index(promise.verdict), parse_amount(promise.measured)


def parse_amount(text: str) -> float:
    """Parse the first number in a text, converting times to seconds (``830 ms`` is 0.83); -1 if there is none."""
    match = _AMOUNT.search(text)
    if not match:
        return -1.0
    number, unit = match.groups()
    return float(number.replace(",", "")) * _SECONDS_PER_UNIT.get(unit, 1.0)


def describe_failover_phases(drill: DrillRecord) -> str:
    """List the phases of the failover, each with its time since the fault. Returns "" if there was no failover."""
    return ", ".join(f"{name} {format_duration(time_s)}" for name, time_s in drill.phases_s.items())


def describe_recovery(drill: DrillRecord) -> str:
    """Describe how the cluster recovered, as a phrase that follows the word "healed"."""
    if drill.manual_repair_reason:
        return f"by hand: {drill.manual_repair_reason}"
    if drill.healthy_after_s is None:
        return "incompletely: the cluster was still unhealthy at the end of the drill"
    return f"by itself, {format_duration(drill.healthy_after_s)} after the fault was over"


def describe_old_leader(drill: DrillRecord) -> str:
    """Describe how long the old leader kept acknowledging writes after the fault."""
    if drill.old_leader_acked_s is None:
        return "not monitored"
    if drill.old_leader_acked_s <= 0:
        return "acknowledged nothing after the fault"
    return f"acknowledged writes for {format_duration(drill.old_leader_acked_s)} after the fault"


def describe_moment(moment: Moment) -> str:
    """Return an event's text, prefixed with its host unless the text already names the host."""
    words = _WORD.findall(moment.text)
    mentions_host = all(host in words for host in _WORD.findall(moment.host))
    return moment.text if mentions_host else f"{moment.host}: {moment.text}"


def describe_target(fault: InjectedFault) -> str:
    """Describe where a fault was injected: its target, and the hosts that the target resolved to."""
    hosts = format_list(fault.hosts, limit=9)
    if fault.target and fault.target != hosts:
        return f"{fault.target} = {hosts}"
    return hosts or "nobody"


def describe_period(fault: InjectedFault) -> str:
    """Describe when a fault was active."""
    if fault.to_s <= fault.from_s:
        return f"at {format_offset(fault.from_s)}"
    timer_note = ", ended by the undo timer" if fault.undone_by_timer else ""
    return f"{format_offset(fault.from_s)} to {format_offset(fault.to_s)}{timer_note}"


def moments_of_kind(drill: DrillRecord, kind: str) -> list[Moment]:
    """Return a drill's events of one kind, sorted by time."""
    return sorted((moment for moment in drill.moments if moment.kind == kind), key=lambda moment: moment.at_s)
