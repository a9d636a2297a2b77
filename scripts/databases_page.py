"""The generated page that sets the guarantees of the database engines side by side."""

from holdfast.core.contract.hooks.guarantees import Feature, Guarantees
from scripts.pages import FRESH
from tests.support.databases import ENGINES, guarantees_of

OUTAGE = (
    "the outage that `check` assumes when the leader's host dies "
    "([measured](../measured.md#what-a-failure-costs-customers))"
)
INTRO = """\
What each database engine guarantees, and what it cannot do. `holdfast check` and `restore` take their
sentences from the same data. See also [which one to take](../explanation/which-database.md)."""
REPLICATION = {
    "galera": "One server takes all writes, and a write is confirmed once the others have received it. Without a "
    "majority of its servers, MariaDB neither reads nor writes. Without a second copy, writes fail.",
    "postgres": "One leader takes all writes, and electing a new one takes a majority. A write is confirmed once 2 "
    "servers have it on disk. Without a replica, writes wait.",
}


def databases_page() -> str:
    """Return docs/reference/databases.md, for three hosts and the default options."""
    given = [guarantees_of(name) for name in ENGINES]
    rows = [
        ("", *(each.engine for each in given)),
        ("---",) * (1 + len(given)),
        ("`engine`", *(f"`{name}`" for name in ENGINES)),
        ("replication, with the default options", *(REPLICATION[name] for name in ENGINES)),
        (OUTAGE, *(f"{each.failover_s:g} s" for each in given)),
        *((feature.value, *(_cell(each, feature) for each in given)) for feature in Feature),
    ]
    return "\n".join(
        ["# Database engines", "", FRESH, "", INTRO, "", *(f"| {' | '.join(row)} |" for row in rows), ""]
    )


def _cell(given: Guarantees, feature: Feature) -> str:
    return f"**No.** {given.missing_features[feature]}" if feature in given.missing_features else "yes"
