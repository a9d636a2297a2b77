"""Space out failed orders. Let's Encrypt pauses a name that fails every hour for weeks."""

import time
from dataclasses import dataclass
from pathlib import Path

from holdfast.host import records

from .settings import AcmeSettings

# The timer's first runs follow each other within minutes, because the first apply may still be at work.
QUICK_ATTEMPTS = 3
FIRST_DELAY_S, MAX_DELAY_S = 3600, 86400


@dataclass(frozen=True, slots=True)
class Backoff:
    """The failed attempts of this host.

    ``circumstances`` are facts under which they failed, such as a name's address. A new one ends the delay.
    """

    failures: int = 0
    failed_at_s: float = 0.0
    reason: str = ""
    circumstances: tuple[str, ...] = ()

    def is_waiting(self, now: float) -> bool:
        """Return whether it is too early for the next attempt."""
        if self.failures < QUICK_ATTEMPTS:
            return False
        delay_s = min(FIRST_DELAY_S << (self.failures - QUICK_ATTEMPTS), MAX_DELAY_S)
        return 0 <= now - self.failed_at_s < delay_s


def read_backoff(settings: AcmeSettings, circumstances: set[str]) -> Backoff:
    """Return the failed attempts so far. They no longer count if one of ``circumstances`` is new."""
    backoff = records.read_or(Backoff, backoff_file(settings), Backoff())
    if circumstances.issubset(backoff.circumstances):
        return backoff
    # The old facts are kept, so that a name whose addresses rotate does not end the delay each time.
    return Backoff(circumstances=tuple(sorted(circumstances.union(backoff.circumstances))))


def record_failure(settings: AcmeSettings, backoff: Backoff, reason: str) -> None:
    """Count one more failed attempt."""
    records.write(backoff_file(settings), Backoff(backoff.failures + 1, time.time(), reason, backoff.circumstances))


def backoff_file(settings: AcmeSettings) -> Path:
    """Return the file with the `Backoff`."""
    return settings.state_dir / "backoff.json"
