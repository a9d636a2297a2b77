"""Probe whether WAL is archived and backups are made."""

from functools import partial

from holdfast.components.pgbackrest.build import (
    MISSED_FOLDER,
    RESTORE_TEST_RESULTS,
    SERVER_UNIT,
    SPOOL,
    UPKEEP_STATE,
    UPKEEP_UNIT,
    UPLOAD_RESULTS,
    local_databases,
)
from holdfast.components.pgbackrest.readings import read_backup
from holdfast.components.pgbackrest.spec import repositories_served
from holdfast.model.component import Context
from holdfast.model.probes import Probe, command
from holdfast.model.site_state import STANDBY, TERM_FILE
from holdfast.model.sql import WalTerms
from holdfast.model.storage import repositories
from holdfast.model.templates import render


def probes(context: Context) -> tuple[Probe, ...]:
    """Return the probe that checks for unarchived WAL on a leader's host, and for backups on a repository host."""
    if not context.bindings_of(WalTerms):
        return ()
    served_repositories = repositories_served(context.spec, context.layer, context.host.name)
    # The script is sent inline: a file would be missing on servers that an older version set up.
    script = render(
        __package__,
        "probe.sh.j2",
        databases=local_databases(context),
        own=served_repositories,
        standby=STANDBY if context.spec.sites else "",
        term=TERM_FILE,
        note=UPKEEP_STATE,
        sent=UPLOAD_RESULTS,
        proofs=RESTORE_TEST_RESULTS,
        upkeep=UPKEEP_UNIT,
        missed=MISSED_FOLDER,
        spool=SPOOL,
        repositories=repositories(context.spec, context.layer),
    )
    reader = partial(
        read_backup, locations={str(repository.number): repository.location for repository in served_repositories}
    )
    return (
        Probe(
            "backup",
            command("sh", "-c", script),
            reader,
            units=(SERVER_UNIT, UPKEEP_UNIT) if served_repositories else (SERVER_UNIT,),
        ),
    )
