"""Restore a backup beside the running database, for a restore test, a partial restore or manual inspection.

The copy needs free space, and is removed after any failure. Each engine defines how to restore, start and stop it.
"""

import shutil
import signal
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from holdfast.core.contract.thresholds import DATA_TIMEOUT_S
from holdfast.host import commands, disks
from holdfast.host.errors import HostError

# Free space needed beyond the size of the backup, for the WAL or binlog that is replayed.
SPARE_BYTES = 1 << 30
# A copy opened for manual inspection is stopped after this time.
OPEN_FOR_S = 7 * 24 * 3600.0
# These systemd properties keep a copy from slowing down the production database.
RESOURCE_LIMITS = ("MemoryMax=1G", "CPUWeight=idle", "IOSchedulingClass=idle")
STOP_TIMEOUT_S = 3600.0


def run(*argv: str, timeout_s: float = DATA_TIMEOUT_S) -> str:
    """Run a command and return its stdout.

    Raises HostError if it fails. The message has only the last lines of the output, because that is where
    Holdfast's programs print errors.
    """
    # The command may switch to a user who has no access to the current working directory.
    result = commands.run(argv, timeout_s, cwd="/")
    if not result.ok:
        last_lines = (result.stderr or result.stdout).strip().splitlines()[-3:]
        raise HostError(" / ".join(last_lines) or result.failure)
    return result.stdout.strip()


def require_free_space(folder: Path, backup_bytes: int) -> None:
    """Raise HostError unless the disk of ``folder`` has space for a restored backup."""
    needed_bytes, free_bytes = backup_bytes + SPARE_BYTES, shutil.disk_usage(folder).free
    if free_bytes < needed_bytes:
        raise HostError(
            f"no space for a copy: {needed_bytes / 1e9:.1f} GB are needed, {free_bytes / 1e9:.1f} GB are free"
        )


def begin_dump(folder: Path, backup_bytes: int) -> None:
    """Prepare this process to restore a backup and to dump the restored copy for a staging database.

    Raises HostError unless the disk of ``folder`` has space for both the restored copy and the staging database. Also
    turns SIGTERM into SystemExit, so that the restored copy is removed if the program is stopped.
    """
    if reason := disks.find_copy_obstacle(folder, 2 * backup_bytes):
        raise HostError(reason)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("the dump was interrupted"))


@dataclass(frozen=True, slots=True)
class RestoredCopy:
    """One restored copy. All methods raise HostError.

    ``run_as_owner`` runs a command as the database's user, because root must not operate on paths in that user's
    folders. ``stop_server`` stops the server that runs in a folder, if any.
    """

    folder: Path
    run_as_owner: Callable[..., str]
    stop_server: Callable[[Path], None]

    def remove(self) -> None:
        """Stop and remove the copy, or what an interrupted run has left of it."""
        self.stop_server(self.folder)
        self.run_as_owner("rm", "-rf", "--", str(self.folder))

    @contextmanager
    def restoring(self, backup_bytes: int) -> Iterator[Path]:
        """Yield the folder, empty and with space for a backup. The copy is kept only if the block succeeds."""
        self.remove()
        self.run_as_owner("mkdir", "--parents", "--mode=700", str(self.folder))
        try:
            require_free_space(self.folder, backup_bytes)
            yield self.folder
        except BaseException:
            # If the removal fails too, still raise the original error.
            with suppress(HostError):
                self.remove()
            raise

    @contextmanager
    def restoring_temporarily(self, backup_bytes: int) -> Iterator[Path]:
        """Yield the folder as `restoring` does, and remove the copy after the block."""
        with self.restoring(backup_bytes) as folder:
            yield folder
        self.remove()

    @contextmanager
    def restoring_and_serving(
        self, backup_bytes: int, unit: str, server: Sequence[str], *properties: str
    ) -> Iterator[Path]:
        """Yield the folder as `restoring` does, and start a database server on the copy after the block.

        ``server`` is the command. It runs in the transient systemd unit ``unit``, with additional ``properties``.
        The copy is removed when that unit ends.
        """
        commands.systemctl("stop", unit, timeout_s=STOP_TIMEOUT_S)
        with self.restoring(backup_bytes) as folder:
            yield folder
            lifetime = (f"RuntimeMaxSec={OPEN_FOR_S:.0f}", f"ExecStopPost=/bin/rm -rf {folder}")
            options = (f"--property={setting}" for setting in (*RESOURCE_LIMITS, *lifetime, *properties))
            run("systemd-run", "--quiet", "--collect", f"--unit={unit}", *options, *server)
        print("the restored copy is running")


class OutdatedError(HostError):
    """The other site has, or may have, newer backups than this site."""

    EXIT_CODE = 3


def refuse_outdated(local_end_s: float, other_end_s: float, folder: str, storage_errors: Iterable[str]) -> None:
    """Raise OutdatedError if the other site has a newer backup than this site.

    A newer backup means that the other site accepted writes more recently, so this site's backups lack data.

    ``local_end_s`` and ``other_end_s`` are the Unix times at which each site's newest backup ended. ``folder`` holds
    the other site's backups. OutdatedError is also raised if there are ``storage_errors``, because an unreadable
    storage may hold a newer backup.
    """
    advice = 'see "When both sites are lost" in docs/how-to/second-site.md'
    if other_end_s > local_end_s:
        raise OutdatedError(f"the other site has newer backups, in the folder {folder}: {advice}")
    if reasons := "; ".join(storage_errors):
        raise OutdatedError(f"cannot read the other site's backups in {folder} ({reasons}): fix that, or {advice}")
