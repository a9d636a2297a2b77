"""Describe a live import, which copies a running site from its old server into the cluster.

The output has two parts: the result of checking the old server, and the operator's next steps.
"""

from collections.abc import Iterable, Iterator

from holdfast.common.progress import format_decimal_size
from holdfast.common.text import clean, counted
from holdfast.config.spec import Spec
from holdfast.core.contract.hooks.live_import import KEY_DAYS, Examination, LiveImport, Trap
from holdfast.features.live_import.check import ServerFacts


def check_lines(
    live_import: LiveImport, server: ServerFacts, database: Examination | None, warnings: Iterable[Trap]
) -> Iterator[str]:
    """Yield the data found on the old server, the changes that the import will make there, and any warnings."""
    yield f"Old server {live_import.address}, with the host key {live_import.host_key}"
    if database:
        yield clean(f"database {database.database}: {database.summary}, {format_decimal_size(database.size_bytes)}")
    for name, folder in server.folders.items():
        size = f"{counted(folder.file_count, 'file')}, {format_decimal_size(folder.size_bytes)}"
        yield clean(f"folder {folder.path} → {name}: {size}")
    if live_import.cluster_file:
        yield f"the secrets of {live_import.application} are replaced with those in the old cluster"
    yield f"visitors of the cluster are forwarded to {live_import.site_url} until the cutover"
    yield "\nChanges on the old server, which holdfast app import --abort undoes:"
    yield f"  + a key for each host in the authorized_keys of {live_import.ssh_user}, valid for {KEY_DAYS} days"
    if database:
        yield "    (the database's hosts can run commands as the old database's administrator)"
    yield f"  + a program in {live_import.old_folder}, and a systemd unit that reopens the site if a cutover fails"
    database_changes = database.changes if database else ()
    for change in database_changes:
        yield f"  + {clean(change.description)}" + (f" ({clean(change.interruption)})" if change.interruption else "")
    if lines := list(trap_lines(warnings)):
        yield from ("\nWarnings:", *(f"  {line}" for line in lines))


def trap_lines(traps: Iterable[Trap]) -> Iterator[str]:
    """Yield each trap (a property of the old site that endangers the import), with its remedy on the next line."""
    for trap in traps:
        yield from (clean(trap.problem), f"  → {clean(trap.remedy)}")


def next_step_lines(live_import: LiveImport, spec: Spec) -> Iterator[str]:
    """Yield the steps that the operator takes while the cluster replicates the old server's data."""
    option = f" --app {live_import.application}" if len(spec.of_kind("app")) > 1 else ""
    yield f"{live_import.application} replicates from {live_import.address}, even while this computer is off. Next:"
    yield "  1. holdfast status shows the progress of the copy, and then the replication lag"
    yield f"  2. point the site's DNS records to the cluster, which forwards visitors to {live_import.site_url}"
    yield "     (the old site should trust the headers X-Forwarded-For and X-Forwarded-Proto from the edge hosts)"
    yield f"  3. when the old DNS records have expired: holdfast app import --cutover{option}"
