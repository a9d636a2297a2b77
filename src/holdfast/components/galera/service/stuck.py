"""What a member does that is alive and stuck. Pure.

Galera evicts only a member that is silent. One that stays and applies nothing stops all writes by flow control. So it
stands aside by itself, provided that those who are well keep a quorum without it:

- It cannot keep up: it lifts its own limit for flow control, and serves nobody until it has caught up. (Not by
  ``wsrep_desync``: that request waits behind the very pause that it is to end.)
- Its disk is full or stalled, it does not answer, or the pause goes on even so: it is killed, and joins again.
"""

from collections.abc import Collection, Iterable
from dataclasses import dataclass
from enum import Enum

from .state import MemberState

# Others learn after the first time that this member pauses them, so that two never stand aside for one change.
PAUSING_TOLD_S, PAUSING_S = 1.0, 3.0
# Time without a pause counts so many times against that: it acts from three quarters of the time on.
RELIEF = 3
# The pause ends with the change that it is at. Killing it during a schema change costs an SST, so that waits long.
STILL_PAUSING_S = 30.0
# How long its queue must have been short before it serves again.
CAUGHT_UP_S = 5.0
# Five questions in a row. A busy host misses one or two.
SILENT_S = 12.0

Act = Enum("Act", "NOTHING STAND_ASIDE RETURN KILL")


@dataclass(frozen=True, slots=True)
class Signs:
    """What is known of a member's server. Times say for how long something has held.

    ``disk``: what is wrong with it. ``pausing_s``: see `pausing`. ``aside_s``: since it stands aside, else None.
    ``caught_up_s``: its receive queue has been short.
    """

    disk: str = ""
    silent_s: float = 0.0
    pausing_s: float = 0.0
    aside_s: float | None = None
    caught_up_s: float = 0.0


def pausing(so_far_s: float, pauses: bool, elapsed_s: float) -> float:
    """Return the next value of a leaky bucket that fills while the member asks for flow control."""
    return min(max(0.0, so_far_s + (elapsed_s if pauses else -RELIEF * elapsed_s)), 2 * PAUSING_S)


def remedy(signs: Signs) -> tuple[Act, str]:
    """Return what a member would do if the others can spare it, and why."""
    if signs.disk:
        return Act.KILL, signs.disk
    if signs.silent_s >= SILENT_S:
        return Act.KILL, f"has not answered for {signs.silent_s:.0f} s"
    pauses = signs.pausing_s >= PAUSING_S
    if signs.aside_s is None:
        return (Act.STAND_ASIDE, "cannot keep up") if pauses else (Act.NOTHING, "")
    if pauses:
        return (Act.KILL, "keeps holding up all writes") if signs.aside_s >= STILL_PAUSING_S else (Act.NOTHING, "")
    return (Act.RETURN, "has caught up") if signs.caught_up_s >= CAUGHT_UP_S else (Act.NOTHING, "")


def is_spare(own: str, component: Collection[str], arbitrators: int, others: Iterable[MemberState]) -> bool:
    """Tell whether members that are well keep a quorum of the primary ``component`` without this one."""
    well = sum(bool(each.role) and not each.trouble and own in each.members for each in others)
    return well > 0 and 2 * (well + arbitrators) > len(component)
