"""Create or restore the database of a cluster that has backups configured.

Usage: postgres-tool bootstrap FACTS INITDB_OPTION…, where FACTS is the path of the database's settings file.

Patroni runs this on one member when there is no database yet. If backups of this cluster exist, the cluster must
have lost all its servers, so this program restores the latest state. It creates an empty database only if
every repository reports that it has no backup. Until all repositories have answered, it waits and reports why it is
waiting, because a guess could put an empty or outdated database online.
"""

import sys
from collections.abc import Sequence
from pathlib import Path

from holdfast.host import commands, files, records
from holdfast.host.errors import HostError
from holdfast.host.restored_copies import OutdatedError
from holdfast.host.waiting import FOREVER, polls

from .facts import MemberFacts, read_facts
from .recovery import Recovery
from .sessions import run

RETRY_S = 10.0
# The timeout for initdb, and for checking whether a backup exists. The backup program has its own, shorter timeouts.
TIMEOUT_S = 3600.0


def main(facts_path: str, *initdb_options: str) -> None:
    """Retry the bootstrap until it succeeds, since the cluster cannot start any other way."""
    facts = read_facts(facts_path)
    for _ in polls(FOREVER, RETRY_S):
        try:
            bootstrap(facts, initdb_options)
            return
        except (HostError, OSError) as error:
            print(error, flush=True)
            write_progress(facts, waits_for_backups=str(error))


def no_backups_marker(facts: MemberFacts) -> Path:
    """Return the file by which an operator declares that there never was a backup.

    It lets the bootstrap create an empty database although a repository does not answer.
    """
    return Path(f"{facts.data}.empty")


def skip_unreachable_marker(facts: MemberFacts) -> Path:
    """Return the file by which an operator allows a restore although some repositories do not answer."""
    return Path(f"{facts.data}.skip-unreachable")


def bootstrap(facts: MemberFacts, initdb_options: Sequence[str]) -> None:
    """Restore the data directory from a backup, or run initdb if there is none. Raises HostError."""
    archive_options = () if skip_unreachable_marker(facts).exists() else ("--require-all",)
    has_backup = not no_backups_marker(facts).exists() and is_backed_up(facts, *archive_options)
    # If a power cut interrupts the bootstrap, `start.py` finds this marker and removes the incomplete data.
    marker, data = Path(facts.bootstrap_marker), Path(facts.data)
    files.replace(marker, "")
    data.mkdir(mode=0o700, exist_ok=True)
    if has_backup:
        print("this database has backups: restoring its latest state", flush=True)
        # An empty ``restored_to`` tells the probe that the restore is in progress.
        write_progress(facts, restored_to="")
        # Stop at a gap in the WAL instead of failing. Nothing after a gap can be recovered anyway, and the bootstrap
        # may run unattended.
        recovery = Recovery(facts.bin_dir, data, Path(facts.runtime_dir), facts.archive_program)
        end_message = recovery.run("latest", *archive_options, up_to_gap=True)
        print(end_message)
        write_progress(facts, restored_to=end_message.rpartition("at log time ")[2])
    else:
        initdb_argv = (f"{facts.bin_dir}/initdb", "-D", facts.data, "--username=postgres", *initdb_options)
        run(*initdb_argv, timeout_s=TIMEOUT_S).stdout_or_raise()
        Path(facts.bootstrap_file).unlink(missing_ok=True)
        files.remove(no_backups_marker(facts))
    # The marker must be removed durably. If it reappeared after a power cut, `start.py` would delete the data, with
    # everything that was committed in the meantime.
    files.flush(data)
    files.remove(marker)
    files.remove(skip_unreachable_marker(facts))


def is_backed_up(facts: MemberFacts, *archive_options: str) -> bool:
    """Return whether there is a backup. Raises HostError while that is unknown."""
    result = commands.run((facts.archive_program, "has-backup", facts.data, *archive_options), TIMEOUT_S)
    if not result.ok:
        reason = (result.stderr or result.stdout).strip()
        if result.exit_code == OutdatedError.EXIT_CODE:
            raise OutdatedError(reason)
        remedy = (
            f"to use only the repositories that answer, whose backups may be older, run this on {facts.name}: "
            f"touch {skip_unreachable_marker(facts)}; if the database never had any backups, run this instead: "
            f"touch {no_backups_marker(facts)}"
        )
        raise HostError(f"cannot determine whether there are backups: {reason}; {remedy}")
    return result.stdout.strip() == "yes"


def write_progress(facts: MemberFacts, **progress: str) -> None:
    """Record the bootstrap's progress for the probe. The file lasts until Patroni stops."""
    files.replace(Path(facts.bootstrap_file), records.to_json(progress) + "\n")


if __name__ == "__main__":
    main(*sys.argv[1:])
