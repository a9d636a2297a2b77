"""The environment variables of an application."""

import re
from dataclasses import replace

from holdfast.components.app.spec import (
    REGISTRY_PASSWORD,
    AppOptions,
    app_name,
    app_unit,
    cache_layers_by_variable,
    port_of,
    shard_layers_by_variable,
)
from holdfast.model.component import Context
from holdfast.model.parts import Effect, File, escape_marks, operator_secret, value_mark
from holdfast.model.quoting import systemd_value
from holdfast.model.rotation import Phase, new_value_name
from holdfast.model.spec import Layer
from holdfast.model.sql import SqlLogin, SqlTerms
from holdfast.model.terms import CacheShardTerms, CacheTerms, LocalCacheTerms, LocalSqlTerms

CA_FILE = "/etc/holdfast/ca.crt"
# Variables that control where podman, which runs as root, looks for programs and settings.
_PODMAN_VARIABLES = re.compile(r"HOME|PATH|TMPDIR|(LD|XDG|CONTAINERS)_\w*")


def generated_secret_name(layer: Layer, variable: str) -> str:
    """Return the name of the generated secret that provides the value of a variable."""
    return f"{app_name(layer)}/{variable.lower()}"


def private_config_file(layer: Layer, path: str, text: str) -> File:
    """Return a configuration file that only the application may read, because it can contain passwords."""
    group = app_name(layer)
    return File(path, text, group=group, mode=0o640, unit=app_unit(layer), effect=Effect.RESTART, sensitive=True)


def container_only_variables(layer: Layer) -> dict[str, str]:
    """Return the variables that are passed to the container only, and are not set for podman itself.

    Podman runs as root, and these variables could make it load files from a folder that the container can write to.
    """
    options = AppOptions.of(layer)
    environment = options.environment if options.image else {}
    return {name: text for name, text in environment.items() if _PODMAN_VARIABLES.fullmatch(name)}


def environment_variables(context: Context) -> dict[str, str]:
    """Return the environment, quoted as systemd reads an ``EnvironmentFile``."""
    variables = _common_variables(context) | {"HOST": context.host.address, "PORT": str(port_of(context.layer))}
    variables |= _cache_variables(context)
    for name, cache_layer in shard_layers_by_variable(context.spec, context.layer).items():
        variables[name] = _shard_addresses(context, cache_layer)
    quoted_variables = {name: systemd_value(text) for name, text in variables.items()}
    return dict(sorted((quoted_variables | _operator_variables(context)).items()))


def settings_file_variables(context: Context) -> tuple[tuple[str, str], ...]:
    """Return the variables available to the files listed in ``settings``. The values are the same on all hosts."""
    return tuple(sorted((_common_variables(context) | _operator_variables(context)).items()))


def _common_variables(context: Context) -> dict[str, str]:
    options, container_only = AppOptions.of(context.layer), container_only_variables(context.layer)
    user_variables = {
        name: escape_marks(text) for name, text in options.environment.items() if name not in container_only
    }
    user_variables |= {name: value_mark(generated_secret_name(context.layer, name)) for name in options.secrets}
    # The database engine defines variables such as DB_HOST. The user's own values take precedence.
    return _database_variables(context) | user_variables


def _operator_variables(context: Context) -> dict[str, str]:
    return {
        name: value_mark(operator_secret(context.layer.name, name).name) for name in operator_variable_names(context)
    }


def operator_variable_names(context: Context) -> tuple[str, ...]:
    """Return the names of the variables that an operator has set with `holdfast secret set`."""
    return tuple(
        name for name in context.spec.secret_variables.get(context.layer.name, ()) if name != REGISTRY_PASSWORD
    )


def _database_variables(context: Context) -> dict[str, str]:
    """Return the variables with which the application connects to its database, as the engine defines them."""
    servers, routes = context.bindings_of(SqlTerms), context.bindings_of(LocalSqlTerms)
    if not servers or not routes:
        return {}
    account, terms, route = servers[0].need.account, servers[0].offer.terms, routes[0].offer
    login = SqlLogin(account, value_mark(terms.secret(account)), route.port, route.terms.replica_port, CA_FILE)
    if not AppOptions.of(context.layer).database_tls:
        leader_port, replica_port = route.terms.plain_ports
        login = replace(login, leader_port=leader_port, replica_port=replica_port, ca_file="")
    if terms.rotation_user and context.spec.rotation is Phase.ACCEPT:
        # The secrets are being rotated, and the next phase will change the account's password before it restarts the
        # application. Until then, the application uses a substitute account that already has the new password.
        new_password = value_mark(new_value_name(terms.secret(account)))
        login = replace(login, rotation_user=terms.rotation_user(account), password=new_password)
    return dict(terms.environment(login))


def _cache_variables(context: Context) -> dict[str, str]:
    urls = {}
    for name, layer in cache_layers_by_variable(context.spec, context.layer).items():
        terms, port = cache_terms_and_port(context, layer)
        login = f"{terms.user}:{value_mark(terms.secret)}"
        urls[name] = f"{terms.scheme}://{login}@127.0.0.1:{port}/0?ssl_ca_certs={CA_FILE}"
    return urls


def cache_terms_and_port(context: Context, layer: str) -> tuple[CacheTerms, int]:
    """Return how to log in to the cache named ``layer``, and the local port that routes to it."""
    server = next(binding for binding in context.bindings_of(CacheTerms) if binding.need.layer == layer)
    route = next(binding for binding in context.bindings_of(LocalCacheTerms) if binding.need.layer == layer)
    return server.offer.terms, route.offer.port


def _shard_addresses(context: Context, layer: str) -> str:
    """Return the addresses of the servers of a sharded cache.

    All hosts get them in the same order, because clients use the order to choose the server for a key.
    """
    bindings = (binding for binding in context.bindings_of(CacheShardTerms) if binding.need.layer == layer)
    return ",".join(f"{binding.host.address}:{binding.offer.port}" for binding in bindings)
