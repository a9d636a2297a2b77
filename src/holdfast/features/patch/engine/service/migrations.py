"""Run the ``before_release`` of an application that is a Debian package, when that package is updated."""

from collections.abc import Iterator
from pathlib import Path

from holdfast.features.patch.types import Turn
from holdfast.host import commands, files
from holdfast.host.errors import HostError

from .state import STOP_TIMEOUT_S, LocalMember, Migration, PatcherSettings, log_progress

QUOTED_LINES = 12


def stop_updated_applications(settings: PatcherSettings, turn: Turn) -> None:
    """Stop the applications whose package the turn replaces, and keep them from starting, even after a power cut."""
    updated_packages = {update.name.partition(":")[0] for update in turn.updates}
    for member in settings.members:
        if member.migration and member.migration.package in updated_packages:
            log_progress(f"stopping {member.name}, whose package is replaced")
            files.replace(Path(member.migration.pending_file), "")
            commands.systemctl("stop", "--", *member.services, timeout_s=STOP_TIMEOUT_S)


def list_pending(settings: PatcherSettings) -> Iterator[tuple[LocalMember, Migration]]:
    """Yield the applications that `stop_updated_applications` keeps from starting."""
    for member in settings.members:
        if member.migration and Path(member.migration.pending_file).exists():
            yield member, member.migration


def run_pending(settings: PatcherSettings, turn: Turn) -> None:
    """Migrate for the new versions, unless another host has, and let the applications start. Raises HostError."""
    for member, migration in list_pending(settings):
        # The former version has had its migration, and a rollback does not undo that of the new one.
        if not turn.is_rollback:
            log_progress(f"before_release of {member.name}: {migration.argv[-1]}")
            result = commands.run(migration.argv, migration.timeout_s, stderr=commands.STDOUT)
            print(result.stdout, flush=True)
            for line in result.stdout.splitlines()[-QUOTED_LINES:]:
                log_progress(line)
            if not result.ok:
                cause = "it timed out" if result.timed_out else f"exit code {result.exit_code}"
                raise HostError(
                    f"before_release of {member.name} failed for the new version of {migration.package} ({cause}), "
                    f"so {member.name} stays stopped on this host"
                )
        files.remove(Path(migration.pending_file))
