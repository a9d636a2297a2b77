"""What a member does that is alive and stuck. Pure.

Galera evicts only a member that is silent. One that stays and applies nothing stops all writes by flow control. So it
stands aside by itself, provided that those who are well keep a quorum without it:

- It cannot keep up: it *desyncs*. It serves nobody and pauses nobody until it has caught up.
- Its disk is full or stalled, it does not answer, or a desync has not helped: it is killed, and joins again.
"""

from collections.abc import Collection, Iterable
from dataclasses import dataclass
from enum import Enum

from .state import MemberState

# Others learn after the first time that this member pauses them, so that two never stand aside for one change.
PAUSING_TOLD_S, PAUSING_S = 1.0, 3.0
# Time without a pause counts so many times against that: it acts from three quarters of the time on.
RELIEF = 3
# How long a desync may take to end the pause, and how long the queue must have been short before it ends.
DESYNC_S, CAUGHT_UP_S = 4.0, 5.0
# Five questions in a row. A busy host misses one or two.
SILENT_S = 12.0

Act = Enum("Act", "NOTHING DESYNC RESYNC KILL")


@dataclass(frozen=True, slots=True)
class Signs:
    """What is known of a member's server. Times say for how long something has held.

    ``disk``: what is wrong with it. ``pausing_s``: see `pausing`. ``desynced_s``: since it was asked to, else None.
    ``caught_up_s``: its receive queue has been short. ``writes``: it is the writer, which has to stay synced.
    """

    disk: str = ""
    silent_s: float = 0.0
    pausing_s: float = 0.0
    desynced_s: float | None = None
    caught_up_s: float = 0.0
    writes: bool = False


def pausing(so_far_s: float, pauses: bool, elapsed_s: float) -> float:
    """Return the next value of a leaky bucket that fills while the member asks for flow control."""
    return min(max(0.0, so_far_s + (elapsed_s if pauses else -RELIEF * elapsed_s)), PAUSING_S + DESYNC_S)


def remedy(signs: Signs) -> tuple[Act, str]:
    """Return what a member would do if the others can spare it, and why."""
    if signs.disk:
        return Act.KILL, signs.disk
    if signs.silent_s >= SILENT_S:
        return Act.KILL, f"has not answered for {signs.silent_s:.0f} s"
    if signs.pausing_s < PAUSING_S:
        is_back = signs.desynced_s is not None and signs.caught_up_s >= CAUGHT_UP_S
        return (Act.RESYNC, "has caught up") if is_back else (Act.NOTHING, "")
    if signs.desynced_s is None and not signs.writes:
        return Act.DESYNC, "cannot keep up"
    if (signs.desynced_s or 0.0) >= DESYNC_S or (signs.writes and signs.pausing_s >= PAUSING_S + DESYNC_S):
        return Act.KILL, "keeps holding up all writes"
    return Act.NOTHING, ""


def is_spare(own: str, component: Collection[str], arbitrators: int, others: Iterable[MemberState]) -> bool:
    """Tell whether members that are well keep a quorum of the primary ``component`` without this one."""
    well = sum(bool(each.role) and not each.trouble and own in each.members for each in others)
    return well > 0 and 2 * (well + arbitrators) > len(component)
