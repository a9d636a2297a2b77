"""The effect on customers when several members of an engine fail at once."""

from collections.abc import Callable
from dataclasses import dataclass
from enum import IntEnum
from math import inf, isinf


class Impact(IntEnum):
    """The impact of an outage on an ordinary application, from least to most severe.

    Each value names who or what is affected. `DATABASE` means both reads and writes: an ordinary application knows
    only the address of the leader, so if it cannot write, it cannot read either.
    """

    NOBODY = 0
    CACHE = 1
    UPLOADS = 2
    SOME_VISITORS = 3
    DATABASE = 4
    EVERYBODY = 5


@dataclass(frozen=True, slots=True)
class Loss:
    """A failure, from the point of view of one engine.

    - ``surviving_hosts``: the hosts whose members still work.
    - ``missing_kinds``: the kinds of service that the engine needs, and that no member offers any more.
    """

    surviving_hosts: frozenset[str]
    missing_kinds: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True)
class Outage:
    """An outage of one engine.

    - ``seconds``: its maximum duration, or `UNTIL_REPAIRED` if it lasts until the failure is repaired.
    - ``description``: says what is unavailable meanwhile.
    - ``data_loss``: says which data may be lost; "" if none.
    """

    seconds: float = 0.0
    description: str = ""
    data_loss: str = ""
    impact: Impact = Impact.EVERYBODY

    @property
    def lasts_until_repair(self) -> bool:
        """Whether the outage ends only when the failure is repaired."""
        return isinf(self.seconds)


UNTIL_REPAIRED = inf
NO_OUTAGE = Outage(impact=Impact.NOBODY)


def outage_if_all_fail(description: str) -> Callable[[object, Loss], Outage]:
    """Return the outage rule of an engine that works as long as any of its members is left."""
    return lambda _context, loss: NO_OUTAGE if loss.surviving_hosts else Outage(UNTIL_REPAIRED, description)
