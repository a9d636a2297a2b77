"""Access to the backup repositories.

All access goes through the *store*, the program that `GaleraFacts.store_program` names. Its subcommand `keep`
uploads, `bring` downloads, and `kept` lists the contents of each repository. The listing calls a repository "place".

Only root can open the repositories. Commands that touch the server's folders run as the server's user.
"""

import json
from collections.abc import Iterable
from typing import Any

from holdfast.core.contract.thresholds import DATA_TIMEOUT_S
from holdfast.host import commands
from holdfast.host.activity import DATA_STALL
from holdfast.host.errors import HostError
from holdfast.host.restored_copies import run

from .catalog import CatalogEntry, entry_from_stream
from .facts import NAMES, GaleraFacts

# Raises the limit of 1,024 open files, because mariadb-backup keeps the files of all tables open.
_WITH_MAX_OPEN_FILES = ("bash", "-c", 'ulimit -S -n hard && exec "$@"', "-")
AS_SERVER_USER = (*_WITH_MAX_OPEN_FILES, *NAMES.as_user)
# A cluster can have several MariaDB layers. The first one uses the default repositories, and has no `NAMES.layer`.
_LAYER_OPTIONS = (f"--layer={NAMES.layer}",) if NAMES.layer else ()
# The name that identifies this database's backups in the store.
OWNER = "galera"


def run_as_server_user(*argv: str, timeout_s: float = DATA_TIMEOUT_S) -> str:
    """Run a command as the server's user, and return its stdout. Raises HostError."""
    return run(*AS_SERVER_USER, *argv, timeout_s=timeout_s)


def query_tool(*argv: str) -> Any:
    """Run a subcommand of galera-tool as the server's user, and parse its JSON output. Raises HostError."""
    return json.loads(run_as_server_user(*NAMES.tool_argv(*argv)))


def upload(facts: GaleraFacts, repository: str, kind: str, name: str, tags: Iterable[str], *command: str) -> None:
    """Run a command as the server's user, and store its stdout in a repository. Raises HostError."""
    # The server's user controls the names of binlog files. The store would parse a name that begins with "-" as an
    # option, which could select another layer's repository.
    if name.startswith("-"):
        raise HostError(f"{name!r} is not the name of a binlog file")
    stream = (repository, OWNER, kind, name, *tags)
    run(facts.store_program, "keep", *_LAYER_OPTIONS, *stream, "--", *AS_SERVER_USER, *command)


def download(facts: GaleraFacts, entry: CatalogEntry, *command: str, folder: str | None = None) -> None:
    """Feed a backup or binlog file to a command that runs as the server's user. Raises HostError."""
    source = (facts.store_program, "bring", entry.repository, entry.id, entry.name, *_source_options(folder))
    commands.pipe(source, (*AS_SERVER_USER, *command), DATA_STALL, cwd="/").stdout_or_raise()


def read_catalog(facts: GaleraFacts, folder: str | None = None) -> tuple[tuple[CatalogEntry, ...], dict[str, str]]:
    """Return the entries of all repositories, and the error of each repository that failed. Raises HostError."""
    listings = json.loads(run(facts.store_program, "kept", OWNER, *_source_options(folder)))
    catalog = tuple(entry_from_stream(listing["place"], stream) for listing in listings for stream in listing["kept"])
    return catalog, {listing["place"]: listing["error"] for listing in listings if listing["error"]}


def _source_options(folder: str | None) -> tuple[str, ...]:
    """Return the options that select this layer's repositories, in the ``folder`` of another site if any."""
    return (*_LAYER_OPTIONS, "--from", folder) if folder else _LAYER_OPTIONS
