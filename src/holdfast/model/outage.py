"""What customers of an engine notice when some of its members fail at once."""

from collections.abc import Callable
from dataclasses import dataclass
from enum import IntEnum
from math import inf, isinf


class Impact(IntEnum):
    """Which requests of an ordinary application an outage hits; the worst comes last.

    An ordinary application has one address for its database, the leader's. So its reads fail with its writes.
    """

    NOBODY = 0
    CACHE = 1
    UPLOADS = 2
    SOME_VISITORS = 3
    DATABASE = 4
    EVERYBODY = 5


@dataclass(frozen=True, slots=True)
class Loss:
    """What has failed, as one engine sees it.

    ``left``: the hosts of its members that still work. ``missing``: kinds that it needs and nobody offers any more.
    """

    left: frozenset[str]
    missing: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True)
class Outage:
    """How long at most nobody is served, in seconds (`LASTING`: until something that failed is back), and what then.

    ``what``: what does not work meanwhile. ``lost``: what may be lost, "" for nothing.
    """

    seconds: float = 0.0
    what: str = ""
    lost: str = ""
    impact: Impact = Impact.EVERYBODY

    @property
    def lasts(self) -> bool:
        """Whether it ends only when something that failed is back."""
        return isinf(self.seconds)


LASTING = inf
NONE = Outage(impact=Impact.NOBODY)


def while_one_is_left(what: str, impact: Impact = Impact.EVERYBODY) -> Callable[[object, Loss], Outage]:
    """Return the rule of an engine whose members each serve on their own; ``what`` does not work without any."""
    return lambda _context, loss: NONE if loss.left else Outage(LASTING, what, impact=impact)
