"""The environment variables of an application."""

import re
from collections.abc import Iterator
from dataclasses import replace

from holdfast.common.quoting import systemd_value
from holdfast.config.new_defaults import NewDefault
from holdfast.config.options.parameters import suggest_spelling
from holdfast.config.spec import Layer, Problem, Spec
from holdfast.core.contract.context import Context
from holdfast.core.contract.kinds import CacheShardTerms, CacheTerms, LocalCacheTerms, LocalSqlTerms, PooledSqlTerms
from holdfast.core.contract.parts import Effect, File, escape_marks, operator_secret, value_mark
from holdfast.core.contract.sql import SqlLogin, SqlTerms
from holdfast.engines.app.network import service_variables
from holdfast.engines.app.spec import (
    REGISTRY_PASSWORD,
    AppOptions,
    app_name,
    app_unit,
    cache_layers_by_variable,
    listen_port_of,
    shard_layers_by_variable,
)
from holdfast.state.rotation import Phase, new_value_name

CA_FILE = "/etc/holdfast/ca.crt"
# A *reference*, @@NAME@@, in a value of the option ``environment``. It stands for a Holdfast variable or a secret.
REFERENCE = re.compile(r"@@([A-Z_][A-Z0-9_]*)@@")


def generated_secret_name(layer: Layer, variable: str) -> str:
    """Return the name of the generated secret that provides the value of a variable."""
    return f"{app_name(layer)}/{variable.lower()}"


def private_config_file(layer: Layer, path: str, text: str) -> File:
    """Return a configuration file that only the application may read, because it can contain passwords."""
    group = app_name(layer)
    return File(path, text, group=group, mode=0o640, unit=app_unit(layer), effect=Effect.RESTART, sensitive=True)


def environment_variables(context: Context, *, is_web_server: bool = False) -> dict[str, str]:
    """Return the environment, quoted as systemd reads an ``EnvironmentFile``. Only the web server uses a pooler."""
    provided = _common_variables(context, is_web_server=is_web_server) | _host_variables(context)
    variables = _with_user_variables(context, provided)
    return {name: systemd_value(text) for name, text in sorted(variables.items())}


def rewritten_database_url(context: Context) -> str:
    """Return the database's own DATABASE_URL, quoted, if the application gets another form of it; otherwise ""."""
    options = AppOptions.of(context.layer)
    text = options.environment.get("DATABASE_URL", "@@DATABASE_URL@@" if options.database_scheme else "")
    variables = _engine_database_variables(context, is_web_server=False)
    own_references = set(REFERENCE.findall(text)).intersection(variables).difference(operator_variable_names(context))
    return systemd_value(variables["DATABASE_URL"]) if own_references else ""


def settings_file_variables(context: Context) -> tuple[tuple[str, str], ...]:
    """Return the variables available to the files listed in ``settings``. The values are the same on all hosts."""
    variables = _reference_only_variables(context) | _with_user_variables(context, _common_variables(context))
    return tuple(sorted(variables.items()))


def new_defaults(spec: Spec, layer: Layer) -> Iterator[NewDefault]:
    """Name the URLs that asked for TLS before version 2.1."""
    options, effect = AppOptions.of(layer), "its own host encrypts for it, and it restarts once"
    if options.cache_tls is None and cache_layers_by_variable(spec, layer):
        old_line = f"layers.{layer.name}.cache_tls: true"
        yield NewDefault(f"{layer.name} gets redis:// URLs, which all clients take", effect, old_line, since=(2, 1))
    if options.database_tls is None and any(map(options.lacks_tls, spec.of_kind("database"))):
        old_line = f"layers.{layer.name}.database_tls: true"
        yield NewDefault(f"{layer.name} gets mysql:// URLs without ssl-ca", effect, old_line, since=(2, 1))


def check_references(context: Context) -> Iterator[Problem]:
    """Yield a problem for each reference that has no value, and for each secret that hides a layer's variable."""
    yield from _check_overrides(context)
    layer = context.layer
    known_variables = _reference_only_variables(context) | _common_variables(context) | _host_variables(context)
    data_store_variables = _database_variables(context) | _cache_url_fields(context)
    if ambiguous_names := service_variables(context).keys() & data_store_variables.keys():
        message = (
            f"{min(ambiguous_names)} would refer to both an internal service and {layer.name}'s database or cache"
        )
        yield Problem(("layers", layer.name), message, "give the service another name")
    for variable, text in AppOptions.of(layer).environment.items():
        for name in sorted(set(REFERENCE.findall(text)) - known_variables.keys()):
            hint = f"holdfast secret set {name} --app {layer.name}"
            if name == variable:
                # This is how a file declares a secret that it needs, so the name is not misspelt.
                message = f"the secret {name} has not been set"
            else:
                message = (
                    f"{variable} refers to {name}, which is neither a secret nor a variable that Holdfast provides"
                )
                available = f"available: {', '.join(sorted(known_variables))}."
                hint = f"{suggest_spelling(name, known_variables) or available} To set it as a secret: {hint}"
            yield Problem(("layers", layer.name, "environment", variable), message, hint)


def _check_overrides(context: Context) -> Iterator[Problem]:
    """Refuse a secret that would take the place of a layer's value, unless the cluster file says so.

    Settings that come from another provider usually include DATABASE_URL, which leads to the old database.
    """
    layer, options = context.layer, AppOptions.of(context.layer)
    shard_names = shard_layers_by_variable(context.spec, layer)
    in_environment = {"HOST", "PORT", *shard_names, *_database_variables(context), *_cache_variables(context)}
    provided = in_environment | _reference_only_variables(context).keys()
    references = {name: set(REFERENCE.findall(text)) & provided for name, text in options.environment.items()}
    # The files under `settings` are not read here, and may refer to any variable.
    used = set(provided) if options.settings else in_environment - references.keys()
    for name, referenced_names in references.items():
        if referenced_names:
            used |= {name, *referenced_names}
    for name in sorted(used.intersection(options.secrets)):
        yield Problem(("layers", layer.name, "secrets"), f"{name} is set by the layer itself", "leave it out")
    for name in sorted(used.intersection(operator_variable_names(context))):
        if options.environment.get(name) != f"@@{name}@@":
            message = f"the secret {name} would replace the value that the cluster gives to {layer.name}"
            hint = (
                f'if that is what you want, write `{name}: "@@{name}@@"` under `environment`; '
                f"otherwise do not set it, or run holdfast secret remove {name} --app {layer.name}"
            )
            yield Problem(("layers", layer.name), message, hint)


def _with_user_variables(context: Context, provided: dict[str, str]) -> dict[str, str]:
    """Return ``provided``, overridden by the option ``environment`` with its references resolved.

    A variable is left out if one of its references has no value, as on a staging copy, which has no cache.
    """
    variables, known_variables = dict(provided), _reference_only_variables(context) | provided
    for name, text in AppOptions.of(context.layer).environment.items():
        # The pieces at even indexes are literal text, and those at odd indexes are the names of references.
        pieces = REFERENCE.split(text)
        references = set(pieces[1::2])
        # A secret of the same name overrides the option, unless the option's value refers to that secret.
        is_replaced_by_secret = name in operator_variable_names(context) and name not in references
        if references <= known_variables.keys() and not is_replaced_by_secret:
            variables[name] = "".join(
                known_variables[piece] if index % 2 else escape_marks(piece) for index, piece in enumerate(pieces)
            )
    return variables


def _reference_only_variables(context: Context) -> dict[str, str]:
    """Return the variables that references can use, but that are not put into the environment."""
    return service_variables(context) | _cache_url_fields(context)


def _common_variables(context: Context, *, is_web_server: bool = False) -> dict[str, str]:
    """Return the secrets, and those of Holdfast's variables that are the same on all hosts."""
    layer = context.layer
    generated = {name: value_mark(generated_secret_name(layer, name)) for name in AppOptions.of(layer).secrets}
    database_variables = _database_variables(context, is_web_server=is_web_server)
    cache_variables = _cache_variables(context) | _trust_variables(context)
    return database_variables | cache_variables | generated | _operator_variables(context)


def _host_variables(context: Context) -> dict[str, str]:
    """Return the variables that may differ between hosts, except those that an operator has set."""
    # A container may listen on all addresses, because it has its own network namespace.
    address = "0.0.0.0" if AppOptions.of(context.layer).image else context.host.address  # noqa: S104
    variables = {"HOST": address, "PORT": str(listen_port_of(context.layer))}
    for name, cache_layer in shard_layers_by_variable(context.spec, context.layer).items():
        variables[name] = _shard_addresses(context, cache_layer)
    return {name: text for name, text in variables.items() if name not in operator_variable_names(context)}


def _operator_variables(context: Context) -> dict[str, str]:
    return {
        name: value_mark(operator_secret(context.layer.name, name).name) for name in operator_variable_names(context)
    }


def operator_variable_names(context: Context) -> tuple[str, ...]:
    """Return the names of the variables that an operator has set with `holdfast secret set`."""
    return tuple(
        name for name in context.spec.secret_variables.get(context.layer.name, ()) if name != REGISTRY_PASSWORD
    )


def _database_variables(context: Context, *, is_web_server: bool = False) -> dict[str, str]:
    """Return the database's variables, with the option ``database_scheme`` applied to the URLs."""
    variables = _engine_database_variables(context, is_web_server=is_web_server)
    if scheme := AppOptions.of(context.layer).database_scheme:
        urls = {name: url for name, url in variables.items() if name.endswith("_URL")}
        variables |= {name: f"{scheme}:{url.partition(':')[2]}" for name, url in urls.items()}
    return variables


def _engine_database_variables(context: Context, *, is_web_server: bool) -> dict[str, str]:
    """Return the variables with which the application connects to its database, as the engine defines them."""
    servers, routes = context.bindings_of(SqlTerms), context.bindings_of(LocalSqlTerms)
    if not servers or not routes:
        return {}
    options = AppOptions.of(context.layer)
    account, terms, route = servers[0].need.account, servers[0].offer.terms, routes[0].offer
    login = SqlLogin(account, value_mark(terms.secret(account)), route.port, route.terms.replica_port, CA_FILE)
    if terms.rotation_user and context.spec.rotation is Phase.ACCEPT:
        # The secrets are being rotated, and the next phase will change the account's password before it restarts the
        # application. Until then, the application uses a substitute account that already has the new password.
        new_password = value_mark(new_value_name(terms.secret(account)))
        login = replace(login, rotation_user=terms.rotation_user(account), password=new_password)
    # A program that takes the pieces has TLS settings of its own, so it is spared the relay unless it asks for it.
    direct_pieces = login.connection_variables if options.database_tls is None else {}
    if options.has_plain_url(context.spec.layers[route.layer]):
        leader_port, replica_port = route.terms.plain_ports
        login = replace(login, leader_port=leader_port, replica_port=replica_port, ca_file="")
    variables = {**terms.environment(login), **direct_pieces}
    if options.database_pooling:
        variables |= {"DATABASE_DIRECT_URL": variables["DATABASE_URL"], "DB_DIRECT_PORT": variables["DB_PORT"]}
    if is_web_server and (poolers := context.bindings_of(PooledSqlTerms)):
        variables |= terms.environment(replace(login, leader_port=poolers[0].offer.port))
    return variables


def _cache_variables(context: Context) -> dict[str, str]:
    urls = {}
    for name, layer in cache_layers_by_variable(context.spec, context.layer).items():
        terms, port = cache_terms_and_port(context, layer)
        location = f":{value_mark(terms.secret)}@127.0.0.1:{port}/0"
        if terms.has_plain_clients:
            # Without TLS, the URL scheme loses its trailing "s". valkey-cli takes no URL with an empty user name, but
            # the programs for which the file turns TLS off may know no user names.
            user = terms.user if AppOptions.of(context.layer).cache_tls is None else ""
            urls[name] = f"{terms.scheme.removesuffix('s')}://{user}{location}"
        else:
            # Celery refuses a URL without ssl_cert_reqs, and redis-py refuses any parameter that it does not know.
            urls[name] = f"{terms.scheme}://{terms.user}{location}?ssl_ca_certs={CA_FILE}&ssl_cert_reqs=required"
    return urls


def _trust_variables(context: Context) -> dict[str, str]:
    """Return what Node's clients need besides a cache's URL, from which they take no CA."""
    layers = cache_layers_by_variable(context.spec, context.layer).values()
    has_tls = any(not cache_terms_and_port(context, layer)[0].has_plain_clients for layer in layers)
    return {"NODE_EXTRA_CA_CERTS": CA_FILE} if has_tls else {}


def _cache_url_fields(context: Context) -> dict[str, str]:
    """Return the fields of each cache's URL as separate variables, such as CACHE_HOST.

    They can only be used in references. If they were put into the environment, they would override variables of the
    same names in a site's .env file.
    """
    variables: dict[str, str] = {}
    for name, layer in cache_layers_by_variable(context.spec, context.layer).items():
        terms, port = cache_terms_and_port(context, layer)
        login = {"USER": terms.user, "PASSWORD": value_mark(terms.secret)}
        fields = {"HOST": "127.0.0.1", "PORT": str(port), "SSL_CA": CA_FILE, **login}
        variables |= {name.removesuffix("URL") + field: text for field, text in fields.items()}
    return variables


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
