"""Wait for conditions by polling. Every wait has a timeout, which is measured on a monotonic clock."""

import math
import time
from collections.abc import Callable, Iterator
from typing import TypeVar

from holdfast.host.errors import TimedOutError

T = TypeVar("T")
# An infinite timeout. It is meant for a daemon's main loop, or for a wait that ends when systemd stops the unit.
# Explain each use in a comment.
FOREVER = math.inf


def polls(timeout_s: float, interval_s: float) -> Iterator[float]:
    """Yield the elapsed seconds immediately, then every ``interval_s``, and a last time at the timeout."""
    started_s = time.monotonic()
    yield 0.0
    while (remaining_s := started_s + timeout_s - time.monotonic()) > 0:
        time.sleep(min(interval_s, remaining_s))
        yield time.monotonic() - started_s


def holds_within(condition: Callable[[], object], timeout_s: float, interval_s: float = 0.2) -> bool:
    """Return whether a condition became true before the timeout."""
    return any(condition() for _ in polls(timeout_s, interval_s))


def wait_until(description: str, condition: Callable[[], T | None], timeout_s: float, interval_s: float = 0.2) -> T:
    """Call ``condition`` until it returns a true value, and return that value. Raises TimedOutError.

    ``description`` completes the message "timed out after 30 s waiting for …".
    """
    for _ in polls(timeout_s, interval_s):
        if result := condition():
            return result
    raise TimedOutError(f"timed out after {timeout_s:g} s waiting for {description}")


def retry_call(
    action: Callable[[], T], errors: tuple[type[Exception], ...], timeout_s: float, interval_s: float
) -> T:
    """Call ``action`` until it raises none of ``errors``, and return its result.

    At the timeout, the last error is raised.
    """
    last_error: Exception
    for _ in polls(timeout_s, interval_s):
        try:
            return action()
        except errors as error:
            last_error = error
    raise last_error
