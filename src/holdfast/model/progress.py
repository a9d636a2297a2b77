"""Progress of work that grows with the data: whether it advances, how fast, and how long it will still take."""

from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass

# An engine that is only waiting, or is in a restart loop, writes less than this.
MIN_BYTES_PER_S = 200_000
# A counter may reset this often, as it does in each phase of a recovery. A crash loop would reset it endlessly.
MAX_RESTARTS = 5
# A queue of files that has grown or shrunk by this many is being worked on: copying a directory adds its entries.
MIN_QUEUE_CHANGE = 100
# Rates are averages over this time, and are shown once they cover `MIN_RATE_WINDOW_S`.
RATE_WINDOW_S, MIN_RATE_WINDOW_S = 30.0, 2.0
# A full copy may pause for a long time, for example during a checkpoint on its source.
COPY_STALL_S = 1800.0
_UNITS = ("B", "kB", "MB", "GB", "TB")


@dataclass(frozen=True, slots=True)
class Progress:
    """The progress of some work.

    ``done_bytes``: a counter that rises with the work. If an engine has none, gates fill in the disk traffic of the
    member's units. ``left``: the remaining amount, if known; in bytes, unless ``unit`` names another unit.
    """

    done_bytes: int | None = None
    left: int | None = None
    unit: str = ""


class ProgressMeter:
    """Tracks the progress of one piece of work. Times are seconds on any monotonic clock."""

    def __init__(self) -> None:
        self._samples = deque[tuple[float, Progress]]()
        self._mark: tuple[float, int] | None = None
        self._least_left = self._most_left = -1
        self._marked_left: int | None = None
        self._restarts = 0

    def record_sample(self, progress: Progress, now_s: float) -> bool:
        """Record a sample; return whether the work has advanced since it last did."""
        self._samples.append((now_s, progress))
        while len(self._samples) > 2 and now_s - self._samples[1][0] >= RATE_WINDOW_S:
            self._samples.popleft()
        has_done_more = progress.done_bytes is not None and self._has_done_more(progress.done_bytes, now_s)
        if progress.left is None:
            return has_done_more
        has_less_left = self._has_less_left(progress.left)
        if not progress.unit:
            # A replica that falls ever further behind also receives bytes.
            return has_less_left
        return self._has_queue_moved(progress.left) or has_done_more or has_less_left

    def format_pace(self) -> str:
        """Format the recent rate, the remaining amount and the remaining time, as far as known; "" if none is."""
        if not self._samples:
            return ""
        (first_s, first), (last_s, last) = self._samples[0], self._samples[-1]
        if (span_s := last_s - first_s) < MIN_RATE_WINDOW_S:
            return ""
        parts = []
        if first.done_bytes is not None and last.done_bytes is not None and last.done_bytes > first.done_bytes:
            parts.append(f"{format_decimal_size((last.done_bytes - first.done_bytes) / span_s)}/s")
        if first.left and last.left and last.left < first.left:
            amount = f"{last.left:,} {last.unit}" if last.unit else format_decimal_size(last.left)
            parts.append(f"{amount} and about {format_time_left(last.left * span_s / (first.left - last.left))} left")
        return ", ".join(parts)

    def _has_done_more(self, done_bytes: int, now_s: float) -> bool:
        if self._mark is None:
            self._mark = now_s, done_bytes
        marked_s, marked_bytes = self._mark
        if done_bytes - marked_bytes > MIN_BYTES_PER_S * (now_s - marked_s):
            self._mark = now_s, done_bytes
            return True
        # A small drop is only a helper process that has ended.
        if marked_bytes - done_bytes > MIN_BYTES_PER_S * RATE_WINDOW_S and self._restarts < MAX_RESTARTS:
            self._mark, self._restarts = (now_s, done_bytes), self._restarts + 1
            # The new phase has its own remainder.
            self._most_left = -1
        return False

    def _has_less_left(self, left: int) -> bool:
        if left > self._most_left:
            # More work was found. Going up and down within known bounds is no progress.
            self._least_left = self._most_left = left
        is_less, self._least_left = left < self._least_left, min(self._least_left, left)
        # A remainder that grows in waves also falls after each crest.
        earlier = [sample.left for _, sample in self._samples if sample.left is not None][:-1]
        return is_less and left < min(earlier, default=0)

    def _has_queue_moved(self, left: int) -> bool:
        if self._marked_left is None:
            self._marked_left = left
        has_moved = abs(left - self._marked_left) >= MIN_QUEUE_CHANGE
        if has_moved:
            self._marked_left = left
        return has_moved


class GateClock:
    """The clock of a health gate. It restarts whenever a member that the gate waits for makes progress.

    While a member receives a full copy of its data, the limit is at least `COPY_STALL_S`.
    """

    def __init__(self, timeout_s: float, now_s: float) -> None:
        self._timeout_s = self.limit_s = timeout_s
        self._meters: dict[str, ProgressMeter] = {}
        self._begun_s = self._advanced_s = self._copied_s = now_s
        self.idle_s = 0.0

    def update(self, work: Iterable[tuple[str, Progress]], is_copying: bool, now_s: float) -> None:
        """Record the progress of members, by name, and set ``idle_s`` and ``limit_s``."""
        for name, progress in work:
            if self._meters.setdefault(name, ProgressMeter()).record_sample(progress, now_s):
                self._advanced_s = now_s
        if is_copying:
            self._copied_s = now_s
        # The phase after a copy gets the whole timeout, even if the copy ended with a long pause.
        self.idle_s = now_s - (self._advanced_s if is_copying else max(self._advanced_s, self._copied_s))
        self.limit_s = max(self._timeout_s, COPY_STALL_S) if is_copying else self._timeout_s

    @property
    def has_timed_out(self) -> bool:
        """Whether nothing has advanced within the limit."""
        return self.idle_s > self.limit_s

    @property
    def timeout_message(self) -> str:
        """The beginning of the error message for a timeout."""
        since = " of the last progress" if self._advanced_s > self._begun_s else ""
        return f"not healthy within {self.limit_s:g} s{since}"

    def describe(self, names: Iterable[str]) -> str:
        """Format the pace of the named members, then the time without progress and its limit."""
        paces = "; ".join(filter(None, (self._meters[name].format_pace() for name in names if name in self._meters)))
        return f"{paces}  {self.idle_s:.0f} s / {self.limit_s:.0f} s".lstrip()


def format_decimal_size(size_bytes: float) -> str:
    """Format a size with at most three digits before its unit."""
    for unit in _UNITS:
        if size_bytes < 1000 or unit == _UNITS[-1]:
            return f"{size_bytes:.0f} {unit}" if unit == "B" or size_bytes >= 10 else f"{size_bytes:.1f} {unit}"
        size_bytes /= 1000
    raise AssertionError("the last unit takes every size")


def format_time_left(seconds: float) -> str:
    """Format a remaining time in seconds or minutes."""
    return f"{seconds:.0f} s" if seconds < 120 else f"{seconds / 60:.0f} min"
