"""A member's offers and needs, and its files, units and steps."""

import json
from collections.abc import Iterable, Mapping
from functools import partial

from holdfast.components.galera import names
from holdfast.components.galera.alerts import ALERTS, CHARTS, LIMITS
from holdfast.components.galera.archive import backup_parts, find_store_terms
from holdfast.components.galera.names import PORT, STATUS_UNIT, TLS, UNIT, USER, password_secret_name, tool_argv
from holdfast.components.galera.offers import build_sql_terms
from holdfast.components.galera.settings import copy_options, split_parameters
from holdfast.components.galera.sites import site_gtid_domain, site_parts, site_report_path
from holdfast.components.galera.spec import GaleraOptions, is_arbitrator
from holdfast.model.alert import alerts_for_two_sites
from holdfast.model.component import Context, Declaration, Need, Offer, Peer
from holdfast.model.egress import UntrustedUser
from holdfast.model.monitoring import MetricsTerms
from holdfast.model.parts import (
    Directory,
    Effect,
    File,
    Package,
    Part,
    Secret,
    Step,
    Unit,
    User,
    escape_marks,
    running_unit,
    systemd_drop_in,
    systemd_unit,
    value_mark,
)
from holdfast.model.programs import LIBRARY, code_digest_file, launcher_file
from holdfast.model.spec import Host, Layer, Spec
from holdfast.model.storage import BackupOptions
from holdfast.model.task import Task, until_role_left
from holdfast.model.templates import render

# The former name of the program `service/switchover.py`. It is still used, because apply also runs that program on
# hosts that have Holdfast 1.0.
SWITCHOVER = "handover"
# The folder of our wrappers for the programs of a full state transfer (SST). `service/run.py` makes the server search
# this folder first.
SST_WRAPPER_FOLDER = f"{LIBRARY}/galera-sst"
# With these options the server reads its option files, reports errors in them, and exits.
VERIFY_COMMAND = ("/usr/sbin/mariadbd", f"--user={USER}", "--verbose", "--help")
# Renders a template, which can use the constants of `names.py`.
_render = partial(render, __package__, names=names)


def declare(spec: Spec, layer: Layer, host: Host) -> Declaration:
    """Offer ``sql`` and declare the four ports that peers use. An arbitrator needs only the replication port."""
    if host.name == GaleraOptions.of(layer).arbitrator:
        return Declaration(peers=(Peer(names.GROUP_PORT, "replication"),), identities=("sql",))
    # The first alert reports a missing writer, which is normal at a standby site.
    alerts = alerts_for_two_sites(ALERTS[:1]) + ALERTS[1:] if spec.sites else ALERTS
    return Declaration(
        offers=(
            Offer(build_sql_terms(GaleraOptions.of(layer)), PORT),
            Offer(MetricsTerms(alerts, charts=CHARTS, limits=LIMITS, no_client_certificate=True), names.STATUS_PORT),
        ),
        peers=(
            Peer(names.GROUP_PORT, "replication"),
            Peer(names.IST_PORT, "incremental state transfer (IST)", transient=True),
            Peer(names.SST_PORT, "full state transfer (SST)", transient=True),
            Peer(names.STATUS_PORT, "member status and position"),
            *((Peer(PORT, "replication to the standby site", between_sites=True),) if spec.sites else ()),
        ),
        # Before a database starts empty, it asks the backup store's program on this host whether there are backups.
        needs=(Need("store", scope="here", optional=True, connects=False),),
        identities=("sql",),
        # The server's system user is untrusted, because an application can become MariaDB's superuser. The system
        # user holds a certificate of the `sql` CA, which other database engines accept too, so the firewall must keep
        # it away from their ports.
        untrusted_users=(UntrustedUser(User(USER), ("sql",)),),
    )


def build(context: Context) -> tuple[Part, ...]:
    """Return the parts of one member."""
    tool_parts = (launcher_file(names.TOOL, "galera"), File(names.FACTS_FILE, _render_facts(context)))
    return _arbitrator_parts(context, tool_parts) if is_arbitrator(context) else _server_parts(context, tool_parts)


def _arbitrator_parts(context: Context, tool_parts: Iterable[Part]) -> tuple[Part, ...]:
    peers = [f"{address}:{names.GROUP_PORT}" for address in _data_member_addresses(context).values()]
    settings = _render("garbd.cnf.j2", context=context, peers=peers, group_options=_group_options(context.host))
    service = _render("arbitrator.service.j2", arbitrate=tool_argv("arbitrate", names.VOTE_FILE))
    return (
        Package("galera-arbitrator-4", names.ARBITRATOR_UNIT, masked=True),
        Package("python3"),
        User(USER),
        Directory(names.CONFIGURATION),
        *certificate_parts(context.host.name, names.ARBITRATOR_UNIT, Effect.RESTART),
        *tool_parts,
        File(f"{names.CONFIGURATION}/garbd.cnf", settings, unit=names.ARBITRATOR_UNIT, effect=Effect.RESTART),
        code_digest_file(names.ARBITRATOR_UNIT, "galera arbitrate"),
        *running_unit(names.ARBITRATOR_UNIT, service),
    )


def _server_parts(context: Context, tool_parts: Iterable[Part]) -> tuple[Part, ...]:
    passwords = {
        name: context.spec.rotation.accepted_passwords(password_secret_name(name)) for name in account_names(context)
    }
    startup_parameters, dynamic_parameters = split_parameters(GaleraOptions.of(context.layer))
    dynamic_settings = _render("parameters.cnf.j2", parameters=dynamic_parameters)
    status_service = _render("status.service.j2", servers=_data_member_addresses(context), status=tool_argv("status"))
    return (
        *(Package(name, UNIT) for name in ("mariadb-server", "galera-4")),
        *(Package(name) for name in ("mariadb-backup", "mariadb-client", "socat", "iproute2", "curl")),
        *(Package(name) for name in ("python3", "python3-pymysql")),
        *(Secret(password_secret_name(name)) for name in account_names(context)),
        Directory(names.CONFIGURATION),
        *certificate_parts(context.host.name, UNIT, Effect.RELOAD),
        *tool_parts,
        *_wrapper_script_parts(),
        File.private(names.ACCOUNTS_FILE, json.dumps(passwords) + "\n", USER),
        File(names.INIT_FILE, f"SET GLOBAL wsrep_gtid_domain_id = {site_gtid_domain(context.spec)};\n"),
        File(names.SETTINGS_FILE, _render_settings(context, startup_parameters), unit=UNIT, effect=Effect.RESTART),
        File(names.PARAMETERS_FILE, dynamic_settings, unit=UNIT, effect=Effect.RELOAD),
        code_digest_file(STATUS_UNIT, "galera status"),
        systemd_unit(STATUS_UNIT, status_service),
        systemd_drop_in(UNIT, _render("mariadb.service.j2", run=tool_argv("run"), reload=tool_argv("reload"))),
        # This replaces Debian's file, which would open the socket's folder to all users at every update.
        File("/etc/tmpfiles.d/mariadb.conf", f"d /run/mysqld 0750 {USER} {USER} -\n"),
        File(names.FLAGS_SCRIPT, _render("flags.sh.j2"), mode=0o755),
        File("/etc/apt/apt.conf.d/91holdfast-mariadb", _render("apt.conf.j2")),
        Unit(UNIT, verify=VERIFY_COMMAND),
        Unit(STATUS_UNIT),
        Step("global variables", tool_argv("drift", "reset"), tool_argv("drift", "check")),
        Step(
            "accounts and databases", tool_argv("accounts", "apply"), tool_argv("accounts", "check"), timeout_s=120.0
        ),
        *site_parts(context),
        *backup_parts(context),
    )


def _wrapper_script_parts() -> Iterable[Part]:
    """Yield the wrapper scripts for MariaDB's own programs."""
    values = {"programs": SST_WRAPPER_FOLDER, "clear": tool_argv("datadir", "transfer")}
    yield Directory(SST_WRAPPER_FOLDER)
    yield File(f"{SST_WRAPPER_FOLDER}/mariadb-backup", _render("mariadb-backup.sh.j2", **values), mode=0o755)
    yield File(f"{SST_WRAPPER_FOLDER}/environment", _render("sst-environment.sh.j2", **values))
    yield File(f"{LIBRARY}/galera-log-filter", _render("log-filter.sh.j2", **values), mode=0o755)


def account_names(context: Context) -> tuple[str, ...]:
    """Return the account names. Each account has its own database of the same name."""
    site_accounts = [names.REPLICATION_ACCOUNT] if context.spec.sites else []
    return tuple(sorted({names.ACCOUNT, *context.accounts, *site_accounts}))


def certificate_parts(host: str, unit: str, effect: Effect) -> Iterable[Part]:
    """Yield the certificates that a member presents to clients, and those that authenticate members to each other."""
    for folder, authority, identity in (
        (TLS, "pki/ca.crt", f"pki/host/{host}"),
        (f"{TLS}/group", "pki/ca/sql.crt", f"pki/sql/{host}"),
    ):
        yield Directory(folder, owner=USER, group=USER, mode=0o700)
        # Galera's group communication reliably stops trusting an old CA only after a restart.
        ca_effect = effect if folder == TLS else Effect.RESTART
        yield File.private(f"{folder}/ca.crt", value_mark(authority), USER, unit, ca_effect)
        # Append the root CA's certificate. The chain of a renewed certificate lacks it, and MariaDB's own tool_parts
        # refuse a chain without its root.
        chain = value_mark(f"{identity}.crt") + value_mark(authority)
        yield File.private(f"{folder}/host.crt", chain, USER, unit, effect)
        yield File.private(f"{folder}/host.key", value_mark(f"{identity}.key"), USER, unit, effect)


def _data_member_addresses(context: Context) -> dict[str, str]:
    """Return the addresses of all members except the arbitrator, by host name."""
    arbitrator = GaleraOptions.of(context.layer).arbitrator
    return {peer.name: peer.address for peer in context.peers if peer.name != arbitrator}


def _group_options(host: Host) -> str:
    """Return the group communication options, for servers and arbitrators alike."""
    options = {
        "socket.ssl": "yes",
        "socket.ssl_ca": f"{TLS}/group/ca.crt",
        "socket.ssl_cert": f"{TLS}/group/host.crt",
        "socket.ssl_key": f"{TLS}/group/host.key",
        "gmcast.listen_addr": f"ssl://{host.address}:{names.GROUP_PORT}",
        # If the cluster goes down while a member is joining, the member should retry soon.
        "pc.wait_prim_timeout": "PT15S",
        # A dead member blocks all commits until the others agree that it is gone. They do so after 1.5 s of silence.
        "evs.keepalive_period": "PT0.25S",
        "evs.inactive_check_period": "PT0.25S",
        "evs.join_retrans_period": "PT0.25S",
        "evs.suspect_timeout": "PT1.5S",
        "evs.inactive_timeout": "PT4S",
        "evs.install_timeout": "PT4S",
    }
    return ";".join(f"{name}={setting}" for name, setting in options.items())


def _render_facts(context: Context) -> str:
    """Return the settings for a member's programs as JSON; `service/facts.py` documents the fields."""
    store = find_store_terms(context)
    options = BackupOptions.of(next(iter(context.spec.of_kind("backup")), context.layer))
    facts = {
        "own": context.host.name,
        "layer": context.layer.name,
        "members": _data_member_addresses(context),
        "port": PORT,
        "status_port": names.STATUS_PORT,
        "tls": TLS,
        "starting": names.STARTING_FILE,
        "leaving": names.LEAVING_FILE,
        "seen": f"/var/lib/{names.STATUS_STATE_FOLDER}/seen.json",
        "ended": f"/var/lib/{names.STATUS_STATE_FOLDER}/ended.json",
        "accounts": names.ACCOUNTS_FILE,
        "parameters": names.PARAMETERS_FILE,
        "domain": site_gtid_domain(context.spec),
        "report": site_report_path(context),
        "store": store.program if store else "",
        "places": store.repositories if store else (),
        "schedule": options.schedule,
        "questions": {
            name: escape_marks(query) for name, query in options.check.items() if name in account_names(context)
        },
        "copy_options": copy_options(GaleraOptions.of(context.layer)),
    }
    return json.dumps(facts, indent=2) + "\n"


def _render_settings(context: Context, startup_parameters: Mapping[str, str]) -> str:
    member_number = [peer.name for peer in context.peers].index(context.host.name) + 1
    return _render(
        "galera.cnf.j2",
        context=context,
        peers=[peer.address for peer in context.peers],
        parameters=startup_parameters,
        group_options=_group_options(context.host),
        one_writer=GaleraOptions.of(context.layer).writers == "one",
        domain=site_gtid_domain(context.spec),
        own_domain=site_gtid_domain(context.spec) + member_number,
    )


def rebuild(context: Context) -> tuple[str, ...]:
    """Return the command that gives a member a new copy of the data. The command is empty for an arbitrator."""
    return () if is_arbitrator(context) else tool_argv("rebuild")


def switchover(context: Context, to_host: str) -> Task:
    """Return the task that makes ``to_host`` the writer; "" means any member that has all changes."""
    return Task(
        context.member,
        tool_argv(SWITCHOVER, *((to_host,) if to_host else ())),
        description=f"switchover: {context.member.name} hands the writer role to {to_host or 'another member'}",
        reason="every member has all changes, so routers only redirect clients to the new writer",
        interruption="sessions are closed after their current work, within 2.5 s, and are reopened",
        pending=until_role_left(context.member, "writer"),
    )
