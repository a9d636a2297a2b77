"""What is at its limit when visitors wait too long, and the measurements that show it. Pure."""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from holdfast.capacity.ramp import Step
from holdfast.capacity.usage import Usage, summed
from holdfast.model.activity import Activity

# Shares of the time from which on something counts as used up.
ASKING, DISK, BUSY, WAITING = 0.9, 0.5, 0.85, 0.8
# One process that uses a whole processor and cannot use a second one.
WHOLE = 0.9
# So many sessions at a time are at the same thing, and they are most of all sessions.
SESSIONS, MOST = 2.0, 0.5


@dataclass(frozen=True, slots=True)
class Bottleneck:
    """What limits the cluster, in a sentence; what shows it; and what would help."""

    what: str
    evidence: tuple[str, ...] = ()
    remedy: str = ""


def bottleneck(step: Step, usages: Sequence[Usage]) -> Bottleneck:
    """Return what was at its limit in a step that was too much; the first that explains it."""
    return next(_causes(step, usages), _UNKNOWN)


_UNKNOWN = Bottleneck(
    "nothing on the servers is at its limit",
    ("processors, disks and databases have room left",),
    "the application itself is waiting: see how many requests it serves at a time (workers, database pool), and whom "
    "else it asks",
)


def _causes(step: Step, usages: Sequence[Usage]) -> Iterator[Bottleneck]:
    if step.asking >= ASKING:
        yield Bottleneck(
            "this computer, which generates the load: the cluster can do more",
            (f"generating the load takes {step.asking:.0%} of a processor here",),
            "start holdfast load from a faster computer",
        )
    yield from _disks(usages)
    # Without a free processor sessions wait for each other as well: that comes of it.
    yield from _processors(usages)
    yield from _waits(usages)
    yield from _single_processes(usages)


def _disks(usages: Sequence[Usage]) -> Iterator[Bottleneck]:
    slowest = max(usages, key=lambda each: each.disk, default=None)
    if slowest and slowest.disk >= DISK:
        evidence = (f"on {each.host} something waits for the disk {each.disk:.0%} of the time" for each in usages)
        remedy = "a faster disk, or fewer writes to it"
        yield Bottleneck(f"the disk of {slowest.host}", tuple(evidence), remedy)


def _waits(usages: Sequence[Usage]) -> Iterator[Bottleneck]:
    """Yield a statement at which most sessions stand without computing: for a lock, a pause, another server."""
    found = _main_activity(usages)
    if found and found.waits_for:
        evidence = f"{found.sessions:.1f} sessions at a time wait for {found.waits_for}"
        yield Bottleneck(f"{_STATEMENT}: {found.statement}", (evidence,), _SLOW)


_STATEMENT = "a slow statement in the database"
_SLOW = "EXPLAIN (ANALYZE, BUFFERS) shows what it does; an index often helps"


def _main_activity(usages: Sequence[Usage]) -> Activity | None:
    """Return what most sessions of all databases were at, if there is one such thing."""
    found = summed(activity for each in usages for activity in each.activities)
    least = max(SESSIONS, MOST * sum(each.sessions for each in found))
    return found[0] if found and found[0].sessions >= least else None


def _processors(usages: Sequence[Usage]) -> Iterator[Bottleneck]:
    full = [each for each in usages if each.busy + each.taken >= BUSY or each.waiting >= WAITING]
    if not full:
        return
    units: Counter[str] = Counter()
    for each in full:
        units.update(each.units)
    used = ", ".join(f"{name} {amount:.1f}" for name, amount in units.most_common(3))
    evidence = [
        *(f"{each.host}: {each.busy:.0%} busy, something waits {each.waiting:.0%} of the time" for each in full),
        f"processors used by {used}",
    ]
    if taken := [f"{each.host} {each.taken:.0%}" for each in full if each.taken >= 0.1]:
        evidence.append(f"the hypervisor steals processor time: {', '.join(taken)}")
    statement = _main_activity(full)
    if statement and not statement.waits_for:
        evidence.insert(0, f"{statement.sessions:.1f} sessions at a time compute it")
        yield Bottleneck(f"{_STATEMENT}: {statement.statement}", tuple(evidence), _SLOW)
    hosts = ", ".join(each.host for each in full)
    yield Bottleneck(f"the processors of {hosts}", tuple(evidence), "more or faster processors")


def _single_processes(usages: Sequence[Usage]) -> Iterator[Bottleneck]:
    for each in usages:
        name, unit, used = each.process
        if used >= WHOLE:
            yield Bottleneck(
                f"{unit or name} on {each.host}: one process uses a whole processor, and cannot use a second",
                (f"{name} uses {used:.2f} processors, of {each.processors}",),
                "let it start more workers",
            )
