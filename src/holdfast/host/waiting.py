"""The one way to wait: by polling, with a timeout, on a clock that never jumps."""

import math
import time
from collections.abc import Callable, Iterator
from typing import TypeVar

from holdfast.host.errors import TimedOut

T = TypeVar("T")
# For the main loop of a daemon, and for what only its unit may end. Whoever passes it says why.
FOREVER = math.inf


def polls(timeout_s: float, interval_s: float) -> Iterator[float]:
    """Yield the elapsed seconds at once, then after each pause of ``interval_s``; the last time at the timeout."""
    begun = time.monotonic()
    yield 0.0
    while (left_s := begun + timeout_s - time.monotonic()) > 0:
        time.sleep(min(interval_s, left_s))
        yield time.monotonic() - begun


def holds_within(condition: Callable[[], object], timeout_s: float, interval_s: float = 0.2) -> bool:
    """Return whether a condition became true before the timeout."""
    return any(condition() for _ in polls(timeout_s, interval_s))


def wait_until(what: str, condition: Callable[[], T | None], timeout_s: float, interval_s: float = 0.2) -> T:
    """Return the first true value of a condition. Raises TimedOut.

    ``what`` completes the message "timed out after 30 s waiting for …".
    """
    for _ in polls(timeout_s, interval_s):
        if found := condition():
            return found
    raise TimedOut(f"timed out after {timeout_s:g} s waiting for {what}")


def retried(act: Callable[[], T], errors: tuple[type[Exception], ...], timeout_s: float, interval_s: float) -> T:
    """Return the result of the first call that raises none of ``errors``. At the timeout, raises the last of them."""
    last: Exception
    for _ in polls(timeout_s, interval_s):
        try:
            return act()
        except errors as error:
            last = error
    raise last
