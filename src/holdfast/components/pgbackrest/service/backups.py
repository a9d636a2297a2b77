"""Backups into the repositories that this host serves: which kind is due, making it, and verifying it."""

import re
import shutil
import time
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from tempfile import NamedTemporaryFile

from holdfast.host import disks, locks, records
from holdfast.host.activity import DATA_STALL
from holdfast.host.errors import Failed
from holdfast.model.backup_schedule import (
    DATA_TIMEOUT_S,
    DAY_S,
    SKEW_S,
    WEEK_S,
    is_backup_due,
    is_due,
    retention_start,
    retry_at,
)
from holdfast.model.thresholds import BACKUPS_REFUSED_PERCENT, DISK_NEARLY_FULL_PERCENT

from .cluster_state import upload_state
from .engine import (
    OWN,
    PGBACKREST,
    SPOOL,
    STANZA_TIMEOUT_S,
    Info,
    checked,
    current_backups,
    info,
    newest_end,
    pgbackrest,
    repositories,
    settings,
    stanzas,
)
from .flags import faults_of, flag_backup, newest_fault, read_test_results
from .restoring import history_of
from .sources import is_sound, mark_corrupt_sources, reachable_sources, write_settings
from .wal import gaps, limit_archive, segments

# One backup at a time; and the `Upkeep` that the probe reads.
LOCK, UPKEEP = SPOOL / "upkeep.lock", SPOOL / "note.json"
# WAL that is still missing after this time is lost: a repository that is back gets what it missed within a minute.
WAL_LOST_AFTER_S = 600.0
# A backup that has been refused for so long may fill the disk as far as WAL may.
NEEDED_AFTER_S = 2 * DAY_S
# A flagged backup is followed by a full one, but not day after day: nothing expires meanwhile.
MAX_FLAGGED_FULLS = 3
INVALID = re.compile(r"backup: (\S+), status: invalid")
WAL_CHECKED = re.compile(r"total WAL checked: (\d+), total valid WAL: (\d+)")
# A new leader's control file names the old timeline until its first checkpoint. The refused backup has forced one.
OLD_TIMELINE = "does not match pg_control timeline"
NO_PRIMARY = "unable to find primary cluster"
# A database that is down, or only just being made, is no fault of the backups, and reported by others. WAL that
# arrives just now locks the repository for a moment.
NOT_OURS = (
    NO_PRIMARY,
    "archive_mode must be enabled",
    "unable to acquire lock",
    OLD_TIMELINE,
)


@dataclass(frozen=True, slots=True)
class Progress:
    """One database in one repository: when its ``newest`` clean backup ended; ``why`` the last one failed.

    ``again``: when that may be retried. ``looked``: when the WAL was last searched for gaps. ``verified``: when all
    files were last read; ``damaged``: the label of a backup that failed then; ``damaged_wal``: how many segments did.
    ``flagged``: what is wrong with the very last backup.
    """

    why: str = ""
    newest: float = 0
    again: float = 0
    looked: float = 0
    verified: float = 0
    damaged: str = ""
    damaged_wal: int = 0
    flagged: str = ""


@dataclass(frozen=True, slots=True)
class Upkeep:
    """What the last run found, and when. The keys are "STANZA NUMBER"."""

    at: float = 0
    kept: dict[str, Progress] = field(default_factory=dict)


def back_up_now() -> None:
    """Make a full backup of every database in every repository, after one that is under way. Raises Failed."""
    with locks.locked(LOCK, DATA_TIMEOUT_S):
        before = records.read_or(Upkeep, UPKEEP, Upkeep()).kept
        # A new backup repairs no older one.
        known = {name: Progress(damaged=each.damaged, damaged_wal=each.damaged_wal) for name, each in before.items()}
        found = {name: try_backup(*each, "full", known.get(name, Progress())) for name, each in served().items()}
        records.write(UPKEEP, Upkeep(time.time(), found))
    if failures := [
        f"{name}: {why}" for name, progress in found.items() if (why := progress.why or progress.flagged)
    ]:
        raise Failed("; ".join(failures))


def upkeep(schedule: str, term: str = "") -> None:
    """Make the backups that are due, unless one is under way. ``term``: a file that changes at a switch of sites."""
    switched = Path(term).stat().st_mtime if Path(term).is_file() else 0.0
    limit_archives()
    with suppress(locks.Busy), locks.locked(LOCK, 0):
        upload_state()
        before = in_term(records.read_or(Upkeep, UPKEEP, Upkeep()), switched)
        found = {
            name: back_up_if_due(*each, schedule, before.get(name, Progress()), switched)
            for name, each in served().items()
        }
        records.write(UPKEEP, Upkeep(time.time(), found))


def in_term(last: Upkeep, switched: float) -> dict[str, Progress]:
    """Return the progress without the failures of an earlier term: its end may have cut a backup off."""
    return {name: replace(each, why="", again=0) if last.at < switched else each for name, each in last.kept.items()}


def served() -> dict[str, tuple[str, int]]:
    """Return every stanza with every repository that this host makes backups for, by its key in `Upkeep`."""
    return {f"{stanza} {number}": (stanza, number) for stanza in stanzas(OWN) for number in repositories(OWN)}


def local_folders() -> dict[int, Path]:
    """Return the repositories on this host's own disk, by their number."""
    options = settings(OWN)["global"]
    return {
        each: Path(options[f"repo{each}-path"]) for each in repositories(OWN) if f"repo{each}-type" not in options
    }


def limit_archives() -> None:
    """Have those refuse WAL while the disk is nearly full: all of them get the same, and would stop the cluster."""
    for folder in local_folders().values():
        limit_archive(folder, is_open=disks.used_percent(folder) < DISK_NEARLY_FULL_PERCENT)


def back_up_if_due(stanza: str, number: int, schedule: str, known: Progress, switched: float = 0.0) -> Progress:
    """Make the backup of a database that is due, if one is."""
    now = time.time()
    if now < known.again:
        return known
    try:
        answer = info(OWN, stanza, number)
        made = current_backups(answer)
        # The WAL that the other site wrote is not in this archive.
        kind = "full" if newest_end(made) < switched else due_kind(made, now, schedule)
        if kind == "incr" and needs_new_base(made, read_test_results(OWN, stanza, number)):
            kind = "full"
        if known.damaged not in [each["label"] for each in made]:
            known = replace(known, damaged="")
        if not kind and now - known.looked > WAL_LOST_AFTER_S:
            known = replace(known, looked=now)
            # No WAL leads to the present from a backup that a restore has gone back behind.
            is_abandoned = history_of(stanza, number, answer[0], None, OWN).has_abandoned(made[-1])
            kind = "full" if is_abandoned or has_lost_wal(stanza, number, made[-1]["archive"]["start"], now) else ""
    except Failed as error:
        return replace(known, why=str(error))
    if not kind:
        return with_newest(known, made)
    found = try_backup(stanza, number, kind, known)
    if any(words in found.why for words in NOT_OURS):
        # No pause: the timer may have come just before the promotion that `site switch` waits for.
        return replace(found, why="", again=0)
    return found if found.why else verify_if_due(stanza, number, found)


def with_newest(progress: Progress, backups: list[Info]) -> Progress:
    """Return the progress of a repository that has these backups, after a run without errors."""
    faults = faults_of(backups, {})
    clean = [backup for backup in backups if backup["label"] not in faults]
    return replace(progress, why="", newest=newest_end(clean), flagged=newest_fault(backups, {}))


def needs_new_base(backups: list[Info], tests: dict[str, bool]) -> bool:
    """Tell whether the next backup should be a full one, because an incremental one would inherit a fault."""
    faults = faults_of(backups, tests)
    fulls = [backup["label"] for backup in backups if backup["type"] == "full"]
    flagged_fulls = sum(label in faults for label in fulls[-MAX_FLAGGED_FULLS:])
    return backups[-1]["label"] in faults and flagged_fulls < MAX_FLAGGED_FULLS


def due_kind(made: list[Info], now: float, schedule: str) -> str:
    """Return the kind of backup that is due: "full" once a week, "incr" on other days, or "" for none."""
    if made and made[-1]["timestamp"]["start"] > now + SKEW_S:
        # A clock was wrong. pgBackRest refuses and says so, which is better than no backups in silence.
        return "full"
    if made and not is_backup_due(now, schedule, made[-1]["timestamp"]["start"]):
        return ""
    last_full = max((each["timestamp"]["start"] for each in made if each["type"] == "full"), default=0)
    return "full" if is_due(now, last_full, WEEK_S) else "incr"


def has_lost_wal(stanza: str, number: int, since: str, now: float) -> bool:
    """Tell whether WAL after a segment has been missing for so long that it will not arrive any more."""
    there = segments(OWN, stanza, number, since)
    return any(now - there[after] > WAL_LOST_AFTER_S for _, after in gaps(there))


def verify_if_due(stanza: str, number: int, known: Progress) -> Progress:
    """Once a week, read every file of a repository on this host's own disk. Reading another one may cost money."""
    now = time.time()
    # Only reading tells that damaged WAL has expired: after each backup, then.
    is_watched = known.damaged_wal and not known.damaged
    if number not in local_folders() or not (is_watched or is_due(now, known.verified, WEEK_S)):
        return known
    try:
        # It ends with 0 whatever it finds.
        said = pgbackrest(OWN, stanza, f"--repo={number}", "--output=text", "verify", timeout_s=DATA_STALL)
        for label in INVALID.findall(said):
            # One without a readable manifest takes no annotation, and cannot be restored either.
            with suppress(Failed):
                flag_backup(stanza, number, label, "has damaged files in the repository")
    except Failed as error:
        print(f"{stanza}: the backups cannot be verified: {error}", flush=True)
        return known
    known = replace(known, verified=now, damaged=next(iter(INVALID.findall(said)), ""), damaged_wal=invalid_wal(said))
    # An incremental backup on top of a damaged one is worth nothing.
    return try_backup(stanza, number, "full", known) if known.damaged else known


def invalid_wal(said: str) -> int:
    """Return how many WAL segments `verify` has found damaged."""
    return sum(int(total) - int(valid) for total, valid in WAL_CHECKED.findall(said))


def try_backup(stanza: str, number: int, kind: str, known: Progress) -> Progress:
    """Make a backup; a failure is returned, not raised."""
    begun = time.time()
    try:
        back_up(stanza, number, kind)
        expire(stanza, number)
        return with_newest(known, current_backups(info(OWN, stanza, number)))
    except Failed as error:
        print(f"{stanza}: {error}", flush=True)
        return replace(known, why=str(error), again=retry_at(begun, time.time(), was_retry=bool(known.why)))


def expire(stanza: str, number: int, *, is_disk_full: bool = False) -> None:
    """Remove the backups and WAL before the clean full backup that the retention needs. Raises Failed."""
    backups = [backup for answer in info(OWN, stanza, number) for backup in answer["backup"]]
    tests = read_test_results(OWN, stanza, number)
    if newest_fault(backups, tests):
        return
    faults = faults_of(backups, tests)
    clean_ends = {backup["label"]: backup["timestamp"]["stop"] for backup in backups if backup["label"] not in faults}
    option = f"repo{number}-retention-full"
    keep_s = settings(OWN).getint("global", option) * DAY_S
    # On a full disk the pause in the backups must count: only expiry can end it.
    start = retention_start(() if is_disk_full else clean_ends.values(), time.time(), keep_s)
    fulls = [backup["label"] for backup in backups if backup["type"] == "full"]
    base = max((index for index, label in enumerate(fulls) if clean_ends.get(label, start) < start), default=None)
    # With a count above the number of full backups, pgBackRest removes only what aborted backups have left.
    count = len(fulls) + 1 if base is None else len(fulls) - base
    retention = (f"--{option}-type=count", f"--{option}={count}")
    pgbackrest(OWN, stanza, f"--repo={number}", *retention, "expire", timeout_s=DATA_STALL)


def within_room(path: Path, stanza: str, number: int, *words: str) -> str:
    """Run a backup, and return its warnings. One that would fill this host's disk is removed. Raises Failed."""
    folder = local_folders().get(number)
    argv, limit = (PGBACKREST, f"--config={path}", f"--stanza={stanza}", *words), BACKUPS_REFUSED_PERCENT
    if folder and disks.refuses_backups(folder):
        limit_archive(folder, is_open=True)
        try:
            expire(stanza, number, is_disk_full=True)
        finally:
            limit_archives()
        # WAL goes on arriving, and expires only behind a newer backup.
        if time.time() - newest_end(current_backups(info(OWN, stanza, number))) > NEEDED_AFTER_S:
            limit = DISK_NEARLY_FULL_PERCENT

    def refusal() -> str:
        # The timer does not run while a backup does.
        limit_archives()
        return disks.refuses_backups(folder, limit) if folder else ""

    try:
        return checked(disks.run_backup(argv, DATA_STALL, refusal))
    except disks.NoRoom:
        # A backup gets its manifest last. No other one runs: we hold the lock.
        for each in folder.glob(f"backup/{stanza}/[0-9]*-*[FDI]") if folder else ():
            if not (each / "backup.manifest").exists():
                shutil.rmtree(each, ignore_errors=True)
        raise


def back_up(stanza: str, number: int, kind: str) -> None:
    """Make one backup, and first the stanza if the repository has none. Raises Failed."""
    if not any(found["archive"] for found in info(OWN, stanza, number)):
        pgbackrest(OWN, stanza, "stanza-create", timeout_s=STANZA_TIMEOUT_S)
    begun = time.monotonic()
    sources = reachable_sources(stanza)
    if not sources:
        raise Failed(NO_PRIMARY)
    sound = [source for source in sources if is_sound(stanza, source)]
    suspect = [source for source in sources if source not in sound]
    # Pages that are kept from an aborted backup are not checked again, and may be a corrupt member's.
    argv = (f"--repo={number}", f"--type={kind}", *(("--no-resume",) if suspect else ()), "backup")
    with NamedTemporaryFile("w", dir=SPOOL) as file:
        path = Path(file.name)
        write_settings(path, stanza, sound or suspect)
        try:
            output = run_backup(path, stanza, number, argv)
        except Failed as error:
            if NO_PRIMARY not in str(error) or not (sound and suspect):
                raise
            # The leader must take part even if it is corrupt. The tables are still read from a sound replica.
            write_settings(path, stanza, [*sound, *suspect])
            output = run_backup(path, stanza, number, argv)
    if damage := mark_corrupt_sources(stanza, sources, output):
        label = current_backups(info(OWN, stanza, number))[-1]["label"]
        flag_backup(stanza, number, label, f"has {damage}")
        print(f"{stanza}: backup {label} has {damage}", flush=True)
    else:
        print(f"{stanza}: {kind} backup made in {time.monotonic() - begun:.0f} s", flush=True)


def run_backup(path: Path, stanza: str, number: int, argv: tuple[str, ...]) -> str:
    """Run a backup, a second time if its error has a remedy, and return its warnings. Raises Failed."""
    try:
        return within_room(path, stanza, number, *argv)
    except Failed as error:
        if "do not match stanza" in str(error):
            # The database was initialised again. The backups of the old one expire like any others.
            pgbackrest(OWN, stanza, "stanza-upgrade", timeout_s=STANZA_TIMEOUT_S)
        elif "timeout before standby" in str(error):
            # `backup-standby=prefer` turns to the leader when no replica answers, but not when one lags.
            argv = ("--backup-standby=n", *argv)
        elif OLD_TIMELINE not in str(error):
            raise
        return within_room(path, stanza, number, *argv)
