"""Test PostgreSQL parameters before any real server gets them: postgres-tool configtest FACTS FILE…

The program starts a test server with the parameters in the FILEs, and opens a session. That server has its own
folder and listens on no TCP port. If either step fails, the program exits with PostgreSQL's error.
"""

import shutil
import sys
import tempfile
from collections.abc import Iterable, Mapping
from pathlib import Path

from .dynamic_config import read_config_files
from .facts import MemberFacts, read_facts
from .postmaster import extract_fatal_errors
from .sessions import run

INITDB_OPTIONS = ("--no-sync", "--no-instructions", "--locale=C.UTF-8")
# These options keep the test server inside its own folder.
ISOLATION_OPTIONS = "-c listen_addresses='' -c archive_mode=off -c logging_collector=off -c log_destination=stderr"
# The real server may hold all huge pages, so the test server must be able to start without them.
OPTIONAL_HUGE_PAGES = "-c huge_pages=try"
# If the kernel does not overcommit memory, the real server may leave too little for a second set of shared buffers.
SMALL_SHARED_BUFFERS = "-c shared_buffers=16MB"


def read_parameters(paths: Iterable[str]) -> dict[str, str]:
    """Return the PostgreSQL parameters in Patroni's JSON configuration files, merged in order."""
    return dict(read_config_files(paths)["postgresql"]["parameters"])


def quote_value(value: str) -> str:
    """Quote a value for the server's configuration file."""
    return "'" + value.replace("\\", "\\\\").replace("'", "''") + "'"


def isolation_options(folder: Path) -> str:
    """Return the options that isolate the test server from the real one."""
    # In mode 2, the kernel never overcommits memory.
    no_overcommit = Path("/proc/sys/vm/overcommit_memory").read_text().strip() == "2"
    return f"{ISOLATION_OPTIONS} {OPTIONAL_HUGE_PAGES} -k {folder} {SMALL_SHARED_BUFFERS if no_overcommit else ''}"


def try_parameters(facts: MemberFacts, folder: Path, parameters: Mapping[str, str]) -> str:
    """Return why a server does not start or accept a session with these parameters; "" if it does both."""
    data, log, bin_dir = folder / "data", folder / "log", facts.bin_dir
    # Use the WAL segment size of the real members, because the valid range of some parameters depends on it.
    initdb = run(f"{bin_dir}/initdb", *INITDB_OPTIONS, f"--wal-segsize={facts.segment_mb}", "-D", data, timeout_s=600)
    if not initdb.ok:
        return f"cannot test the parameters: {initdb.failure}"
    # Files are written with `tee` and read with `cat`, because `run` runs those as the folder's owner. Root must not
    # open the files itself: the owner could have replaced them with symbolic links.
    config_text = "".join(f"{name} = {quote_value(value)}\n" for name, value in parameters.items())
    run("tee", data / "postgresql.conf", stdin_text=config_text)
    server_options = isolation_options(folder)
    start_result = run(f"{bin_dir}/pg_ctl", "start", "-s", "-w", "-D", data, "-l", log, "-o", server_options)
    session = run(f"{bin_dir}/psql", "-XqAt", "-h", folder, "-d", "postgres", "-c", "SELECT 1")
    run(f"{bin_dir}/pg_ctl", "stop", "-s", "-m", "immediate", "-D", data)
    if session.ok:
        return ""
    log_text = run("cat", log).stdout.strip()
    action = "accept sessions" if start_result.ok else "start"
    reason = extract_fatal_errors(log_text) or log_text or session.stderr.strip()
    return f"PostgreSQL does not {action} with these parameters: {reason}"


def main(facts_path: str, *config_paths: str) -> None:
    """Try the parameters in a folder that is removed afterwards."""
    folder = Path(tempfile.mkdtemp(prefix="holdfast-"))
    try:
        shutil.chown(folder, "postgres", "postgres")
        sys.exit(try_parameters(read_facts(facts_path), folder, read_parameters(config_paths)) or 0)
    finally:
        shutil.rmtree(folder, ignore_errors=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
