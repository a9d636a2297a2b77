"""Restore a data directory from the repositories."""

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
from holdfast.host.errors import HostError
from holdfast.host.restored_copies import refuse_outdated

from .engine import (
    DATABASE_CONFIG,
    PGBACKREST,
    Info,
    config_for_site_folder,
    current_backups,
    damaged_page_options,
    newest_backup_end,
    pgbackrest,
    query_info,
    read_config,
    read_repo_numbers,
    read_stanzas,
)
from .flags import faults_of, read_test_results
from .listing import no_backup_reason
from .wal import (
    FORK_LINE,
    MAX_SEGMENT_NAME,
    SEGMENT_FOLDER,
    STORED_SEGMENT,
    find_gaps,
    list_folders,
    list_segments,
    parse_lsn,
)

# The status codes of a healthy repository without a backup of a database: no such stanza, or only WAL.
NO_BACKUP_CODES = (1, 2)
# A restore writes this file into the data directory. It names the newest archived segment, so that the program that
# replays the WAL can distinguish a gap from the end of the WAL.
ARCHIVE_END_FILE = "archive_end.json"
HISTORY_FILE_NAME = re.compile(r"[0-9A-F]{8}\.history")


@dataclass(frozen=True, slots=True)
class TimelineHistory:
    """The ancestry of a ``timeline``. ``text`` is the content of its history file.

    The history is used to rule out backups, but only those that started before the Unix time ``valid_until``. If a
    later backup is on another timeline, then this timeline is the abandoned one. That backup must stay a candidate:
    it is better that the restore fails than that it follows the abandoned timeline from an older backup.
    """

    timeline: int = 0
    text: str = ""
    valid_until: float = inf

    def rules_out(self, backup: Info) -> bool:
        """Return whether this timeline forked off before a backup ended, so that the backup cannot lead to it."""
        backup_timeline = timeline_of(backup["archive"]["stop"])
        if backup_timeline >= self.timeline or backup["timestamp"]["start"] > self.valid_until:
            return False
        fork_lsn = dict(FORK_LINE.findall(self.text)).get(str(backup_timeline), "0/0")
        return parse_lsn(backup["lsn"]["stop"]) > parse_lsn(fork_lsn)


def restore(
    data_dir: str,
    target_type: str,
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

    - ``database``: the stanza to restore; by default, the one whose data directory is ``data_dir``.
    - ``timeline``: the timeline of the target, if that is not an ancestor of the current timeline.
    - ``folder``: another site's folder in the off-site storages, to restore that site's backups.
    - ``repository``: the only repository to use, for a restore test. Its newest backup is then used even if it is
      flagged as bad.
    - ``require_all``: fail unless every repository answers.
    - ``lineage``: JSON that is copied unread into `ARCHIVE_END_FILE`. The program that replays the WAL uses it to
      check that it has followed no abandoned timeline.
    """
    if bool(target) != (target_type in ("time", "xid", "lsn")):
        raise HostError(f"a restore of type `{target_type}` takes {'no' if target else 'a'} target")
    stanza, config_path = database or stanza_of(data_dir), config_for_site_folder(folder)
    infos, errors = query_repositories(
        stanza, [repository] if repository else read_repo_numbers(config_path), config_path
    )
    if require_all and (all_errors := errors + unreadable_repository_errors(infos)):
        raise HostError("; ".join(all_errors))
    errors += [
        f"{location_of(number)}: {no_backup_reason([stanza_info])}"
        for number, stanza_info in infos.items()
        if not stanza_info["db"]
    ]
    histories = {number: history_of(stanza, number, entry, timeline, config_path) for number, entry in infos.items()}
    choose = partial(
        candidate_backups, target_type=target_type, target=target, timeline=timeline, histories=histories
    )
    if not (backups := choose(infos)):
        raise HostError("; ".join(("no repository has a backup from before the recovery target", *errors)))
    for error_text in errors:
        print(f"the restore skips a repository, although it may have newer data: {error_text}")
    # Use only the repositories with the same system ID as the newest backup. One that was unreachable while the
    # database was recreated still holds the WAL of the former database.
    system_id = system_id_of(infos[next(iter(backups))])
    usable_infos = {number: entry for number, entry in infos.items() if system_id_of(entry) == system_id}
    segment = max(
        newest_segment(stanza, number, entry, timeline, config_path) for number, entry in usable_infos.items()
    )
    if folder and target_type == "time":
        # The other site may have written WAL that it never archived. So record the highest possible segment name:
        # a replay that runs out of WAL before the target time then counts as incomplete.
        segment = MAX_SEGMENT_NAME
    # Recovery to the end of the WAL is pgBackRest's default, and needs no target action.
    recovery_options = [] if target_type == "latest" else [f"--type={target_type}", "--target-action=promote"]
    recovery_options += [f"--target={target}"] if target else []
    fetch_command = restore_command(data_dir, stanza, usable_infos, config_path)
    recovery_options.append(f"--recovery-option=restore_command={fetch_command}")
    choices = list(backups.items()) if repository else order_clean_first(stanza, usable_infos, choose, config_path)
    backup = restore_first_usable(data_dir, stanza, choices, recovery_options, timeline, config_path)
    archive_end_record = {"segment": segment, "backup_s": restorable_from(backup), "lineage": lineage}
    records.write(Path(data_dir, ARCHIVE_END_FILE), archive_end_record)


def order_clean_first(
    stanza: str, infos: Mapping[int, Info], choose: Callable[[Mapping[int, Info]], dict[int, Info]], config_path: Path
) -> list[tuple[int, Info]]:
    """Return (repository, backup) pairs in the order to try. ``choose`` is `candidate_backups` for the target.

    A backup is *clean* if it is not flagged as bad. An older clean backup is preferred to a newer flagged one, unless
    WAL is missing between the two: restoring the older one would then lose commits. Raises HostError.
    """
    faults, clean_infos = {}, {}
    for number, stanza_info in infos.items():
        faults[number] = faults_of(stanza_info["backup"], read_test_results(config_path, stanza, number))
        clean_backups = [backup for backup in stanza_info["backup"] if backup["label"] not in faults[number]]
        clean_infos[number] = stanza_info | {"backup": clean_backups}
    newest_choices, clean_choices = list(choose(infos).items()), list(choose(clean_infos).items())
    number, newest_backup = newest_choices[0]
    if fault := faults[number].get(label := newest_backup["label"]):
        print(f"backup {label} on {location_of(number)} {fault}: it is used only if no clean backup can be used")
        archived_segments = {name for number in infos for name in list_segments(config_path, stanza, number)}
        gaps = find_gaps(name for name in archived_segments if name <= newest_backup["archive"]["start"])
        last_gap_end = max((next_segment for _, next_segment in gaps), default="")
        clean_choices = [
            (number, backup) for number, backup in clean_choices if backup["archive"]["start"] >= last_gap_end
        ]
    return [*clean_choices, *(choice for choice in newest_choices if choice not in clean_choices)]


def restore_first_usable(
    data_dir: str,
    stanza: str,
    backups: Iterable[tuple[int, Info]],
    recovery_options: Sequence[str],
    timeline: int | None,
    config_path: Path,
) -> Info:
    """Try the backups in order until one is restored, and return that one. Raises HostError if all fail."""
    errors = []
    for number, backup in backups:
        arguments = [f"--pg1-path={data_dir}", "--delta", f"--repo={number}", f"--set={backup['label']}"]
        arguments += (*recovery_options, *damaged_page_options())
        if timeline:
            # Prefer "current" to a number. A number requires the timeline's history file, which a repository lacks if
            # it was added after that timeline began.
            is_current = timeline_of(backup["archive"]["stop"]) == timeline
            arguments.append(f"--target-timeline={'current' if is_current else timeline}")
        description = f"backup {backup['label']} on {location_of(number)}"
        try:
            pgbackrest(config_path, stanza, *arguments, "restore", timeout_s=DATA_STALL)
        except HostError as error:
            errors.append(f"{error} ({description})")
        else:
            print("\n".join((*errors, f"restored {description}")))
            return backup
    raise HostError("; ".join(errors))


def candidate_backups(
    infos: Mapping[int, Info],
    target_type: str,
    target: str,
    timeline: int | None,
    histories: Mapping[int, TimelineHistory],
) -> dict[int, Info]:
    """Return each repository's last backup before a recovery target, newest first, as the newest needs the least WAL.

    pgBackRest itself would take the first repository's backup, however old.
    """
    last_backups = []
    for number, stanza_info in infos.items():
        # One repository may lack a history file that another has, so use the newest history among them all.
        known_histories = (
            histories.get(other_number, TimelineHistory())
            for other_number, other_info in infos.items()
            if system_id_of(other_info) == system_id_of(stanza_info)
        )
        history = max(known_histories, key=lambda entry: (entry.timeline, -entry.valid_until))
        usable_backups = [
            backup
            for backup in current_backups([stanza_info])
            if precedes_target(backup, target_type, target, timeline) and not history.rules_out(backup)
        ]
        if usable_backups:
            last_backups.append((number, usable_backups[-1]))
    return dict(sorted(last_backups, key=lambda pair: -restorable_from(pair[1])))


def precedes_target(backup: Info, target_type: str, target: str, timeline: int | None) -> bool:
    """Return whether a backup ended before a recovery target, as far as that can be determined."""
    if timeline and timeline_of(backup["archive"]["stop"]) > timeline:
        return False
    if target_type == "time":
        return restorable_from(backup) <= datetime.fromisoformat(target).timestamp()
    return target_type != "lsn" or parse_lsn(backup["lsn"]["stop"]) <= parse_lsn(target)


def restorable_from(backup: Info) -> float:
    """Return the Unix time by which a backup had ended. pgBackRest truncates its timestamps to seconds."""
    return float(backup["timestamp"]["stop"] + 1)


def timeline_of(name: str) -> int:
    """Return the timeline in the name of a WAL segment, a WAL folder or a history file."""
    return int(name[:8], 16)


def system_id_of(stanza_info: Info) -> int | None:
    """Return the system identifier of a repository's current database; None if it has none."""
    return stanza_info["db"][-1]["system-id"] if stanza_info["db"] else None


def archive_of(stanza_info: Info) -> Info | None:
    """Return the entry for the current database's WAL archive in a repository's `query_info`."""
    archives = stanza_info["archive"]
    return next((archive for archive in archives if archive["database"]["id"] == stanza_info["db"][-1]["id"]), None)


def history_of(
    stanza: str, number: int, stanza_info: Info, timeline: int | None, config_path: Path
) -> TimelineHistory:
    """Return a repository's history of a timeline (None: its latest), or an empty history if none can be read."""
    if stanza_info["db"] and (archive := archive_of(stanza_info)):
        archive_folder = f"archive/{stanza}/{archive['id']}"
        # An error is harmless here. Without the history an unsuitable backup may be tried, but pgBackRest refuses it.
        with suppress(HostError):
            write_times = list_folders(config_path, stanza, number, [archive_folder])
            latest_name = max(filter(HISTORY_FILE_NAME.fullmatch, write_times), default="")
            name = f"{timeline:08X}.history" if timeline else latest_name
            if name in write_times:
                text = pgbackrest(config_path, stanza, f"--repo={number}", "repo-get", f"{archive_folder}/{name}")
                return TimelineHistory(timeline_of(name), text, inf if timeline else write_times[name])
    return TimelineHistory()


def newest_segment(
    stanza: str, number: int, stanza_info: Info, timeline: int | None, config_path: Path = DATABASE_CONFIG
) -> str:
    """Return a repository's newest segment on a timeline (None: the latest); "" if it has none. Raises HostError."""
    archive = archive_of(stanza_info)
    if not archive or not archive["max"]:
        return ""
    if not timeline or timeline_of(archive["max"]) == timeline:
        return str(archive["max"])
    archive_folder = f"archive/{stanza}/{archive['id']}"
    list_names = partial(list_folders, config_path, stanza, number)
    folders = (
        name
        for name in list_names([archive_folder])
        if SEGMENT_FOLDER.fullmatch(name) and timeline_of(name) == timeline
    )
    for folder in sorted(folders, reverse=True):
        matches = map(STORED_SEGMENT.fullmatch, list_names([f"{archive_folder}/{folder}"]))
        segment_names = [match[1] for match in matches if match]
        if segment_names:
            return max(segment_names)
    return ""


def restore_command(data_dir: str, stanza: str, numbers: Iterable[int], config_path: Path = DATABASE_CONFIG) -> str:
    """Return a `restore_command` that fetches a WAL file from the first repository that has it.

    pgBackRest's own command queries all repositories, and waits half a minute per file for an unreachable one. The
    returned command exits with 1 if the file does not exist. After any other error it retries, and finally exits with
    200, which aborts the recovery. The server would mistake an exit code below 126 for the end of the WAL.
    """
    options = f"--config={config_path} --pg1-path={data_dir} --stanza={stanza}"
    archive_get = f'{PGBACKREST} {options} --repo=$repo archive-get %f "%p"'
    try_all = f"for repo in {' '.join(map(str, numbers))}; do {archive_get} && exit; [ $? = 1 ] || failed=yes; done"
    return f'for pause in 2 8 20 0; do failed=; {try_all}; [ "$failed" ] || exit 1; sleep $pause; done; exit 200'


def query_repositories(
    stanza: str, numbers: Sequence[int], config_path: Path = DATABASE_CONFIG
) -> tuple[dict[int, Info], list[str]]:
    """Return a database's `query_info` from each reachable repository, by number, and the errors of the others."""
    with ThreadPoolExecutor(len(numbers)) as pool:
        futures = {number: pool.submit(query_info, config_path, stanza, number) for number in numbers}
    infos, errors = {}, []
    for number, future in futures.items():
        try:
            infos[number] = future.result()[0]
        except HostError as error:
            errors.append(f"{location_of(number)}: {error}")
    return infos, errors


def is_backed_up(data_dir: str, other_folder: str = "", *, require_all: bool = False) -> bool:
    """Return whether any repository has a backup of the database whose data directory is ``data_dir``.

    Raises HostError if a repository does not answer, unless another one has a backup and ``require_all`` is False.
    Raises OutdatedError if the other site may have a newer backup in ``other_folder``.
    """
    stanza = stanza_of(data_dir)
    infos, errors = repositories_with_backups(stanza, DATABASE_CONFIG)
    is_unknown = errors and (require_all or not infos)
    if other_folder:
        other_infos, other_errors = repositories_with_backups(stanza, config_for_site_folder(other_folder))
        refuse_outdated(
            last_backup_at(infos), last_backup_at(other_infos), other_folder, () if is_unknown else other_errors
        )
    if is_unknown:
        raise HostError("; ".join(errors))
    return bool(infos)


def repositories_with_backups(stanza: str, config_path: Path) -> tuple[dict[int, Info], list[str]]:
    """Return the info of the repositories that have a backup, and the errors of those whose state is unknown."""
    infos, errors = query_repositories(stanza, read_repo_numbers(config_path), config_path)
    healthy_infos = {number: entry for number, entry in infos.items() if entry["status"]["code"] == 0}
    return healthy_infos, errors + unreadable_repository_errors(infos)


def unreadable_repository_errors(infos: Mapping[int, Info]) -> list[str]:
    """Return the errors of the repositories whose `query_info` does not show whether they have backups."""
    return [
        f"{location_of(number)}: {no_backup_reason([stanza_info])}"
        for number, stanza_info in infos.items()
        if stanza_info["status"]["code"] not in (0, *NO_BACKUP_CODES)
    ]


def archive_end(data_dir: str) -> dict[str, object]:
    """Return the newest archived segment, a restore_command, and unreadable repositories' errors ("silent")."""
    stanza = stanza_of(data_dir)
    infos, errors = repositories_with_backups(stanza, DATABASE_CONFIG)
    segment = max(
        (newest_segment(stanza, number, stanza_info, None) for number, stanza_info in infos.items()), default=""
    )
    return {"segment": segment, "restore_command": restore_command(data_dir, stanza, infos), "silent": errors}


def timelines_in(data_dir: str, folder: str) -> list[int]:
    """Return the timelines that have WAL in another site's folder. Raises HostError if no storage can be read."""
    stanza, config_path = stanza_of(data_dir), config_for_site_folder(folder)
    infos, errors = repositories_with_backups(stanza, config_path)
    if errors and not infos:
        raise HostError("; ".join(errors))
    names: list[str] = []
    for number, stanza_info in infos.items():
        if archive := archive_of(stanza_info):
            names += list_folders(config_path, stanza, number, [f"archive/{stanza}/{archive['id']}"])
    return sorted({timeline_of(name) for name in names if SEGMENT_FOLDER.fullmatch(name)})


def last_backup_at(infos: Mapping[int, Info]) -> float:
    """Return the Unix time at which the newest backup in these repositories ended; 0 if there is none."""
    return max((newest_backup_end(current_backups([stanza_info])) for stanza_info in infos.values()), default=0.0)


def location_of(number: int) -> str:
    """Return a repository's host or bucket, for messages."""
    options = read_config(DATABASE_CONFIG)["global"]
    locations = (options.get(f"repo{number}-{name}") for name in ("host", "s3-bucket", "sftp-host"))
    return next((location for location in locations if location), "this host")


def stanza_of(data_dir: str) -> str:
    """Return the stanza whose data directory is ``data_dir``, or else the only stanza. Raises HostError."""
    config = read_config(DATABASE_CONFIG)
    names = read_stanzas(DATABASE_CONFIG)
    matching_names = [name for name in names if config[name]["pg1-path"] == data_dir.rstrip("/")]
    if not matching_names and len(names) != 1:
        raise HostError(f"{data_dir} belongs to no database that is backed up")
    return (matching_names or names)[0]
