"""Restoring a data directory from the repositories."""

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from functools import partial
from math import inf
from pathlib import Path

from holdfast.host import records
from holdfast.host.activity import DATA_STALL
from holdfast.host.errors import Failed
from holdfast.host.restored_copies import refuse_outdated

from .engine import (
    DATABASES,
    PGBACKREST,
    Info,
    current_backups,
    info,
    newest_end,
    pgbackrest,
    repositories,
    settings,
    settings_from,
    stanzas,
)
from .flags import faults_of, read_test_results
from .listing import why_none
from .wal import LAST_SEGMENT, STORED, WAL_FOLDER, gaps, list_folders, segments

# What a repository says that is well, but has no backup of a database: it does not know it, or has only its WAL.
NO_BACKUP = (1, 2)
# Left in the data directory: by it the database's own program tells a gap from the end of the WAL.
ARCHIVE_END = "archive_end.json"
# The name of a timeline's history file, and a line of it: an ancestor, and the LSN at which that was left.
HISTORY, FORK = re.compile(r"[0-9A-F]{8}\.history"), re.compile(r"^(\d+)\t([0-9A-F]+/[0-9A-F]+)", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class History:
    """What led to a ``timeline``, as the ``text`` of its history file.

    It judges only backups begun ``until`` then. One that was made on another timeline after the newest had forked
    shows that the newest is the abandoned one: the engine must refuse that, not follow it from an older backup.
    """

    timeline: int = 0
    text: str = ""
    until: float = inf

    def has_abandoned(self, backup: Info) -> bool:
        """Tell whether a backup has changes that the timeline lacks, so that no WAL leads there from it."""
        own = int(backup["archive"]["stop"][:8], 16)
        if own >= self.timeline or backup["timestamp"]["start"] > self.until:
            return False
        return position(backup["lsn"]["stop"]) > position(dict(FORK.findall(self.text)).get(str(own), "0/0"))


def restore(
    data: str,
    what: str,
    target: str,
    repository: int | None,
    database: str = "",
    timeline: int | None = None,
    folder: str = "",
    *,
    require_all: bool = False,
    lineage: str = "",
) -> None:
    """Restore a data directory. A server that starts there replays the WAL up to the target, and is then promoted.

    ``timeline``: where the target is, when it is not on the one that led to the present. ``folder``: another site's.
    ``repository``: use only that one, and its newest backup even if that is flagged, as a restore test must.
    ``require_all``: fail unless every repository answers. ``lineage``: passed on to the database's own program.
    """
    if bool(target) != (what in ("time", "xid", "lsn")):
        raise Failed(f"restore to {what} takes {'no' if target else 'a'} target")
    stanza, path = database or stanza_of(data), settings_from(folder)
    answered, reasons = ask_repositories(stanza, [repository] if repository else repositories(path), path)
    if require_all and (unknown := reasons + unreadable(answered)):
        raise Failed("; ".join(unknown))
    reasons += [f"{location_of(n)}: {why_none([each])}" for n, each in answered.items() if not each["db"]]
    histories = {number: history_of(stanza, number, each, timeline, path) for number, each in answered.items()}
    choose = partial(candidates, what=what, target=target, timeline=timeline, histories=histories)
    if not (backups := choose(answered)):
        raise Failed("; ".join(("no repository has a backup from before the recovery target", *reasons)))
    for reason in reasons:
        print(f"restoring without a repository that may have newer data: {reason}")
    # One that was away while the database was created again has the WAL of another one.
    system = system_of(answered[next(iter(backups))])
    usable = {number: each for number, each in answered.items() if system_of(each) == system}
    segment = max(newest_segment(stanza, number, each, timeline, path) for number, each in usable.items())
    if folder and what == "time":
        # The end of another site's WAL does not mean that nothing was written later.
        segment = LAST_SEGMENT
    # The end of the WAL is the engine's default, and needs no word on what to do there.
    recovery = [] if what == "latest" else [f"--type={what}", "--target-action=promote"]
    recovery += [f"--target={target}"] if target else []
    recovery.append(f"--recovery-option=restore_command={restore_command(data, stanza, usable, path)}")
    choices = list(backups.items()) if repository else clean_first(stanza, usable, choose, path)
    backup = restore_first(data, stanza, choices, recovery, timeline, path)
    end = {"segment": segment, "backup_s": restorable_from(backup), "lineage": lineage}
    records.write(Path(data, ARCHIVE_END), end)


def clean_first(
    stanza: str, answered: Mapping[int, Info], choose: Callable[[Mapping[int, Info]], dict[int, Info]], path: Path
) -> list[tuple[int, Info]]:
    """Return the backups to try, each with its repository. ``choose``: `candidates` for the target. Raises Failed.

    An older clean backup comes before a flagged one, unless WAL is missing between them: that would lose commits.
    """
    faults, unflagged = {}, {}
    for number, answer in answered.items():
        faults[number] = faults_of(answer["backup"], read_test_results(path, stanza, number))
        kept = [backup for backup in answer["backup"] if backup["label"] not in faults[number]]
        unflagged[number] = answer | {"backup": kept}
    newest, clean = list(choose(answered).items()), list(choose(unflagged).items())
    number, first = newest[0]
    if fault := faults[number].get(first["label"]):
        print(f"backup {first['label']} on {location_of(number)} {fault}: it is used only if no clean one will do")
        archived = {name for number in answered for name in segments(path, stanza, number)}
        missing = gaps(name for name in archived if name <= first["archive"]["start"])
        unbroken_from = max((after for _, after in missing), default="")
        clean = [(number, backup) for number, backup in clean if backup["archive"]["start"] >= unbroken_from]
    return [*clean, *(choice for choice in newest if choice not in clean)]


def restore_first(
    data: str,
    stanza: str,
    backups: Iterable[tuple[int, Info]],
    recovery: Sequence[str],
    timeline: int | None,
    path: Path,
) -> Info:
    """Restore the first of these backups that can be, and return it. Raises Failed with the reasons of all."""
    reasons = []
    for number, backup in backups:
        words: tuple[str, ...] = (
            f"--pg1-path={data}",
            "--delta",
            f"--repo={number}",
            f"--set={backup['label']}",
            *recovery,
        )
        if timeline:
            # A number needs its history file, which a repository lacks that was added during that timeline.
            is_current = int(backup["archive"]["stop"][:8], 16) == timeline
            words += (f"--target-timeline={'current' if is_current else timeline}",)
        which = f"backup {backup['label']} on {location_of(number)}"
        try:
            pgbackrest(path, stanza, *words, "restore", timeout_s=DATA_STALL)
        except Failed as error:
            reasons.append(f"{error} ({which})")
        else:
            print("\n".join((*reasons, f"restored {which}")))
            return backup
    raise Failed("; ".join(reasons))


def candidates(
    answered: Mapping[int, Info], what: str, target: str, timeline: int | None, histories: Mapping[int, History]
) -> dict[int, Info]:
    """Return each repository's last backup before a target, the newest first: that one needs the least WAL.

    The engine would take the first repository's, however old.
    """

    def leads_there(backup: Info, answer: Info) -> bool:
        # A repository may have missed a timeline that another one of the same database has.
        known = (
            histories.get(n, History()) for n, other in answered.items() if system_of(other) == system_of(answer)
        )
        history = max(known, key=lambda each: (each.timeline, -each.until), default=History())
        return precedes(backup, what, target, timeline) and not history.has_abandoned(backup)

    found = [
        (number, backup)
        for number, each in answered.items()
        for backup in [one for one in current_backups([each]) if leads_there(one, each)][-1:]
    ]
    return dict(sorted(found, key=lambda pair: -restorable_from(pair[1])))


def precedes(backup: Info, what: str, target: str, timeline: int | None) -> bool:
    """Tell whether a backup had ended before a recovery target, as far as that can be known."""
    if timeline and int(backup["archive"]["stop"][:8], 16) > timeline:
        return False
    if what == "time":
        return restorable_from(backup) <= datetime.fromisoformat(target).timestamp()
    return what != "lsn" or position(backup["lsn"]["stop"]) <= position(target)


def restorable_from(backup: Info) -> float:
    """Return the Unix time by which a backup had ended: the engine cuts off parts of a second."""
    return float(backup["timestamp"]["stop"] + 1)


def position(lsn: str) -> list[int]:
    """Return what LSNs are compared by."""
    return [int(half, 16) for half in lsn.split("/")]


def system_of(answer: Info) -> int | None:
    """Return the system identifier of the database that a repository takes WAL of; None if it knows none."""
    return answer["db"][-1]["system-id"] if answer["db"] else None


def archive_of(answer: Info) -> Info | None:
    """Return what a repository says of the present database's WAL."""
    return next((each for each in answer["archive"] if each["database"]["id"] == answer["db"][-1]["id"]), None)


def history_of(stanza: str, number: int, answer: Info, timeline: int | None, path: Path) -> History:
    """Return a repository's history of a timeline (None: its latest); an empty one if it gives none."""
    if answer["db"] and (archive := archive_of(answer)):
        top = f"archive/{stanza}/{archive['id']}"
        # Without it a wrong backup may be tried, which the engine refuses.
        with suppress(Failed):
            there = list_folders(path, stanza, number, [top])
            name = f"{timeline:08X}.history" if timeline else max(filter(HISTORY.fullmatch, there), default="")
            if name in there:
                text = pgbackrest(path, stanza, f"--repo={number}", "repo-get", f"{top}/{name}")
                return History(int(name[:8], 16), text, inf if timeline else there[name])
    return History()


def newest_segment(stanza: str, number: int, answer: Info, timeline: int | None, path: Path = DATABASES) -> str:
    """Return a repository's newest segment on a timeline (None: the latest); "" if it has none. Raises Failed."""
    archive = archive_of(answer)
    if not archive or not archive["max"]:
        return ""
    if not timeline or int(archive["max"][:8], 16) == timeline:
        return str(archive["max"])
    top, read = f"archive/{stanza}/{archive['id']}", partial(list_folders, path, stanza, number)
    folders = (name for name in read([top]) if WAL_FOLDER.fullmatch(name) and int(name[:8], 16) == timeline)
    for folder in sorted(folders, reverse=True):
        if found := [stored[1] for name in read([f"{top}/{folder}"]) if (stored := STORED.fullmatch(name))]:
            return max(found)
    return ""


def restore_command(data: str, stanza: str, numbers: Iterable[int], path: Path = DATABASES) -> str:
    """Return the command line by which a server gets a WAL file, from the first repository that has it.

    The engine's own asks all of them, and waits for a dead one half a minute, for each file again. It ends with 1 for
    a file that is not there. Any other error is tried again, and then aborts the recovery by a status above 125: the
    server would take a lower one for the end of the WAL.
    """
    get = f'{PGBACKREST} --config={path} --pg1-path={data} --stanza={stanza} --repo=$repo archive-get %f "%p"'
    ask = f"for repo in {' '.join(map(str, numbers))}; do {get} && exit; [ $? = 1 ] || failed=yes; done"
    return f'for pause in 2 8 20 0; do failed=; {ask}; [ "$failed" ] || exit 1; sleep $pause; done; exit 200'


def ask_repositories(
    stanza: str, numbers: Sequence[int], path: Path = DATABASES
) -> tuple[dict[int, Info], list[str]]:
    """Return what each repository that answers says of a database, by its number, and why the others do not."""

    def ask(number: int) -> Info | str:
        try:
            return info(path, stanza, number)[0]
        except Failed as error:
            return f"{location_of(number)}: {error}"

    with ThreadPoolExecutor(len(numbers)) as pool:
        answers = dict(zip(numbers, pool.map(ask, numbers), strict=True))
    answered = {number: each for number, each in answers.items() if not isinstance(each, str)}
    return answered, [each for each in answers.values() if isinstance(each, str)]


def is_backed_up(data: str, other_folder: str = "", *, require_all: bool = False) -> bool:
    """Tell whether any repository has a backup of the database that belongs into a folder.

    Raises Failed when some did not answer, and none has one or ``require_all``: they may have the newest. Raises
    OutdatedError when the other site may have a newer one, in ``other_folder``.
    """
    found, reasons = with_backups(stanza_of(data), DATABASES)
    is_unknown = reasons and (require_all or not found)
    if other_folder:
        theirs, unanswered = with_backups(stanza_of(data), settings_from(other_folder))
        refuse_outdated(last_backup_s(found), last_backup_s(theirs), other_folder, () if is_unknown else unanswered)
    if is_unknown:
        raise Failed("; ".join(reasons))
    return bool(found)


def with_backups(stanza: str, path: Path) -> tuple[dict[int, Info], list[str]]:
    """Return the answers of the repositories that have a backup, and why it is unknown of others."""
    answered, reasons = ask_repositories(stanza, repositories(path), path)
    reasons += unreadable(answered)
    return {number: each for number, each in answered.items() if each["status"]["code"] == 0}, reasons


def unreadable(answered: Mapping[int, Info]) -> list[str]:
    """Return the errors of the repositories whose answer does not say whether they have backups."""
    return [
        f"{location_of(number)}: {why_none([answer])}"
        for number, answer in answered.items()
        if answer["status"]["code"] not in (0, *NO_BACKUP)
    ]


def archive_end(data: str) -> dict[str, object]:
    """Return the newest segment of the repositories that answer, their restore_command, and why others are silent."""
    stanza = stanza_of(data)
    answers, reasons = with_backups(stanza, DATABASES)
    segment = max((newest_segment(stanza, number, answer, None) for number, answer in answers.items()), default="")
    return {"segment": segment, "restore_command": restore_command(data, stanza, answers), "silent": reasons}


def timelines_in(data: str, folder: str) -> list[int]:
    """Return the timelines of which another site's folder has WAL. Raises Failed when no storage tells."""
    stanza, path = stanza_of(data), settings_from(folder)
    found, reasons = with_backups(stanza, path)
    if reasons and not found:
        raise Failed("; ".join(reasons))
    tops = {n: f"archive/{stanza}/{archive['id']}" for n, each in found.items() if (archive := archive_of(each))}
    names = (name for number, top in tops.items() for name in list_folders(path, stanza, number, [top]))
    return sorted({int(name[:8], 16) for name in names if WAL_FOLDER.fullmatch(name)})


def last_backup_s(answered: Mapping[int, Info]) -> float:
    """Return when the newest backup of some repositories ended; 0 for none."""
    return max((newest_end(current_backups([each])) for each in answered.values()), default=0.0)


def location_of(number: int) -> str:
    """Return where a repository is."""
    options = settings(DATABASES)["global"]
    words = (options.get(f"repo{number}-{name}") for name in ("host", "s3-bucket", "sftp-host"))
    return next((each for each in words if each), "this host")


def stanza_of(data: str) -> str:
    """Return what the database is called whose files are in a folder; of any other folder, the only one."""
    found = settings(DATABASES)
    names = stanzas(DATABASES)
    own = [name for name in names if found[name]["pg1-path"] == data.rstrip("/")]
    if not own and len(names) != 1:
        raise Failed(f"{data} belongs to no database that is backed up")
    return (*own, *names)[0]
