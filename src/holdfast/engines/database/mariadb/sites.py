"""The files and units (*parts*) that run `service/site.py` on each member of a cluster with two sites."""

import json

from holdfast.config.spec import Spec
from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.site_state import REPORTS_FOLDER
from holdfast.core.contract.parts import Effect, File, Part, running_unit, value_mark
from holdfast.core.contract.programs import code_digest_file
from holdfast.core.contract.templates import render
from holdfast.engines.database.mariadb.names import DOMAIN, REPLICATION_ACCOUNT, own_names
from holdfast.engines.database.mariadb.service.layer_names import DOMAINS_PER_SITE


def site_gtid_domain(spec: Spec) -> int:
    """Return the GTID domain in which a site numbers its transactions. It is also the server_id of its members."""
    return DOMAIN + DOMAINS_PER_SITE * (spec.site_number - 1)


def site_report_path(context: Context) -> str:
    """Return the file in which a member reports to the other site; "" without sites."""
    return f"{REPORTS_FOLDER}/{context.layer.name}/report.json" if context.spec.sites else ""


def site_parts(context: Context) -> tuple[Part, ...]:
    """Return the parts of the site service, which makes a member either take writes or follow the other site."""
    other_site, layer = context.spec.other_site, context.layer
    if not other_site:
        return ()
    names = own_names(context)
    settings_file = f"{names.configuration}/site.json"
    settings = {
        "layer": layer.name,
        "site": context.host.site,
        "near": [host.name for host in context.peers],
        "far": {name: other_site.host(name).address for name in other_site.layers[layer.name].hosts},
        "far_domain": site_gtid_domain(other_site),
        "password": value_mark(names.secret(REPLICATION_ACCOUNT)),
    }
    service = render(
        __package__,
        "site.service.j2",
        layer=layer.name,
        user=names.user,
        command=names.tool_argv("site", settings_file),
        reports=REPORTS_FOLDER.removeprefix("/run/"),
    )
    text = json.dumps(settings, indent=2) + "\n"
    return (
        File(settings_file, text, names.user, names.user, 0o600, names.site_unit, Effect.RESTART, sensitive=True),
        code_digest_file(names.site_unit, "galera site"),
        *running_unit(names.site_unit, service),
    )


def forget_sites(context: Context) -> tuple[str, ...]:
    """Return the command that cleans up after a site was removed.

    It drops the replication account, and the heartbeat and lineage tables of `service/site.py`.

    A heartbeat contains the term, a counter of site switches. That counter restarts at 1 if a second site is added
    later, and the higher number in an old heartbeat would then keep the database read-only.
    """
    # The statements are replicated, so only the first member runs them.
    if context.host != context.peers[0]:
        return ()
    statements = (
        f"DROP USER IF EXISTS {REPLICATION_ACCOUNT}",
        f"DROP DATABASE IF EXISTS {REPLICATION_ACCOUNT}",
        "DROP TABLE IF EXISTS holdfast.lineage",
    )
    # Retry for a minute, because a member refuses schema changes while a backup holds its lock.
    script = 'for _ in $(seq 20); do mariadb --no-defaults -e "$1" && exit; sleep 3; done; exit 1'
    return ("sh", "-c", script, "forget", "; ".join(statements))
