"""The contents of all repositories that this host reaches."""

from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from pathlib import Path
from threading import Lock

from holdfast.host.errors import Failed
from holdfast.host.restore_tests import RestoreTest

from .engine import (
    DATABASES,
    FOLDER,
    OWN,
    QUERY_TIMEOUT_S,
    STANZA_TIMEOUT_S,
    Info,
    current_backups,
    identity,
    info,
    leads,
    newest_end,
    pgbackrest,
    read_restore_tests,
    repositories,
    settings,
    settings_from,
    stanzas,
)
from .flags import newest_fault, read_test_results
from .wal import gaps, segments

# The errors of a repository that answers, and has no backup.
EMPTY = ("no backup yet", "missing stanza path", "missing stanza data", "no valid backups")
# Of two checks at once, one may have no WAL to switch. It then waits for a segment that a quiet database never ends.
CHECK_LOCKS = defaultdict[str, Lock](Lock)


@dataclass(frozen=True, slots=True)
class Listing:
    """What one repository has of one database. ``proven``: when a restore test of it last passed on this host.

    ``newest``: see `archived_until`; ``gaps``: see `unrestorable`; ``fault``: see `repository_fault`.
    """

    stanza: str
    repository: int
    proven: float
    backups: list[Info] = field(default_factory=list)
    newest: float = 0
    gaps: list[tuple[float, float]] = field(default_factory=list)
    error: str = ""
    fault: str = ""


def list_repositories(thorough: bool = False, folder: str = "") -> list[Listing]:
    """Return what every repository has, asked in parallel: a dead one takes its time."""
    path = settings_from(folder, DATABASES if DATABASES.exists() else OWN)
    questions = [(stanza, number) for stanza in stanzas(path) for number in repositories(path)]
    with ThreadPoolExecutor(max(len(questions), 1)) as pool:
        return list(pool.map(lambda each: list_repository(path, each[0], each[1], thorough), questions))


def list_repository(path: Path, stanza: str, number: int, thorough: bool = False) -> Listing:
    """Return what one repository has of one database. ``thorough``: a leader also checks that new WAL arrives."""
    tests = read_restore_tests().get(stanza, {}) if path in (DATABASES, OWN) else {}
    listing = Listing(stanza, number, tests.get(identity(path, number), RestoreTest()).proven)
    try:
        found = info(path, stanza, number)
        made = current_backups(found)
        if not made:
            return replace(listing, error=why_none(found))
        there = segments(path, stanza, number)
        newest = archived_until(path, stanza, made, there)
        fault = newest_fault(made, read_test_results(path, stanza, number))
        listing = replace(listing, backups=made, newest=newest, gaps=unrestorable(made, there), fault=fault)
        if thorough and leads(stanza):
            check = (f"--archive-timeout={QUERY_TIMEOUT_S}", "check")
            with CHECK_LOCKS[stanza]:
                pgbackrest(FOLDER / f"push-{number}.conf", stanza, *check, timeout_s=STANZA_TIMEOUT_S)
    except Failed as error:
        return replace(listing, error=str(error))
    return listing


def why_none(found: list[Info]) -> str:
    """Return why a repository has no backup. Its own status says more than that of the stanza."""
    if not found:
        return EMPTY[0]
    own = [each["status"]["message"] for each in found[0].get("repo", ()) if each["status"]["code"]]
    return str(next(iter(own), found[0]["status"]["message"])).partition("\n")[0]


def archived_until(path: Path, stanza: str, made: list[Info], there: dict[str, float]) -> float:
    """Return the time up to which a repository has every commit. Raises Failed if it has no WAL at all.

    That is when its last segment was closed, which the database's own copy of the segment tells. On a host without
    the database, or at the other site, it is when the segment arrived: a second later.
    """
    if not there:
        raise Failed("its WAL is missing, so its backups cannot be restored")
    last = max(there)
    copy = Path(settings(path)[stanza]["pg1-path"], "pg_wal", last)
    return max(newest_end(made), copy.stat().st_mtime if path in (DATABASES, OWN) and copy.exists() else there[last])


def unrestorable(made: list[Info], there: dict[str, float]) -> list[tuple[float, float]]:
    """Return the periods for which WAL is missing. One that ends at 0 is open: no backup was made since."""
    found = []
    for before, after in gaps(name for name in there if name >= made[0]["archive"]["start"]):
        ends = [each["timestamp"]["stop"] for each in made if each["archive"]["start"] >= after]
        # A backup can be restored up to its end, which comes a moment after the last WAL that it needs.
        whole = [each["timestamp"]["stop"] for each in made if each["archive"]["stop"] <= before]
        found.append((max([there[before], *whole]), min(ends, default=0.0)))
    return found
