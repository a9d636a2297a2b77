"""Whether the WAL is archived, and whether backups are made."""

from functools import partial

from holdfast.components.pgbackrest.build import MISSED, NOTE, PROOFS, SENT, SERVER, SPOOL, UPKEEP, here
from holdfast.components.pgbackrest.readings import read_backup
from holdfast.components.pgbackrest.spec import served
from holdfast.model.component import Context
from holdfast.model.probes import Probe
from holdfast.model.site_state import KEPT, STANDBY
from holdfast.model.sql import WalTerms
from holdfast.model.storage import repositories
from holdfast.model.templates import render


def probes(context: Context) -> tuple[Probe, ...]:
    """Ask the leader's host for WAL that waits, and the host of a repository for its backups."""
    if not context.bound(WalTerms):
        return ()
    own = served(context.spec, context.layer, context.host.name)
    # The text itself travels: a file would be missing on servers that an older version has set up.
    script = render(
        __package__,
        "probe.sh.j2",
        databases=here(context),
        own=own,
        standby=STANDBY if context.spec.sites else "",
        term=KEPT,
        note=NOTE,
        sent=SENT,
        proofs=PROOFS,
        upkeep=UPKEEP,
        missed=MISSED,
        spool=SPOOL,
        repositories=repositories(context.spec, context.layer),
    )
    read = partial(read_backup, places={str(each.number): each.place for each in own})
    return (Probe("backup", ("sh", "-c", script), read, units=(SERVER, UPKEEP) if own else (SERVER,)),)
