"""The history of a run: every request that clients began, and how it ended."""

from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum


class Kind(StrEnum):
    """What a request does."""

    READ = "read"
    WRITE = "write"


class Outcome(StrEnum):
    """How a request ended.

    ``ok``: acknowledged. ``fail``: certainly without effect. ``indeterminate``: nobody knows whether it had one.
    """

    OK = "ok"
    FAIL = "fail"
    INDETERMINATE = "indeterminate"


@dataclass(frozen=True, slots=True)
class Request:
    """One request of a client; times are seconds of one monotonic clock.

    ``intended_s``: when it should have begun (a late client must not make the service look better).
    ``tries``: how often it was sent; who repeats it under the same ``key`` wants the same once.
    ``order``: the number the shop gave it. ``host``: who answered. ``reason``: why it did not succeed at first.
    ``session``: whose it was. ``timeline``: that of the leader who acknowledged it, where that was told.
    """

    kind: Kind
    path: str
    intended_s: float
    started_s: float
    ended_s: float
    outcome: Outcome
    tries: int = 1
    key: str = ""
    order: int = 0
    host: str = ""
    reason: str = ""
    session: str = ""
    timeline: int | None = None

    @property
    def ok(self) -> bool:
        """Whether it was acknowledged."""
        return self.outcome is Outcome.OK

    @property
    def failed_tries(self) -> int:
        """How many of its tries got no good answer."""
        return self.tries - 1 if self.ok else self.tries


History = tuple[Request, ...]


def of_application(path: str, application: str) -> str:
    """Return the name of a path to one of several applications: ``read page of news``; "" stands for the only one."""
    return f"{path} of {application}" if application else path


def without_application(path: str) -> str:
    """Return what clients do on a path, whatever application it leads to: ``read page``."""
    return path.partition(" of ")[0]


def of_kind(history: Iterable[Request], kind: Kind) -> History:
    """Return the requests of one kind."""
    return tuple(each for each in history if each.kind is kind)
