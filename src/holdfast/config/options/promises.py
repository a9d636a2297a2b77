"""The limits on outages and data loss that a cluster file promises."""

from dataclasses import dataclass
from enum import StrEnum


class Durability(StrEnum):
    """What a commit waits for. The names are those of Oracle Data Guard's protection modes."""

    PERFORMANCE = "performance"
    AVAILABILITY = "availability"
    PROTECTION = "protection"


@dataclass(frozen=True, slots=True)
class Promises:
    """The promised limits on outage time and on the loss of acknowledged data."""

    rto_s: float
    rpo_s: float
    durability: Durability


@dataclass(frozen=True, slots=True)
class SitePromises:
    """The promised limits if a whole site fails.

    - ``rto_s``: the longest outage, provided that the operator switches to the other site at once.
    - ``rpo_s``: how many seconds of the latest writes may be lost.
    """

    rto_s: float = 60.0
    rpo_s: float = 5.0
