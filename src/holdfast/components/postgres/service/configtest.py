"""Tests parameters before any member gets them: postgres-tool configtest FACTS FILE…

It starts a throw-away server with them, in a folder of its own and without a port, and opens a session. If that
fails, it exits with PostgreSQL's error.
"""

import shutil
import sys
import tempfile
from collections.abc import Iterable, Mapping
from pathlib import Path

from .dynamic_config import read
from .facts import Facts, read_facts
from .postmaster import fatal_errors
from .sessions import run

INITDB = ("--no-sync", "--no-instructions", "--locale=C.UTF-8")
# Nothing leaves the folder. The real server has the huge pages, and without overcommit also the memory.
ISOLATED = "-c listen_addresses='' -c archive_mode=off -c logging_collector=off -c log_destination=stderr"
NO_HUGE_PAGES, LITTLE_MEMORY = "-c huge_pages=try", "-c shared_buffers=16MB"


def parameters(paths: Iterable[str]) -> dict[str, str]:
    """Return the parameters of all files together."""
    return dict(read(paths)["postgresql"]["parameters"])


def quoted(value: str) -> str:
    """Return a value as the server's configuration file has it."""
    return "'" + value.replace("\\", "\\\\").replace("'", "''") + "'"


def options(folder: Path) -> str:
    """Return what keeps the throw-away server apart from the real one."""
    strict = Path("/proc/sys/vm/overcommit_memory").read_text().strip() == "2"
    return f"{ISOLATED} {NO_HUGE_PAGES} -k {folder} {LITTLE_MEMORY if strict else ''}"


def fault(facts: Facts, folder: Path, wanted: Mapping[str, str]) -> str:
    """Return why no server starts, or accepts a session, with these parameters; "" if one does."""
    data, log, programs = folder / "data", folder / "log", facts.programs
    # As for real members: some parameters must fit the size of a WAL segment.
    made = run(f"{programs}/initdb", *INITDB, f"--wal-segsize={facts.segment_mb}", "-D", data, timeout_s=600)
    if not made.ok:
        return f"cannot test the parameters: {made.failure}"
    # Written and read as the owner of the folder, who could put a link there.
    run("tee", data / "postgresql.conf", feed="".join(f"{name} = {quoted(each)}\n" for name, each in wanted.items()))
    started = run(f"{programs}/pg_ctl", "start", "-s", "-w", "-D", data, "-l", log, "-o", options(folder))
    session = run(f"{programs}/psql", "-XqAt", "-h", folder, "-d", "postgres", "-c", "SELECT 1")
    run(f"{programs}/pg_ctl", "stop", "-s", "-m", "immediate", "-D", data)
    if session.ok:
        return ""
    text = run("cat", log).stdout.strip()
    what = "accept sessions" if started.ok else "start"
    return f"PostgreSQL does not {what} with these parameters: {fatal_errors(text) or text or session.stderr.strip()}"


def main(path: str, *files: str) -> None:
    """Try the parameters in a folder that is removed afterwards."""
    folder = Path(tempfile.mkdtemp(prefix="holdfast-"))
    try:
        shutil.chown(folder, "postgres", "postgres")
        sys.exit(fault(read_facts(path), folder, parameters(files)) or 0)
    finally:
        shutil.rmtree(folder, ignore_errors=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
