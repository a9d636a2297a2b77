"""Check that restored data is an earlier state of the current data, in a cluster that has or had two sites.

A site that was declared lost may keep running and archiving WAL, perhaps under the same timeline number and from the
same LSN as the site that took over. PostgreSQL cannot distinguish that abandoned WAL from the real WAL. But every
leader regularly records its timeline, its host and the time in a *heartbeat* table. That table is part of the
restored data, and shows which host wrote each timeline.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path

from holdfast.common.stored_keys import stored_keys
from holdfast.host import records
from holdfast.host.errors import HostError

# A timeline, the host that wrote it, and the Unix time of its last heartbeat.
Heartbeat = tuple[int, str, float]
HEARTBEATS_SQL = (
    "SELECT json_agg(json_build_array(timeline, host, extract(epoch FROM at))) FROM public.holdfast_heartbeat"
)
# The name of a file in the data directory. It holds the heartbeats as they were when the current timeline began. A
# restore reads it if the server is down and the heartbeat table cannot be queried.
SAVED_HEARTBEATS = "holdfast_heartbeats.json"
# By touching this file, an operator accepts data from before this site took over. It counts until the next switch.
ACCEPT_OLDER_MARKER = Path("/var/lib/postgresql/accept-older")


@stored_keys(last_heartbeat="ended")
@dataclass(frozen=True, slots=True)
class Lineage:
    """The history that correctly restored data must have.

    - ``last_heartbeat``: the final heartbeat of the last timeline that ended before the recovery target.
    - ``successor``: the number of the next timeline, and the host that wrote it.
    - ``took_over_at``: set instead of those if no heartbeats are left. It is the Unix time at which this site last
      took over. Every abandoned timeline has ended before then, so the data must have a later heartbeat.
    """

    last_heartbeat: Heartbeat = (0, "", 0.0)
    successor: tuple[int, str] = (0, "")
    took_over_at: float = 0


def parse_heartbeats(text: str) -> list[Heartbeat]:
    """Parse the output of `HEARTBEATS_SQL`, oldest timeline first. Raises MalformedError."""
    return sorted(records.parse(list[Heartbeat], text.strip() or "[]"))


def lineage_options(heartbeats: Iterable[Heartbeat], target_s: float) -> tuple[str, ...]:
    """Return the command-line options that pass a `Lineage` to a restore.

    ``target_s`` is the recovery target as a Unix time. Returns () if no timeline ended before that time.
    """
    consecutive_pairs = list(pairwise(sorted(heartbeats)))
    for heartbeat, next_heartbeat in reversed(consecutive_pairs):
        _, _, timeline_end_s = heartbeat
        next_timeline, next_host, _ = next_heartbeat
        if timeline_end_s < target_s:
            return ("--lineage", records.to_json(Lineage(heartbeat, (next_timeline, next_host))))
    return ()


def check_lineage(lineage_json: str, query: Callable[[str], str]) -> None:
    """Raise HostError if a recovery has followed abandoned WAL.

    ``lineage_json`` is a `Lineage` as JSON, or "" for no check. ``query`` runs SQL in the restored database
    ``postgres``.
    """
    if not lineage_json:
        return
    lineage, heartbeats = records.parse(Lineage, lineage_json), parse_heartbeats(query(HEARTBEATS_SQL))
    if lineage.took_over_at:
        refuse_older_data(heartbeats, lineage.took_over_at)
        return
    last_timeline = lineage.last_heartbeat[0]
    later_timelines = ((timeline, host) for timeline, host, _ in heartbeats if timeline > last_timeline)
    successor = next(later_timelines, lineage.successor)
    if lineage.last_heartbeat not in heartbeats or successor != lineage.successor:
        raise HostError(
            f"these backups restore an abandoned timeline, not the data that host {lineage.successor[1]} had at the "
            "target time: use the other site's backups (see --from), or a time after this site's next full backup"
        )


def refuse_older_data(heartbeats: Iterable[Heartbeat], took_over_at: float) -> None:
    """Raise HostError if restored data ends before this site took over, unless an operator has accepted that."""
    is_accepted = ACCEPT_OLDER_MARKER.exists() and ACCEPT_OLDER_MARKER.stat().st_mtime >= took_over_at
    if not is_accepted and all(written_at < took_over_at for _, _, written_at in heartbeats):
        raise HostError(
            "these backups end before this site last took over, so they may restore an abandoned timeline, without "
            "the other site's writes. Put the other site in charge. If it is lost for good, and you accept the older "
            f"data, run this on this host and restore again: touch {ACCEPT_OLDER_MARKER}"
        )
