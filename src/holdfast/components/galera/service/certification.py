"""Distinguish a server that certifies a large transaction from one that hangs.

Galera's status variables cannot be read while it certifies, which takes seconds for each million rows. All members
do that at the same time, so a failover would gain nothing, and would end every session.
"""

import time

from holdfast.host.activity import MIN_RATES, measure_activity

# Galera limits a transaction to 2 GB. A server that spins in a deadlock must not pass for working for ever.
MAX_CERTIFICATION_S = 300.0


class CertificationWait:
    """One period in which the status variables of the server with process id ``pid`` are blocked."""

    def __init__(self, pid: int) -> None:
        self._pid = pid
        self._begun_s = self._checked_s = time.monotonic()
        self._processor_s = measure_activity([pid]).processor_s

    def is_progressing(self) -> bool:
        """Return whether the server has been computing since the last call, for no longer than the limit in all."""
        now_s, processor_s = time.monotonic(), measure_activity([self._pid]).processor_s
        has_worked = processor_s - self._processor_s > MIN_RATES.processor_s * (now_s - self._checked_s)
        self._checked_s, self._processor_s = now_s, processor_s
        return has_worked and now_s - self._begun_s < MAX_CERTIFICATION_S
