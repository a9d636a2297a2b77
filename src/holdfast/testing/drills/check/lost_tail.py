"""The lost tail: the last writes of a failed site, which had not been replicated to the other site yet."""

from dataclasses import replace

from holdfast.testing.drills.check.values import LedgerHistory, SetRead
from holdfast.testing.drills.history import History, Outcome


def lost_tail(history: LedgerHistory, site_lost_s: float) -> History:
    """Return the writes that the failed site may have accepted, and that are missing on every member in the end.

    ``site_lost_s`` is the time of the site's failure. Writes that were acknowledged after that time are excluded,
    because they went to the other site. Refused writes are excluded too, because they had no effect.
    """
    if not history.final_keys:
        return ()
    surviving_keys = {key for keys in history.final_keys.values() for key in keys}
    lost_writes = []
    for write in history.writes:
        # A write that was never acknowledged may have been accepted as soon as it started.
        accepted_s = write.ended_s if write.ok else write.started_s
        if accepted_s < site_lost_s and write.outcome is not Outcome.FAIL and write.key not in surviving_keys:
            lost_writes.append(write)
    return tuple(lost_writes)


def without_tail(history: LedgerHistory, site_lost_s: float) -> LedgerHistory:
    """Return the history as if the lost tail had never been written. The result must pass `check_ledger`.

    Reads after ``site_lost_s`` are left unchanged. If such a read contains a lost key, then the failed site was still
    serving clients, which is a violation that the checker must report.
    """
    lost_keys = {write.key for write in lost_tail(history, site_lost_s)}

    def remove_lost_keys(read: SetRead) -> SetRead:
        return replace(read, keys=tuple(key for key in read.keys if key not in lost_keys))

    writes = tuple(write for write in history.writes if write.key not in lost_keys)
    reads = tuple(remove_lost_keys(read) if read.started_s < site_lost_s else read for read in history.reads)
    return replace(history, writes=writes, reads=reads)


def recovery_point_s(history: LedgerHistory, site_lost_s: float) -> float:
    """Return how many seconds of acknowledged writes were lost with the site, or 0 if none were lost.

    The period runs from the start of the oldest lost write to the site's last acknowledgement.
    """
    lost_starts_s = [write.started_s for write in lost_tail(history, site_lost_s) if write.ok]
    acked_times_s = (write.ended_s for write in history.writes if write.ok and write.ended_s < site_lost_s)
    return max(acked_times_s) - min(lost_starts_s) if lost_starts_s else 0.0
