"""The history of a drill: every request that clients began, and how it ended."""

from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum


class RequestKind(StrEnum):
    """Whether a request reads or writes."""

    READ = "read"
    WRITE = "write"


class Outcome(StrEnum):
    """How a request ended.

    ``ok``: acknowledged. ``fail``: certainly without effect. ``indeterminate``: it may or may not have had an effect.
    """

    OK = "ok"
    FAIL = "fail"
    INDETERMINATE = "indeterminate"


@dataclass(frozen=True, slots=True)
class Request:
    """One request of a client; times are seconds of one monotonic clock.

    - ``path``: the type of the request, such as ``sql write`` or ``read page``.
    - ``intended_s``: the scheduled start. Latency counts from here, so it includes any time that the request
      waited before the client could send it.
    - ``tries``: how many times the request was sent. Retries use the same ``key`` and must take effect only once.
    - ``order``: the number of the order that the request placed in the sample shop application, or 0.
    - ``host``: the host that answered.
    - ``reason``: why the first try failed.
    - ``session``: the name of the client session that sent the request.
    - ``timeline``: the timeline (a number that rises at each failover) of the database leader that acknowledged the
      write, or None if the database reports none.
    """

    kind: RequestKind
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
        """Whether the request was acknowledged."""
        return self.outcome is Outcome.OK

    @property
    def failed_tries(self) -> int:
        """The number of tries that did not succeed."""
        return self.tries - 1 if self.ok else self.tries


History = tuple[Request, ...]


def qualify_path(request_type: str, application: str) -> str:
    """Append an application's name, if any, to a request type: ``read page`` becomes ``read page of news``."""
    return f"{request_type} of {application}" if application else request_type


def without_application(request_type: str) -> str:
    """Strip the application from a request type: ``read page of news`` becomes ``read page``."""
    return request_type.partition(" of ")[0]


def requests_of_kind(history: Iterable[Request], kind: RequestKind) -> History:
    """Return the requests of one kind."""
    return tuple(request for request in history if request.kind is kind)
