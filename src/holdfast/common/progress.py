"""Progress of long-running work, such as a copy: whether it advances, how fast, and how much time is left."""

from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass

from holdfast.common.stored_keys import stored_keys

# The lowest rate that counts as progress. An engine that is only waiting, or is in a restart loop, writes less.
MIN_BYTES_PER_S = 200_000
# How many times `Progress.done_bytes` may reset to zero, as it does in each phase of a recovery. Without a limit,
# a crash loop would count as progress for ever.
MAX_COUNTER_RESETS = 5
# A queue of files makes progress if its length changes by this much. Growth counts too, because copying a directory
# adds the directory's entries to the queue. It must be faster than the uploads that pile up in a stuck one.
MIN_QUEUE_CHANGE, MIN_QUEUE_GROWTH_PER_S = 100, 3.0
# Rates are averages over `RATE_WINDOW_S`. They are shown once there are samples for `MIN_RATE_WINDOW_S`.
RATE_WINDOW_S, MIN_RATE_WINDOW_S = 30.0, 2.0
# How long a full copy may go without progress. It can pause for long, for example during a checkpoint on its source.
COPY_STALL_S = 1800.0
_SIZE_UNITS = ("B", "kB", "MB", "GB", "TB")


@stored_keys(remaining="left")
@dataclass(frozen=True, slots=True)
class Progress:
    """The progress of some work.

    - ``done_bytes``: a counter that rises with the work. If an engine has none, health gates use the disk traffic of
      the member's services instead.
    - ``remaining``: the amount that is still to do, if known. It is measured in ``unit``, by default bytes.
    """

    done_bytes: int | None = None
    remaining: int | None = None
    unit: str = ""


class ProgressMeter:
    """Tracks the progress of one piece of work. Times are seconds on any monotonic clock."""

    def __init__(self) -> None:
        self._samples = deque[tuple[float, Progress]]()
        # The time and the value of ``done_bytes`` at the last advance.
        self._baseline: tuple[float, int] | None = None
        # The lowest and highest remaining amounts so far; -1 until one is known.
        self._min_remaining = self._max_remaining = -1
        self._queue_baseline: tuple[float, int] | None = None
        self._counter_resets = 0

    def record_sample(self, progress: Progress, now_s: float) -> bool:
        """Record a sample, and return whether it shows that the work has advanced."""
        self._samples.append((now_s, progress))
        while len(self._samples) > 2 and now_s - self._samples[1][0] >= RATE_WINDOW_S:
            self._samples.popleft()
        has_done_more = progress.done_bytes is not None and self._has_done_more(progress.done_bytes, now_s)
        if progress.remaining is None:
            return has_done_more
        # What remains is known, so it alone decides. ``done_bytes`` would mislead, because it also rises on a replica
        # that falls ever further behind, and with every upload.
        has_queue_moved = bool(progress.unit) and self._has_queue_moved(progress.remaining, now_s)
        return self._has_less_remaining(progress.remaining) or has_queue_moved

    def format_pace(self) -> str:
        """Format the recent rate, the remaining amount and the remaining time, omitting any that are unknown."""
        if not self._samples:
            return ""
        (first_s, first), (last_s, last) = self._samples[0], self._samples[-1]
        if (span_s := last_s - first_s) < MIN_RATE_WINDOW_S:
            return ""
        parts = []
        if first.done_bytes is not None and last.done_bytes is not None and last.done_bytes > first.done_bytes:
            parts.append(f"{format_decimal_size((last.done_bytes - first.done_bytes) / span_s)}/s")
        if first.remaining and last.remaining and last.remaining < first.remaining:
            amount = f"{last.remaining:,} {last.unit}" if last.unit else format_decimal_size(last.remaining)
            time_left_s = last.remaining * span_s / (first.remaining - last.remaining)
            parts.append(f"{amount} and about {format_time_left(time_left_s)} left")
        return ", ".join(parts)

    def _has_done_more(self, done_bytes: int, now_s: float) -> bool:
        if self._baseline is None:
            self._baseline = now_s, done_bytes
        baseline_s, baseline_bytes = self._baseline
        if done_bytes - baseline_bytes > MIN_BYTES_PER_S * (now_s - baseline_s):
            self._baseline = now_s, done_bytes
            return True
        # A large drop of the counter begins a new phase. A small drop only means that a helper process has ended.
        is_large_drop = baseline_bytes - done_bytes > MIN_BYTES_PER_S * RATE_WINDOW_S
        if is_large_drop and self._counter_resets < MAX_COUNTER_RESETS:
            self._baseline = now_s, done_bytes
            self._counter_resets += 1
            # Forget the remaining amount of the previous phase.
            self._max_remaining = -1
        return False

    def _has_less_remaining(self, remaining: int) -> bool:
        """Return whether the remaining amount has reached a new minimum. Merely going up and down is no progress."""
        if remaining > self._max_remaining:
            # More work was found, so the minimum starts again from here.
            self._min_remaining = self._max_remaining = remaining
        is_new_minimum = remaining < self._min_remaining
        self._min_remaining = min(self._min_remaining, remaining)
        # An amount that grows in waves reaches a new minimum after each peak. To exclude that, the amount must also
        # be below all recent samples.
        earlier_amounts = [sample.remaining for _, sample in self._samples if sample.remaining is not None][:-1]
        return is_new_minimum and remaining < min(earlier_amounts, default=0)

    def _has_queue_moved(self, queue_length: int, now_s: float) -> bool:
        baseline_s, baseline_length = self._queue_baseline = self._queue_baseline or (now_s, queue_length)
        growth = queue_length - baseline_length
        if abs(growth) < MIN_QUEUE_CHANGE:
            return False
        self._queue_baseline = now_s, queue_length
        return growth < 0 or growth >= MIN_QUEUE_GROWTH_PER_S * (now_s - baseline_s)


class GateClock:
    """The clock of a health gate, which waits for members to become healthy. Any progress restarts the clock.

    ``idle_s`` is the time since the last progress, and the gate times out when it exceeds ``limit_s``. While a member
    receives a full copy of its data, that limit is at least `COPY_STALL_S`.
    """

    def __init__(self, timeout_s: float, now_s: float) -> None:
        self._timeout_s = self.limit_s = timeout_s
        self._meters: dict[str, ProgressMeter] = {}
        self._begun_s = self._last_progress_s = self._last_copying_s = now_s
        self.idle_s = 0.0

    def update(self, work: Iterable[tuple[str, Progress]], is_copying: bool, now_s: float) -> None:
        """Record the progress of members, by name, and set ``idle_s`` and ``limit_s``."""
        for name, progress in work:
            if self._meters.setdefault(name, ProgressMeter()).record_sample(progress, now_s):
                self._last_progress_s = now_s
        if is_copying:
            self._last_copying_s = now_s
        # The phase after a copy gets the whole timeout, even if the copy ended with a long pause.
        idle_since_s = self._last_progress_s if is_copying else max(self._last_progress_s, self._last_copying_s)
        self.idle_s = now_s - idle_since_s
        self.limit_s = max(self._timeout_s, COPY_STALL_S) if is_copying else self._timeout_s

    @property
    def has_timed_out(self) -> bool:
        """Whether nothing has advanced within the limit."""
        return self.idle_s > self.limit_s

    @property
    def timeout_message(self) -> str:
        """The beginning of the error message for a timeout."""
        suffix = " of the last progress" if self._last_progress_s > self._begun_s else ""
        return f"not healthy within {self.limit_s:g} s{suffix}"

    def describe(self, names: Iterable[str]) -> str:
        """Format the pace of the named members, then the time without progress and its limit."""
        paces = "; ".join(filter(None, (self._meters[name].format_pace() for name in names if name in self._meters)))
        return f"{paces}  {self.idle_s:.0f} s / {self.limit_s:.0f} s".lstrip()


def format_decimal_size(size_bytes: float) -> str:
    """Format a size with at most three digits before its unit."""
    for unit in _SIZE_UNITS:
        if size_bytes < 1000 or unit == _SIZE_UNITS[-1]:
            return f"{size_bytes:.0f} {unit}" if unit == "B" or size_bytes >= 10 else f"{size_bytes:.1f} {unit}"
        size_bytes /= 1000
    raise AssertionError("the last unit takes every size")


def format_time_left(seconds: float) -> str:
    """Format a remaining time in seconds or minutes."""
    return f"{seconds:.0f} s" if seconds < 120 else f"{seconds / 60:.0f} min"
