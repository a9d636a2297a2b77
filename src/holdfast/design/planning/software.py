"""The software and the databases that people come with, and how each runs in a cluster."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Database:
    """A database as its users call it; ``words`` is the pattern that finds it in an answer.

    ``engine``: the one that serves it, "" for none. ``memory``: the option that gives it so many MB for its cache.
    ``sync_replicas``, ``early_failover``: whether the engine has these options.
    ``instead``: what keeps it running if Holdfast does not.
    """

    name: str
    words: str
    engine: str = ""
    memory: str = ""
    sync_replicas: bool = False
    early_failover: bool = False
    instead: str = ""

    @property
    def in_cluster(self) -> bool:
        """Whether a plan has to provide for it."""
        return bool(self.engine or self.instead)

    def __str__(self) -> str:
        return self.name


@dataclass(frozen=True, slots=True)
class Software:
    """A kind of application; ``words`` is the pattern that finds it in an answer.

    ``page_ms``: processor time for one page with its queries. ``worker_gb``: its memory for each processor. Both are
    rules of thumb. ``database``: the usual one. ``start``: the options of a layer that runs it. ``tried``: whether
    one of the examples is such an application. ``folder``: the first application that `init` writes for it.
    """

    name: str
    words: str
    page_ms: float
    database: Database
    start: str = ""
    worker_gb: float = 0.5
    tried: bool = True
    folder: str = "app"

    @property
    def hosted(self) -> bool:
        """Whether it is PHP, which every hosting company runs."""
        return self.folder != "app"

    def __str__(self) -> str:
        return self.name


DEFAULT_DATABASE = Database(
    "PostgreSQL",
    "postgresql|postgres?|pg|postgis",
    "postgres",
    "parameters: {{shared_buffers: {}MB}}",
    sync_replicas=True,
    early_failover=True,
)
MYSQL = Database("MySQL/MariaDB", "my ?sql|maria ?db|percona", "galera", "buffer_pool: {}mb")
MYSQL_ADVICE = "The database will be MariaDB with Galera, which differs a little from MySQL. Try an import early."
NO_DATABASE = Database("none", "none|no database|^no$")
EXTERNAL = Database("external", "external")
SQLITE = Database("SQLite", "sqlite", instead="one server with a warm spare")
DATABASES = (
    DEFAULT_DATABASE,
    MYSQL,
    Database("Oracle", "oracle", instead="Oracle Data Guard"),
    Database("SQL Server", "(ms ?)?sql ?server|ms ?sql", instead="an Always On availability group"),
    Database("MongoDB", "mongo(db)?", instead="a MongoDB replica set"),
    SQLITE,
    Database(
        "another database", "(an)?other|access|db2|firebird|cassandra|dynamodb", instead="its maker's replication"
    ),
    EXTERNAL,
    NO_DATABASE,
)

WOOCOMMERCE = Software("WooCommerce", "woo ?commerce", 300, MYSQL, folder="wordpress")
WORDPRESS = Software("WordPress", "word ?press", 150, MYSQL, folder="wordpress")
PHP = Software(
    "PHP",
    "php|laravel|symfony|drupal|joomla|typo3|moodle|nextcloud",
    100,
    MYSQL,
    folder="site",
)
CONTAINER = Software(
    "a container", "containers?|docker|podman", 50, DEFAULT_DATABASE, "source: app, image: Containerfile"
)
PACKAGE = Software(
    "a Debian package", "(debian|deb|apt) package", 50, DEFAULT_DATABASE, "package: NAME, command: NAME"
)
WINDOWS = Software("a Windows program", r"windows|iis|(asp)?\.net framework", 50, DEFAULT_DATABASE, tried=False)
OTHER = Software(
    "another program",
    "(an)?other|custom|odoo|python|flask|fastapi|go|golang|rust|elixir|static",
    30,
    DEFAULT_DATABASE,
)
BOUGHT = Software("a vendor's package", "vendor|package|bought", 100, DEFAULT_DATABASE, worker_gb=1.0)
UNKNOWN = Software("unknown software", "unknown", 50, DEFAULT_DATABASE)
SOFTWARE = (
    WOOCOMMERCE,
    WORDPRESS,
    Software(
        "Django",
        "django",
        50,
        DEFAULT_DATABASE,
        "source: app, command: gunicorn wsgi, before_release: python manage.py migrate",
    ),
    Software("Rails", "rails|ruby", 80, DEFAULT_DATABASE, CONTAINER.start, 0.75, tried=False),
    Software(
        "Node.js",
        r"(node|next)(\.?js)?|express",
        20,
        DEFAULT_DATABASE,
        "source: app, command: node server.js",
    ),
    Software("Java", "java|spring|tomcat|kotlin", 30, DEFAULT_DATABASE, CONTAINER.start, 1.0, tried=False),
    WINDOWS,
    Software(".NET Core", r"(asp\.|\.|dot)net ?(core|[5-9]|10)", 20, DEFAULT_DATABASE, CONTAINER.start, tried=False),
    Software("a PHP shop system", "php shop system|magento|shopware|prestashop", 300, MYSQL, folder="site"),
    PHP,
    CONTAINER,
    PACKAGE,
    BOUGHT,
    OTHER,
)
