"""Recognise the Compose services that Holdfast's own layers replace: databases, caches and reverse proxies."""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from holdfast.features.init.compose.report import Report
from holdfast.features.init.compose.services import Service
from holdfast.features.init.compose.variables import Variables

PROXY = re.compile(
    r"nginx(-proxy|-unprivileged|-proxy-manager)?|openresty|traefik|caddy(-docker-proxy)?|haproxy|swag|certbot"
    r"|https-portal|cloudflared|acme-companion|letsencrypt-nginx-proxy-companion"
)
OTHER_DATABASE = re.compile(
    r"clickhouse(-server)?|mongo(db.*)?|mssql.*|cassandra|scylla|couchdb|cockroach|influxdb|neo4j|arangodb"
    r"|rethinkdb|surrealdb|firebird|oracle.*|(cp-)?kafka|redpanda"
)
# Values that select a database driver, as in DB_TYPE=postgres. They can look like the name of a host or a database.
DRIVER = re.compile("postgres(ql)?|mysql|mariadb|redis")


@dataclass(frozen=True, slots=True)
class Engine:
    """One of Holdfast's engines, and how to recognise the services that it replaces.

    - ``programs``: a pattern for the image names of such services.
    - ``variable_words``: a pattern for the words in the names of variables that describe a connection to them.
    - ``data_folder``: a service that mounts this folder is recognised even if its image has another name.
    - ``isolates_clients``: whether applications can share a layer without having to trust each other.
    """

    name: str
    kind: str
    title: str
    port: str
    programs: str
    variable_words: str
    data_folder: str = ""
    isolates_clients: bool = True


_POSTGRES = Engine(
    name="postgres",
    kind="database",
    title="PostgreSQL 17",
    port="5432",
    programs=r"postgres(ql)?(-\d+)?|postgis|pgvector|pgvecto-rs|timescaledb(-ha)?|paradedb|pgautoupgrade",
    variable_words="DB|DATABASE|DATASOURCE|SQL|PG|POSTGRES",
    data_folder="/var/lib/postgresql",
)
_MARIADB = Engine(
    name="galera",
    kind="database",
    title="MariaDB 11.8",
    port="3306",
    programs="mariadb|mysql(-server)?|percona(-server)?",
    variable_words="DB|DATABASE|DATASOURCE|SQL",
    data_folder="/var/lib/mysql",
    isolates_clients=False,
)
_VALKEY = Engine(
    name="valkey",
    kind="cache",
    title="Valkey",
    port="6379",
    programs="redis|valkey|keydb|dragonfly|redict",
    variable_words="REDIS|VALKEY|CACHE",
)
# The PostgreSQL extensions that an image includes, judging by its name.
_EXTENSIONS_BY_IMAGE_PATTERN = {"postgis": "postgis", r"pgvector\b": "vector", "timescale": "timescaledb"}
_MISSING_EXTENSION = re.compile("vectorchord|vchord|pgvecto-rs|pgvectors|paradedb|citus|pgroonga|supabase")
# The end of the name of a variable that holds an address.
HOST_WORDS = "HOST_?NAME|HOSTS?|SERVERS?|ADDR(ESS)?|ENDPOINT|UR[LI]|NODES|DSN|(?<=DB_)(MYSQL|POSTGRES)"
# For each part of a login (the connection settings), a pattern for the end of the variable names that hold it.
LOGIN_PARTS = {
    "PORT": "PORT(_NUMBER)?",
    "USER": "USER(_?NAME|_?ID| ID)?|UID",
    "PASSWORD": "PASS(WORD|WD)?|PWD?",
    "NAME": "(DB_?|DATABASE_?)?NAME|DB|DATABASE",
}


@dataclass(frozen=True, slots=True, eq=False)
class Store:
    """A database or cache service, and the name of the layer that replaces it."""

    service: Service
    engine: Engine
    layer: str
    variables: Variables

    @property
    def parts(self) -> tuple[str, ...]:
        """The parts of a login that a client must be told besides the host."""
        return tuple(LOGIN_PARTS) if self.engine.kind == "database" else ("PORT", "PASSWORD")

    def reference(self, part: str) -> str:
        """Return the cluster file's placeholder for a part of the login, such as @@DB_HOST@@."""
        return f"@@{'DB' if self.engine.kind == 'database' else self.layer.upper()}_{part}@@"

    def has_value(self, part: str, text: str) -> bool:
        """Return whether the Compose file configures the service with ``text`` as a part of its login."""
        pattern = re.compile(f"(.*_)?({LOGIN_PARTS[part]})(_FILE)?")
        values = [value for name, value in self.service.environment.items() if pattern.fullmatch(name)]
        # Redis takes its password as an argument of its command.
        defaults = {"PORT": [self.engine.port], "USER": ["root", "postgres"], "PASSWORD": self.service.command}
        return bool(text) and not {*values, *defaults.get(part, ())}.isdisjoint(self.variables.list_equal(text))


def find_stores(services: Sequence[Service], variables: Variables) -> list[Store]:
    """Return the services that one of Holdfast's engines replaces."""
    stores: list[Store] = []
    for service in services:
        # A service that depends on another service with the same image is a client, such as a backup script.
        is_client = any(service.depends_on(other) and other.program == service.program for other in services)
        if (engine := _find_engine(service)) and not is_client:
            number = sum(store.engine.kind == engine.kind for store in stores) + 1
            stores.append(Store(service, engine, f"{engine.kind}{number if number > 1 else ''}", variables))
    return stores


def _find_engine(service: Service) -> Engine | None:
    for engine in (_POSTGRES, _MARIADB, _VALKEY):
        has_data = engine.data_folder and any(mount.target.startswith(engine.data_folder) for mount in service.mounts)
        if re.fullmatch(engine.programs, service.program) or (has_data and not service.ports.keys() & {80, 443}):
            return engine
    return None


def store_options(store: Store, report: Report) -> dict[str, Any]:
    """Return the options of the layer that replaces a store, and report the differences."""
    service, engine = store.service, store.engine
    options: dict[str, Any] = {"kind": engine.kind, "engine": engine.name}
    untranslated_keys = ", ".join(key for key in service.keys if key != "image")
    report.add(
        f"{service.name} ({untranslated_keys or 'image'})",
        f"the layer `{store.layer}` ({engine.title}) replaces this service. It starts empty, with its own settings",
    )
    if any("initdb" in mount.target for mount in service.mounts):
        reason = "its initdb scripts do not run. Each application gets one database, without superuser privileges"
        report.add(f"{service.name}.volumes", reason)
    if engine is _VALKEY and not any("allkeys-" in word for word in service.command):
        # Keep the default of Redis, which evicts no keys, because the cache may hold a queue of jobs.
        options["eviction"] = "noeviction"
    if engine is _MARIADB and not service.program.startswith("mariadb"):
        report.add(f"{service.name}.image", "MariaDB is not MySQL: check that the application supports it")
    if extensions := [
        name for pattern, name in _EXTENSIONS_BY_IMAGE_PATTERN.items() if re.search(pattern, service.image)
    ]:
        options["extensions"] = extensions
    if missing := dict.fromkeys(_MISSING_EXTENSION.findall(service.image)):
        reason = f"Debian's PostgreSQL lacks this image's extensions ({', '.join(missing)})"
        report.add(f"{service.name}.image", reason, is_obstacle=True)
    return options
