"""pgBackRest on this host: its settings, and how it is called."""

import configparser
import json
import re
from io import StringIO
from pathlib import Path
from typing import Any

from holdfast.host import commands, files, records
from holdfast.host.errors import Failed, TimedOut
from holdfast.host.restore_tests import RestoreTest

PGBACKREST = "/usr/bin/pgbackrest"
FOLDER = Path("/etc/pgbackrest")
# The settings of this host as a database host, and as a repository host.
DATABASES, OWN = FOLDER / "pgbackrest.conf", FOLDER / "repository.conf"
SPOOL = Path("/var/spool/pgbackrest")
RESTORE_TESTS = SPOOL / "proofs.json"
# For keys that must not stay on the disk of a cleared host.
RUNTIME = Path("/run/pgbackrest")
# For what only asks a repository, and for a TCP connection.
QUERY_TIMEOUT_S, CONNECT_TIMEOUT_S = 15, 3
# For what also asks the database hosts, each of which may be off.
STANZA_TIMEOUT_S = 1800
RETRIES = re.compile(r"raised from \S+ protocol: | \[\w+\] on \d+ retries .*")
# A part of the JSON of `pgbackrest info`.
Info = dict[str, Any]


def settings(path: Path) -> configparser.ConfigParser:
    """Return the settings in a file; none if it is missing."""
    found = configparser.ConfigParser(strict=False, interpolation=None, delimiters=("=",))
    found.read(path)
    return found


def stanzas(path: Path) -> tuple[str, ...]:
    """Return the names of the databases."""
    return tuple(name for name in settings(path).sections() if not name.startswith("global"))


def repositories(path: Path) -> tuple[int, ...]:
    """Return the numbers of the repositories."""
    options = settings(path)["global"] if path.exists() else {}
    return tuple(sorted({int(name[4 : name.index("-")]) for name in options if name.startswith("repo")}))


def settings_from(folder: str, path: Path = DATABASES) -> Path:
    """Return a file of settings whose repositories are another site's folder in each storage; ``path`` for none.

    It stays until the next boot: a recovery reads it for each segment. Nothing that writes is ever given it.
    """
    if not folder:
        return path
    found, text, derived = settings(path), StringIO(), RUNTIME / f"from-{folder}.conf"
    options = found["global"]
    for name in [each for each in options if each.startswith("repo")]:
        repository, _, option = name.partition("-")
        if f"{repository}-type" not in options:
            del options[name]
        elif option == "path":
            options[name] = str(Path(options[name]).with_name(folder))
    found.write(text, space_around_delimiters=False)
    files.replace(derived, text.getvalue(), 0o600)
    return derived


def identity(path: Path, number: int) -> str:
    """Return a name that stays with a repository. Its number passes to another one when the cluster file changes."""
    found, options = settings(path), ("host", "s3-endpoint", "s3-bucket", "sftp-host", "path")
    return " ".join(filter(None, (found.get("global", f"repo{number}-{each}", fallback="") for each in options)))


def read_restore_tests() -> dict[str, dict[str, RestoreTest]]:
    """Return the last restore tests on this host, by stanza and `identity` of the repository."""
    return records.read_or(dict[str, dict[str, RestoreTest]], RESTORE_TESTS, {})


def leads(stanza: str) -> bool:
    """Tell whether the server of a database on this host runs, and follows no other."""
    known = settings(DATABASES)
    data = Path(known[stanza]["pg1-path"]) if stanza in known else Path("/nonexistent")
    return (data / "postmaster.pid").exists() and not (data / "standby.signal").exists()


def pgbackrest(path: Path, stanza: str, *words: str, timeout_s: commands.Limit = QUERY_TIMEOUT_S) -> str:
    """Run pgBackRest with a file of settings, and return what it prints. Raises Failed."""
    return checked(commands.run((PGBACKREST, f"--config={path}", f"--stanza={stanza}", *words), timeout_s))


def checked(result: commands.Result) -> str:
    """Return what pgBackRest has printed. Raises Failed with its own reason."""
    if result.timed_out:
        raise TimedOut(result.stderr)
    if not result.ok:
        raise Failed(reason(result.stdout + result.stderr) or result.failure)
    return result.stdout


def reason(text: str) -> str:
    """Return the first error that the engine names, on one line, without its number and the story of its retries."""
    lines = RETRIES.sub("", text.partition("ERROR: ")[2]).splitlines()
    hints = [line.strip() for line in lines[1:] if line.startswith(" ")]
    return " ".join([lines[0].partition("]: ")[2] or lines[0], *hints[:2]]) if lines else ""


def info(path: Path, stanza: str, number: int) -> list[Info]:
    """Return what a repository says of a database. Raises Failed when it does not answer."""
    found: list[Info] = json.loads(pgbackrest(path, stanza, f"--repo={number}", "--output=json", "info"))
    return found


def current_backups(answer: list[Info]) -> list[Info]:
    """Return the backups in an `info`, oldest first, without those of a database that was since reinitialised."""
    ids = ((found, found["db"][-1]["id"]) for found in answer if found["db"])
    return [each for found, current in ids for each in found["backup"] if each["database"]["id"] == current]


def newest_end(backups: list[Info]) -> float:
    """Return when the newest backup ended, 0 when there is none."""
    return float(backups[-1]["timestamp"]["stop"]) if backups else 0.0
