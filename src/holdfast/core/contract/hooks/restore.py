"""Targets for point-in-time recovery, and the commands with which an engine looks them up."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import datetime

from holdfast.common.errors import KnownError
from holdfast.core.contract.probes import Output

# Recovery targets other than a time: the newest state, the state before the last restore, and the state before
# the last DROP or TRUNCATE. A time or "latest" may be followed by @FOLDER, which selects the backups of another site
# by their folder in the off-site storage.
LATEST, UNDO, BEFORE_DROP = "latest", "undo", "before-drop"


class NoRecoveryTargetError(KnownError):
    """The recovery target cannot be found; the message says why, and what to specify instead."""


@dataclass(frozen=True, slots=True)
class RecoveryTarget:
    """The point to restore to.

    - ``at``: its time; None for the newest state.
    - ``description``: the event at that time; "" if it is unknown.
    - ``restore_started_at``: when a restore to this target started, if one has.
    - ``engine_data``: the engine's own data about the target.
    - ``arguments``: the arguments that select the target in the engine's backup program. They are empty if the
      operator is cancelling an unfinished restore.
    - ``without_undo``: whether the restore proceeds even if the current data cannot be kept for an undo.
    - ``restore_id``: identifies the restore to this target, also when it is resumed.
    - ``undone_id``: for `UNDO`, the ``restore_id`` of the restore that is undone.
    """

    at: datetime | None
    description: str
    restore_started_at: datetime | None
    engine_data: str
    arguments: tuple[str, ...] = ()
    without_undo: bool = False
    restore_id: str = ""
    undone_id: str = ""


@dataclass(frozen=True, slots=True)
class PreparedReleasesQuery:
    """A command, run as root on an application's host, that lists the releases whose migrations have run.

    - ``data_component``: the component that stores the migrated data. This is the database, or the application's own
      component if the data consists of files.
    - ``read``: parses the output into release → time of its migrations, or returns None if that is unknown.
    - ``mark_argv``: the command that adds a release to the list. The caller appends the release.
    """

    data_component: str
    argv: tuple[str, ...]
    read: Callable[[Output], Mapping[str, datetime] | None]
    mark_argv: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class TargetSearch:
    """A command, run as root on a member's host, that finds the requested recovery target.

    ``read`` parses the command's output into at most two targets: that of an unfinished restore, if there is one, and
    the requested target, if it can be determined. It may raise NoRecoveryTargetError.
    """

    argv: tuple[str, ...]
    read: Callable[[Output], tuple[RecoveryTarget, ...]]
    timeout_s: float = 120.0

    def targets(self, output: Output) -> tuple[RecoveryTarget, ...]:
        """Parse the output. Raises NoRecoveryTargetError if ``read`` does, or if the host runs another version."""
        version_errors = ("No module named", "There is no subcommand", "ImportError", "main() takes")
        if output.exit_code and any(message in output.stderr for message in version_errors):
            raise NoRecoveryTargetError(
                "this host's programs are from another version of Holdfast; nothing was changed. Run holdfast apply "
                "first. If the database is down or half restored, restore it with the version of Holdfast that ran "
                "the last apply"
            )
        return self.read(output)
