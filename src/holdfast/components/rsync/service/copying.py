"""One pass of rsync over the folders of all applications. The working directory is the shared folder."""

import os
import shutil
import signal
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from subprocess import TimeoutExpired

from holdfast.host import commands
from holdfast.host.errors import Failed
from holdfast.host.waiting import FOREVER

# nogroup. It may pass through a closed folder, and no application is in it.
GROUP = 65534
REPLACED, LOST, RETENTION_S = Path(".replaced"), "lost-", 7 * 86400
# rsync's exit code when a file was deleted while it ran.
VANISHED = 24
# Those for trouble with single files: one cannot be written, or read.
SOME_FILES = (11, 23)
TICK_S = 0.5


class IncompleteError(Failed):
    """Some files of one application were not copied."""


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


def copy(settings: Settings, source: str, meanwhile: Callable[[], object], lost_term: int = 0) -> None:
    """Make every folder equal to that on a host of the other site. Raises Failed, OSError.

    ``meanwhile`` is called every `TICK_S`, and ends the copy by raising. ``lost_term``: that in which this site was
    given up, if it may have files that the other one never got. Those are kept until somebody deletes them.
    """
    way = (
        f"socat - OPENSSL:{settings.far[source]}:{settings.port},connect-timeout=3,commonname={source},{settings.tls}"
    )
    _prune_replaced()
    # A second attempt must not overwrite what the first one has put aside.
    aside = REPLACED / (f"{LOST}{lost_term}/{time.time():.0f}" if lost_term else _hour(time.time()))
    incomplete = list[IncompleteError]()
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
            _run(argv, os.environ | {"RSYNC_CONNECT_PROG": way}, meanwhile)
        except IncompleteError as error:
            # An application that spoils its own copy spoils no other one.
            incomplete.append(error)
    if incomplete:
        raise incomplete[0]


def _run(argv: tuple[str, ...], environment: Mapping[str, str], meanwhile: Callable[[], object]) -> None:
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


def _own_folder(folder: Path, owner: int) -> Path:
    """Make and return a folder for the files that a copy deletes or overwrites. Only root writes above it."""
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    os.chown(folder, owner, GROUP, follow_symlinks=False)
    return folder


def _prune_replaced() -> None:
    for folder in REPLACED.glob("[0-9]*"):
        if folder.name < _hour(time.time() - RETENTION_S):
            shutil.rmtree(folder)
    for folder in (*REPLACED.glob(f"{LOST}*/*/*"), *REPLACED.glob(f"{LOST}*/*")):
        # Only those of attempts that put nothing aside.
        with suppress(OSError):
            folder.rmdir()


def _hour(moment: float) -> str:
    return time.strftime("%Y-%m-%dT%H", time.gmtime(moment))
