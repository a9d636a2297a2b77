"""Health probes of a member. They read the same state that the member reports to its peers and to routers."""

from collections.abc import Mapping
from functools import partial

from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.inspection import Inspection
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import (
    LOCAL_REQUEST_TIMEOUT_S,
    Probe,
    Reading,
    Watch,
    WatchSample,
    call_of,
    host_state,
    http_request,
)
from holdfast.core.contract.templates import render
from holdfast.engines.database.inspection import make_inspection
from holdfast.engines.database.mariadb.archive import find_store_terms
from holdfast.engines.database.mariadb.inspection import read_sessions, read_totals
from holdfast.engines.database.mariadb.names import own_names, ports_of
from holdfast.engines.database.mariadb.readings import SERVING_ROLES, read_archive, read_member, read_vote
from holdfast.engines.database.mariadb.service.key_query import KEYS_QUERY
from holdfast.engines.database.mariadb.settings import split_parameters
from holdfast.engines.database.mariadb.spec import GaleraOptions, is_arbitrator
from holdfast.engines.database.statements import statement_inspections


def probes(context: Context) -> tuple[Probe, ...]:
    """Return the probes of a member's state and, if the database has backups, of its archive progress file."""
    names = own_names(context)
    if is_arbitrator(context):
        vote = host_state(documents={"vote": names.vote_file})
        return (Probe("vote", vote, read_vote, units=(names.arbitrator_unit,)),)
    url = f"https://{context.host.address}:{ports_of(context.spec, context.layer).status}/state"
    request = http_request(url, headers={"Holdfast-Drift": "1"}, ca_file=f"{names.tls}/ca.crt")
    rebuild_command = f"holdfast host replace {context.host.name} --layer {context.layer.name}"
    parser = partial(
        read_member,
        rebuild_command=rebuild_command,
        is_alone=len(context.peers) == 1,
        force_command=" ".join(names.tool_argv("force")),
        convert_command=" ".join(names.tool_argv("convert")),
    )
    units = (names.unit, names.status_unit, *((names.site_unit,) if context.spec.sites else ()))
    member_probe = Probe("member", request, parser, units, LOCAL_REQUEST_TIMEOUT_S)
    if not find_store_terms(context):
        return (member_probe,)
    progress = host_state(documents={"note": f"{names.archive_state}/archive.json"})
    backup_units = (names.archive_unit, names.backup_unit, names.seed_unit)
    return (member_probe, Probe("archive", progress, read_archive, backup_units))


def inspections(context: Context) -> tuple[Inspection, ...]:
    """Return the inspections of a member.

    They work even when ``max_connections`` is reached: MariaDB reserves one more session for a superuser.
    """
    if is_arbitrator(context):
        return ()
    names, host = own_names(context), context.host.name
    _, dynamic_parameters = split_parameters(GaleraOptions.of(context.layer))
    script = render(
        __package__,
        "inspection.sql.j2",
        # The server may reformat values other than numbers and keywords, so such values cannot be compared.
        expected={name: value if value.isalnum() else "" for name, value in dynamic_parameters.items()},
        manages_read_only=bool(context.spec.sites) or len(context.peers) > 1,
        keys_query=KEYS_QUERY,
    )
    read = call_of(
        read_sessions,
        host=host,
        host_names={server.address: server.name for server in context.spec.hosts},
        client_argv=("mariadb", *names.defaults_options, "-e"),
    )
    # With --force, a statement that fails or times out is skipped, and the remaining statements still run.
    options = ("--skip-ssl", "-BN", "--raw", "--unbuffered", "--force", "--default-character-set=utf8mb4")
    argv, query = names.client_argv("mariadb", *options), render(__package__, "statements.sql.j2")
    statements = statement_inspections(argv, query, "SLEEP", call_of(read_totals, host=host))
    return (make_inspection(argv, script, read), *statements)


def watches(context: Context) -> tuple[Watch, ...]:
    """Return the watch (a query that is repeated during a drill) that asks the server whether it is the writer.

    The query first waits until the server has caught up with its cluster, so a partitioned server does not answer.
    """
    if is_arbitrator(context):
        return ()
    options = ("--skip-ssl", "-BN", "--unbuffered", "--init-command=SET wsrep_sync_wait = 1")
    argv = own_names(context).client_argv("mariadb", *options)
    query = "SELECT name = @@wsrep_node_name AND NOT @@read_only FROM holdfast.writer;"
    layer = context.layer.name
    sample_by_answer = {"1": WatchSample(True), "0": WatchSample(False)}
    return (Watch(f"{layer} leader", f"leads the {layer}", argv, query, sample_by_answer.get),)


def explain_irreplaceable(others: Mapping[Member, Reading]) -> str:
    """Return why a member cannot be replaced, or "". Only a serving member is certain to have all data."""
    if any(reading.role in SERVING_ROLES for reading in others.values()):
        return ""
    return "no other member is serving, so this member may have the only copy of the newest data"
