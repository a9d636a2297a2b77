"""The additional parts of a member in a cluster with two sites; `service/site.py` does the work."""

import json
from typing import Any

from holdfast.components.postgres.names import own_names
from holdfast.model.component import Context
from holdfast.model.parts import Effect, File, Part, running_unit
from holdfast.model.programs import digest
from holdfast.model.site_state import REPORTS
from holdfast.model.spec import Host
from holdfast.model.templates import render
from holdfast.model.terms import ArchiveTerms

SITE_MODULES = ("remote_archive", "heartbeat", "site", "standby")
# Keeps WAL for the other site on all members, so that it outlives a failover. A standby cluster has none.
SLOTS: dict[str, Any] = {"slots": {"other_site": {"type": "physical", "cluster_type": "primary"}}}


def other_site_peers(context: Context) -> tuple[Host, ...]:
    """Return the hosts of this database at the other site."""
    other = context.spec.other
    return tuple(map(other.host, other.layers[context.layer.name].hosts)) if other else ()


def site_command(context: Context) -> str:
    """Return the command line of `service/site.py`, without its verb; "" without sites."""
    names = own_names(context)
    return " ".join((*names.program("site"), f"{names.folder}/site.json")) if context.spec.sites else ""


def site_parts(context: Context, programs: tuple[Part, ...], archive: ArchiveTerms | None) -> tuple[Part, ...]:
    """Return the service that follows the term; it restarts when its ``programs`` change."""
    if not context.spec.sites:
        return ()
    names, layer = own_names(context), context.layer.name
    unit = f"{names.runtime}-site.service"
    settings = {
        "layer": layer,
        "site": context.host.site,
        "near": [host.name for host in context.peers],
        "far": {host.name: host.address for host in other_site_peers(context)},
        "shared": [names.dynamic, names.restart],
        "fetch": archive.fetch if archive else "",
        "fetch_far": f"{site_command(context)} fetch %f %p" if archive else "",
    }
    service = render(
        __package__,
        "site.service.j2",
        layer=layer,
        command=site_command(context),
        reports=REPORTS.removeprefix("/run/"),
        digest=digest(programs),
    )
    before_start = render(__package__, "site.conf.j2", command=site_command(context))
    return (
        # Takes effect at the next start, so adding a site restarts no database.
        File(f"/etc/systemd/system/{names.unit}.d/site.conf", before_start),
        File(f"{names.folder}/site.json", json.dumps(settings, indent=2) + "\n", unit=unit, effect=Effect.RESTART),
        *running_unit(unit, service),
    )


def forget_sites(context: Context) -> tuple[str, ...]:
    """Return the command that drops the function which served archived WAL to the other site.

    Patroni drops the slot itself. The heartbeats stay: they still record who wrote each timeline, and a restore would
    mistake dropping their table for a user's DROP.
    """
    drop = "IF NOT pg_is_in_recovery() THEN DROP FUNCTION IF EXISTS public.holdfast_segment; END IF;"
    psql = ("runuser", "-u", "postgres", "--", "psql", "-X", "-d", own_names(context).conninfo())
    return (*psql, "-c", f"DO $$ BEGIN {drop} END $$")
