"""The lost tail: the last writes of a failed site, which had not been replicated to the other site yet."""

from dataclasses import replace

from holdfast.drills.check.values import LedgerHistory
from holdfast.drills.history import History, Outcome


def lost_tail(history: LedgerHistory, site_lost_s: float) -> History:
    """Return the writes that the failed site may have accepted, and that are missing on every member in the end.

    ``site_lost_s`` is the time of the site's failure. Writes that were acknowledged after that time are excluded,
    because they went to the other site. Refused writes are excluded too, because they had no effect.
    """
    if not history.final_keys:
        return ()
    surviving_keys = {key for keys in history.final_keys.values() for key in keys}
    earlier_writes = (
        write for write in history.writes if (write.ended_s if write.ok else write.started_s) < site_lost_s
    )
    return tuple(
        write for write in earlier_writes if write.outcome is not Outcome.FAIL and write.key not in surviving_keys
    )


def without_tail(history: LedgerHistory, site_lost_s: float) -> LedgerHistory:
    """Return the history as if the lost tail had never been written. Every ledger rule must hold for the result.

    Reads after ``site_lost_s`` are left unchanged. If such a read contains a key of the tail, the failed site
    served it, and the checker must report that.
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
    """Return how many seconds of acknowledged writes were lost with the site, or 0 if none were lost.

    The period runs from the start of the oldest lost write to the site's last acknowledgement.
    """
    lost_starts_s = [write.started_s for write in lost_tail(history, site_lost_s) if write.ok]
    acked_times_s = (write.ended_s for write in history.writes if write.ok and write.ended_s < site_lost_s)
    return max(acked_times_s) - min(lost_starts_s) if lost_starts_s else 0.0
