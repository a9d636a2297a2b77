"""The data that an import would replace: find it, ask for consent, and back it up."""

import asyncio
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from datetime import UTC, datetime

from holdfast.cli.terminal import say
from holdfast.common.errors import UsageError
from holdfast.common.text import clean, counted, format_list
from holdfast.core.apply import gate
from holdfast.core.apply.steps import show_and_perform
from holdfast.core.cluster import Cluster
from holdfast.core.fleet import Fleet
from holdfast.core.opening import authority_file
from holdfast.core.operation import Operation
from holdfast.features.app_import.database import Database, DatabaseAccess, run_script
from holdfast.features.app_import.inventory import measure_folder
from holdfast.features.app_import.uploads import UploadFolder, find_distinct_folders
from holdfast.features.backup.plan import plan_backup
from holdfast.state import authority

# The command name under which an import takes the cluster's lock and appears in the history.
COMMAND = "import"


@dataclass(frozen=True, slots=True)
class ExistingData:
    """The data in the cluster that an import would replace.

    - ``tables``: a sentence about the database's tables, or "" if there are none.
    - ``folders``: a sentence about each folder that has files.
    - ``tables_not_in_dump``: the existing tables and views that the dump does not contain.
    """

    tables: str
    folders: tuple[str, ...]
    tables_not_in_dump: tuple[str, ...] = ()

    @property
    def descriptions(self) -> tuple[str, ...]:
        """One sentence for the database, and one for each folder."""
        return tuple(filter(None, (self.tables, *self.folders)))


def make_access(cluster: Cluster, fleet: Fleet, database: Database) -> DatabaseAccess:
    """Return the connections and credentials for logging in to an application's database."""
    password = cluster.vault.values_for(cluster.design, authority.now())[database.terms.secret(database.name)]
    return DatabaseAccess(fleet, database, password, authority_file(cluster.file))


async def wait_for_transfers(cluster: Cluster, database: Database) -> None:
    """Wait while a member of the database receives a copy. Raises GateError if that makes no progress.

    An import changes the schema, which can spoil a copy that is under way.
    """
    members = cluster.design.members_of(cluster.design.member_name_for(database.layer))
    async with cluster.require_fleet() as fleet:
        await gate.wait_for(cluster.make_context(fleet), members, gate.members_receiving_copy)


async def find_existing_data(
    cluster: Cluster,
    fleet: Fleet,
    database: Database | None,
    folders: Iterable[tuple[UploadFolder, ...]],
    new_tables: Collection[str] | None = None,
) -> ExistingData:
    """Describe the tables in ``database`` and the files in ``folders``.

    Each item of ``folders`` holds one folder's copies on all hosts. ``new_tables`` names the tables in the dump that
    is to be imported, if there is one.
    """
    tables_sentence = ""
    folder_sentences: list[str] = []
    tables_not_in_dump: list[str] = []
    if database:
        async with make_access(cluster, fleet, database).as_application() as session:
            names = await run_script(session, database.dumps.existing_tables(database.name))
        if names:
            table_summary = f"{counted(len(names), 'table')} of {database.layer} ({format_list(names)})"
            tables_sentence = f"database {database.name} has {table_summary}"
        if new_tables is not None:
            # A dump may quote names that need no quotes.
            dumped_names = {name.replace('"', "") for name in new_tables}
            tables_not_in_dump = [clean(name) for name in names if name.replace('"', "") not in dumped_names]
    for folder_on_hosts in folders:
        for target in await find_distinct_folders(fleet, folder_on_hosts):
            host = target.member.host
            if file_count := (await measure_folder(fleet.wires[host], target)).file_count:
                folder_sentences.append(f"folder {target.folder} on {host} has {counted(file_count, 'file')}")
    return ExistingData(tables_sentence, tuple(folder_sentences), tuple(tables_not_in_dump))


def require_replace_option(existing_data: ExistingData, replace: bool) -> None:
    """Raise UsageError if there is data and the operator has not given --replace; otherwise warn of its loss."""
    if existing_data.descriptions and not replace:
        raise UsageError(
            "\n".join((*existing_data.descriptions, "nothing was changed; --replace overwrites all of this"))
        )
    warn_of_existing_data(existing_data, "they will be deleted")


def warn_of_existing_data(existing_data: ExistingData, consequence: str) -> None:
    """Print each kind of existing data, with the ``consequence`` for it."""
    for description in existing_data.descriptions:
        say(f"{description}: {consequence}")
    if existing_data.tables_not_in_dump:
        names = ", ".join(existing_data.tables_not_in_dump)
        say(f"these tables are not in the dump, so --replace deletes them and nothing takes their place: {names}")


def back_up_database(cluster: Cluster, layer: str) -> None:
    """Take a backup, unless some repository can already restore the database's present state. Raises RunError."""
    repositories = asyncio.run(cluster.backups(thorough=True))
    if all(repository.unrestorable_reason for repository in repositories if repository.database == layer):
        steps = plan_backup(cluster.design, datetime.now(UTC), cluster.excluded_hosts).steps
        show_and_perform(cluster, Operation(COMMAND, steps), yes=True)
    moment = datetime.now(UTC).isoformat(timespec="seconds")
    say(f"the existing tables are backed up; to recover them: holdfast restore --layer {layer} --to {moment}")


def back_up_files(cluster: Cluster, layer: str) -> None:
    """Back up the application's files now, because the last hourly backup lacks the newest ones. Raises RunError."""
    spec = cluster.design.spec
    other_hosts = {host.name for host in spec.hosts} - set(spec.layers[layer].hosts)
    excluded_hosts = cluster.excluded_hosts | other_hosts
    steps = plan_backup(cluster.design, datetime.now(UTC), excluded_hosts, only_files=True).steps
    show_and_perform(cluster, Operation(COMMAND, steps), yes=True)
    moment = datetime.now(UTC).isoformat(timespec="seconds")
    say(f"the existing files can be recovered for two days: holdfast restore --layer {layer} --to {moment}")
