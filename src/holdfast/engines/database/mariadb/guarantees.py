"""What MariaDB with Galera guarantees, and what it cannot do."""

from holdfast.config.spec import Layer, Spec
from holdfast.core.contract.hooks.guarantees import Feature, Guarantees
from holdfast.engines.database.mariadb.spec import FAILOVER_S, data_hosts

LIMITATIONS = {
    Feature.REPLICA_FLUSH: "MariaDB confirms a write when one server has it on disk and the others have received it. "
    "They write it to their disks a moment later.",
    Feature.ISOLATION: "Whoever takes over one application can become MariaDB's superuser, and read and change the "
    "databases of all applications, because Galera runs some replicated statements without checking privileges.",
    Feature.LARGE_CHANGES: "One very large change in MariaDB, such as altering a big table, holds up all writes.",
    Feature.EXACT_RESTORE: "MariaDB's restore target has a precision of one second. Transactions that began in that "
    "second are not restored.",
    Feature.MIGRATION_GUARD: "A migration in MariaDB is not aborted when its locks block customers.",
    Feature.DOUBLE_FAILOVER: "Without a majority, MariaDB waits for that host, which may have newer data.",
    Feature.STANDBY_REWIND: "MariaDB at the standby site starts from a full dump, and needs a new one after a "
    "restore or the loss of a site. For a large database that takes hours, during which the standby "
    "cannot take over.",
    Feature.COUNTED_LOSS: "After the loss of a site, Holdfast reports the time up to which MariaDB's data is "
    "complete, but not how many transactions were lost.",
}


def guarantees(_spec: Spec, layer: Layer) -> Guarantees:
    """Return the layer's guarantees: its data hosts, its failover time, and its limitations."""
    return Guarantees("MariaDB", data_hosts(layer), FAILOVER_S, LIMITATIONS)
