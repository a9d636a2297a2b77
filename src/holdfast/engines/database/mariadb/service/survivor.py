"""Continue from the only member that is left: galera-tool survivor FACTS assess|detach

assess  print how recent this member's data is
detach  make the next start begin a new history, which means a cluster with a new UUID
"""

import sys
from collections.abc import Sequence
from datetime import UTC, datetime

from holdfast.host import commands, files
from holdfast.host.counters import MARGIN_TEXT
from holdfast.host.errors import HostError

from .archive import local_binlogs
from .catalog import CatalogEntry
from .facts import (
    ABANDONED_HISTORY_FILE,
    DATA,
    INCOMPLETE_MARKER_FOLDER,
    LAST_VIEW,
    NAMES,
    USER,
    GaleraFacts,
    read_facts_as_root,
    read_membership_record,
)
from .peers import fetch_state
from .run import recover_position
from .store import read_catalog

# A member may consider itself synced this long after the others have continued without it (evs.inactive_timeout).
EVICTION_NOTICE_S = 5.0


def format_time(unix_time: float) -> str:
    """Format a time for `holdfast restore --to`."""
    return f"{datetime.fromtimestamp(unix_time, UTC):%Y-%m-%d %H:%M:%S}"


def assess(facts: GaleraFacts) -> None:
    """Print how recent this member's data is, compared with the backups. Raises HostError if the data is unusable."""
    state = fetch_state(facts, facts.host)
    synced_at = read_membership_record(facts).last_seen.get(facts.host)
    if (DATA / INCOMPLETE_MARKER_FOLDER).exists() or not (DATA / "grastate.dat").exists() or not synced_at:
        raise HostError(f"{DATA} is incomplete: its state transfer did not finish")
    if state.is_empty:
        raise HostError(
            f"the position of the data on {facts.host} is unknown ({state.reason or 'no answer'}): "
            "start MariaDB there, and try again"
        )
    if state.cluster in state.ended_histories:
        raise HostError(f"the data on {facts.host} is obsolete: it is from before a restore")
    complete_until = format_time(synced_at - EVICTION_NOTICE_S)
    print(f"{facts.host} has the commits up to {complete_until} UTC; any later ones may be lost")
    print(f"so that no id is given twice, each counter skips {MARGIN_TEXT}")
    if state.damage:
        print("THIS COPY HAS DAMAGED PAGES: restore a backup afterwards")
    catalog, errors = read_catalog(facts) if facts.store_program else ((), {})
    last_transaction = max((binlog.last_number for binlog in local_binlogs()), default=0)
    print(compare_with_archive(catalog, state.cluster, last_transaction, synced_at))
    for repository, reason in errors.items():
        print(f"not compared with the repository on {repository}: {reason}")


def compare_with_archive(
    catalog: Sequence[CatalogEntry], history: str, last_transaction: int, synced_at: float
) -> str:
    """Describe whether the backups have newer data than this member, whose cluster UUID is ``history``."""
    if not catalog:
        return "there is no archived binlog to compare with"
    newer_times = []
    for entry in catalog:
        if entry.history == history:
            is_newer = max(entry.after_number, entry.last_number) > last_transaction
        else:
            is_newer = entry.started_at > synced_at
        if is_newer:
            newer_times.append(entry.ended_at)
    if not newer_times:
        return "the archive has nothing newer"
    restore_time = format_time(max(newer_times) + 1)
    return (
        "THE ARCHIVE IS AHEAD. Its newer commits are not replayed, but stay in the backups. To get them, restore "
        "this layer as soon as this command has finished. For off-site backups, use --latest and --from; "
        f"for other backups, use --to '{restore_time}+00:00'"
    )


def detach(_facts: GaleraFacts) -> None:
    """Make the next start begin a new history, because lost members may already have used the next commit numbers."""
    # The directory of the server's socket was removed when its unit stopped.
    commands.output(("systemd-tmpfiles", "--create", NAMES.tmpfiles_name), 60.0)
    commands.become_user(USER)
    cluster_uuid, _ = recover_position()
    files.replace(ABANDONED_HISTORY_FILE, cluster_uuid)
    files.remove(LAST_VIEW)


if __name__ == "__main__":
    try:
        {"assess": assess, "detach": detach}[sys.argv[2]](read_facts_as_root(sys.argv[1]))
    except (HostError, OSError) as error:
        sys.exit(str(error))
