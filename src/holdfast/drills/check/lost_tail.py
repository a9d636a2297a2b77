"""The tail of writes that may be lost with a site, because they had not been replicated to the other site yet."""

from dataclasses import replace

from holdfast.drills.check.values import LedgerHistory
from holdfast.drills.history import History, Outcome


def lost_tail(history: LedgerHistory, site_lost_s: float) -> History:
    """Return the writes that the site may have accepted before its loss at ``site_lost_s``, and that no member has.

    Writes acknowledged later went to the other site, and refused writes had no effect.
    """
    surviving_keys = {key for keys in history.final.values() for key in keys}
    accepted = (write for write in history.writes if (write.ended_s if write.ok else write.started_s) < site_lost_s)
    return tuple(
        write
        for write in accepted
        if history.final and write.outcome is not Outcome.FAIL and write.key not in surviving_keys
    )


def without_tail(history: LedgerHistory, site_lost_s: float) -> LedgerHistory:
    """Return the history as if the tail had never been written. Every rule must hold for the result.

    Reads after ``site_lost_s`` are left unchanged: a read that sees the tail then was served by the abandoned site.
    """
    tail = {write.key for write in lost_tail(history, site_lost_s)}
    reads = tuple(
        replace(read, keys=tuple(key for key in read.keys if key not in tail))
        if read.started_s < site_lost_s
        else read
        for read in history.reads
    )
    return replace(history, writes=tuple(write for write in history.writes if write.key not in tail), reads=reads)


def recovery_point_s(history: LedgerHistory, site_lost_s: float) -> float:
    """Return the seconds from the start of the oldest lost write to the last one that the site acknowledged."""
    lost = [write.started_s for write in lost_tail(history, site_lost_s) if write.ok]
    acknowledged = (write.ended_s for write in history.writes if write.ok and write.ended_s < site_lost_s)
    return max(acknowledged) - min(lost) if lost else 0.0
