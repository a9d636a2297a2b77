"""Probe whether WAL is archived and backups are made."""

from functools import partial
from typing import Any

from holdfast.config.options.storage import repositories
from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.site_state import STANDBY, TERM_FILE
from holdfast.core.contract.probes import Probe, own_collector
from holdfast.core.contract.sql import WalTerms
from holdfast.engines.backup.pgbackrest.build import (
    MISSED_FOLDER,
    RESTORE_TEST_RESULTS,
    SERVER_UNIT,
    SPOOL,
    UPKEEP_STATE,
    UPKEEP_UNIT,
    UPLOAD_RESULTS,
    local_databases,
)
from holdfast.engines.backup.pgbackrest.readings import read_backup
from holdfast.engines.backup.pgbackrest.spec import repositories_served
from holdfast.engines.backup.protection import protection_probes


def probes(context: Context) -> tuple[Probe, ...]:
    """Return the probe that checks for unarchived WAL on a leader's host, and for backups on a repository host."""
    if not context.bindings_of(WalTerms):
        return ()
    served_repositories = repositories_served(context.spec, context.layer, context.host.name)
    databases = {
        database.server.component: _collector_paths(
            context, database.server.component, database.offer.terms.data_folder
        )
        for database in local_databases(context)
    }
    # The keyword arguments for `read_host_state`: the files and units that the probe reads.
    host_state_options: dict[str, Any] = {"documents": {"tests": RESTORE_TEST_RESULTS} if databases else {}}
    if served_repositories:
        host_state_options["documents"] |= {"last_run": UPKEEP_STATE, "uploads": UPLOAD_RESULTS}
        host_state_options["units"] = (UPKEEP_UNIT,)
    if context.spec.sites:
        host_state_options["listings"] = {"term": TERM_FILE}
    standby_file = STANDBY if context.spec.sites else ""
    collector = own_collector(__package__, databases=databases, standby_file=standby_file, state=host_state_options)
    reader = partial(
        read_backup, locations={str(repository.number): repository.location for repository in served_repositories}
    )
    units = (SERVER_UNIT, UPKEEP_UNIT) if served_repositories else (SERVER_UNIT,)
    return (Probe("backup", collector, reader, units), *protection_probes("pgbackrest", served_repositories))


def _collector_paths(context: Context, database: str, data_folder: str) -> dict[str, object]:
    """Return the paths that `service/probe.py` examines for one database."""
    missed_files = {
        repository.location: f"{MISSED_FOLDER}/{database}.{repository.number}"
        for repository in repositories(context.spec, context.layer)
    }
    partial_restore_marker = f"{SPOOL}/{database}.given"
    return {"data_folder": data_folder, "given_file": partial_restore_marker, "missed_files": missed_files}
