"""Whether the log is handed over, and whether backups are made."""

from holdfast.components.pgbackrest.build import MISSED, NOTE, PROOFS, SERVER, SPOOL, UPKEEP, here
from holdfast.components.pgbackrest.readings import read_backup
from holdfast.components.pgbackrest.spec import served
from holdfast.model.component import Context
from holdfast.model.sites import STANDBY
from holdfast.model.sql import WalTerms
from holdfast.model.storage import repositories
from holdfast.model.templates import render
from holdfast.model.watch import Probe


def probes(context: Context) -> tuple[Probe, ...]:
    """Ask the leader's host for log that waits, and the host of a repository for its backups."""
    if not context.bound(WalTerms):
        return ()
    # The text itself travels: a file would be missing on servers that an older version has set up.
    script = render(
        __package__,
        "probe.sh.j2",
        databases=here(context),
        own=served(context.spec, context.layer, context.host.name),
        standby=STANDBY if context.spec.sites else "",
        note=NOTE,
        proofs=PROOFS,
        upkeep=UPKEEP,
        missed=MISSED,
        spool=SPOOL,
        repositories=repositories(context.spec, context.layer),
    )
    return (Probe("backup", ("sh", "-c", script), read_backup, units=(SERVER, UPKEEP)),)
