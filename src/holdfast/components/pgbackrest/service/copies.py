"""Copies that are restored beside production: to prove a backup, or for people to look into; and then removed."""

import json
import os
import shutil
import subprocess
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

from holdfast.host import files

from .backups import ended
from .engine import DATABASES, FOLDER, PROOFS, SPOOL, Data, Failed, leads, read_proofs, settings
from .listing import known

# By database: the program that runs and reads a copy of it, on how many hosts it is, and the user's questions.
COPIED = FOLDER / "copies.json"
PROOF_UNIT = "pgbackrest-proof.service"
TOOL = "/usr/local/lib/holdfast/pgbackrest-tool"
# The log of what was committed before a proof began must be in the repository after this time.
ARCHIVED_S = 180.0
# Beside what a backup holds there is the log to be replayed.
SPARE_BYTES = 1 << 30
# Nobody has to remember a copy that was made to look into.
KEPT_S = 7 * 86400


def databases() -> dict[str, Data]:
    """Return what there is to copy on this host."""
    found: dict[str, Data] = json.loads(COPIED.read_text())
    return found


def folder_of(database: str, what: str) -> Path:
    """Return the folder of a copy, on the disk of the database itself."""
    return Path(f"{settings(DATABASES)[database]['pg1-path']}-{what}")


def make_folder(folder: Path, backups: list[Data]) -> None:
    """Make the folder of a copy. Raises Failed when there is no room."""
    wanted = max((each["info"]["size"] for each in backups[-1:]), default=0) + SPARE_BYTES
    free = shutil.disk_usage(folder.parent).free
    if free < wanted:
        raise Failed(f"no room for a copy: {wanted / 1e9:.1f} GB are needed, {free / 1e9:.1f} GB are free")
    as_owner("mkdir", "--mode=700", str(folder))


def newest_backups(database: str) -> list[Data]:
    """Return the newest backup of each repository that answers."""
    return [backup for each in listed(database) for backup in each["backups"][-1:]]


@contextmanager
def temporary_copy(database: str, what: str, backups: list[Data], *wanted: str) -> Iterator[Path]:
    """Restore a copy that is there while the block runs; yields its folder. Raises Failed."""
    folder = folder_of(database, what)
    remove(database, folder)
    make_folder(folder, backups)
    try:
        run(TOOL, "restore", str(folder), *wanted, "--database", database)
        yield folder
    finally:
        remove(database, folder)


def remove(database: str, folder: Path) -> None:
    """Remove a copy, also one that was left when somebody was cut off."""
    if folder.exists():
        if (folder / "PG_VERSION").exists():
            run(databases()[database]["program"], "stop", str(folder))
        as_owner("rm", "-r", "--", str(folder))


def as_owner(*argv: str) -> str:
    """Run a command as the user whose databases these are: root does nothing by name in folders of theirs."""
    return run(*(() if os.getuid() else ("runuser", "-u", (FOLDER / "tls").owner(), "--")), *argv)


def run(*argv: str) -> str:
    """Return what a command prints. Raises Failed with its last words."""
    done = subprocess.run(argv, capture_output=True, text=True, errors="replace", cwd="/")
    if done.returncode:
        raise Failed(" / ".join((done.stderr or done.stdout).strip().splitlines()[-3:]))
    return done.stdout.strip()


# For people


def open_copy(database: str, wanted: tuple[str, ...]) -> None:
    """Restore a copy and run it in a unit of its own, which takes it away when it ends. Raises Failed."""
    close_copy(database)
    folder = folder_of(database, "copy")
    make_folder(folder, newest_backups(database))
    try:
        run(TOOL, "restore", str(folder), *wanted, "--database", database)
        limits = ("MemoryMax=1G", "CPUWeight=idle", "IOSchedulingClass=idle", "TimeoutStartSec=infinity")
        end = (f"RuntimeMaxSec={KEPT_S}", "KillSignal=SIGINT", f"ExecStopPost=/bin/rm -rf {folder}")
        options = (f"--unit={unit_of(database)}", "--service-type=forking", "--collect")
        properties = [f"--property={each}" for each in (*limits, *end)]
        run("systemd-run", "--quiet", *options, *properties, databases()[database]["program"], "start", str(folder))
    except Failed:
        as_owner("rm", "-rf", "--", str(folder))
        raise
    print("the copy runs")


def give_back(database: str, wanted: tuple[str, ...], part: tuple[str, ...]) -> None:
    """Restore a copy beside the leader, bring a part of it back into the running database, and remove it.

    ``part``: as the database's own program takes it. Raises Failed.
    """
    with temporary_copy(database, "part", newest_backups(database), *wanted) as folder:
        print(run(databases()[database]["program"], "give", str(folder), *part))
    as_owner("touch", str(SPOOL / f"{database}.given"))


def close_copy(database: str) -> None:
    """Stop the copy, if there is one, and remove it. Raises Failed."""
    subprocess.run(("systemctl", "stop", unit_of(database)), stderr=subprocess.DEVNULL)
    remove(database, folder_of(database, "copy"))


def unit_of(database: str) -> str:
    """Return the unit that a copy for people runs in."""
    return f"pgbackrest-copy-{database}.service"


# Proofs


def prove_now() -> bool:
    """Let the weekly unit do its work now, with its limits; say what came of it and return whether all is well."""
    begun = time.time()
    subprocess.run(("systemctl", "start", PROOF_UNIT), stderr=subprocess.DEVNULL)
    every = ((name, each) for name, notes in read_proofs().items() for each in notes.values())
    tried = [(name, each) for name, each in every if each["at"] >= begun]
    nothing = f"nothing was tried: journalctl -u {PROOF_UNIT} tells why"
    print("\n".join(f"{name}: {each['why'] or each['words']}" for name, each in tried) or nothing)
    return bool(tried) and not any(each["why"] for _, each in tried)


def prove() -> bool:
    """Prove one backup of each database that this host does not lead; return whether those were well.

    A leader has customers to serve: another host proves. Of several repositories the one is taken that was tried
    longest ago.
    """
    notes, sound = read_proofs(), True
    for name, database in databases().items():
        if database["hosts"] > 1 and leads(name):
            print(f"{name}: this host serves its customers; another one proves its backups")
            continue
        number, note = proven(name, notes.get(name, {}))
        notes.setdefault(name, {})[number] = note
        files.replace(PROOFS, json.dumps(notes))
        sound = sound and not note["why"]
        print(f"{name}: {note['why'] or note['words']}")
    return sound


def proven(database: str, earlier: Data) -> tuple[str, Data]:
    """Restore the backups of one repository and read them; return its number and what came of it."""
    begun = time.time()
    there = [str(each["repository"]) for each in listed(database) if each["backups"]]
    if not there:
        return "0", {"at": begun, "why": "no repository that answers has a backup"}
    number = least_known(there, earlier)
    last = earlier.get(number, {}).get("proven", 0)
    try:
        words = restored(database, int(number))
    except (Failed, OSError) as error:
        return number, {"at": begun, "why": str(error), "proven": last}
    return number, {"at": begun, "why": "", "proven": begun, "words": f"{words} in {time.time() - begun:.0f} s"}


def least_known(numbers: Iterable[str], earlier: Data) -> str:
    """Return the repository that was tried longest ago, or never."""
    return min(numbers, key=lambda each: earlier.get(each, {}).get("at", 0))


def restored(database: str, number: int) -> str:
    """Restore beside production, read everything, remove it; say what was there. Raises Failed."""
    promised = last_commit(database)
    place = wait_for_log(database, number, promised)
    known_of = databases()[database]
    questions = [word for pair in known_of["questions"].items() for word in pair]
    with temporary_copy(database, "proof", place["backups"], "latest", "--repo", str(number)) as folder:
        found = json.loads(run(known_of["program"], "check", str(folder), *questions))
    until = reached(found["until"], place["backups"])
    if until < promised:
        raise Failed(f"the backup ends at {moment(until)}, and the log promised {moment(promised)}")
    return f"{found['tables']} tables read, up to {moment(until)}"


def reached(last_commit: float, backups: list[Data]) -> float:
    """Return up to when a copy is whole: its last commit, or the end of its backup when nobody wrote since."""
    return max(last_commit, ended(backups))


def last_commit(database: str) -> float:
    """Return when the last transaction was committed that this replica has; 0 when nobody knows."""
    found = settings(DATABASES)[database]
    where = ("-h", found["pg1-socket-path"], "-p", found["pg1-port"], "-d", "template1")
    question = "SELECT coalesce(extract(epoch FROM pg_last_xact_replay_timestamp()), 0)"
    return float(run("psql", "-XqAt", *where, "-c", question))


def wait_for_log(database: str, number: int, promised: float) -> Data:
    """Wait until a repository has the log up to a moment; return what it has. Raises Failed."""
    until = time.monotonic() + ARCHIVED_S
    while True:
        found = next(each for each in listed(database) if each["repository"] == number)
        if found.get("newest", 0) >= promised:
            return found
        if time.monotonic() > until:
            why = found["error"] or f"it ends at {moment(found['newest'])}, and {moment(promised)} was committed"
            raise Failed(f"the log does not arrive in the repository: {why}")
        time.sleep(5)


def listed(database: str) -> list[Data]:
    """Return what every repository has of a database."""
    return [each for each in known(thorough=False) if each["stanza"] == database]


def moment(seconds: float) -> str:
    """Return a moment in words."""
    return time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(seconds))
