"""Infer from a project's dependencies which *stores* it needs: a database, a cache, or both."""

import re
from collections.abc import Collection

from holdfast.features.init.planning.software import DEFAULT_DATABASE, MYSQL, Database
from holdfast.features.init.project.folder import Plan

# The names of drivers and connection types, in the ecosystems of Python, Node, PHP, Go and Ruby.
_DRIVERS = {
    DEFAULT_DATABASE: re.compile(r"psycopg2?(-binary)?|asyncpg|pg|pgx|pq|pg-promise|pgsql|postgres(ql)?|postgis"),
    MYSQL: re.compile(r"mysql2?|mysqlclient|pymysql|mysql-connector-python|mariadb"),
}
_CACHE_CLIENT = re.compile(r"(io|django-|connect-)?redis|bull(mq)?")
_UNSUPPORTED_DRIVER = re.compile(r"mongoose|mongodb|pymongo|djongo|mssql(-django)?|oracledb")
_SQLITE_DRIVER = re.compile(r"(better-|go-)?sqlite3?")
SQLITE_OBSTACLE = (
    f"The project uses SQLite, which servers cannot share. Switch it to {DEFAULT_DATABASE}, or run it on one "
    "server with a `local` folder (docs/how-to/backups.md#sqlite)."
)
# Maps patterns for the variables that programs commonly read to the cluster's variable with the same meaning.
CACHE_VARIABLES = {
    r"REDIS_(URL|URI)|(CELERY_)?BROKER(_URL)?|CELERY_RESULT_BACKEND": "CACHE_URL",
    r"REDIS_HOST": "CACHE_HOST",
    r"REDIS_PORT": "CACHE_PORT",
    r"REDIS_PASS(WORD)?": "CACHE_PASSWORD",
}
_DATABASE_PREFIX = r"(POSTGRES(QL)?_|PG_?|MYSQL_?|DB_|DATABASE_|SQL_)(SERVICE_)?"
DATABASE_VARIABLES = {
    rf"{_DATABASE_PREFIX}(URL|URI|DSN|CONNECTION_STRING)|DIRECT_URL|SQLALCHEMY_DATABASE_URI": "DATABASE_URL",
    rf"{_DATABASE_PREFIX}HOST(NAME)?": "DB_HOST",
    rf"{_DATABASE_PREFIX}PORT": "DB_PORT",
    rf"{_DATABASE_PREFIX}USER(NAME)?": "DB_USER",
    rf"{_DATABASE_PREFIX}PASS(WORD)?": "DB_PASSWORD",
    rf"{_DATABASE_PREFIX}(NAME|DB|DATABASE)": "DB_NAME",
}
# Variables with which a Node project selects a database, and their values for PostgreSQL and for MySQL. The
# first pattern is Knex's convention, and the second that of Sequelize and TypeORM.
_DATABASE_SELECTORS = {
    r"(DB|DATABASE)_CLIENT": ("pg", "mysql2"),
    r"(DB|DATABASE)_(DIALECT|TYPE)": ("postgres", "mysql"),
}
_CACHE_SELECTOR = re.compile(r"REDIS_ENABLED|(USE|ENABLE)_REDIS")


def find_database(dependencies: Collection[str]) -> Database | None:
    """Return the database whose driver is among the dependencies. If there are several, PostgreSQL wins."""
    return next((database for database, driver in _DRIVERS.items() if any(map(driver.fullmatch, dependencies))), None)


def add_database(plan: Plan, database: Database) -> None:
    """Add a database layer to the plan."""
    plan.layers["database"] = {"kind": "database"} | ({"engine": database.engine} if database is MYSQL else {})


def add_cache(plan: Plan) -> None:
    """Add a cache layer that the application reaches without TLS: most clients cannot be given the cluster's CA."""
    plan.layers["cache"] = {"kind": "cache"}
    plan.app["cache_tls"] = False


def has_cache_client(dependencies: Collection[str]) -> bool:
    """Return whether a client of the cluster's cache is among the dependencies."""
    return any(map(_CACHE_CLIENT.fullmatch, dependencies))


def add_stores(plan: Plan, dependencies: Collection[str]) -> None:
    """Add the database and cache that a program needs, if Holdfast can configure it only through variables."""
    if database := find_database(dependencies):
        add_database(plan, database)
        plan.app["database_tls"] = False
        plan.found.append(f"A driver for {database}. The cluster's database starts empty.")
    elif any(map(_SQLITE_DRIVER.fullmatch, dependencies)):
        plan.obstacles.append(SQLITE_OBSTACLE)
    elif driver := next(filter(_UNSUPPORTED_DRIVER.fullmatch, sorted(dependencies)), ""):
        plan.obstacles.append(
            f"Holdfast does not run the database that {driver} connects to. Use a managed database service, and "
            "give its address to the application with holdfast secret set."
        )
    if has_cache_client(dependencies):
        add_cache(plan)
        plan.found.append("A client for Redis. The cluster's cache takes its place.")


def select_stores(plan: Plan, variables: Collection[str]) -> None:
    """Set the variables that tell a Node project which database driver to use, and that enable its cache."""
    is_mysql = plan.layers.get("database", {}).get("engine") == MYSQL.engine
    for name in sorted(variables):
        for pattern, (default_value, mysql_value) in _DATABASE_SELECTORS.items():
            if "database" in plan.layers and re.fullmatch(pattern, name):
                plan.environment[name] = mysql_value if is_mysql else default_value
        if "cache" in plan.layers and _CACHE_SELECTOR.fullmatch(name):
            plan.environment[name] = "true"
