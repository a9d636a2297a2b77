"""Before a restart: wait for the work that is running, and let no new work begin."""

from collections.abc import Mapping

# Exists while patching takes this host out of service. It goes with the patcher's process.
HOST_LEAVING_FILE = "/run/holdfast-patch/leaving"
# Has a file for each application that a command is about to restart on this host. The command keeps touching it, and
# it counts for this long after the last touch, because the operator may have been cut off.
RESTARTING_FOLDER, RESTARTING_VALID_S = "/run/holdfast-restarting", 300.0
# Work that began just before such a file appeared is visible after this time.
SETTLE_S = 1.0
# How long `holdfast status` names work that was cut. A patch on Friday night must still be reported on Monday.
SHOWN_FOR_S = 3 * 86400


class WorkWait:
    """The wait for running work, in which each piece has its own limit from the time at which it is first seen."""

    def __init__(self) -> None:
        self._first_seen_s: dict[str, float] = {}
        self._limits_s: dict[str, float] = {}
        self._earliest: set[str] | None = None
        self._now_s = 0.0

    def update(self, limits_s: Mapping[str, float], is_complete: bool, now_s: float) -> None:
        """Take note of the running work and its limits, by name.

        ``is_complete`` is false if a probe has timed out. That does not prove that anything has ended.
        """
        self._limits_s = dict(limits_s) if is_complete else {**self._limits_s, **limits_s}
        self._first_seen_s = {name: self._first_seen_s.get(name, now_s) for name in self._limits_s}
        self._now_s = now_s
        self._earliest = set(self.awaited) if self._earliest is None else self._earliest.intersection(self.awaited)

    @property
    def awaited(self) -> list[str]:
        """The work that is running and still has time."""
        return [name for name, limit_s in self._limits_s.items() if self._now_s - self._first_seen_s[name] < limit_s]

    @property
    def overdue(self) -> list[str]:
        """The work that is running and has had its time."""
        return [name for name in self._limits_s if name not in self.awaited]

    @property
    def is_time_to_hold(self) -> bool:
        """Whether new work must now be held back: what ran at the first look has ended, or has had its time.

        Holding it back earlier would stop a job of every minute for as long as a job of an hour runs.
        """
        return not self._earliest

    def describe_time(self) -> str:
        """Return how long the awaited work that may take longest has been waited for, and its limit."""
        name = max(self.awaited, key=lambda name: self._first_seen_s[name] + self._limits_s[name])
        return f"{self._now_s - self._first_seen_s[name]:.0f} s / {self._limits_s[name]:.0f} s"
