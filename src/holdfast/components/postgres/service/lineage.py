"""Check that restored data is an earlier state of the current data, in a cluster that has or had two sites.

A site that was given up continues to archive, perhaps under the same timeline number and from the same LSN as the
other site. PostgreSQL cannot distinguish that abandoned WAL from the real WAL, but the restored heartbeats reveal it.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from itertools import pairwise

from holdfast.host import records
from holdfast.host.errors import HostError

# A timeline, the host that wrote it, and the Unix time of its last heartbeat.
Heartbeat = tuple[int, str, float]
HEARTBEATS = (
    "SELECT json_agg(json_build_array(timeline, host, extract(epoch FROM at))) FROM public.holdfast_heartbeat"
)
# In the data directory: the heartbeats as of the last timeline's start, for a restore while the server is down.
SAVED_HEARTBEATS = "holdfast_heartbeats.json"


@dataclass(frozen=True, slots=True)
class Lineage:
    """The last timeline that ``ended`` before a recovery target, and the number and host of its ``successor``."""

    ended: Heartbeat
    successor: tuple[int, str]


def parse_heartbeats(text: str) -> list[Heartbeat]:
    """Parse the output of `HEARTBEATS`, oldest timeline first. Raises MalformedError."""
    return sorted(records.parse(list[Heartbeat], text.strip() or "[]"))


def lineage_options(heartbeats: Iterable[Heartbeat], target_s: float) -> tuple[str, ...]:
    """Return the options that pass a `Lineage` to a restore; () if no timeline ended before the Unix time."""
    for ended, successor in reversed(list(pairwise(sorted(heartbeats)))):
        if ended[2] < target_s:
            return ("--lineage", records.to_json(Lineage(ended, successor[:2])))
    return ()


def check_lineage(expected: str, query: Callable[[str], str]) -> None:
    """Raise HostError if a recovery has followed abandoned WAL.

    ``expected``: a `Lineage` as JSON, or "" for no check. ``query`` runs SQL in the restored database ``postgres``.
    """
    if not expected:
        return
    lineage, restored = records.parse(Lineage, expected), parse_heartbeats(query(HEARTBEATS))
    successor = next((beat[:2] for beat in restored if beat[0] > lineage.ended[0]), lineage.successor)
    if lineage.ended not in restored or successor != lineage.successor:
        raise HostError(
            f"these backups lead to an abandoned timeline, not to what host {lineage.successor[1]} wrote at that "
            "time: use the other site's backups (see --from), or a time after this site's next full backup"
        )
