"""Bootstrap a cluster that has backups: postgres-tool bootstrap FACTS OPTION…, with the options of `initdb`.

Patroni runs this on one member when there is no database yet. If a backup exists under this name, all servers were
lost, and the latest state is restored. An empty database is created only if every repository reports no backup.
Until all have answered, this program waits and reports why: a guess could put an empty or outdated database online.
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
# For initdb, and for the query to the repositories, which has shorter timeouts of its own.
TIMEOUT_S = 3600.0


def main(path: str, *options: str) -> None:
    """Retry the bootstrap until it succeeds, since the cluster cannot start any other way."""
    facts = read_facts(path)
    for _ in polls(FOREVER, RETRY_S):
        try:
            bootstrap(facts, options)
            return
        except (HostError, OSError) as error:
            print(error, flush=True)
            write_progress(facts, waits_for_backups=str(error))


def empty_marker(facts: MemberFacts) -> Path:
    """Return the file by which an operator declares that there never was a backup, if a repository is lost."""
    return Path(f"{facts.data}.empty")


def partial_marker(facts: MemberFacts) -> Path:
    """Return the file by which an operator accepts the backups of the repositories that answer."""
    return Path(f"{facts.data}.skip-unreachable")


def bootstrap(facts: MemberFacts, options: Sequence[str]) -> None:
    """Restore the data directory, or create it. Raises HostError."""
    require_all = () if partial_marker(facts).exists() else ("--require-all",)
    has_backup = not empty_marker(facts).exists() and is_backed_up(facts, *require_all)
    # `start.py` finds this after a power cut.
    unfinished, data = Path(facts.unfinished), Path(facts.data)
    files.replace(unfinished, "")
    data.mkdir(mode=0o700, exist_ok=True)
    if has_backup:
        print("this database has backups: restoring its latest state", flush=True)
        write_progress(facts, restored_to="")
        # Nothing after a gap in the WAL can be recovered, and no operator may be present to decide.
        reached = Recovery(facts.programs, data, Path(facts.run), facts.archive).run(
            "latest", *require_all, up_to_gap=True
        )
        print(reached)
        write_progress(facts, restored_to=reached.rpartition("at log time ")[2])
    else:
        run(
            f"{facts.programs}/initdb", "-D", data, "--username=postgres", *options, timeout_s=TIMEOUT_S
        ).stdout_or_raise()
        Path(facts.bootstrap_note).unlink(missing_ok=True)
        files.remove(empty_marker(facts))
    # If the marker reappeared after a power cut, the data would be removed with everything committed since.
    files.flush(data)
    files.remove(unfinished)
    files.remove(partial_marker(facts))


def is_backed_up(facts: MemberFacts, *options: str) -> bool:
    """Return whether there is a backup. Raises HostError while that is unknown."""
    result = commands.run((facts.archive, "has-backup", facts.data, *options), TIMEOUT_S)
    if not result.ok:
        reason = (result.stderr or result.stdout).strip()
        if result.exit_code == OutdatedError.EXIT_CODE:
            raise OutdatedError(reason)
        remedy = (
            f"to use the other repositories, which may be older, run this on {facts.name}: "
            f"touch {partial_marker(facts)}; if it never had any backups: touch {empty_marker(facts)}"
        )
        raise HostError(f"cannot determine whether there are backups: {reason}; {remedy}")
    return result.stdout.strip() == "yes"


def write_progress(facts: MemberFacts, **progress: str) -> None:
    """Record the bootstrap's progress for the probe. The file lasts until Patroni stops."""
    files.replace(Path(facts.bootstrap_note), records.to_json(progress) + "\n")


if __name__ == "__main__":
    main(*sys.argv[1:])
