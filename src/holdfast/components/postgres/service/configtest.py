# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""Start a throw-away server with the parameters of FILES, open a session, stop it: postgres-tool configtest FACTS FILE…

What it says is the reason why no member could start with them. It has a folder and a socket of its own, and no port.
"""

import json
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterable, Mapping
from pathlib import Path

from .facts import AS_POSTGRES, Facts, read_facts
from .patroni_api import reasons

INITDB = ("--no-sync", "--no-instructions", "--locale=C.UTF-8")
# Nothing leaves the folder; huge pages are with the real server, and so is memory where it may not be promised twice.
ALONE = (
    "-c listen_addresses='' -c archive_mode=off -c logging_collector=off -c log_destination=stderr -c huge_pages=try"
)
PROMISED_ONCE = " -c shared_buffers=16MB"


def parameters(paths: Iterable[str]) -> dict[str, str]:
    """Return the parameters of all files together."""
    found: dict[str, str] = {}
    for path in paths:
        found |= json.loads(Path(path).read_text())["postgresql"]["parameters"]
    return found


def quoted(value: str) -> str:
    """Return a value as the server's configuration file has it."""
    return "'" + value.replace("\\", "\\\\").replace("'", "''") + "'"


def options(folder: Path) -> str:
    """Return what keeps the throw-away server apart from the real one."""
    strict = Path("/proc/sys/vm/overcommit_memory").read_text().strip() == "2"
    return f"{ALONE} -k {folder}" + (PROMISED_ONCE if strict else "")


def run(*argv: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
    """Run a command as the server's own user."""
    return subprocess.run([*AS_POSTGRES, *argv], input=stdin, capture_output=True, text=True, cwd="/")


def fault(facts: Facts, folder: Path, wanted: Mapping[str, str]) -> str:
    """Return why no server starts, or takes a session, with these parameters; "" when one does."""
    data, log, programs = str(folder / "data"), str(folder / "log"), facts.programs
    # As members are made: some parameters must fit the size of a segment.
    made = run(f"{programs}/initdb", *INITDB, f"--wal-segsize={facts.segment_mb}", "-D", data)
    if made.returncode:
        return f"the parameters cannot be tried: {made.stderr.strip()}"
    # By the server's user, as the folder is: for root a name there may be a link.
    lines = "".join(f"{name} = {quoted(value)}\n" for name, value in wanted.items())
    run("tee", f"{data}/postgresql.conf", stdin=lines)
    started = run(f"{programs}/pg_ctl", "start", "-s", "-w", "-D", data, "-l", log, "-o", options(folder))
    session = run(f"{programs}/psql", "-XqAt", "-h", str(folder), "-d", "postgres", "-c", "SELECT 1")
    run(f"{programs}/pg_ctl", "stop", "-s", "-m", "immediate", "-D", data)
    if not session.returncode:
        return ""
    text = run("cat", log).stdout.strip()
    what = "start" if started.returncode else "take sessions"
    return f"PostgreSQL does not {what} with these parameters: {reasons(text) or text or session.stderr.strip()}"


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
