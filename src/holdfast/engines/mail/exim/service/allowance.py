"""How many recipients an application may write to now: mail-allowance APPLICATION RECIPIENTS

Exim runs this for each new mail, under the application's `lock_file`. The mail is held unless the exit code is 0.
Exim's own `ratelimit` would not do: the queue runner must pay for held mail from the same allowance.
"""

import sys
import time
from dataclasses import dataclass, replace
from pathlib import Path

from holdfast.engines.mail.queue import LIMITS_FILE, LOCK_NAME
from holdfast.host import records

SPOOL = Path("/var/spool/exim4")
# While mail is held, new mail may save up this part of the hourly limit.
RESERVE_FRACTION = 0.1


@dataclass(frozen=True, slots=True)
class Allowance:
    """A token bucket with ``total`` recipients at the Unix time ``at_s``. Only held mail may use ``for_held``."""

    total: float
    for_held: float
    at_s: float

    @property
    def for_new(self) -> float:
        """The number of recipients that new mail may have."""
        return self.total - self.for_held

    def refilled(self, per_hour: int, has_held: bool, now_s: float) -> "Allowance":
        """Return the allowance at a later time. Held mail gets half of the gain, and all that new mail leaves."""
        gain = max(now_s - self.at_s, 0.0) * per_hour / 3600
        total = min(self.total + gain, per_hour)
        reserve = max(per_hour * RESERVE_FRACTION, 1.0)
        for_held = min(total, max(self.for_held + gain / 2, total - reserve)) if has_held else 0.0
        return Allowance(total, for_held, now_s)

    def after_held(self, recipients: int) -> "Allowance":
        """Return what is left after sending held mail."""
        return replace(self, total=self.total - recipients, for_held=self.for_held - recipients)


def read_limits() -> dict[str, int]:
    """Return the hourly limit of each application that may send."""
    return records.read_or(dict[str, int], Path(LIMITS_FILE), {})


def lock_file(application: str) -> Path:
    """Return the file that must be locked from reading an allowance until writing it."""
    return SPOOL / LOCK_NAME.format(application=application)


def read_allowance(application: str, per_hour: int) -> Allowance:
    """Return an application's present allowance, which is full at first."""
    now_s = time.time()
    stored = records.read_or(Allowance, _allowance_file(application), Allowance(per_hour, 0.0, now_s))
    return stored.refilled(per_hour, any(SPOOL.glob(f"held.{application}/input/*-H")), now_s)


def write_allowance(application: str, allowance: Allowance) -> None:
    """Store an allowance, so that no restart refills it."""
    records.write(_allowance_file(application), allowance)


def _allowance_file(application: str) -> Path:
    return SPOOL / f"allowance-{application}.json"


def pay_for_new_mail(application: str, recipients: int) -> bool:
    """Take a new mail's recipients from the allowance. Returns False, and takes nothing, if they exceed it."""
    allowance = read_allowance(application, read_limits()[application])
    is_allowed = recipients <= allowance.for_new
    # Also after a refusal: the time before the first held mail must not count as a time with held mail.
    write_allowance(application, replace(allowance, total=allowance.total - recipients) if is_allowed else allowance)
    return is_allowed


if __name__ == "__main__":
    sys.exit(0 if pay_for_new_mail(sys.argv[1], int(sys.argv[2])) else 1)
