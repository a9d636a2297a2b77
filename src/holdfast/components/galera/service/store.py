"""The way to the backup repositories, which only root can open. In the server's folders its own user acts."""

import json
from collections.abc import Iterable
from typing import Any

from holdfast.host import commands
from holdfast.host.activity import DATA_STALL
from holdfast.host.restored_copies import run
from holdfast.model.backup_schedule import DATA_TIMEOUT_S

from .catalog import Entry, entry_of
from .facts import USER, Facts

# Without a session, which the journal would report each time.
AS_SERVER = ("setpriv", f"--reuid={USER}", f"--regid={USER}", "--init-groups", "--")
TOOL = "/usr/local/lib/holdfast/galera-tool"
FACTS = "/etc/holdfast/galera.json"
OWNER = "galera"


def as_server(*argv: str, timeout_s: float = DATA_TIMEOUT_S) -> str:
    """Return what a command prints that runs as the server's user. Raises Failed."""
    return run(*AS_SERVER, *argv, timeout_s=timeout_s)


def ask(*words: str) -> Any:
    """Return what one of the other programs prints as JSON. Raises Failed."""
    return json.loads(as_server(TOOL, words[0], FACTS, *words[1:]))


def upload(facts: Facts, repository: str, what: str, name: str, words: Iterable[str], *command: str) -> None:
    """Store what a command prints that runs as the server's user. Raises Failed."""
    run(facts.store, "keep", repository, OWNER, what, name, *words, "--", *AS_SERVER, *command)


def download(facts: Facts, entry: Entry, *command: str, folder: str | None = None) -> None:
    """Feed a backup or binlog file to a command that runs as the server's user. Raises Failed."""
    source = (facts.store, "bring", entry.repository, entry.id, entry.name, *_from(folder))
    commands.pipe(source, (*AS_SERVER, *command), DATA_STALL, cwd="/").checked()


def read_catalog(facts: Facts, folder: str | None = None) -> tuple[tuple[Entry, ...], dict[str, str]]:
    """Return what all repositories have together, and why some do not answer, by repository. Raises Failed."""
    answers = json.loads(run(facts.store, "kept", OWNER, *_from(folder)))
    catalog = tuple(entry_of(answer["place"], each) for answer in answers for each in answer["kept"])
    return catalog, {each["place"]: each["error"] for each in answers if each["error"]}


def _from(folder: str | None) -> tuple[str, ...]:
    """Return the options for another site's folder in the storages."""
    return ("--from", folder) if folder else ()
