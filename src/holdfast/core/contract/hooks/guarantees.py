"""What a database engine guarantees, and what it cannot do. Used by checks, restores and the documentation."""

from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum


class Feature(Enum):
    """A capability that only some database engines have."""

    REPLICA_FLUSH = "a commit waits for the disk of a second server"
    ISOLATION = "a compromised application cannot reach the database of another one"
    ALL_WRITE = "every server can take writes"
    SESSION_DRAIN = "a switchover lets short transactions finish"
    LARGE_CHANGES = "a very large change blocks only its own session"
    EXACT_RESTORE = "point-in-time recovery is exact to the microsecond"
    MIGRATION_GUARD = "a migration that blocks customers is aborted"
    DOUBLE_FAILOVER = "writes resume if the leader's host dies while another member crashes"
    STANDBY_REWIND = "a lost site can return as the standby without a full copy"
    COUNTED_LOSS = "`site switch --lost` counts the lost transactions"


@dataclass(frozen=True, slots=True)
class Guarantees:
    """The guarantees that one layer gets from its engine and options.

    - ``engine``: the engine's display name.
    - ``data_hosts``: the hosts that store the data.
    - ``failover_s``: the longest write outage when the leader's host dies.
    - ``missing_features``: for each feature that the layer lacks, whole sentences that say what happens instead.
    - ``failover_advice``: advice on how to shorten the outage, if there is any.
    """

    engine: str
    data_hosts: tuple[str, ...]
    failover_s: float
    missing_features: Mapping[Feature, str]
    failover_advice: str = ""

    def describe_missing(self, *features: Feature) -> tuple[str, ...]:
        """Return the text in ``missing_features`` for each of ``features`` that the layer lacks."""
        return tuple(self.missing_features[feature] for feature in features if feature in self.missing_features)
