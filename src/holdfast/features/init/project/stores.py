"""Guess which *stores* a project needs, a database and a cache, and add those that the user confirms."""

import re
from collections.abc import Collection

from holdfast.common.errors import UsageError
from holdfast.common.text import join_names
from holdfast.config.fields import quote_input
from holdfast.config.sources.tree import Tree, is_excluded
from holdfast.engines.app.pooled_drivers import AppSoftware, find_driver_doubt
from holdfast.features.init.planning.software import MYSQL
from holdfast.features.init.project.folder import UNKNOWN_CODE, Plan, Project, Question
from holdfast.features.init.project.variables import DATABASE_VARIABLES, read_examples

POSTGRES, MARIADB, SQLITE, NONE = "postgres", "mariadb", "sqlite", "none"
SQLALCHEMY = ".*sqlalchemy|sqlmodel"
# The names of drivers, images and URL schemes, by the answer that they suggest. The first one is preferred.
_DATABASE_WORDS = {
    POSTGRES: r"psycopg2?(-binary)?|asyncpg|pg(8000|x|sql|vector|-promise)?|pq|(tokio-)?postgres(ql)?"
    r"|postgrex|postgis|npgsql|django-heroku",
    MARIADB: r"mysql(2|i|client|-connector-\w+)?|(py|aio)mysql|mariadb(-java-client)?|myxql|trilogy",
    SQLITE: r"(better-|go-|aio|ru|ecto_)?sqlite3?(-jdbc)?|@libsql/client",
}
# Code that connects with a driver that comes with PHP, Python or Node, or that go.mod may list only as indirect.
_BUILT_IN_DRIVERS = {
    MARIADB: r"""['"]mysql:(?!//)|\bmysqli|go-sql-driver/""",
    POSTGRES: r"""['"]pgsql:|\bpg_connect|/(jackc/pgx|lib/pq)\b""",
    SQLITE: r"""PDO\(.sqlite:|new \\?SQLite3|(import |node:|bun:)sqlite|['"]sqlite:['"] ?\.""",
}
_UNSUPPORTED_DRIVER = r"mongo(ose|db|id|engine|-driver)|(flask-)?pymongo|djongo|mssql(-django)?|oracledb"
_DATABASE_LIBRARY = r".*sqlalchemy|sqlmodel|peewee|django|rails|sequelize|typeorm|knex|gorm|h2|doctrine|ext-pdo"
_CACHE_CLIENT = r"(io|go-|django-|connect-|.*-data-)?redis|redi[xg]o?|jedis|bull(mq)?|(django-)?rq|sidekiq"
# Where a project says which database it is used with.
_CONFIGURATION_FILES = r"(.*/)?((docker-)?compose.*\.ya?ml|app\.json|database\.yml|application\.(properties|ya?ml))"
_CONFIGURED_DATABASE = re.compile(r"""(?m)^[^#\n]{,99}?(?:image: ["']?(?:\S{,99}/)?|adapter: |jdbc:|heroku-)(\w+)""")
# What needs a connection of its own: statements, and the libraries that are known to send such statements.
_SESSION_STATEMENT = re.compile(
    r"""(?i:advisory_?lock|\bcreate\s+temp(orary)?\s+table|\bwith\s+hold\b|search_path|set_config\(|\.listen\(['"][a-z]"""
    r"""|['"`]\s*(listen\s+\S+|set\s+(session|role|time\s+zone)\b|set\s+[\w.]+\s*(=|to\s+['\d$%])|prepare\s+\w+.{,40}\bas\b))"""
    r"|add_listener\(|\.notifies\b|pq\.NewListener|WaitForNotification"
)
_SESSION_LIBRARY = re.compile(
    r"pg-?(listen|boss|pubsub|locks?|queuer)|graphile-worker|procrastinate|django-(pg(locks?|pubsub)|tenants)|rails"
    r"|que|river|oban|.*postgres-adapter|channels-postgres|flyway.*|liquibase.*"
)
_SELECTOR = r"DB(_CONNECTION)?|(\w+_)?(DB|DATABASE|SQL)_(ADAPTER|BACKEND|CLIENT|DIALECT|DRIVER|ENGINE|TYPE|VENDOR)"
_COMPARISON = re.compile(r"""\b([A-Z_]{2,80})['")\]]{,2} ={2,3} ['"](\w{1,20})""")
_URL_FROM_PARTS = "@@DB_USER@@:@@DB_PASSWORD@@@@@DB_HOST@@:@@DB_PORT@@/@@DB_NAME@@"


def find_databases(words: Collection[str]) -> list[str]:
    """Return the databases that the names of drivers, images or schemes point to, the preferred one first."""
    return [name for name, pattern in _DATABASE_WORDS.items() if any(re.fullmatch(pattern, word) for word in words)]


def ask_database(guess: str, doubt: str = "", choices: tuple[str, ...] = (*_DATABASE_WORDS, NONE)) -> Question:
    """Return the question for the database."""
    return Question("database", "Which database does the application use?", guess, doubt, choices)


def find_drivers(project: Project, plan: Plan) -> list[str]:
    """Return the databases that the project can connect to. The first source that shows any counts."""
    built_in = [name for name, pattern in _BUILT_IN_DRIVERS.items() if re.search(pattern, project.code)]
    sources = (
        re.findall(r'datasource \w+ \{\s*provider\s*= "(\w+)"', project.code),
        (*project.dependencies, *built_in, *re.findall("psycopg", project.read(plan.app.get("image", "")))),
        # Programs that are bundled list all their packages as for development.
        project.packages,
        re.findall(r"sqlite(?=://|3['\"])", project.code),
    )
    return next(filter(None, map(find_databases, sources)), [])


def guess_database(project: Project, plan: Plan, variables: Collection[str]) -> Question:
    """Compare a project's drivers with its sample configuration. Unless they leave one database, there is a doubt."""
    drivers = find_drivers(project, plan)
    words = _CONFIGURED_DATABASE.findall(project.read_all(_CONFIGURATION_FILES))
    words += [re.split(r"\W", value)[0] for value in (read_examples(project) | plan.image_variables).values()]
    # Samples often have SQLite for a first try.
    configured = find_databases(words) if find_databases(words) != [SQLITE] or not drivers else []
    candidates = [name for name in drivers if name in configured] or list(dict.fromkeys(drivers + configured))
    if len(candidates) > 1:
        return ask_database(candidates[0], f"The project has signs of {join_names(candidates)}.")
    has_variable = any(re.fullmatch(pattern, name) for pattern in DATABASE_VARIABLES for name in variables)
    if candidates == [SQLITE] and has_variable and project.needs(SQLALCHEMY) and not plan.has_own_image:
        return ask_database(POSTGRES, "The project uses SQLite, unless a variable names another database.")
    if candidates:
        return ask_database(candidates[0])
    has_library = "new PDO" in project.code or project.needs(_DATABASE_LIBRARY)
    if (has_variable or has_library) and not project.needs(_UNSUPPORTED_DRIVER):
        return ask_database(POSTGRES, "The project seems to use a database, but has no driver that init knows.")
    is_unknown = plan.has_own_image and (not project.dependencies or project.find(UNKNOWN_CODE))
    return ask_database(NONE, "Nothing shows whether the image needs a database." if is_unknown else "")


def plan_database(project: Project, plan: Plan, question: Question) -> str:
    """Add the layer for the database that the user chooses, and return the answer."""
    database = plan.choose(question)
    if database in (POSTGRES, MARIADB):
        plan.layers["database"] = {"kind": "database"} | ({"engine": MYSQL.engine} if database == MARIADB else {})
        plan.found.append(f"The database is {database}. It starts empty.")
    driver = project.needs(_UNSUPPORTED_DRIVER)
    if driver and database == NONE and "database" not in plan.answers:
        plan.obstacles.append(
            f"Holdfast does not run the database that {driver} connects to. Use a managed service, name the variable "
            "for its address with --env NAME, and confirm that with --database none."
        )
    if database == POSTGRES and "pgvector" in project.dependencies:
        plan.layers["database"]["extensions"] = ["vector"]
    return database


def plan_cache(project: Project, plan: Plan, is_needed: bool = False) -> None:
    """Add a cache if the user wants one. It has no TLS, because most clients cannot be given the cluster's CA."""
    has_client = project.needs(_CACHE_CLIENT)
    has_url = any(value.startswith("redis") for value in read_examples(project).values())
    guess = "redis" if is_needed or has_client or has_url else NONE
    choices = ("redis",) if is_needed else ("redis", NONE)
    if plan.choose(Question("cache", "Which cache or queue does it use?", guess, choices=choices)) != NONE:
        holds_jobs = plan.app.get("workers") or project.dependencies & {"bull", "bullmq"}
        plan.layers["cache"] = {"kind": "cache"} | ({"eviction": "noeviction"} if holds_jobs else {})
        plan.app["cache_tls"] = False
    if "celery" in project.dependencies and plan.app.get("workers") and not has_client:
        plan.obstacles.append("Holdfast's broker for Celery is its cache. Add the package redis to the project.")


def plan_urls(project: Project, plan: Plan, variables: Collection[str]) -> None:
    """Give the database's URLs the form that the project's libraries expect."""
    if "database" not in plan.layers:
        return
    dependencies, is_mariadb, examples = project.dependencies, plan.has_mariadb, read_examples(project)
    has_sqlalchemy = project.needs(SQLALCHEMY)
    is_async = "create_async_engine" in project.code and "asyncpg" in dependencies
    if has_sqlalchemy and is_mariadb and ("pymysql" in dependencies or MARIADB not in find_databases(dependencies)):
        plan.app["database_scheme"] = "mysql+pymysql"
    elif has_sqlalchemy and "psycopg" in dependencies and not is_mariadb:
        plan.app["database_scheme"] = "postgresql+psycopg"
    elif is_mariadb and "rails" in dependencies:
        plan.app["database_scheme"] = "trilogy" if "trilogy" in dependencies else "mysql2"
    elif not (is_mariadb or has_sqlalchemy) and ("php" in plan.app or project.find(r"Procfile|app\.json")):
        plan.app["database_scheme"] = "postgres"
    for name in sorted(variables):
        if name == "DATABASE_URL" or plan.environment.get(name) == "@@DATABASE_URL@@":
            if "DATASOURCE" in name or examples.get(name, "").startswith("jdbc:") or f"{name}:jdbc:" in project.code:
                # Each driver accepts only its own name.
                mysql = "mariadb" if "mariadb-java-client" in dependencies else "mysql"
                protocol = mysql if is_mariadb else "postgresql"
                plan.environment[name] = f"jdbc:{protocol}://@@DB_HOST@@:@@DB_PORT@@/@@DB_NAME@@"
            elif (is_async or "+asyncpg" in examples.get(name, "")) and not is_mariadb:
                # This driver refuses the parameter sslmode.
                plan.environment[name] = f"postgresql+asyncpg://{_URL_FROM_PARTS}"
            elif is_mariadb and "go-sql-driver" in dependencies:
                plan.environment[name] = "@@DB_USER@@:@@DB_PASSWORD@@@tcp(@@DB_HOST@@:@@DB_PORT@@)/@@DB_NAME@@"


def select_database(project: Project, plan: Plan, variables: Collection[str]) -> list[str]:
    """Set the variables with which a project selects one of several databases. Return those whose word is unknown."""
    if "database" not in plan.layers:
        return []
    samples, chosen = read_examples(project) | plan.image_variables, plan.database
    has_choice = find_databases(project.dependencies) != [chosen] or "django" in project.dependencies
    # If such a program misses its variable, it silently uses SQLite.
    own_urls = [name for name in variables if re.fullmatch("(?!TEST|SHADOW)[A-Z]+_DATABASE_URL", name)]
    if len(own_urls) == 1 and SQLITE in find_databases(project.dependencies):
        plan.environment.setdefault(own_urls[0], "@@DATABASE_URL@@")
    names = {name for name in variables if re.fullmatch(_SELECTOR, name)}
    # The code's own comparisons show its word, and a sample may.
    for name, word in (*_COMPARISON.findall(project.code), *samples.items()):
        if name in names and find_databases(word.split(".")) == [chosen]:
            plan.environment.setdefault(name, word)
    return sorted(name for name in names - plan.environment.keys() if has_choice or name in samples)


def plan_pooling(project: Project, plan: Plan, added_packages: Collection[str] = ()) -> None:
    """Offer pooled connections if the driver was tried, and nothing needs a session. Raises UsageError.

    ``added_packages`` are Python packages that the plan installs although the project does not list them.
    """
    if "database" not in plan.layers or plan.has_mariadb:
        return
    signs = sorted(filter(_SESSION_LIBRARY.fullmatch, project.dependencies))
    if statement := _SESSION_STATEMENT.search(project.code + "\n" + project.read_all(r".*\.sql")):
        signs.append(quote_input(statement[0].strip("'\"` \n")))
    has_hidden_migrations = not plan.app.get("before_release") and project.find(r"(?i).*migrat.*")
    if has_hidden_migrations or "migrat" in plan.app.get("command", ""):
        signs.append("migrations in its web process")
    if not project.code.strip() or project.find(UNKNOWN_CODE):
        signs.append("code that init cannot read")
    if signs and plan.answers.get("pooling") == "yes":
        raise UsageError(f"--pooling yes is unsafe: the project uses {signs[0]}, which may need a session")
    software = AppSoftware(
        Tree(tuple(name for name in project.names if not is_excluded(name, plan.exclude)), project.read),
        requirements=(*plan.app.get("requirements", ()), *added_packages),
        image=plan.app.get("image", ""),
        is_php="php" in plan.app,
    )
    doubt = find_driver_doubt(software)
    if doubt and plan.answers.get("pooling") == "yes":
        raise UsageError(
            f"--pooling yes needs a driver that was tried behind a pooler, but {doubt}. Leave the option out; "
            "docs/how-to/pooling.md says how to check a driver and add pooling later"
        )
    if not (signs or doubt) or "pooling" in plan.answers:
        text = "Pool the connections, so that requests only wait during a switchover?"
        answer = plan.choose(Question("pooling", text, "no", choices=("yes", "no")))
        plan.app |= {"database_pooling": True} if answer == "yes" else {}
