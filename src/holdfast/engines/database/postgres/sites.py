"""The files and units that install `service/site.py` on each database member of a cluster with two sites."""

import json
from typing import Any

from holdfast.config.spec import Host
from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.site_state import REPORTS_FOLDER
from holdfast.core.contract.kinds import ArchiveTerms
from holdfast.core.contract.parts import Effect, File, Part, running_unit
from holdfast.core.contract.programs import code_digest_file
from holdfast.core.contract.templates import render
from holdfast.engines.database.postgres.names import own_names

# A replication slot that keeps WAL for the other site. Patroni maintains it on all members, so that it survives a
# failover. The slot is not maintained while this site is the standby site.
SLOTS: dict[str, Any] = {"slots": {"other_site": {"type": "physical", "cluster_type": "primary"}}}


def other_site_peers(context: Context) -> tuple[Host, ...]:
    """Return the hosts of this database at the other site."""
    other_site = context.spec.other_site
    return tuple(map(other_site.host, other_site.layers[context.layer.name].hosts)) if other_site else ()


def site_command(context: Context) -> str:
    """Return the command line of `service/site.py`, without its verb; "" if there is only one site."""
    names = own_names(context)
    return " ".join((*names.program("site"), f"{names.config_dir}/site.json")) if context.spec.sites else ""


def site_parts(context: Context, facts_json: str, archive: ArchiveTerms | None) -> tuple[Part, ...]:
    """Return the service that makes this member's site the primary or a standby, whichever it should be.

    ``facts_json`` holds the member's settings. The service reads them only once, so it restarts when they change.
    """
    if not context.spec.sites:
        return ()
    names, layer = own_names(context), context.layer.name
    unit = f"{names.runtime_name}-site.service"
    # `SiteMember` in `service/site.py` reads these settings. "near" is this site, and "far" is the other site.
    settings = {
        "layer": layer,
        "site": context.host.site,
        "near": [host.name for host in context.peers],
        "far": {host.name: host.address for host in other_site_peers(context)},
        "shared": [names.dynamic_file, names.restart_file],
        "fetch": archive.fetch if archive else "",
        "fetch_far": f"{site_command(context)} fetch %f %p" if archive else "",
    }
    service = render(
        __package__,
        "site.service.j2",
        layer=layer,
        command=site_command(context),
        reports=REPORTS_FOLDER.removeprefix("/run/"),
    )
    settings_json = json.dumps(settings, indent=2) + "\n"
    drop_in = render(__package__, "site.conf.j2", command=site_command(context))
    return (
        # This drop-in takes effect at the next start of Patroni, so adding a site restarts no database.
        File(f"/etc/systemd/system/{names.unit}.d/site.conf", drop_in),
        File(f"{names.config_dir}/site.json", settings_json, unit=unit, effect=Effect.RESTART),
        code_digest_file(unit, "postgres site", settings=facts_json),
        *running_unit(unit, service),
    )


def forget_sites(context: Context) -> tuple[str, ...]:
    """Return the command to drop `holdfast_segment`, the SQL function that served archived WAL to the other site.

    The command runs when the cluster goes back to one site. Patroni drops the replication slot itself. The table
    `holdfast_heartbeat` stays, because restores need its record of which host wrote each timeline. Dropping it would
    also mislead `holdfast restore --before-drop`, which looks for the last dropped table.
    """
    drop_sql = "IF NOT pg_is_in_recovery() THEN DROP FUNCTION IF EXISTS public.holdfast_segment; END IF;"
    psql = ("runuser", "-u", "postgres", "--", "psql", "-X", "-d", own_names(context).conninfo())
    return (*psql, "-c", f"DO $$ BEGIN {drop_sql} END $$")
