# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""postgres-copy: a copy of the database, restored from a backup into a folder of its own, beside production.

postgres-copy check FOLDER [DATABASE QUERY]...   read all of it where nobody reaches it; says as JSON what there is
postgres-copy start FOLDER                       run it for people on this host; says how they enter
postgres-copy stop FOLDER
postgres-copy give FOLDER DATABASE [TABLE]       bring that back into the running database, which must lead
postgres-copy give FOLDER "" TABLE               of the only database that has the table
"""

import json
import os
import re
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import datetime
from pathlib import Path
from typing import Any

from .partial_restore import give
from .sessions import Failed, owner_of, run, sql, way
from .start import forget_dead_postmaster

RUNTIME = Path("/run/postgresql")
# Whatever the copy is told by its own files: it follows nobody, and nothing of it reaches production's archive.
APART = {
    "listen_addresses": "",
    "port": "5432",
    "archive_mode": "off",
    "archive_command": "/bin/false",
    "primary_conninfo": "",
    "synchronous_standby_names": "",
    # Without it no parameter of the past can hold recovery up.
    "hot_standby": "off",
    "logging_collector": "off",
    "log_destination": "stderr",
    "log_timezone": "UTC",
    "ssl": "off",
}
# A little of the memory, and no waiting for the disk: what is lost in a power cut is restored again.
SMALL = {"shared_buffers": "32MB", "huge_pages": "off", "max_connections": "20", "fsync": "off", "jit": "off"}
# For people: its superuser enters without a password, everybody else with that of production.
ENTRY = "local all postgres peer\nlocal all all scram-sha-256\n"
# Otherwise only this program enters, as whoever it wants.
ALONE, AS_ANYBODY = "local all all peer map=anybody\n", "anybody postgres all\n"
# The log is shorter than it was hoped: the copy ends where the log does.
ENDED_TOO_EARLY = "recovery ended before configured recovery target was reached"
NO_TARGET = dict.fromkeys(("recovery_target_time", "recovery_target_xid", "recovery_target_lsn"), "")
LAST = re.compile(r"last completed transaction was at log time (.+)")
STOP_S = 300
FALSE = ("", "0", "f")
# Asks where the owner cannot.
READER = "holdfast_reader"


def main(verb: str, folder: str, *rest: str) -> None:
    """Do what the words ask for, as the user whom the folder belongs to."""
    data = Path(folder)
    become(data)
    try:
        if verb == "check":
            print(json.dumps(check(data, dict(zip(rest[::2], rest[1::2], strict=True)))))
        elif verb == "start":
            start(data)
            print(f"postgresql:///postgres?host={entrance(data)}")
        elif verb == "stop":
            stop(data)
        elif verb == "give":
            print(bring_back(data, *rest))
        else:
            sys.exit(__doc__)
    except Failed as error:
        sys.exit(str(error))


def become(data: Path) -> None:
    """Go on as the owner of the data; a server refuses to run as root."""
    owner = data.lstat()
    if not owner.st_uid:
        sys.exit(f"{data} belongs to root: that is no copy of a database")
    if os.getuid() != owner.st_uid:
        os.initgroups(data.owner(), owner.st_gid)
        os.setgid(owner.st_gid)
        os.setuid(owner.st_uid)
    os.chdir("/")


def entrance(data: Path) -> Path:
    """Return the folder of the copy's socket."""
    return RUNTIME / data.name


# The server


@contextmanager
def running(data: Path) -> Iterator[None]:
    """Run the copy while the block does, for this program alone. Raises Failed."""
    start(data, ALONE)
    try:
        yield
    finally:
        stop(data)


def start(data: Path, entry: str = ENTRY) -> None:
    """Start the copy and wait until its log is replayed, however long that takes. Raises Failed.

    ``entry``: who may enter it, as PostgreSQL reads it.
    """
    place = entrance(data)
    place.mkdir(mode=0o755, exist_ok=True)
    rules, names = place / "entry.conf", place / "names.conf"
    rules.write_text(entry)
    names.write_text(AS_ANYBODY)
    files = {"hba_file": str(rules), "ident_file": str(names)}
    settings = APART | SMALL | {"unix_socket_directories": str(place)} | files
    log = place / "log"
    if comes_up(data, settings, log):
        return
    if ENDED_TOO_EARLY not in log.read_text(errors="replace") or not comes_up(data, settings | NO_TARGET, log):
        raise Failed(f"it does not start: {last_words(log.read_text(errors='replace'))}")


def comes_up(data: Path, settings: dict[str, str], log: Path) -> bool:
    """Start the server with these settings; tell whether it takes sessions at last, or gave up."""
    options = " ".join(f"-c {name}={value or chr(39) * 2}" for name, value in settings.items())
    log.unlink(missing_ok=True)
    with suppress(Failed):
        # Its own waiting ends when the replay begins.
        run(data, "pg_ctl", "start", "-s", "-D", str(data), "-l", str(log), "-o", options)
    while not is_open(data):
        if not (data / "postmaster.pid").exists():
            return False
        time.sleep(0.5)
    return True


def is_open(data: Path) -> bool:
    """Tell whether the copy takes sessions."""
    try:
        run(data, "pg_isready", "-q", "-h", str(entrance(data)))
    except Failed:
        return False
    return True


def last_words(log: str) -> str:
    """Return why a server gave up, in its own words."""
    reasons = re.findall(r"\b(?:FATAL|PANIC|HINT):  (.+)", log)
    return "; ".join(dict.fromkeys(reasons)) or " / ".join(log.splitlines()[-3:])


def stop(data: Path) -> None:
    """Stop the copy, cleanly, if it runs. Raises Failed."""
    # After a power cut its number is nobody's, or that of a process of production.
    forget_dead_postmaster(data)
    if (data / "postmaster.pid").exists():
        run(data, "pg_ctl", "stop", "-s", "-m", "fast", "-t", str(STOP_S), "-D", str(data))


# What is in it


def check(data: Path, queries: dict[str, str]) -> dict[str, Any]:
    """Read every row, every index and every page; ask the user's own questions. Raises Failed for what is wrong."""
    with running(data):
        names = sql(data, "postgres", "SELECT datname FROM pg_database WHERE datallowconn ORDER BY datname").split(
            "\n"
        )
        tables = sum(read_tables(data, name) for name in names)
        run(data, "pg_amcheck", *way(data), "--all", "--install-missing")
        for name, query in queries.items():
            answer = sql(data, name, query, asker(data, name))
            if answer.partition("\n")[0] in FALSE:
                raise Failed(f"the check of {name} says {answer or 'nothing'!r}: {query}")
        log = (entrance(data) / "log").read_text(errors="replace")
    run(data, "pg_checksums", "--check", "-D", str(data))
    return {"tables": tables, "until": last_transaction(log)}


def asker(data: Path, database: str) -> str:
    """Return who asks the user's own questions: the database's owner, and never the superuser."""
    owner = owner_of(data, database)
    able = "SELECT rolcanlogin AND NOT rolsuper FROM pg_roles WHERE rolname = :'name'"
    if sql(data, "postgres", able, name=owner) == "t":
        return owner
    # The copy is thrown away, and this role with it.
    make = f"DROP ROLE IF EXISTS {READER}; CREATE ROLE {READER} LOGIN IN ROLE pg_read_all_data;"
    sql(data, database, f'{make} GRANT CONNECT ON DATABASE :"name" TO {READER}', name=database)
    return READER


def read_tables(data: Path, database: str) -> int:
    """Read every row of a database, as a dump does; return how many tables it has."""
    run(data, "pg_dump", *way(data), "-d", database, "-f", "/dev/null")
    return int(sql(data, database, "SELECT count(*) FROM pg_stat_user_tables"))


def last_transaction(log: str) -> float:
    """Return when the last transaction was committed that the replayed log had (seconds since 1970); 0 for none."""
    found = LAST.findall(log)
    return datetime.fromisoformat(found[-1]).timestamp() if found else 0.0


# What comes back of it


def bring_back(copy: Path, database: str, table: str = "") -> str:
    """Bring a table or a database back into the running server; say where it is now. Raises Failed."""
    production = copy.with_name(copy.name.rpartition("-")[0])
    if (
        not (production / "postmaster.pid").exists()
        or sql(production, "postgres", "SELECT pg_is_in_recovery()") == "t"
    ):
        raise Failed("this server does not lead any more: give the same command again")
    with running(copy):
        return give(copy, production, database, table)


if __name__ == "__main__":
    main(*sys.argv[1:])
