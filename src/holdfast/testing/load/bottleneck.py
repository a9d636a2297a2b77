"""Find the saturated resource that makes visitors wait, and collect the evidence. This module does no I/O."""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from holdfast.common.stored_keys import stored_keys
from holdfast.core.contract.hooks.activity import Activity
from holdfast.testing.load.ramp import RateStep
from holdfast.testing.load.usage import HostUsage, sum_activities

# A resource counts as saturated if its condition holds for at least this share of the time:
# - GENERATOR_LIMIT: the load generator is using a processor.
# - DISK_WAIT_LIMIT: processes wait for a host's disk.
# - CPU_BUSY_LIMIT: a host's processors are busy.
# - CPU_WAIT_LIMIT: processes wait for one of a host's processors.
GENERATOR_LIMIT, DISK_WAIT_LIMIT, CPU_BUSY_LIMIT, CPU_WAIT_LIMIT = 0.9, 0.5, 0.85, 0.8
# A process that uses this share of one processor is assumed to be unable to use a second one.
SINGLE_PROCESS_LIMIT = 0.9
# Processor time that the hypervisor takes away is reported if it reaches this share.
MIN_STOLEN_SHARE = 0.1
# A database statement dominates if, on average, at least MIN_SESSIONS sessions are running it, and they make up at
# least MIN_SESSION_SHARE of the active sessions.
MIN_SESSIONS, MIN_SESSION_SHARE = 2.0, 0.5


@stored_keys(description="what")
@dataclass(frozen=True, slots=True)
class Bottleneck:
    """The resource that limits a cluster: its description, the evidence, and a remedy."""

    description: str
    evidence: tuple[str, ...] = ()
    remedy: str = ""


def find_bottleneck(step: RateStep, usages: Sequence[HostUsage]) -> Bottleneck:
    """Return the first cause that explains why the request rate of ``step`` overloaded the cluster.

    ``usages`` has the resource usage of each host during that step.
    """
    return next(_find_causes(step, usages), _UNKNOWN)


_UNKNOWN = Bottleneck(
    "nothing on the servers is at its limit",
    ("processors, disks and databases have spare capacity",),
    "the application itself is waiting: check how many requests it serves at a time (workers, database pool), and "
    "which other services it calls",
)


def _find_causes(step: RateStep, usages: Sequence[HostUsage]) -> Iterator[Bottleneck]:
    if step.generator_cpu_share >= GENERATOR_LIMIT:
        yield Bottleneck(
            "this computer, which generates the load; the cluster could serve more requests",
            (f"generating the load takes {step.generator_cpu_share:.0%} of a processor here",),
            "start holdfast drill load from a faster computer",
        )
    yield from _disk_bottlenecks(usages)
    # Check the processors before the waits of database sessions, because a lack of processor time also makes sessions
    # wait for each other.
    yield from _cpu_bottlenecks(usages)
    yield from _database_wait_bottlenecks(usages)
    yield from _single_process_bottlenecks(usages)


def _disk_bottlenecks(usages: Sequence[HostUsage]) -> Iterator[Bottleneck]:
    slowest_host = max(usages, key=lambda usage: usage.disk_wait_share, default=None)
    if slowest_host and slowest_host.disk_wait_share >= DISK_WAIT_LIMIT:
        evidence = (
            f"on {usage.host} processes wait for the disk {usage.disk_wait_share:.0%} of the time" for usage in usages
        )
        remedy = "a faster disk, or fewer writes to it"
        yield Bottleneck(f"the disk of {slowest_host.host}", tuple(evidence), remedy)


def _database_wait_bottlenecks(usages: Sequence[HostUsage]) -> Iterator[Bottleneck]:
    """Yield a bottleneck if the sessions that run the dominant statement are waiting, for example for a lock."""
    activity = _dominant_activity(usages)
    if activity and activity.waits_for:
        evidence = f"on average, {activity.sessions:.1f} sessions are waiting for {activity.waits_for}"
        yield Bottleneck(f"{_SLOW_STATEMENT}: {activity.statement}", (evidence,), _SLOW_STATEMENT_REMEDY)


_SLOW_STATEMENT = "a slow statement in the database"
_SLOW_STATEMENT_REMEDY = "EXPLAIN (ANALYZE, BUFFERS) shows its plan; an index often helps"


def _dominant_activity(usages: Sequence[HostUsage]) -> Activity | None:
    """Return the `Activity` of the statement that dominates the databases of these hosts, or None if none does."""
    activities = sum_activities(activity for usage in usages for activity in usage.activities)
    min_sessions = max(MIN_SESSIONS, MIN_SESSION_SHARE * sum(activity.sessions for activity in activities))
    return activities[0] if activities and activities[0].sessions >= min_sessions else None


def _cpu_bottlenecks(usages: Sequence[HostUsage]) -> Iterator[Bottleneck]:
    saturated_usages = [
        usage
        for usage in usages
        if usage.busy_share + usage.stolen_share >= CPU_BUSY_LIMIT or usage.cpu_wait_share >= CPU_WAIT_LIMIT
    ]
    if not saturated_usages:
        return
    processors_by_unit: Counter[str] = Counter()
    for usage in saturated_usages:
        processors_by_unit.update(usage.processors_by_unit)
    top_units = ", ".join(f"{name} {processors:.1f}" for name, processors in processors_by_unit.most_common(3))
    evidence = [
        *(
            f"{usage.host}: {usage.busy_share:.0%} busy, processes wait {usage.cpu_wait_share:.0%} of the time"
            for usage in saturated_usages
        ),
        f"busiest systemd units, and how many processors each uses: {top_units}",
    ]
    if steal_times := [
        f"{usage.host} {usage.stolen_share:.0%}"
        for usage in saturated_usages
        if usage.stolen_share >= MIN_STOLEN_SHARE
    ]:
        evidence.append(f"the hypervisor steals processor time: {', '.join(steal_times)}")
    activity = _dominant_activity(saturated_usages)
    if activity and not activity.waits_for:
        evidence.insert(0, f"on average, {activity.sessions:.1f} sessions are executing this statement")
        yield Bottleneck(f"{_SLOW_STATEMENT}: {activity.statement}", tuple(evidence), _SLOW_STATEMENT_REMEDY)
    hosts = ", ".join(usage.host for usage in saturated_usages)
    yield Bottleneck(f"the processors of {hosts}", tuple(evidence), "more or faster processors")


def _single_process_bottlenecks(usages: Sequence[HostUsage]) -> Iterator[Bottleneck]:
    for usage in usages:
        name, unit, used_processors = usage.busiest_process
        if used_processors >= SINGLE_PROCESS_LIMIT:
            yield Bottleneck(
                f"{unit or name} on {usage.host}: one process uses a whole processor, and cannot use a second",
                (f"{name} uses {used_processors:.2f} of the {usage.processors} processors",),
                "configure that program to start more workers",
            )
