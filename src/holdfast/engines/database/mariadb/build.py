"""Describe a Galera member: the services that it offers and needs, and its packages, files, units and steps.

A host can run several database layers, each a separate Galera cluster. The *first layer* uses the user, paths and
ports of Debian's package, and its ``names.layer`` is "".
"""

import json
from collections.abc import Iterable, Mapping

from holdfast.config.options.storage import BackupOptions
from holdfast.config.spec import Host, Layer, Spec
from holdfast.core.contract.context import Context, Declaration, Need, Offer, Peer
from holdfast.core.contract.egress import UntrustedUser
from holdfast.core.contract.hooks.alerts import alerts_for_two_sites
from holdfast.core.contract.hooks.live_import import tunnel_port
from holdfast.core.contract.hooks.monitoring import MetricsTerms
from holdfast.core.contract.parts import (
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
from holdfast.core.contract.programs import code_digest_file, launcher_file
from holdfast.core.contract.task import Task, until_role_left
from holdfast.core.contract.templates import render
from holdfast.engines.database.mariadb.alerts import ALERTS, CHARTS, LIMITS
from holdfast.engines.database.mariadb.archive import backup_parts, find_store_terms
from holdfast.engines.database.mariadb.names import (
    ACCOUNT,
    FLAGS_SCRIPT,
    PACKAGE_DATA,
    PAM_TOOL_FOLDER,
    REPLICATION_ACCOUNT,
    STANDARD,
    names_of,
    own_names,
    ports_of,
)
from holdfast.engines.database.mariadb.offers import build_sql_terms
from holdfast.engines.database.mariadb.service.layer_names import TOOL, GaleraNames
from holdfast.engines.database.mariadb.settings import copy_options, split_parameters
from holdfast.engines.database.mariadb.sites import site_gtid_domain, site_parts, site_report_path
from holdfast.engines.database.mariadb.spec import GaleraOptions, is_arbitrator, needs_second_copy


def _render(context: Context, template: str, **values: object) -> str:
    """Render a template, which can use the ``context``, and the ``names`` and ``ports`` of its layer."""
    ports = ports_of(context.spec, context.layer)
    return render(__package__, template, context=context, names=own_names(context), ports=ports, **values)


def declare(spec: Spec, layer: Layer, host: Host) -> Declaration:
    """Offer ``sql`` and declare the four ports that peers use. An arbitrator needs only the replication port."""
    names, ports = names_of(spec, layer), ports_of(spec, layer)
    if host.name == GaleraOptions.of(layer).arbitrator:
        return Declaration(peers=(Peer(ports.group, "replication"),), identities=(names.purpose,))
    # The first alert reports a missing writer, which is normal at a standby site.
    alerts = alerts_for_two_sites(ALERTS[:1]) + ALERTS[1:] if spec.sites else ALERTS
    # During a live import, MariaDB itself connects to the old database through these ports.
    tunnel_ports = tuple(map(tunnel_port, spec.live_imports))
    return Declaration(
        offers=(
            Offer(build_sql_terms(GaleraOptions.of(layer), names, ports.status), ports.sql),
            Offer(MetricsTerms(alerts, charts=CHARTS, limits=LIMITS, no_client_certificate=True), ports.status),
        ),
        peers=(
            Peer(ports.group, "replication"),
            Peer(ports.ist, "incremental state transfer (IST)", transient=True),
            Peer(ports.sst, "full state transfer (SST)", transient=True),
            Peer(ports.status, "member status and position"),
            *((Peer(ports.sql, "replication to the standby site", between_sites=True),) if spec.sites else ()),
        ),
        # Before a database starts empty, it asks the backup store's program on this host whether there are backups.
        needs=(Need("store", layer.name, scope="here", optional=True, connects=False),),
        identities=(names.purpose,),
        # The server's system user is untrusted, because an application can become MariaDB's superuser. So the
        # firewall blocks that user from the ports of all other databases. TLS alone would not keep it out: the first
        # layer's user holds a certificate of the `sql` CA, which other database engines accept too.
        untrusted_users=(UntrustedUser(User(names.user), ("sql",), local_ports=tunnel_ports),),
    )


def build(context: Context) -> tuple[Part, ...]:
    """Return the parts of one member."""
    tool_parts = (launcher_file(TOOL, "galera"), File(own_names(context).facts_file, _render_facts(context)))
    return _arbitrator_parts(context, tool_parts) if is_arbitrator(context) else _server_parts(context, tool_parts)


def _arbitrator_parts(context: Context, tool_parts: Iterable[Part]) -> tuple[Part, ...]:
    names, port = own_names(context), ports_of(context.spec, context.layer).group
    peers = [f"{address}:{port}" for address in _data_member_addresses(context).values()]
    settings = _render(context, "garbd.cnf.j2", peers=peers, group_options=_group_options(context))
    service = _render(context, "arbitrator.service.j2", arbitrate=names.tool_argv("arbitrate", names.vote_file))
    return (
        Package("galera-arbitrator-4", names.arbitrator_unit, masked=True),
        Package("python3"),
        User(names.user),
        Directory(names.configuration),
        *certificate_parts(names, context.host.name, names.arbitrator_unit, Effect.RESTART),
        *tool_parts,
        File(names.arbitrator_file, settings, unit=names.arbitrator_unit, effect=Effect.RESTART),
        code_digest_file(names.arbitrator_unit, "galera arbitrate"),
        *running_unit(names.arbitrator_unit, service),
    )


def _server_parts(context: Context, tool_parts: Iterable[Part]) -> tuple[Part, ...]:
    names = own_names(context)
    unit, tool_argv = names.unit, names.tool_argv
    passwords = {
        name: context.spec.rotation.accepted_passwords(names.secret(name)) for name in account_names(context)
    }
    startup_parameters, dynamic_parameters = split_parameters(GaleraOptions.of(context.layer))
    dynamic_settings = _render(context, "parameters.cnf.j2", parameters=dynamic_parameters)
    servers = _data_member_addresses(context)
    status_service = _render(context, "status.service.j2", servers=servers, status=tool_argv("status"))
    service = _render(
        context,
        "mariadb.service.j2",
        run=tool_argv("run"),
        reload=tool_argv("reload"),
        package_folders=(PACKAGE_DATA[context.spec.debian], PAM_TOOL_FOLDER),
    )
    # The names of steps must be unique on a host, so they include the layer's name.
    of_layer = f" of {names.layer}" if names.layer else ""
    return (
        *(Package(name, unit) for name in ("mariadb-server", "galera-4")),
        *(Package(name) for name in ("mariadb-backup", "mariadb-client", "socat", "iproute2", "curl")),
        *(Package(name) for name in ("python3", "python3-pymysql")),
        *(Secret(names.secret(name)) for name in account_names(context)),
        Directory(names.configuration),
        *_separation_parts(context),
        *certificate_parts(names, context.host.name, unit, Effect.RELOAD),
        *tool_parts,
        *_wrapper_script_parts(context),
        *_durability_parts(context),
        File.private(names.accounts_file, json.dumps(passwords) + "\n", names.user),
        File(names.init_file, f"SET GLOBAL wsrep_gtid_domain_id = {site_gtid_domain(context.spec)};\n"),
        File(names.settings_file, _render_settings(context, startup_parameters), unit=unit, effect=Effect.RESTART),
        *_statement_parts(context, startup_parameters),
        File(names.parameters_file, dynamic_settings, unit=unit, effect=Effect.RELOAD),
        code_digest_file(names.status_unit, "galera status"),
        systemd_unit(names.status_unit, status_service),
        systemd_unit(unit, service) if names.layer else systemd_drop_in(unit, service),
        # This replaces Debian's file, which would open the socket's folder to all users at every update.
        File(f"/etc/tmpfiles.d/{names.tmpfiles_name}", f"d {names.runtime} 0750 {names.user} {names.user} -\n"),
        File(FLAGS_SCRIPT, render(__package__, "flags.sh.j2", names=STANDARD), mode=0o755),
        File("/etc/apt/apt.conf.d/91holdfast-mariadb", render(__package__, "apt.conf.j2", script=FLAGS_SCRIPT)),
        # With these options the server reads its option files, reports errors in them, and exits.
        Unit(
            unit,
            verify=("/usr/sbin/mariadbd", *names.defaults_options, f"--user={names.user}", "--verbose", "--help"),
        ),
        Unit(names.status_unit),
        Step(f"global variables{of_layer}", tool_argv("drift", "reset"), tool_argv("drift", "check")),
        Step(
            f"accounts and databases{of_layer}",
            tool_argv("accounts", "apply"),
            tool_argv("accounts", "check"),
            timeout_s=120.0,
        ),
        *site_parts(context),
        *backup_parts(context),
    )


def _statement_parts(context: Context, startup_parameters: Iterable[str]) -> Iterable[Part]:
    """Yield the settings for the totals of statements, unless the cluster file has its own. They restart nothing."""
    if not any(name.startswith("performance_schema") for name in startup_parameters):
        path = f"{own_names(context).configuration}/mariadb.conf.d/89-holdfast.cnf"
        yield File(path, _render(context, "statements.cnf.j2"))


def _separation_parts(context: Context) -> Iterable[Part]:
    """Yield the parts that let several layers share a host. None of these parts restarts the first layer."""
    names = own_names(context)
    if names.layer:
        yield User(names.user)
        yield Directory(f"{names.configuration}/mariadb.conf.d")
        yield File(names.defaults_file, _render(context, "my.cnf.j2"), unit=names.unit, effect=Effect.RESTART)
        unused_drop_in = render(__package__, "unused.conf.j2", names=STANDARD)
        yield File(f"/etc/systemd/system/{STANDARD.unit}.d/holdfast-unused.conf", unused_drop_in)
    layer_count = sum(layer.engine == context.layer.engine for layer in context.spec.layers.values())
    # Debian's package makes its data directory listable by every user. That is tolerated only for a single layer.
    if names.data != PACKAGE_DATA[context.spec.debian] or layer_count > 1:
        yield Directory(names.data, names.user, names.user, 0o700)


def _wrapper_script_parts(context: Context) -> Iterable[Part]:
    """Yield the wrapper scripts for MariaDB's own programs."""
    names = own_names(context)
    values = {"programs": names.sst_wrappers, "clear": names.tool_argv("datadir", "transfer")}
    yield Directory(names.sst_wrappers)
    yield File(f"{names.sst_wrappers}/mariadb-backup", _render(context, "mariadb-backup.sh.j2", **values), mode=0o755)
    yield File(f"{names.sst_wrappers}/environment", _render(context, "sst-environment.sh.j2", **values))
    yield File(names.log_filter, _render(context, "log-filter.sh.j2", **values), mode=0o755)


def _durability_parts(context: Context) -> Iterable[Part]:
    """Yield the files of `service/second_copy.py`."""
    names = own_names(context)
    if needs_second_copy(context.spec, context.layer):
        yield File(names.durability_file, "protection\n")
    else:
        # Early, because the same apply may leave the writer alone, as when a member becomes the arbitrator.
        yield File(names.durability_file, "availability\n", early=True)
    yield File(names.notify_script, _render(context, "notify.sh.j2"), mode=0o755)


def stop_requiring_second_copy(context: Context) -> tuple[str, ...]:
    """Return the command that lets commits go on when the last other member leaves; () if they must not."""
    return () if needs_second_copy(context.spec, context.layer) else ("rm", "-f", own_names(context).durability_file)


def account_names(context: Context) -> tuple[str, ...]:
    """Return the account names. Each account has its own database of the same name."""
    site_accounts = [REPLICATION_ACCOUNT] if context.spec.sites else []
    return tuple(sorted({ACCOUNT, *context.accounts, *site_accounts}))


def certificate_parts(names: GaleraNames, host: str, unit: str, effect: Effect) -> Iterable[Part]:
    """Yield the certificates that a member presents to clients, and those that authenticate members to each other."""
    for folder, authority, identity in (
        (names.tls, "pki/ca.crt", f"pki/host/{host}"),
        (f"{names.tls}/group", f"pki/ca/{names.purpose}.crt", f"pki/{names.purpose}/{host}"),
    ):
        yield Directory(folder, owner=names.user, group=names.user, mode=0o700)
        # Galera's group communication reliably stops trusting an old CA only after a restart.
        ca_effect = effect if folder == names.tls else Effect.RESTART
        yield File.private(f"{folder}/ca.crt", value_mark(authority), names.user, unit, ca_effect)
        # Append the root CA's certificate. The chain of a renewed certificate lacks it, and MariaDB's own tools
        # refuse a chain without its root.
        chain = value_mark(f"{identity}.crt") + value_mark(authority)
        yield File.private(f"{folder}/host.crt", chain, names.user, unit, effect)
        yield File.private(f"{folder}/host.key", value_mark(f"{identity}.key"), names.user, unit, effect)


def _data_member_addresses(context: Context) -> dict[str, str]:
    """Return the addresses of all members except the arbitrator, by host name."""
    arbitrator = GaleraOptions.of(context.layer).arbitrator
    return {peer.name: peer.address for peer in context.peers if peer.name != arbitrator}


def _group_options(context: Context) -> str:
    """Return the group communication options, for servers and arbitrators alike."""
    names, ports = own_names(context), ports_of(context.spec, context.layer)
    options = {
        "socket.ssl": "yes",
        "socket.ssl_ca": f"{names.tls}/group/ca.crt",
        "socket.ssl_cert": f"{names.tls}/group/host.crt",
        "socket.ssl_key": f"{names.tls}/group/host.key",
        "gmcast.listen_addr": f"ssl://{context.host.address}:{ports.group}",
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
    names, ports, store = own_names(context), ports_of(context.spec, context.layer), find_store_terms(context)
    options = BackupOptions.of(next(iter(context.spec.of_kind("backup")), context.layer))
    facts = {
        "own": context.host.name,
        "layer": context.layer.name,
        "members": _data_member_addresses(context),
        "port": ports.sql,
        "status_port": ports.status,
        "tls": names.tls,
        "starting": f"{names.runtime}/starting.json",
        "leaving": f"{names.runtime}/leaving.json",
        "seen": f"/var/lib/{names.status_state_name}/seen.json",
        "ended": f"/var/lib/{names.status_state_name}/ended.json",
        "accounts": names.accounts_file,
        "parameters": names.parameters_file,
        "domain": site_gtid_domain(context.spec),
        "report": site_report_path(context),
        "store": store.program if store else "",
        # The keys "places" (repositories) and "questions" (check queries) are those of Holdfast 1.0.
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
    port_suffix = f":{ports_of(context.spec, context.layer).group}" if own_names(context).layer else ""
    return _render(
        context,
        "galera.cnf.j2",
        peers=[peer.address + port_suffix for peer in context.peers],
        parameters=startup_parameters,
        group_options=_group_options(context),
        one_writer=GaleraOptions.of(context.layer).writers == "one",
        domain=site_gtid_domain(context.spec),
        own_domain=site_gtid_domain(context.spec) + member_number,
    )


def rebuild(context: Context) -> tuple[str, ...]:
    """Return the command that gives a member a new copy of the data. The command is empty for an arbitrator."""
    return () if is_arbitrator(context) else own_names(context).tool_argv("rebuild")


def switchover(context: Context, to_host: str) -> Task:
    """Return the task that makes ``to_host`` the writer; "" means any member that has all changes."""
    return Task(
        context.member,
        own_names(context).tool_argv("switchover", *((to_host,) if to_host else ())),
        description=f"switchover: {context.member.name} hands the writer role to {to_host or 'another member'}",
        reason="every member has all changes, so routers need only redirect clients to the new writer",
        interruption="sessions get up to 2.5 s to finish their current work, and must then reconnect",
        pending=until_role_left(context.member, "writer"),
        timeout_s=90.0,
    )
