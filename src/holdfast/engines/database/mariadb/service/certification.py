"""Distinguish a server that is certifying a large transaction from one that hangs.

Certification is Galera's check of a transaction for conflicts at its commit. It takes seconds for each million rows,
and Galera's status variables cannot be read meanwhile. All members certify the transaction at the same time, so a
failover would gain nothing, and would end every session.
"""

import time

from holdfast.host.activity import MIN_RATES, measure_activity

# Galera limits a transaction to 2 GB, so no certification takes longer than this. Without a time limit, a server that
# spins in a deadlock would count as working forever.
MAX_CERTIFICATION_S = 300.0


class CertificationWait:
    """One period in which the server's status variables cannot be read. ``pid`` is the server's process id."""

    def __init__(self, pid: int) -> None:
        self._pid = pid
        self._started_s = self._checked_s = time.monotonic()
        self._processor_s = measure_activity([pid]).processor_s

    def is_progressing(self) -> bool:
        """Return whether the server has used CPU since the last call, and is within `MAX_CERTIFICATION_S`."""
        now_s, processor_s = time.monotonic(), measure_activity([self._pid]).processor_s
        has_worked = processor_s - self._processor_s > MIN_RATES.processor_s * (now_s - self._checked_s)
        self._checked_s, self._processor_s = now_s, processor_s
        return has_worked and now_s - self._started_s < MAX_CERTIFICATION_S
