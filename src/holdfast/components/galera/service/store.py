"""Access to the backup repositories.

All access goes through the *store*, the program that `GaleraFacts.store_program` names. Its subcommand `keep`
uploads, `bring` downloads, and `kept` lists the contents of each repository ("place").

Only root can open the repositories. Commands that touch the server's folders run as the server's user.
"""

import json
from collections.abc import Iterable
from typing import Any

from holdfast.host import commands
from holdfast.host.activity import DATA_STALL
from holdfast.host.restored_copies import run
from holdfast.model.backup_schedule import DATA_TIMEOUT_S

from .catalog import CatalogEntry, entry_from_stream
from .facts import USER, GaleraFacts

# Raises the limit of 1,024 open files, because mariadb-backup keeps the files of all tables open.
_WITH_MAX_OPEN_FILES = ("bash", "-c", 'ulimit -S -n hard && exec "$@"', "-")
# setpriv is used because it opens no login session. The journal would log every such session.
AS_SERVER_USER = (*_WITH_MAX_OPEN_FILES, "setpriv", f"--reuid={USER}", f"--regid={USER}", "--init-groups", "--")
TOOL = "/usr/local/lib/holdfast/galera-tool"
FACTS = "/etc/holdfast/galera.json"
# The name that identifies this database's backups in the store.
OWNER = "galera"


def run_as_server_user(*argv: str, timeout_s: float = DATA_TIMEOUT_S) -> str:
    """Run a command as the server's user, and return its stdout. Raises HostError."""
    return run(*AS_SERVER_USER, *argv, timeout_s=timeout_s)


def query_tool(*argv: str) -> Any:
    """Run a subcommand of galera-tool as the server's user, and parse its JSON output. Raises HostError."""
    return json.loads(run_as_server_user(TOOL, argv[0], FACTS, *argv[1:]))


def upload(facts: GaleraFacts, repository: str, kind: str, name: str, tags: Iterable[str], *command: str) -> None:
    """Run a command as the server's user, and store its stdout in a repository. Raises HostError."""
    run(facts.store_program, "keep", repository, OWNER, kind, name, *tags, "--", *AS_SERVER_USER, *command)


def download(facts: GaleraFacts, entry: CatalogEntry, *command: str, folder: str | None = None) -> None:
    """Feed a backup or binlog file to a command that runs as the server's user. Raises HostError."""
    source = (facts.store_program, "bring", entry.repository, entry.id, entry.name, *_folder_options(folder))
    commands.pipe(source, (*AS_SERVER_USER, *command), DATA_STALL, cwd="/").stdout_or_raise()


def read_catalog(facts: GaleraFacts, folder: str | None = None) -> tuple[tuple[CatalogEntry, ...], dict[str, str]]:
    """Return the entries of all repositories, and the error of each repository that failed. Raises HostError."""
    listings = json.loads(run(facts.store_program, "kept", OWNER, *_folder_options(folder)))
    catalog = tuple(entry_from_stream(listing["place"], stream) for listing in listings for stream in listing["kept"])
    return catalog, {listing["place"]: listing["error"] for listing in listings if listing["error"]}


def _folder_options(folder: str | None) -> tuple[str, ...]:
    """Return the options that select the folder of another site's backups."""
    return ("--from", folder) if folder else ()
