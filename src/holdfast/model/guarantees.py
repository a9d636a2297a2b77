"""What a database engine guarantees, and what it cannot do. `check`, `describe`, `restore` and the docs read this."""

from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum

from holdfast.model.note import Note


class Feature(Enum):
    """What some database engines can do and others cannot."""

    DURABILITY_MODES = "`promises.durability` chooses what a commit waits for"
    ISOLATION = "an application that is taken over reaches no database of another one"
    ALL_WRITE = "every server can take writes"
    SESSION_DRAIN = "a switchover lets short transactions finish"
    LARGE_CHANGES = "a very large change holds up its own session only"
    EXACT_RESTORE = "point-in-time recovery is exact to the microsecond"
    RELEASE_ROLLBACK = "a restore brings back the release that fits the data"
    MIGRATION_GUARD = "a migration that blocks customers is aborted"
    STANDBY_REWIND = "a lost site can follow again without a full copy"
    COUNTED_LOSS = "`site switch --lost` counts the lost transactions"


@dataclass(frozen=True, slots=True)
class Guarantees:
    """What one layer gets from its engine, with the options that it has.

    - ``engine``: its name, for people. ``copies``: the hosts that keep the data.
    - ``failover_s``: the longest outage of writes when the leader's host dies. ``sooner``: how to shorten it, if so.
    - ``notes``: how it replicates, and at what risk, when it has replicas.
    - ``lacks``: for each feature that it does not have, whole sentences that say what happens instead.
    """

    engine: str
    copies: tuple[str, ...]
    failover_s: float
    notes: tuple[Note, ...]
    lacks: Mapping[Feature, str]
    sooner: str = ""

    def limits(self, *features: Feature) -> tuple[str, ...]:
        """Return what happens instead of those of some features that it lacks."""
        return tuple(self.lacks[each] for each in features if each in self.lacks)
