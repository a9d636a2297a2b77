"""Plan how to run a Laravel application, a WordPress site, or any other PHP site."""

import posixpath
import re
from pathlib import Path

from holdfast.config.sources.tree import Tree
from holdfast.engines.app.private_folders import is_private_by_default
from holdfast.engines.app.refusals import starts_sessions
from holdfast.engines.app.written import written_folders
from holdfast.features.app_move import wp_config
from holdfast.features.init.planning.software import DEFAULT_DATABASE, MYSQL
from holdfast.features.init.project.data_folders import find_data_folders, plan_single_instance
from holdfast.features.init.project.folder import Plan, Project
from holdfast.features.init.project.node import list_build_commands
from holdfast.features.init.project.stores import (
    DATABASE_VARIABLES,
    SQLITE_OBSTACLE,
    add_cache,
    add_database,
    find_database,
)
from holdfast.features.init.project.variables import connect_variables, find_variables, read_examples

# Laravel needs these folders to be writable, although it seldom uses them with the settings below.
_SCRATCH_FOLDERS = ("storage/framework/cache", "storage/logs")
# The extensions that Debian packages separately, beyond those that every PHP site gets.
_PHP_EXTENSIONS = ("apcu", "bz2", "gmp", "imagick", "ldap", "redis", "soap", "tidy")
# "php+" makes Composer ignore upper limits on the PHP version, which the servers' PHP may exceed.
_COMPOSER_INSTALL = "composer install --no-dev --no-interaction --optimize-autoloader --ignore-platform-req=php+"
_DOCUMENT_ROOTS = ("public", "web", "htdocs", "www", ".")
# Code that connects to each database, with PDO or with that database's own extension.
_DRIVER_USES = {"mysql": r"mysql:|\bmysqli", "pgsql": r"pgsql:|\bpg_connect", "sqlite": r"sqlite:|\bSQLite3\b"}
# The cluster's own DATABASE_URL has the long form of the scheme, but many PHP libraries know only the short form.
_SHORT_SCHEME_URL = f"{DEFAULT_DATABASE.engine}://@@DB_USER@@:@@DB_PASSWORD@@@@@DB_HOST@@:@@DB_PORT@@/@@DB_NAME@@"
_WORDPRESS_EXAMPLE = Path(__file__).parents[3] / "demo-files/wordpress"
# The folder for the generated WordPress files. The build copies them over the project's own files.
_WORDPRESS_OVERLAY = "holdfast-wordpress"


def plan_laravel(project: Project, plan: Plan) -> bool:
    """Fill in the plan if the project is a Laravel application; return whether it is. Raises KnownError."""
    if "artisan" not in project.names or "composer.json" not in project.names:
        return False
    migrations = project.read_all(r"database/migrations/.*\.php")
    plan.app |= {"php": "public", "before_release": "php artisan migrate --force"}
    plan.secrets.append("APP_KEY")
    plan.environment |= {"APP_ENV": "production", "APP_DEBUG": "false", "APP_URL": plan.url, "LOG_CHANNEL": "stderr"}
    _plan_laravel_database(project, plan, migrations)
    _plan_laravel_state(project, plan, migrations)
    _plan_laravel_build(project, plan)
    plan.share_folder(project, "storage/app")
    plan.app["files"] += _SCRATCH_FOLDERS
    # Compiled templates would be slow in a shared folder. Each server gives the application a /tmp of its own.
    plan.environment["VIEW_COMPILED_PATH"] = "/tmp"  # noqa: S108
    plan.exclude += ["/vendor", "/storage/framework", "/storage/logs", "/bootstrap/cache/*.php", "/auth.json"]
    plan.exclude += ["/public/hot", "/public/storage"]
    plan.assumed.append(
        "APP_KEY is generated. If you import encrypted data, set the old key with holdfast secret set APP_KEY."
    )
    return True


def _plan_laravel_database(project: Project, plan: Plan, migrations: str) -> None:
    # Take DB_CONNECTION from .env, or else from the example file.
    settings = f"{project.read('.env')}\nDB_CONNECTION={read_examples(project).get('DB_CONNECTION', '')}"
    connection = re.findall(r"""(?m)^DB_CONNECTION=["']?(\w*)""", settings)[0]
    database = find_database([connection]) or DEFAULT_DATABASE
    add_database(plan, database)
    plan.found.append(f"Laravel, with {database if find_database([connection]) else 'no database server'}.")
    if not find_database([connection]):
        plan.assumed.append(f"It runs on {database} instead of SQLite, which servers cannot share.")
    plan.environment["DB_CONNECTION"] = "mysql" if database is MYSQL else "pgsql"
    connect_variables(plan, ("DB_DATABASE", "DB_USERNAME"))
    if database is not MYSQL:
        return
    plan.app["database_tls"] = False
    key_pattern = r"->(id|\w*[iI]ncrements)\("
    # Before Laravel 11, primary() does not help: the table is created without the key, which is added afterwards.
    is_laravel_11_or_later = "app/Http/Kernel.php" not in project.names
    if is_laravel_11_or_later:
        key_pattern += r"|primary\("
    if any(not re.search(key_pattern, table) for table in migrations.split("Schema::create(")[1:]):
        plan.layers["database"]["parameters"] = {"innodb_force_primary_key": False}
        plan.to_do.append(
            "A migration creates a table without a primary key, which a cluster replicates slowly and less safely. "
            "The cluster file allows such tables for now. Give each table a primary key, and then remove "
            "the database's `parameters`."
        )


def _plan_laravel_state(project: Project, plan: Plan, migrations: str) -> None:
    """Keep sessions, cached values and jobs where all servers find them."""
    tables = set(re.findall(r"""Schema::create\(\s*['"](\w+)""", migrations))
    store = "database" if {"sessions", "cache"} <= tables else "redis"
    # Laravel 11 renamed CACHE_DRIVER to CACHE_STORE.
    cache_variable = "CACHE_DRIVER" if "CACHE_DRIVER" in project.read("config/cache.php") else "CACHE_STORE"
    plan.environment |= {"SESSION_DRIVER": store, cache_variable: store}
    if store != "database":
        add_cache(plan)
        connect_variables(plan, ("REDIS_HOST", "REDIS_PORT", "REDIS_PASSWORD"))
        plan.environment |= {"REDIS_CLIENT": "phpredis", "REDIS_CACHE_DB": "0"}
    has_queue = "jobs" in tables and "ShouldQueue" in project.read_all(r"app/.*\.php")
    plan.environment["QUEUE_CONNECTION"] = "database" if has_queue else "sync"
    if has_queue:
        plan.app["workers"] = {"queue": {"command": "php artisan queue:work"}}
        plan.found.append("Queued jobs. Every server runs a worker.")
    if re.search(r"(?m)^\s*(\$schedule->|Schedule::)", project.read_all(r"(routes/console|app/Console/Kernel)\.php")):
        plan.app["schedule"] = {"artisan": {"command": "php artisan schedule:run", "at": "minutely"}}
        plan.found.append("Scheduled tasks. One server at a time runs them.")


def _plan_laravel_build(project: Project, plan: Plan) -> None:
    """Set explicit build commands that run Composer first, because assets may import from its folder vendor/."""
    required_text = project.read("composer.json") + ('"ext-redis"' if "cache" in plan.layers else "")
    plan.app["packages"] = [f"php-{name}" for name in _PHP_EXTENSIONS if f'"ext-{name}"' in required_text]
    commands = [f"mkdir -p bootstrap/cache storage/app/public {' '.join(_SCRATCH_FOLDERS)}", _COMPOSER_INSTALL]
    asset_commands = list(list_build_commands(project, project.read_json("package.json")))
    has_assets = asset_commands[-1].startswith("npm run")
    commands += [*asset_commands, "rm -rf node_modules"] if has_assets else []
    commands.append("ln -s ../storage/app/public public/storage")
    tools = ["composer", "npm"] if has_assets else ["composer"]
    plan.app |= {"install": False, "build_packages": tools, "build": commands}


def plan_wordpress(project: Project, plan: Plan) -> bool:
    """Fill in the plan if the project is WordPress, or holds its folder wp-content; return whether it does."""
    has_core = "wp-settings.php" in project.names
    if not has_core and not project.find(r"wp-content/(themes|plugins)/.*"):
        return False
    plan.found.append(
        "WordPress."
        if has_core
        else "WordPress's themes or plugins. WordPress itself will come from Debian's package."
    )
    add_database(plan, MYSQL)
    if starts_sessions(Tree(project.names, project.read)):
        add_cache(plan)
    overlay_command = f"cp -R {_WORDPRESS_OVERLAY}/. . && rm -r {_WORDPRESS_OVERLAY}"
    plan.app |= {"php": ".", "install": False, "build": [overlay_command]}
    if not has_core:
        plan.app["build_packages"] = ["wordpress", "wordpress-l10n", "wordpress-theme-twentytwentyfive"]
        plan.app["build"].append("cp --recursive --dereference --update=none /usr/share/wordpress/. .")
    plan.app["before_release"] = "php install.php"
    plan.app["schedule"] = {"cron": {"command": "php wp-cron.php", "at": "*:0/5"}}
    plan.environment |= {"SITE_URL": plan.url, "ADMIN_EMAIL": "admin@example.org"}
    plan.secrets += ["ADMIN_PASSWORD", "SITE_SECRET"]
    # wp-settings.php makes `written_folders` recognise WordPress, even if the project has only wp-content.
    for folder in written_folders((*project.names, "wp-settings.php")):
        plan.share_folder(project, folder)
    # wp-config.php and object-cache.php point to the old database and the old cache server.
    plan.exclude += ["/wp-config.php", "/wp-content/object-cache.php", "/*.sql", "/*.sql.gz"]
    prefix = wp_config.table_prefix(project.read("wp-config.php")) or "wp_"
    overlay_names = ["wp-config.php", "install.php"]
    if "wp-content/db.php" not in project.names:
        overlay_names.append("wp-content/db.php")
    for name in overlay_names:
        text = (_WORDPRESS_EXAMPLE / name).read_text(encoding="utf-8")
        plan.new_files[f"{_WORDPRESS_OVERLAY}/{name}"] = text.replace("= 'wp_';", f"= '{prefix}';")
    plan.assumed.append(
        f"This is a new site, with the settings in {_WORDPRESS_OVERLAY}/. To move one that has content, use "
        "holdfast app move instead (docs/how-to/move-in.md)."
    )
    plan.to_do.append(
        "Log in as admin, and set your mail address. To see the password, run: "
        "holdfast host exec HOST -- grep ADMIN_PASSWORD /etc/holdfast/app.env"
    )
    return True


def plan_php(project: Project, plan: Plan) -> bool:
    """Fill in the plan if the project has an index.php in a usual document root; return whether it has."""
    root = next((root for root in _DOCUMENT_ROOTS if posixpath.normpath(f"{root}/index.php") in project.names), "")
    if not root:
        return False
    plan.found.append("A PHP site." if root == "." else f"A PHP site in {root}/.")
    plan.app["php"] = root
    if "vendor/autoload.php" in project.names:
        plan.app["install"] = False
    code = project.read_all(r".*\.php")
    _plan_php_database(plan, code)
    _plan_php_folders(project, plan, code)
    if "composer.json" in project.names or starts_sessions(Tree(project.names, project.read)):
        add_cache(plan)
    return True


def _plan_php_folders(project: Project, plan: Plan, code: str) -> None:
    """Share the folders that the site writes to. They stay in the release, which provides their .htaccess files."""
    data_folders = find_data_folders(project, code)
    known_folders = written_folders(project.names, plan.app["php"])
    folders = [*data_folders, *(path for path in known_folders if path.partition("/")[0] not in data_folders)]
    if not folders:
        plan.assumed.append("The site writes no files. If it does, list their folders under `files`.")
        return
    plan.app["files"] = folders
    plan.layers["uploads"] = {"kind": "files"}
    plan.found.append(f"The site writes to these folders, which all servers share: {', '.join(folders)}.")
    for folder in folders:
        if is_private_by_default(folder, plan.app["php"]):
            plan.assumed.append(f"Visitors must not download from {folder}/. If they may, list it under `public`.")
    if "database" not in plan.layers:
        plan_single_instance(plan, folders)


def _plan_php_database(plan: Plan, code: str) -> None:
    """Add a database if the site reads its address from the environment, or cannot run without one."""
    drivers = {name for name, pattern in _DRIVER_USES.items() if re.search(pattern, code)}
    variables = find_variables(code) | ({"DATABASE_URL"} if "DATABASE_URL" in code else set())
    reads_environment = any(re.fullmatch(pattern, name) for pattern in DATABASE_VARIABLES for name in variables)
    database = find_database(drivers)
    if not database:
        if "sqlite" in drivers:
            plan.obstacles.append(SQLITE_OBSTACLE)
        return
    if "sqlite" in drivers and not reads_environment:
        plan.assumed.append(
            f"The site needs no database server, although it has code for {database} (docs/how-to/php.md)."
        )
        return
    add_database(plan, database)
    plan.app["database_tls"] = False
    plan.found.append(f"Code for {database}. The cluster's database starts empty.")
    if {"mysql", "pgsql"} <= drivers:
        plan.assumed.append(f"The site uses {database}. If it uses {MYSQL}, see docs/how-to/php.md.")
    connect_variables(plan, variables)
    if database is not MYSQL and "DATABASE_URL" in variables:
        plan.environment["DATABASE_URL"] = _SHORT_SCHEME_URL
    if not reads_environment:
        plan.obstacles.append(
            "The code reads no database settings from the environment. In its configuration file, use "
            "getenv('DB_HOST'), and likewise DB_PORT, DB_NAME, DB_USER and DB_PASSWORD."
        )
