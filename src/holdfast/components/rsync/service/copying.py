"""One pass of rsync over the folders of all applications. The working directory is the shared folder."""

import os
import shutil
import signal
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from subprocess import TimeoutExpired

from holdfast.host import commands, disks, quarantine
from holdfast.host.errors import Failed
from holdfast.host.waiting import FOREVER

# nogroup. It may pass through a closed folder, and no application is in it.
GROUP = 65534
REPLACED, LOST, RETENTION_S = Path(".replaced"), "lost-", 7 * 86400
# What was replaced within this time gives way to a full disk only: a mass deletion must be noticed first.
MIN_RETENTION_S = 86400
# An application may well delete its last few files. With this many here, an empty source has rather lost them.
MANY_FILES = 10
# rsync's exit codes when a file was deleted while it ran, and when it has skipped deletions.
VANISHED, DELETIONS_SKIPPED = 24, 25
# Those for trouble with single files: one cannot be written, or read.
SOME_FILES = (11, 23, DELETIONS_SKIPPED)
LIST_TIMEOUT_S = 60.0
TICK_S = 0.5


class IncompleteError(Failed):
    """Some files of one application were not copied."""


class SuspectSourceError(Failed):
    """The other site seems to have lost files, so a copy would destroy the only ones."""


@dataclass(frozen=True, slots=True)
class Settings:
    """``owners``: shared folder → number of its user. ``far``: other site's host → address. ``run``: for reports."""

    site: str
    layer: str
    root: str
    run: str
    owners: Mapping[str, int]
    far: Mapping[str, str]
    port: int
    tls: str


def copy(
    settings: Settings, source: str, meanwhile: Callable[[], object], lost_term: int = 0, may_empty: bool = False
) -> None:
    """Make every folder equal to that on a host of the other site. Raises Failed, OSError.

    ``meanwhile`` is called every `TICK_S`, and ends the copy by raising. ``lost_term``: that in which this site was
    given up, if it may have files that the other one never got. Those are kept until somebody deletes them.
    ``may_empty``: even a source without any file is copied; otherwise that raises SuspectSourceError.
    """
    way = (
        f"socat - OPENSSL:{settings.far[source]}:{settings.port},connect-timeout=3,commonname={source},{settings.tls}"
    )
    environment = os.environ | {"RSYNC_CONNECT_PROG": way}
    _prune_replaced(meanwhile)
    # A second attempt must not overwrite what the first one has put aside.
    aside = REPLACED / (f"{LOST}{lost_term}/{time.time():.0f}" if lost_term else _hour(time.time()))
    incomplete = list[Failed]()
    for name, owner in settings.owners.items():
        argv = (
            *("rsync", "--recursive", "--links", "--perms", "--times", "--fsync", "--timeout=60"),
            # To the nanosecond: a file may change twice in one second and keep its size.
            "--modify-window=-1",
            # A larger file is sparse, and its holes would travel as zeros. (--sparse spares only the disk, and
            # writes every file by the kilobyte: too slow for a shared folder.)
            f"--max-size={shutil.disk_usage('.').total}",
            # Root reads the key, but writes nothing among an application's links.
            f"--copy-as={owner}:{GROUP}",
            *("--delete-delay", "--backup", f"--backup-dir={settings.root}/{_own_folder(aside / name, owner)}"),
            *(f"rsync://{source}/{name}/", f"{settings.root}/{name}/"),
        )
        try:
            # Most passes delete nothing, and so need not ask whether the source is empty.
            with suppress(IncompleteError):
                if _run((*argv, "--max-delete=0"), environment, meanwhile) == 0:
                    continue
            if not may_empty and _has_many_files(name) and _is_empty(f"rsync://{source}/{name}/", environment):
                raise SuspectSourceError(f"the other site's folder {name} is empty")
            _run(argv, environment, meanwhile)
        except (IncompleteError, SuspectSourceError) as error:
            # An application that spoils its own copy spoils no other one.
            incomplete.append(error)
    if incomplete:
        raise incomplete[0]


def _has_many_files(folder: str) -> bool:
    names = (name for _, _, file_names in os.walk(folder) for name in file_names)
    return len(list(islice(names, MANY_FILES))) == MANY_FILES


def _is_empty(url: str, environment: Mapping[str, str]) -> bool:
    """Tell whether a source has nothing but directories. Raises Failed if it cannot be listed."""
    argv = ("rsync", "--recursive", "--list-only", url)
    with commands.started(argv, LIST_TIMEOUT_S, env=environment, stderr=commands.DEVNULL) as process:
        assert process.stdout
        if any(not line.startswith(b"d") for line in process.stdout):
            return False
        if process.wait():
            raise IncompleteError(f"cannot list {url}")
    return True


def _run(argv: tuple[str, ...], environment: Mapping[str, str], meanwhile: Callable[[], object]) -> int:
    """Return rsync's exit code: 0, or `VANISHED`, which hides `DELETIONS_SKIPPED`. Raises Failed for any other."""
    # The first copy takes as long as the folder is large; rsync's own --timeout ends one that stalls.
    with commands.started(argv, FOREVER, env=environment, stdout=None, process_group=0) as process:
        try:
            while process.returncode is None:
                meanwhile()
                with suppress(TimeoutExpired):
                    _, complaint = process.communicate(timeout=TICK_S)
        except BaseException:
            # Not SIGKILL: rsync removes its temporary files first.
            os.killpg(process.pid, signal.SIGTERM)
            process.communicate()
            raise
    if process.returncode not in (0, VANISHED):
        raise (IncompleteError if process.returncode in SOME_FILES else Failed)(
            complaint.decode(errors="replace").partition("\n")[0] or f"rsync ended with {process.returncode}"
        )
    return process.returncode


def _own_folder(folder: Path, owner: int) -> Path:
    """Make and return a folder for the files that a copy deletes or overwrites. Only root writes above it."""
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    os.chown(folder, owner, GROUP, follow_symlinks=False)
    return folder


def _prune_replaced(meanwhile: Callable[[], object]) -> None:
    for folder in REPLACED.glob("[0-9]*"):
        if folder.name < _hour(time.time() - RETENTION_S):
            shutil.rmtree(folder)
    # Once an hour: it looks at every file there.
    if not (REPLACED / _hour(time.time())).exists():
        _trim_replaced(meanwhile)
    for folder in (*REPLACED.glob(f"{LOST}*/*/*"), *REPLACED.glob(f"{LOST}*/*")):
        # Only those of attempts that put nothing aside.
        with suppress(OSError):
            folder.rmdir()


def _trim_replaced(meanwhile: Callable[[], object]) -> None:
    """Delete the oldest hours until the rest fit the limit of a quarantine."""
    sizes = {}
    for folder in sorted(REPLACED.glob("[0-9]*")):
        meanwhile()
        sizes[folder] = quarantine.disk_usage_bytes(folder)
    for folder in list(sizes)[:-1]:
        is_protected = folder.name >= _hour(time.time() - MIN_RETENTION_S) and not disks.refuses_copy(Path.cwd())
        if is_protected or sum(sizes.values()) <= quarantine.limit_bytes(REPLACED):
            return
        shutil.rmtree(folder)
        del sizes[folder]


def _hour(moment: float) -> str:
    return time.strftime("%Y-%m-%dT%H", time.gmtime(moment))
