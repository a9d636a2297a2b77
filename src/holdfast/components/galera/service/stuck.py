"""Decide what a member does when it is alive but stuck. Pure.

Galera evicts only silent members. A member that stays but applies nothing stops all writes by flow control. So it
stands aside by itself, provided that the healthy members keep a quorum without it:

- If it cannot keep up, it lifts its own flow control limit, and serves no clients until it has caught up. (Not by
  ``wsrep_desync``: that request would wait behind the very pause that it should end.)
- If its disk is full or stalled, it does not answer, or the pause still continues, it is killed and rejoins.
"""

from collections.abc import Collection, Iterable
from dataclasses import dataclass
from enum import Enum

from .state import MemberState

# A member reports its pauses before it stands aside, so that two members never stand aside for the same change.
PAUSING_REPORTED_S, PAUSING_S = 1.0, 3.0
# The bucket drains this many times faster than it fills: it rises only with pauses for over 3/4 of the time.
LEAK_FACTOR = 3
# The pause ends with the change being applied. A kill during a schema change costs an SST, so this is long.
STILL_PAUSING_S = 30.0
# How long the receive queue must stay short before the member serves again.
CAUGHT_UP_S = 5.0
# Five unanswered polls in a row. A busy host misses one or two.
SILENT_S = 12.0

Act = Enum("Act", "NOTHING STAND_ASIDE RETURN KILL")


@dataclass(frozen=True, slots=True)
class StuckSigns:
    """Observations of a member's server. Each time is the duration for which a condition has held.

    ``disk_fault`` is "" for a healthy disk. ``pausing_s``: see `update_pausing`. ``aside_s``: None unless the member
    stands aside. ``caught_up_s``: how long the receive queue has been short.
    """

    disk_fault: str = ""
    silent_s: float = 0.0
    pausing_s: float = 0.0
    aside_s: float | None = None
    caught_up_s: float = 0.0


def update_pausing(level_s: float, pauses: bool, elapsed_s: float) -> float:
    """Return the next level of a leaky bucket that fills while the member requests flow control."""
    return min(max(0.0, level_s + (elapsed_s if pauses else -LEAK_FACTOR * elapsed_s)), 2 * PAUSING_S)


def choose_remedy(signs: StuckSigns) -> tuple[Act, str]:
    """Return the action that a member takes if the cluster can spare it, and the reason."""
    if signs.disk_fault:
        return Act.KILL, signs.disk_fault
    if signs.silent_s >= SILENT_S:
        return Act.KILL, f"has not answered for {signs.silent_s:.0f} s"
    is_pausing = signs.pausing_s >= PAUSING_S
    if signs.aside_s is None:
        return (Act.STAND_ASIDE, "cannot keep up") if is_pausing else (Act.NOTHING, "")
    if is_pausing:
        return (Act.KILL, "keeps holding up all writes") if signs.aside_s >= STILL_PAUSING_S else (Act.NOTHING, "")
    return (Act.RETURN, "has caught up") if signs.caught_up_s >= CAUGHT_UP_S else (Act.NOTHING, "")


def is_spare(own_name: str, component: Collection[str], arbitrators: int, others: Iterable[MemberState]) -> bool:
    """Return whether the healthy members keep a quorum of the primary ``component`` without this member."""
    healthy_count = sum(bool(member.role) and not member.trouble and own_name in member.members for member in others)
    return healthy_count > 0 and 2 * (healthy_count + arbitrators) > len(component)
