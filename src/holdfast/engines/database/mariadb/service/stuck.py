"""Decide what a member does when its server is running but stuck.

Galera evicts only silent members. If a member stays connected but applies no changes, flow control pauses all writes.
So such a member withdraws, provided that the healthy members keep a quorum without it:

- If it cannot keep up, it *stands aside*: it lifts its own flow control limit, and serves no clients until it has
  caught up. ``wsrep_desync`` cannot be used for this, because flow control blocks that request too.
- It is killed, and then rejoins, in three cases: its disk is full or stalled, it does not answer, or it still pauses
  the others after lifting its limit.
"""

from collections.abc import Collection, Iterable
from dataclasses import dataclass
from enum import Enum

from .state import MemberState

# A member that has paused the others for `REPORT_PAUSING_AFTER_S` reports this as trouble. It stands aside only after
# `STAND_ASIDE_AFTER_S`, so the members have time to see each other's reports. A member that reports trouble does not
# count as healthy in `is_dispensable`. This keeps two members from standing aside for the same large transaction.
REPORT_PAUSING_AFTER_S, STAND_ASIDE_AFTER_S = 1.0, 3.0
# The leaky bucket of `update_pausing` drains this many times faster than it fills. So its level rises only if the
# member pauses the others for more than 3/4 of the time.
LEAK_FACTOR = 3
# A member that stands aside but still pauses the others is killed after this time. The wait is long, because the
# pause ends only when the current change is applied, and a kill during a schema change makes a full state transfer
# necessary.
STILL_PAUSING_S = 30.0
# How long the receive queue must stay short before the member serves again.
CAUGHT_UP_S = 5.0
# A server that has not answered for this long is killed. It has then missed five polls in a row, whereas a server
# that is merely busy misses one or two.
MAX_SILENCE_S = 12.0

Remedy = Enum("Remedy", "NOTHING STAND_ASIDE RETURN KILL")


@dataclass(frozen=True, slots=True)
class StuckSigns:
    """Observations of a member's server.

    - ``disk_fault``: what is wrong with its disk, or "".
    - ``silent_s``: how long it has not answered.
    - ``pausing_s``: how long it has recently paused the others, as computed by `update_pausing`.
    - ``aside_pausing_s``: how long it has kept pausing the others while standing aside; None if it does not stand
      aside.
    - ``caught_up_s``: how long its receive queue has been short.
    """

    disk_fault: str = ""
    silent_s: float = 0.0
    pausing_s: float = 0.0
    aside_pausing_s: float | None = None
    caught_up_s: float = 0.0


def update_pausing(level_s: float, is_pausing: bool, elapsed_s: float) -> float:
    """Return the next level of a leaky bucket that fills while the member requests flow control."""
    if is_pausing:
        return min(level_s + elapsed_s, 2 * STAND_ASIDE_AFTER_S)
    return max(level_s - LEAK_FACTOR * elapsed_s, 0.0)


def choose_remedy(signs: StuckSigns) -> tuple[Remedy, str]:
    """Return the action that a member takes if the cluster can spare it, and the reason."""
    if signs.disk_fault:
        return Remedy.KILL, signs.disk_fault
    if signs.silent_s >= MAX_SILENCE_S:
        return Remedy.KILL, f"has not answered for {signs.silent_s:.0f} s"
    is_pausing = signs.pausing_s >= STAND_ASIDE_AFTER_S
    if signs.aside_pausing_s is None:
        if is_pausing:
            return Remedy.STAND_ASIDE, "cannot keep up"
    elif is_pausing and signs.aside_pausing_s >= STILL_PAUSING_S:
        return Remedy.KILL, "keeps holding up all writes"
    elif not is_pausing and signs.caught_up_s >= CAUGHT_UP_S:
        return Remedy.RETURN, "has caught up"
    return Remedy.NOTHING, ""


def is_dispensable(
    own_name: str, component: Collection[str], arbitrator_count: int, others: Iterable[MemberState]
) -> bool:
    """Return whether the healthy members keep a quorum without this member.

    ``component`` names the members of Galera's primary component, which is the group that now has the quorum.
    """
    healthy_count = sum(bool(member.role) and not member.trouble and own_name in member.members for member in others)
    return healthy_count > 0 and 2 * (healthy_count + arbitrator_count) > len(component)
