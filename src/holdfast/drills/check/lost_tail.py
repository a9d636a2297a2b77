"""The writes that a lost site may take with it: those that it had not yet sent to the other one."""

from dataclasses import replace

from holdfast.drills.check.values import LedgerHistory
from holdfast.drills.history import History, Outcome


def lost_tail(history: LedgerHistory, gone_s: float) -> History:
    """Return the writes that the site may have taken before ``gone_s``, and that no member has in the end.

    What was acknowledged later is the other site's, and what was refused is nobody's.
    """
    kept = {key for keys in history.final.values() for key in keys}
    taken = (each for each in history.writes if (each.ended_s if each.ok else each.started_s) < gone_s)
    return tuple(
        each for each in taken if history.final and each.outcome is not Outcome.FAIL and each.key not in kept
    )


def without_tail(history: LedgerHistory, gone_s: float) -> LedgerHistory:
    """Return the history as if the tail had never been written; every rule must hold for that.

    Reads after ``gone_s`` stay as they are: whoever sees the tail then was served by the site that was given up.
    """
    tail = {each.key for each in lost_tail(history, gone_s)}
    reads = tuple(
        replace(each, keys=tuple(key for key in each.keys if key not in tail)) if each.started_s < gone_s else each
        for each in history.reads
    )
    return replace(history, writes=tuple(each for each in history.writes if each.key not in tail), reads=reads)


def recovery_point_s(history: LedgerHistory, gone_s: float) -> float:
    """Return the seconds from the start of the oldest lost write to the last one that the site acknowledged."""
    lost = [each.started_s for each in lost_tail(history, gone_s) if each.ok]
    acknowledged = (each.ended_s for each in history.writes if each.ok and each.ended_s < gone_s)
    return max(acknowledged) - min(lost) if lost else 0.0
