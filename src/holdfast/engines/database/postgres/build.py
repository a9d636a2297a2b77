"""Build the packages, files, systemd units and setup steps (together: *parts*) of a database member.

A *member* is PostgreSQL with Patroni on one host. The *dcs* is Patroni's distributed configuration store.
"""

import json
from base64 import b64encode
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from holdfast.config.options.promises import Durability
from holdfast.config.spec import Host, Layer, Spec
from holdfast.core.contract.context import Context, Declaration, Need, Peer
from holdfast.core.contract.hooks.site_state import IN_CHARGE
from holdfast.core.contract.kinds import ArchiveTerms, DcsTerms, PoolerPauseTerms
from holdfast.core.contract.parts import (
    Directory,
    Effect,
    File,
    Package,
    Part,
    Secret,
    Step,
    Unit,
    escape_marks,
    running_unit,
    systemd_drop_in,
    value_mark,
)
from holdfast.core.contract.programs import code_digest, code_digest_file, launcher_file
from holdfast.core.contract.templates import program_source, render
from holdfast.engines.database.postgres.accounts import list_accounts, list_roles, render_drift_query
from holdfast.engines.database.postgres.alerts import alerts
from holdfast.engines.database.postgres.certificates import certificates
from holdfast.engines.database.postgres.defaults import (
    INITDB,
    SEGMENT_MB,
    can_be_followed,
    dynamic_configuration,
    list_measured_parameters,
    max_connections,
    split_by_restart,
)
from holdfast.engines.database.postgres.extensions import CRON, CRON_DATABASE, resolve_dependencies
from holdfast.engines.database.postgres.names import (
    CONFIG_ROOT,
    COPY_LAUNCHER,
    DATA_ROOT,
    NAMESPACE,
    PATCHES_DIR,
    TOOL_LAUNCHER,
    api_url,
    names_of,
    own_names,
    stand_in_role,
)
from holdfast.engines.database.postgres.offers import offers
from holdfast.engines.database.postgres.service.pinned import SUPERUSER_SESSION
from holdfast.engines.database.postgres.sites import SLOTS, other_site_peers, site_command, site_parts
from holdfast.engines.database.postgres.spec import PostgresOptions, durability_of
from holdfast.engines.database.postgres.steps import configuration_steps, step_name_suffix
from holdfast.engines.database.postgres.versions import PATRONI_VERSIONS
from holdfast.state.rotation import Phase

SCRIPTS = ("check", "clone", "login", "rewind", "promoted")


def declare(spec: Spec, layer: Layer, _host: Host) -> Declaration:
    """Declare the services that a member offers and needs, and the ports on which members connect to each other."""
    names, options = names_of(spec, layer), PostgresOptions.of(layer)
    poolers = Need(PoolerPauseTerms.kind, layer.name, starts_first=False, optional=True)
    return Declaration(
        offers=offers(names, options, alerts(spec, layer), has_several_databases=len(spec.of_kind(layer.kind)) > 1),
        # The archive is set up first: a server does not start if its archive_command is missing.
        needs=(
            Need("dcs"),
            Need("archive", scope="here", optional=True, connects=False),
            poolers,
            replace(poolers, scope="other site"),
        ),
        peers=(
            Peer(names.port, "streaming replication", between_sites=True),
            Peer(names.api_port, "leader race and failsafe checks"),
        ),
        identities=("dcs", "sql"),
    )


def build(context: Context) -> tuple[Part, ...]:
    """Return the parts of one member."""
    names = own_names(context)
    return (
        # This file keeps Debian's package from creating a database server of its own, outside Patroni.
        *_once_per_host(
            context, _rendered_file("/etc/postgresql-common/createcluster.conf", "createcluster.conf.j2", early=True)
        ),
        *_packages(context),
        *(Secret(f"{names.secret_prefix}/{name}") for name in (*list_accounts(context), "replicator", "rewinder")),
        *(
            Directory(folder, owner="root", group="postgres", mode=0o750)
            for folder in dict.fromkeys((CONFIG_ROOT, names.config_dir))
        ),
        Directory(f"{DATA_ROOT}/{names.version}", owner="postgres", group="postgres"),
        Directory(names.evidence_dir, owner="postgres", group="postgres", mode=0o700),
        Directory(names.scripts_dir),
        Directory(PATCHES_DIR),
        *certificates(names, context.host.name),
        *_script_parts(context),
        *_configuration_parts(context),
        *_once_per_host(
            context,
            _rendered_file("/etc/profile.d/holdfast-postgres.sh", "operator.sh.j2", config=names.patroni_file),
            Unit("postgresql.service", running=False),
        ),
        Unit(names.unit, verify=_verify_command(context)),
        *site_parts(context, _to_json(_facts(context)), _archive_terms(context)),
        *_guard_parts(context),
        *_maintenance_parts(context),
        *configuration_steps(context),
        *_extension_parts(context),
    )


def _once_per_host(context: Context, *parts: Part) -> tuple[Part, ...]:
    """Return ``parts`` only for the first of a host's PostgreSQL layers, so that the host gets them once."""
    layers = context.spec.of_kind(context.layer.kind)
    local_layers = (
        layer for layer in layers if layer.engine == context.layer.engine and context.host.name in layer.hosts
    )
    # The layer named "database" comes first, and the others follow in the order of their names.
    first_layer = min(local_layers, key=lambda layer: (layer.name != layer.kind, layer.name))
    return parts if context.layer.name == first_layer.name else ()


def _verify_command(context: Context) -> tuple[str, ...]:
    names = own_names(context)
    config_files = (names.dynamic_file, names.restart_file)
    return (names.script("check"), "is-valid", names.patroni_file, api_url(context), *config_files)


def _packages(context: Context) -> tuple[Package, ...]:
    names = own_names(context)
    # The dcs client is installed explicitly, because Debian's package of Patroni only recommends it. Both packages
    # are tied to Patroni's unit, so that an update of either restarts Patroni.
    python_packages = (Package(name, names.unit) for name in ("patroni", _dcs_terms(context).client_package))
    extensions = resolve_dependencies(PostgresOptions.of(context.layer).extensions, names.version)
    package_names = [f"postgresql-{names.version}", f"postgresql-client-{names.version}"]
    package_names += [extension.package for extension in extensions]
    return (*python_packages, *map(Package, dict.fromkeys((*package_names, "python3", "curl", "jq"))))


def _rendered_file(path: str, template: str, *, early: bool = False, mode: int = 0o644, **values: object) -> File:
    return File(path, render(__package__, template, **values), early=early, mode=mode)


def _script_parts(context: Context) -> tuple[Part, ...]:
    names, drift_query = own_names(context), render_drift_query(context)
    return (
        launcher_file(TOOL_LAUNCHER, "postgres"),
        # The backup component uses this program for restore tests.
        *((launcher_file(COPY_LAUNCHER, "postgres restored_copy"),) if _archive_terms(context) else ()),
        File(names.facts_file, _to_json(_facts(context))),
        *(
            _rendered_file(
                names.script(name),
                f"{name}.sh.j2",
                mode=0o755,
                names=names,
                site=context.host.site,
                is_asynchronous=_is_asynchronous(context),
            )
            for name in SCRIPTS
        ),
        _rendered_file(
            names.script("drift"),
            "drift.sh.j2",
            mode=0o755,
            names=names,
            drift=drift_query,
            session=SUPERUSER_SESSION,
        ),
        _pre_promote_script(context),
    )


def _facts(context: Context) -> dict[str, object]:
    """Return a member's *facts*: the settings that Holdfast's programs on the server read.

    `MemberFacts` in `service/facts.py` describes them, and maps these keys to its fields.
    """
    names, options = own_names(context), PostgresOptions.of(context.layer)
    poolers = {
        pooler.server.name: f"{pooler.host.address}:{pooler.offer.port}"
        for pooler in context.bindings_of(PoolerPauseTerms)
    }
    return {
        "unit": names.unit,
        "port": names.port,
        "programs": names.bin_dir,
        "data": names.data,
        "tls": names.tls,
        "held": names.hold_file,
        "bootstrap_note": names.bootstrap_file,
        "unfinished": names.bootstrap_marker,
        "strict": names.strict_marker,
        "config": names.patroni_file,
        "name": context.host.name,
        "url": api_url(context),
        "members": {peer.name: f"https://{peer.address}:{names.api_port}" for peer in context.peers},
        "conninfo": names.conninfo(),
        "roles": names.roles_file,
        "segment_mb": SEGMENT_MB,
        "run": f"/run/{names.runtime_name}",
        "upkeep": f"/run/{names.maintenance_name}",
        "dcs": _dcs_endpoints(context),
        "gateway": _dcs_terms(context).gateway,
        "prefix": f"{NAMESPACE}{names.scope}/",
        "archive": getattr(_archive_terms(context), "restore", ""),
        "measured": list_measured_parameters(options),
        "layer": context.layer.name,
        "max_connections": max_connections(options),
        "socket": "" if options.fails_over_early(context.spec, context.layer.hosts) else names.socket,
        **({"poolers": poolers} if poolers else {}),
    }


def _guard_parts(context: Context) -> tuple[Part, ...]:
    """Return the service that runs `service/guard.py`, or nothing if the database has only one member."""
    names = own_names(context)
    service = render(__package__, "guard.service.j2", layer=context.layer.name, command=names.program("guard"))
    # The digest file makes the guard restart when its code changes. A change of the facts file needs no restart,
    # because the guard rereads that file. Needless restarts would force `apply` to change one member at a time.
    digest_file = code_digest_file(names.guard_unit, "postgres guard")
    return (digest_file, *running_unit(names.guard_unit, service)) if len(context.peers) > 1 else ()


def _maintenance_parts(context: Context) -> tuple[Part, ...]:
    """Return the timer and the service that run `service/maintenance.py`."""
    names = own_names(context)
    timer, schedule = f"{names.maintenance_name}.timer", render(__package__, "maintenance.timer.j2")
    service = render(__package__, "maintenance.service.j2", names=names, turn=context.peers.index(context.host))
    is_due_script = render(__package__, "is_due.sh.j2", names=names)
    return (
        File(names.script("is-due"), is_due_script, mode=0o755),
        File(f"/etc/systemd/system/{names.maintenance_name}.service", service),
        *running_unit(timer, schedule),
    )


def _pre_promote_script(context: Context) -> File:
    """Return the script that Patroni runs before it promotes this member.

    The JSON API of the dcs (its *gateway*) encodes keys and values in base64, so the script gets them in that form.
    """
    names = own_names(context)

    def encode_key(name: str) -> str:
        return b64encode(f"{NAMESPACE}{names.scope}/{name}".encode()).decode()

    return _rendered_file(
        names.script("leads"),
        "leads.sh.j2",
        mode=0o755,
        names=names,
        dcs=_dcs_endpoints(context),
        gateway=_dcs_terms(context).gateway,
        in_charge=IN_CHARGE if context.spec.sites else "",
        leader_key=encode_key("leader"),
        past_keys=[encode_key(name) for name in ("status", "history", "restores")],
        has_peers=len(context.peers) > 1,
        is_asynchronous=_is_asynchronous(context),
        own_name=b64encode(context.host.name.encode()).decode(),
    )


def _is_asynchronous(context: Context) -> bool:
    """Return whether a failover may lose acknowledged commits."""
    return len(context.peers) > 1 and durability_of(context.spec, context.layer) is Durability.PERFORMANCE


def _archive_terms(context: Context) -> ArchiveTerms | None:
    """Return the commands for storing and fetching this member's WAL; None if there is no WAL archive."""
    return next((binding.offer.terms for binding in context.bindings_of(ArchiveTerms)), None)


def _configuration_parts(context: Context) -> tuple[Part, ...]:
    names = own_names(context)
    options, durability = PostgresOptions.of(context.layer), durability_of(context.spec, context.layer)
    # max_wal_senders is derived from the number of hosts, and a standby must not set it lower than its primary. So
    # the hosts of both sites are counted, which gives both sites the same value.
    host_count = len(context.peers) + len(other_site_peers(context))
    dynamic_config = dynamic_configuration(durability, options, host_count, names.tls, _archive_terms(context))
    dynamic_config |= SLOTS if context.spec.sites else {}
    restart_config, reload_config = split_by_restart(dynamic_config, own_names(context).version)
    return (
        File(
            names.patroni_file,
            _render_patroni_config(context, dynamic_config),
            group="postgres",
            mode=0o640,
            unit=names.unit,
            effect=Effect.RELOAD,
            sensitive=True,
        ),
        File(names.dynamic_file, _to_json(reload_config)),
        File(names.restart_file, _to_json(restart_config)),
        File.private(names.roles_file, _to_json({"roles": list_roles(context)}), "postgres"),
        File(f"{PATCHES_DIR}/sitecustomize.py", program_source(__package__, "sitecustomize")),
        systemd_drop_in(names.unit, _render_drop_in(context)),
    )


def _to_json(data: object) -> str:
    return json.dumps(data, indent=2, sort_keys=True) + "\n"


def _render_patroni_config(context: Context, dynamic_config: dict[str, Any]) -> str:
    names, is_rotating = own_names(context), context.spec.rotation.overlaps
    return render(
        __package__,
        "patroni.yml.j2",
        names=names,
        namespace=NAMESPACE,
        name=context.host.name,
        address=context.host.address,
        protocol=_dcs_terms(context).protocol,
        dcs=_dcs_endpoints(context),
        peers=[peer.address for peer in (*context.peers, *other_site_peers(context))],
        site=site_command(context),
        clients=_client_addresses(context),
        accounts={
            account: f"{account},{stand_in_role(account)}" if is_rotating else account
            for account in list_accounts(context)
        },
        can_be_followed=can_be_followed(PostgresOptions.of(context.layer)),
        initdb=INITDB,
        patroni_version=PATRONI_VERSIONS[context.spec.debian],
        archive=_archive_terms(context),
        bootstrap_config=dynamic_config | {"synchronous_mode": bool(dynamic_config["synchronous_mode"])},
        # During a password rotation each role has a stand-in: a second role that accepts the new password. In the
        # phase in which the roles' own passwords change, the members log in as these stand-ins.
        user=stand_in_role if context.spec.rotation is Phase.SWITCH else lambda role: role,
        stand_in=stand_in_role,
        replicator=value_mark(f"{names.secret_prefix}/replicator"),
        rewinder=value_mark(f"{names.secret_prefix}/rewinder"),
    )


def _render_drop_in(context: Context) -> str:
    terms = _dcs_terms(context)
    return render(
        __package__,
        "patroni.service.j2",
        names=own_names(context),
        is_sized=bool(PostgresOptions.of(context.layer).memory_percent(context.host.name)),
        patroni_version=PATRONI_VERSIONS[context.spec.debian],
        patches=PATCHES_DIR,
        digest=code_digest(f"{__package__}.service.sitecustomize"),
        variable=f"PATRONI_{terms.protocol.upper()}_HOSTS",
        protocol=terms.protocol,
        gateway=terms.gateway,
        dcs=_dcs_endpoints(context),
    )


def _dcs_terms(context: Context) -> DcsTerms:
    return context.bindings_of(DcsTerms)[0].offer.terms


def _dcs_endpoints(context: Context) -> tuple[str, ...]:
    """Return host:port of every dcs member, with this host's first."""
    local_endpoints, remote_endpoints = context.endpoints(DcsTerms)
    return (*local_endpoints, *remote_endpoints)


def _client_addresses(context: Context) -> list[str]:
    """Return the addresses of this host, and of all hosts that the firewall lets connect to the database."""
    port = own_names(context).port
    hosts = {flow.source for flow in context.flows if flow.port == port and flow.source}
    return sorted({context.host.address, *(context.spec.host(name).address for name in hosts)})


def _extension_parts(context: Context) -> tuple[Part, ...]:
    """Return the file that lists the extensions, and the step that creates them; nothing if there are none."""
    names, options = own_names(context), PostgresOptions.of(context.layer)

    def list_databases(extension_name: str) -> Sequence[str]:
        # pg_cron can exist in only one database. Other extensions go into every application's database.
        if extension_name == CRON:
            return [escape_marks(str(options.parameters[CRON_DATABASE]))]
        return list_accounts(context)

    extensions = [
        {
            "name": extension.name,
            "databases": list_databases(extension.name),
            "by_owner": extension.owner_can_create,
            "is_preloaded": extension.is_preloaded,
        }
        for extension in resolve_dependencies(options.extensions, names.version)
    ]
    extensions_file, program = f"{names.config_dir}/extensions.json", names.program("extensions")
    step_name = f"extensions{step_name_suffix(context)}"
    step = Step(
        step_name, (*program, "apply", extensions_file), (*program, "check", extensions_file), timeout_s=900.0
    )
    return (File(extensions_file, _to_json(extensions)), step) if extensions else ()
