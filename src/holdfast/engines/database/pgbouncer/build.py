"""Place a pooler beside each server of an application that asks for one, and build its files and units."""

import json
from collections.abc import Iterator
from functools import partial

from holdfast.config.spec import Host, Layer, Spec
from holdfast.core.contract.context import Context, Declaration, Need, Offer
from holdfast.core.contract.kinds import PATIENT_ADDRESS, LocalSqlTerms, PooledSqlTerms, PoolerPauseTerms
from holdfast.core.contract.parts import (
    Directory,
    Effect,
    File,
    Package,
    Part,
    User,
    running_unit,
    value_mark,
)
from holdfast.core.contract.programs import LIBRARY, launcher_file
from holdfast.core.contract.sql import SqlTerms, database_account
from holdfast.core.contract.templates import render
from holdfast.engines.database.pgbouncer.spec import PoolerNames, find_database, pool_size
from holdfast.state.rotation import Phase, new_value_name

PAUSE_PROGRAM, CONSOLE_PROGRAM = f"{LIBRARY}/pooler-pause", f"{LIBRARY}/pooler-console"


def place(spec: Spec, application: Layer) -> tuple[str, ...]:
    """Return the hosts of an application with ``database_pooling``."""
    return application.hosts if find_database(spec, application) else ()


def declare(spec: Spec, application: Layer, _host: Host) -> Declaration:
    """Offer pooled connections to the application, and pauses to its database."""
    names, database = PoolerNames(application), find_database(spec, application)
    assert database
    console = (CONSOLE_PROGRAM, names.settings_file)
    return Declaration(
        offers=(
            Offer(PooledSqlTerms(names.unit, " ".join((*console, "RECONNECT")), (*console, "renew")), names.port),
            Offer(PoolerPauseTerms(), names.pause_port, layer=database.name),
        ),
        needs=(
            Need(LocalSqlTerms.kind, database.name, scope="here"),
            Need(SqlTerms.kind, database.name, connects=False),
        ),
        user=names.user,
    )


def build(context: Context) -> tuple[Part, ...]:
    """Return the parts of one pooler."""
    names, terms = PoolerNames(context.layer), context.bindings_of(SqlTerms)[0].offer.terms
    assert terms.migrations
    pause_service = _render(context, "pause.service.j2", program=PAUSE_PROGRAM)
    return (
        Package("pgbouncer", names.unit, masked=True),
        Package(terms.migrations.client_package),
        User(names.user),
        Directory(names.config_dir, group=names.user, mode=0o750),
        *_configuration_files(context, terms),
        launcher_file(CONSOLE_PROGRAM, "pgbouncer console"),
        launcher_file(PAUSE_PROGRAM, "pgbouncer pause"),
        File(f"/etc/systemd/system/{names.pause_name}@.service", pause_service),
        *running_unit(f"{names.pause_name}.socket", _render(context, "pause.socket.j2")),
        *running_unit(names.unit, _render(context, "pooler.service.j2")),
    )


def _render(context: Context, template: str, **values: object) -> str:
    return render(__package__, template, names=PoolerNames(context.layer), address=context.host.address, **values)


def _configuration_files(context: Context, terms: SqlTerms) -> Iterator[File]:
    """Yield the settings and certificates. None needs a restart, which would disconnect the application."""
    names, account = PoolerNames(context.layer), database_account(context.layer.name)
    router_port = context.bindings_of(LocalSqlTerms)[0].offer.port
    # During a rotation the pooler accepts the same logins as the database, and Holdfast uses the application's.
    passwords, login = {account: value_mark(terms.secret(account))}, account
    if terms.rotation_user and context.spec.rotation.overlaps:
        passwords[terms.rotation_user(account)] = value_mark(new_value_name(terms.secret(account)))
        login = terms.rotation_user(account) if context.spec.rotation is Phase.ACCEPT else account
    config = _render(
        context,
        "pgbouncer.ini.j2",
        account=account,
        router_address=PATIENT_ADDRESS,
        router_port=router_port,
        pool_size=pool_size(context, terms.max_sessions),
    )
    settings = {
        "psql": terms.client_program,
        "system_user": names.user,
        "config_dir": names.config_dir,
        "run_dir": names.run_dir,
        "port": names.port,
        "router_port": router_port,
        "database": account,
        "login": login,
        "password": passwords[login],
    }
    public_file = partial(File, unit=names.unit, effect=Effect.RELOAD)
    private_file = partial(public_file, group=names.user, mode=0o640, sensitive=True)
    folder, identity = names.config_dir, f"pki/host/{context.host.name}"
    yield public_file(f"{folder}/pgbouncer.ini", config)
    yield private_file(f"{folder}/users", "".join(f'"{user}" "{mark}"\n' for user, mark in passwords.items()))
    yield public_file(f"{folder}/servers.crt", value_mark("pki/ca.crt"))
    yield public_file(f"{folder}/host.crt", value_mark(f"{identity}.crt"))
    yield private_file(f"{folder}/host.key", value_mark(f"{identity}.key"))
    # Only the hosts of databases have certificates from this CA, so only they can ask for a pause.
    yield File(f"{folder}/ca.crt", value_mark(f"pki/ca/{SqlTerms.kind}.crt"))
    yield File(
        names.settings_file, json.dumps(settings, indent=1) + "\n", group=names.user, mode=0o640, sensitive=True
    )
