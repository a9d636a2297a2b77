"""The kinds of application and database that `holdfast init` knows, and how each runs in a cluster."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Database:
    """A database product.

    - ``engine``: the engine that runs it; "" if Holdfast has none.
    - ``connections``: its default connection limit.
    - ``dump_s_per_gb``: the time to dump, copy and import one GB.
    - ``alternative_protection``: how to protect the data without Holdfast, if there is no engine.
    """

    name: str
    engine: str = ""
    connections: int = 0
    dump_s_per_gb: float = 0
    alternative_protection: str = ""

    def __str__(self) -> str:
        return self.name


DEFAULT_DATABASE = Database("PostgreSQL", engine="postgres", connections=200, dump_s_per_gb=400)
MYSQL = Database("MySQL", engine="galera", connections=500, dump_s_per_gb=830)
NO_DATABASE, EXTERNAL = Database("none"), Database("external")
SQLITE = Database("SQLite")
# DATABASES and SOFTWARE are menus (see `choices.Menu`). Each value has the form "description: alias, alias".
# Both parts are optional. The user can select a choice by any of its aliases.
DATABASES = {
    DEFAULT_DATABASE: "also: Postgres, PostGIS, pgvector, TimescaleDB, pg_cron",
    MYSQL: "also: MariaDB, Percona",
    NO_DATABASE: ": no, no database",
    EXTERNAL: "somebody else runs it, now and in future: RDS, Supabase, Neon, PlanetScale",
    SQLITE: "stays on one server, with backups",
    Database("SQL Server", alternative_protection="log shipping or an Always On availability group"): "also: MSSQL",
    Database("Oracle", alternative_protection="Oracle Data Guard"): "",
    Database("MongoDB", alternative_protection="a replica set or a managed service"): "",
    Database(
        "another database", alternative_protection="its vendor's replication"
    ): ": other, Access, Db2, Firebird, Cassandra",
}
# The name of each database extension, keyed by the word that users write for it.
EXTENSIONS = {"postgis": "postgis", "pgvector": "vector", "timescale": "timescaledb", "pg_cron": "pg_cron"}
CACHE_DESCRIPTION = "a cache for sessions or pages: Redis"


@dataclass(frozen=True, slots=True)
class Software:
    """A kind of application. ``page_ms`` and ``worker_gb`` are rules of thumb.

    - ``page_ms``: the processor time for one page with its queries.
    - ``sample``: the name of the sample application that a new cluster runs until the user deploys the real one.
    - ``database``: the default database.
    - ``worker_gb``: the memory of one process.
    - ``is_single``: whether only one instance may run at a time.
    - ``unsupported_reason``: why Holdfast cannot run the software; "" if it can. ``{}`` is replaced by its name.
    - ``advice``: what to do instead, if Holdfast cannot run the software.
    """

    name: str
    page_ms: float = 50
    sample: str = "python"
    database: Database = DEFAULT_DATABASE
    worker_gb: float = 0.5
    is_single: bool = False
    advice: str = ""
    unsupported_reason: str = ""

    @property
    def fits_web_host(self) -> bool:
        """Whether any ordinary web host can run this software."""
        return self.sample in ("wordpress", "php", "static")

    @property
    def has_fixed_needs(self) -> bool:
        """Whether the user has no choice: the software always uses its default database, and never a job queue."""
        return self.sample == "wordpress" or self.database is NO_DATABASE

    def __str__(self) -> str:
        return self.name


OLD_PHP = Software("old PHP", page_ms=100, sample="php", database=MYSQL)
PHP = Software("PHP", page_ms=100, sample="php", database=MYSQL)
CONTAINER = Software("container", sample="container")
SOFTWARE = {
    Software("WordPress", page_ms=150, sample="wordpress", database=MYSQL): "",
    Software("WooCommerce", page_ms=300, sample="wordpress", database=MYSQL): ": WordPress with WooCommerce",
    PHP: ": Laravel, Symfony, Drupal, Joomla, TYPO3, Moodle, Nextcloud, MediaWiki, Matomo, phpBB",
    Software("PHP shop", page_ms=300, sample="php", database=MYSQL): ": Magento, Shopware, PrestaShop",
    OLD_PHP: "written before 2021 and not ported since: PHP 5, PHP 7",
    Software("Python"): ": Django, Flask, FastAPI, Wagtail, Odoo",
    Software("Node.js", page_ms=20, sample="node"): ": Node, NodeJS, Express, Next.js, NestJS, Nuxt, Strapi",
    Software("Rails", page_ms=80, worker_gb=0.75): ": Ruby, Ruby on Rails",
    Software("Java", page_ms=30, worker_gb=1.0): ": Spring Boot, Tomcat, Kotlin",
    Software(
        "binary", page_ms=20
    ): "compiled for Linux, including newer C#: Go, Rust, Elixir, .NET Core, ASP.NET Core",
    CONTAINER: "one image that serves HTTP: Docker",
    Software(
        "static", page_ms=2, sample="static", database=NO_DATABASE, worker_gb=0.1
    ): "only files: HTML, Hugo, Jekyll",
    Software("other", page_ms=100, worker_gb=1.0): "any other web application for Linux",
    Software(
        "Windows",
        unsupported_reason="your application needs Windows, and Holdfast runs on Debian only",
        advice="Ask its vendor for a hosted version. If you run it yourself, keep daily off-site backups of the "
        "whole server, and test a restore. If a day's outage is too long, replicate it as a virtual machine.",
    ): "needs Windows, as older C# does: IIS, .NET Framework, ASP.NET Framework",
    Software(
        "not HTTP",
        unsupported_reason="it runs only web applications, and yours does not speak HTTP",
        advice="Rent it from a provider that specialises in it, or run it on one server with off-site backups.",
    ): ": game server, Minecraft, mail server, file server, telephony, MQTT",
    Software(
        "hosted",
        unsupported_reason="a hosted service ({}) runs on its vendor's servers, and cannot be moved to yours",
        advice="You need no servers for it. Export your data regularly, and keep the domain in your own name.",
    ): "a service that you subscribe to: Shopify, Wix, Squarespace, WordPress.com",
    Software(
        "appliance", page_ms=100, sample="container", worker_gb=1.0, is_single=True
    ): "an image that runs as a single instance: GitLab, Jenkins, Discourse, Gitea, Forgejo",
    Software("Ghost", sample="container", database=MYSQL, is_single=True): "",
}


@dataclass(frozen=True, slots=True)
class FolderLayout:
    """A product's writable folders, and for PHP its cron job and document root."""

    folders: str = ""
    cron: str = ""
    root: str = "public"


# The layout of each product, by the name under which the user selects it in SOFTWARE.
LAYOUTS = {
    **dict.fromkeys(("appliance", "Gitea", "Forgejo"), FolderLayout("/data")),
    "Discourse": FolderLayout("/shared"),
    "Ghost": FolderLayout("/var/lib/ghost/content"),
    "GitLab": FolderLayout("/var/opt/gitlab"),
    "Jenkins": FolderLayout("/var/jenkins_home"),
    "Laravel": FolderLayout("storage", "php artisan schedule:run"),
    "Drupal": FolderLayout("web/sites/default/files, private", "vendor/bin/drush cron", root="web"),
    "Joomla": FolderLayout("public/images, cache, logs, tmp", "php public/cli/joomla.php scheduler:run --all"),
    "TYPO3": FolderLayout("public/fileadmin, public/typo3temp, var", "vendor/bin/typo3 scheduler:run"),
    "Moodle": FolderLayout("moodledata", "php admin/cli/cron.php"),
    "Nextcloud": FolderLayout("data", "php public/cron.php"),
    "MediaWiki": FolderLayout("images", "php public/maintenance/run.php runJobs"),
    "Magento": FolderLayout("pub/media, var", "php bin/magento cron:run", root="pub"),
    "Shopware": FolderLayout(
        "public/media, public/thumbnail, files, var", "php bin/console scheduled-task:run --no-wait"
    ),
}
