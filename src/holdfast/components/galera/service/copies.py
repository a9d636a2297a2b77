# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""Copies of an earlier moment, restored beside the database: galera-tool copies FACTS VERB

prove             restore a backup beside the database, read all of it, and remove it; not where writes are taken
prove-now         the same, with the limits of the weekly unit; says what came of it
open TARGET         a copy that runs for people to look into, for a week at most
give TARGET NAME…   a table (database and name) or a whole database comes back into the running server

TARGET is JSON, as `kept.RecoveryTarget`.
"""

import json
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from holdfast.host.errors import Failed

from .archive import hand_over, note, noted
from .binlog_files import LOADING
from .facts import COPIES, DATA, Facts, facts_for_root
from .kept import Kept, NoBackupError, base_of, covered, lacks_log, log_from
from .peers import state_of
from .roles import WRITER
from .session import quoted
from .state import RecoveryTarget
from .store import AS_SERVER, as_server, ask, bring, everything, make_folder

PROOF_UNIT, COPY_UNIT = "galera-proof.service", "galera-copy.service"
SERVER = (
    "/usr/sbin/mariadbd",
    "--no-defaults",
    "--skip-networking",
    "--skip-log-bin",
    "--wsrep-on=OFF",
    "--event-scheduler=OFF",
    "--performance-schema=OFF",
    "--innodb-buffer-pool-size=256M",
    # It can be made anew at any time.
    "--innodb-flush-log-at-trx-commit=0",
)
# It tells the number of its last transaction only as a member of a cluster, though it joins none then.
RECOVER = (
    "/usr/sbin/mariadbd",
    "--no-defaults",
    "--skip-networking",
    "--skip-log-bin",
    "--binlog-format=ROW",
    "--wsrep-on=ON",
    "--wsrep-provider=/usr/lib/galera/libgalera_smm.so",
    "--wsrep-cluster-address=gcomm://",
    "--wsrep-gtid-mode=ON",
    "--wsrep-recover",
)
STARTED_S, STOPPED_S = 120.0, 600.0
# Beside what a backup holds there is the log to be replayed.
SPARE_BYTES = 1 << 30
KEPT_S = 7 * 86400
OWN_SCHEMAS = ("information_schema", "performance_schema", "sys", "mysql")
# An empty table that a database has for as long as it is not back whole.
HALF = f"{LOADING}_database"
Data = dict[str, Any]


# Restore


def restore(facts: Facts, folder: Path, goal: RecoveryTarget, kept: tuple[Kept, ...]) -> int:
    """Have a copy of a moment run in a folder; return the number of its last transaction.

    Raises Failed, NoBackupError.
    """
    base = base_of(kept, goal)
    wanted, free = base.data_bytes + SPARE_BYTES, shutil.disk_usage(DATA).free
    if free < wanted:
        raise Failed(f"no room for a copy: {wanted / 1e9:.1f} GB are needed, {free / 1e9:.1f} GB are free")
    make_folder(folder)
    bring(facts, base, "mbstream", "--extract", "--directory", str(folder))
    as_server("mariadb-backup", "--prepare", "--use-memory=256M", f"--target-dir={folder}")
    number = position_of(folder)
    print(f"restored the backup of {moment(base.begun)} from {base.place}", flush=True)
    start(folder)
    for each in log_from(kept, base, number):
        file = folder / each.name
        bring(facts, each, "dd", f"of={file}", "status=none")
        words = {"history": goal.history, "at": goal.at, "before": goal.before}
        found = ask("binlog_files", "replay", str(file), str(folder), str(number), json.dumps(words))
        as_server("rm", "--", str(file))
        number = int(found["number"])
        if found["reached"]:
            return number
    if lacks_log(kept, base, goal, number):
        last = moment(covered(kept, base))
        raise Failed(f"the backups lack log before that moment: choose {last} or earlier, or after the next backup")
    return number


def position_of(folder: Path) -> int:
    """Return the last transaction that the files of a copy have. Raises Failed."""
    said = as_server("sh", "-c", '"$0" "$@" 2>&1', *RECOVER, *own_files(folder))
    found = re.search(r"Recovered position:\s*[0-9a-f-]{36}:-?\d+,\d+-\d+-(\d+)", said)
    if not found:
        raise Failed("the backup does not say which transaction is its last one")
    return int(found[1])


def own_files(folder: Path) -> tuple[str, ...]:
    """Return what keeps a server apart from the one that serves: all that is its own is in its folder."""
    return (f"--datadir={folder}", f"--socket={folder / 'socket'}", f"--pid-file={folder / 'pid'}")


def start(folder: Path) -> None:
    """Start a server with a copy, which only its socket leads to. Raises Failed."""
    own = own_files(folder)
    log = f"--log-error={folder / 'server.log'}"
    # Nobody's child: its end is seen by whoever stops it.
    as_server("sh", "-c", '"$0" "$@" >/dev/null 2>&1 &', *SERVER, *own, log)
    end = time.monotonic() + STARTED_S
    while time.monotonic() < end:
        try:
            sql(folder / "socket", "SELECT 1")
            return
        except Failed:
            time.sleep(0.2)
    raise Failed(f"the copy does not start: {as_server('tail', '-n', '3', str(folder / 'server.log'))}")


def stop(folder: Path) -> None:
    """Stop the server of a copy, if it runs, and wait for its end. Raises Failed."""
    pid = as_server("sh", "-c", 'cat "$0" 2>/dev/null || true', str(folder / "pid"))
    if not is_server_of(pid, folder):
        return
    as_server("kill", pid)
    end = time.monotonic() + STOPPED_S
    while Path("/proc", pid).exists():
        if time.monotonic() > end:
            raise Failed("the server of the copy does not stop")
        time.sleep(0.1)


def is_server_of(pid: str, folder: Path) -> bool:
    """Tell whether a process runs a copy. After a power cut its number is nobody's, or that of the real database."""
    try:
        return pid.isdigit() and f"--datadir={folder}".encode() in Path("/proc", pid, "cmdline").read_bytes().split(
            b"\0"
        )
    except OSError:
        return False


def sql(socket: Path, text: str) -> str:
    """Return what a statement prints on the server behind a socket. Raises Failed."""
    how = ("--no-defaults", f"--socket={socket}", "--skip-column-names", "--batch")
    return as_server("mariadb", *how, "--execute", text)


@contextmanager
def temporary(facts: Facts, name: str, goal: RecoveryTarget, kept: tuple[Kept, ...]) -> Iterator[tuple[Path, int]]:
    """Have a copy run while the block does; yields its folder and its last transaction. Raises Failed."""
    folder = COPIES / name
    remove(folder)
    try:
        yield folder, restore(facts, folder, goal, kept)
    finally:
        remove(folder)


def remove(folder: Path) -> None:
    """Remove a copy, also one that was left when somebody was cut off. Raises Failed."""
    stop(folder)
    as_server("rm", "-rf", "--", str(folder))


# Proofs


def prove(facts: Facts) -> bool:
    """Try the backup of the place that was tried longest ago; return whether it is good."""
    state = state_of(facts, facts.own)
    if state.read_only:
        print("the site in charge makes the backups, and proves them")
        return True
    if state.role == WRITER and len(facts.members) > 1:
        print("this host serves its customers; another one proves the backups")
        return True
    proofs = noted().get("proofs", {})
    place = min(facts.places, key=lambda each: proofs.get(each, {}).get("at", 0))
    begun, last = time.time(), proofs.get(place, {}).get("proven", 0)
    try:
        words = proven(facts, place, state.cluster)
        found = {"at": begun, "why": "", "proven": begun, "words": f"{words} in {time.time() - begun:.0f} s"}
    except (Failed, NoBackupError, OSError, KeyError) as error:
        found = {"at": begun, "why": str(error), "proven": last}
    note(proofs=noted().get("proofs", {}) | {place: found})
    print(f"{place}: {found['why'] or found['words']}")
    return not found["why"]


def proven(facts: Facts, place: str, history: str) -> str:
    """Restore what a place has, and read everything; say what was there. Raises Failed."""
    promised = ask("binlog_files", "files")[-1]["upto"]
    hand_over(facts, history, anew=True)
    kept = tuple(each for each in everything(facts)[0] if each.place == place)
    with temporary(facts, "proof", RecoveryTarget(history), kept) as (folder, number):
        if number < promised:
            raise Failed(f"the backup ends at transaction {number}, and {promised} were committed")
        tables = read_all(folder)
        for database, question in facts.questions.items():
            answer = sql(folder / "socket", f"USE {named(database)}; {question}") if has(folder, database) else "1"
            if answer.splitlines()[:1] in ([], ["0"], [""], ["NULL"]):
                raise Failed(f"in {database}, {question} answers {answer or 'nothing'}")
    return f"{tables} tables read, up to transaction {number}"


def has(folder: Path, database: str) -> bool:
    """Tell whether a copy has a database."""
    return database in sql(folder / "socket", "SHOW DATABASES").splitlines()


def read_all(folder: Path) -> int:
    """Have the server check every table, with all rows and indexes; return how many. Raises Failed."""
    socket = f"--socket={folder / 'socket'}"
    said = as_server("mariadb-check", "--no-defaults", socket, "--all-databases", "--extended")
    lines = [line for line in said.splitlines() if "." in line.partition(" ")[0]]
    if wrong := [line for line in lines if not line.endswith(("OK", "support check"))]:
        raise Failed("; ".join(wrong[:3]))
    return len(lines)


def prove_now() -> bool:
    """Let the weekly unit do its work now, with its limits; say what came of it and return whether all is well."""
    begun = time.time()
    subprocess.run(("systemctl", "start", PROOF_UNIT), stderr=subprocess.DEVNULL)
    tried = {place: each for place, each in noted().get("proofs", {}).items() if each["at"] >= begun}
    nothing = f"nothing was tried: journalctl -u {PROOF_UNIT} tells why"
    print(
        "\n".join(f"the backup on {place}: {each['why'] or each['words']}" for place, each in tried.items())
        or nothing
    )
    return bool(tried) and not any(each["why"] for each in tried.values())


# For people


def open_copy(facts: Facts, goal: RecoveryTarget) -> None:
    """Restore a copy and let it run, in a unit that takes it away when it ends. Raises Failed."""
    subprocess.run(("systemctl", "stop", COPY_UNIT), stderr=subprocess.DEVNULL)
    folder = COPIES / "open"
    remove(folder)
    restore(facts, folder, goal, everything(facts)[0])
    stop(folder)
    limits = ("MemoryMax=1G", "CPUWeight=idle", "IOSchedulingClass=idle", f"RuntimeMaxSec={KEPT_S}", "User=mysql")
    properties = [f"--property={each}" for each in (*limits, f"ExecStopPost=/bin/rm -rf {folder}")]
    own = own_files(folder)
    subprocess.run(
        ["systemd-run", "--quiet", "--collect", f"--unit={COPY_UNIT}", *properties, *SERVER, *own], check=True
    )
    note(opened=time.time())
    print("the copy runs")


def give_back(facts: Facts, goal: RecoveryTarget, database: str, table: str) -> None:
    """Bring a table, or a whole database, back into the running server; nothing is overwritten. Raises Failed."""
    with temporary(facts, "part", goal, everything(facts)[0]) as (folder, _):
        names = databases_with(folder, database, table)
        if len(names) != 1:
            where = f"in {', '.join(names)}: say which by --database" if names else "in no database at that moment"
            raise Failed(f"{table or database} was {where}")
        print(bring_in(folder, names[0], table))
    note(given=time.time())


def bring_in(folder: Path, database: str, table: str) -> str:
    """Load a table of a copy, or a whole database, into the running server; say where it is. Raises Failed."""
    name, live = table, Path("/run/mysqld/mysqld.sock")
    if not table and has_tables(live, database, HALF):
        # Not dropped here: the application may have written to it since.
        way = "save what was written to it since, drop it, and give the moment with --to"
        raise Failed(f"only a part of {database} is there, from a restore that was cut off: {way}")
    if not table and has_tables(live, database):
        raise Failed(f"there is a database {database} with tables: nothing was changed")
    if table and has_tables(live, database, table):
        name = f"restored_{table}"
        if has_tables(live, database, name):
            raise Failed(f"there is a table {database}.{name} already: rename or drop it")
    sql(live, f"CREATE DATABASE IF NOT EXISTS {named(database)}")
    if not table:
        sql(live, f"CREATE TABLE {named(database, HALF)} (id INT PRIMARY KEY)")
        load(folder / "socket", live, database, "")
        sql(live, f"DROP TABLE {named(database, HALF)}")
        return f"{database} is back"
    # A table gets its name when it is whole: half of one would pass for it after a power cut.
    sql(folder / "socket", f"SET foreign_key_checks = 0; RENAME TABLE {named(database, table, LOADING)}")
    if has_tables(live, database, LOADING):
        sql(live, f"DROP TABLE {named(database, LOADING)}")
    load(folder / "socket", live, database, LOADING)
    sql(live, f"SET foreign_key_checks = 0; RENAME TABLE {named(database, LOADING, name)}")
    rows = sql(live, f"SELECT count(*) FROM {named(database, name)}")  # noqa: S608
    return f"{database}.{name} is there, with {rows} rows"


def load(source: Path, target: Path, database: str, table: str) -> None:
    """Copy a table, or all of a database, from one server to another. Raises Failed."""
    what = ("--skip-triggers", "--", database, table) if table else ("--routines", "--triggers", "--", database)
    # No lock of a table reaches the other members. A DROP would be the last one, which `--before-drop` looks for.
    how = ("--single-transaction", "--skip-add-locks", "--skip-disable-keys", "--skip-add-drop-table")
    dump = subprocess.Popen(
        [*AS_SERVER, "mariadb-dump", "--no-defaults", f"--socket={source}", *how, *what], stdout=subprocess.PIPE
    )
    client = [*AS_SERVER, "mariadb", "--no-defaults", f"--socket={target}", "--binary-mode", "--", database]
    done = subprocess.run(client, stdin=dump.stdout, capture_output=True, text=True, errors="replace")
    if done.returncode or dump.wait():
        raise Failed(f"{table or database} cannot be loaded: {done.stderr.strip() or 'the copy ended too early'}")


def has_tables(socket: Path, database: str, table: str = "") -> bool:
    """Tell whether a server has a table, or any in a database. Raises Failed."""
    only = f" AND TABLE_NAME = {quoted(table)}" if table else ""
    where = f"TABLE_SCHEMA = {quoted(database)}{only}"
    return bool(sql(socket, f"SELECT 1 FROM information_schema.TABLES WHERE {where} LIMIT 1"))  # noqa: S608


def named(database: str, table: str = "", new: str = "") -> str:
    """Return a name as it stands in a statement; ``new``: and the one that the table gets."""
    whole = ".".join(f"`{each.replace('`', '``')}`" for each in (database, table) if each)
    return f"{whole} TO {named(database, new)}" if new else whole


def databases_with(folder: Path, database: str, table: str) -> list[str]:
    """Return the databases of a copy that have a table, or that are called so."""
    found = sql(folder / "socket", "SELECT TABLE_SCHEMA, TABLE_NAME FROM information_schema.TABLES").splitlines()
    pairs = [tuple(line.split("\t")) for line in found]
    return sorted(
        {of for of, name in pairs if of not in OWN_SCHEMAS and table in ("", name) and database in ("", of)}
    )


def moment(seconds: float) -> str:
    """Return a moment in words."""
    return time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(seconds))


def main(facts: Facts, verb: str, *words: str) -> None:
    """Do what the words ask for. Raises Failed, NoBackupError."""
    if verb == "prove":
        sys.exit(not prove(facts))
    elif verb == "prove-now":
        sys.exit(not prove_now())
    elif verb == "open":
        open_copy(facts, RecoveryTarget(**json.loads(words[0])))
    else:
        goal, database, table = words
        give_back(facts, RecoveryTarget(**json.loads(goal)), database, table)


if __name__ == "__main__":
    try:
        main(facts_for_root(sys.argv[1]), *sys.argv[2:])
    except (Failed, NoBackupError) as error:
        sys.exit(str(error))
