"""Plan how to run a Laravel application, a WordPress site, or any other PHP site."""

import posixpath
import re
from pathlib import Path

from holdfast.config.sources.tree import Tree
from holdfast.engines.app.private_folders import is_private_by_default
from holdfast.engines.app.refusals import starts_sessions
from holdfast.engines.app.written import written_folders
from holdfast.features.app_move import wp_config
from holdfast.features.init.project.data_folders import find_data_folders, keep_on_one_server, plan_single_instance
from holdfast.features.init.project.folder import Plan, Project, Question
from holdfast.features.init.project.node import list_asset_builds
from holdfast.features.init.project.processes import plan_migration, plan_procfile, read_procfile
from holdfast.features.init.project.stores import (
    MARIADB,
    NONE,
    POSTGRES,
    SQLITE,
    ask_database,
    find_databases,
    plan_cache,
    plan_database,
    plan_urls,
    select_database,
)
from holdfast.features.init.project.variables import (
    connect_variables,
    fill_variables,
    find_variables,
    read_examples,
    report_unconnected,
)

# Laravel needs these folders to be writable, although it seldom uses them with the settings below.
_SCRATCH_FOLDERS = ("storage/framework/cache", "storage/logs")
# "php+" makes Composer ignore upper limits on the PHP version, which the servers' PHP may exceed.
_COMPOSER_INSTALL = "composer install --no-dev --no-interaction --optimize-autoloader --ignore-platform-req=php+"
_DOCUMENT_ROOTS = ("public", "public_html", "web", "webroot", "htdocs", "www", ".")
# Code that connects to each database, with PDO or with that database's own extension.
_DRIVER_USES = {"mysql": r"mysql:|\bmysqli", "pgsql": r"pgsql:|\bpg_connect", "sqlite": r"sqlite:|\bSQLite3\b"}
_SAMPLE_WORD = "[._-](dist|example|sample|template)"
_WORDPRESS_EXAMPLE = Path(__file__).parents[3] / "demo-files/wordpress"
# The folder for the generated WordPress files. The build copies them over the project's own files.
_WORDPRESS_OVERLAY = "holdfast-wordpress"


def plan_laravel(project: Project, plan: Plan) -> None:
    """Fill in the plan for a Laravel application. Raises KnownError."""
    plan.found.append("Laravel.")
    migrations = project.read_all(r"database/migrations/.*\.php")
    plan.app |= {"php": "public", "before_release": "php artisan migrate --force"}
    plan.secrets.append("APP_KEY")
    plan.environment |= {"APP_ENV": "production", "APP_DEBUG": "false", "APP_URL": plan.url, "LOG_CHANNEL": "stderr"}
    _plan_laravel_database(project, plan, migrations)
    _plan_laravel_state(project, plan, migrations)
    _plan_laravel_build(project, plan)
    _plan_processes(project, plan)
    guess = ["storage/app", *project.find(r"(storage|public)/uploads/\.gitignore")]
    for folder in plan.choose_folders(name.removesuffix("/.gitignore") for name in guess):
        plan.share_folder(project, folder)
    plan.app["files"] = [*plan.app.get("files", ()), *_SCRATCH_FOLDERS]
    plan.layers["uploads"] = {"kind": "files"}
    # Laravel has a default for each variable, so only those without a sample value are of interest.
    fill_variables(
        plan, project, connect_variables(plan, (name for name, value in read_examples(project).items() if not value))
    )
    # Compiled templates would be slow in a shared folder. Each server gives the application a /tmp of its own.
    plan.environment["VIEW_COMPILED_PATH"] = "/tmp"  # noqa: S108
    plan.exclude += ["/vendor", "/storage/framework", "/storage/logs", "/bootstrap/cache/*.php", "/auth.json"]
    plan.exclude += ["/public/hot", "/public/storage"]
    plan.assumed.append(
        "APP_KEY is generated. If you import encrypted data, set the old key with holdfast secret set APP_KEY."
    )


def _plan_processes(project: Project, plan: Plan) -> None:
    # The web server is Holdfast's own.
    plan_procfile(project, plan, {name: command for name, command in read_procfile(project).items() if name != "web"})
    plan_migration(project, plan, "")


def _plan_laravel_database(project: Project, plan: Plan, migrations: str) -> None:
    # Take DB_CONNECTION from .env, the example file, or else its default.
    settings = "\n".join(
        map(project.read, (".env", ".env.example", "config/database.php", "app/Config/database.php"))
    )
    connection = re.findall(r"""(?m)(?:^DB_CONNECTION=["']?|'DB_CONNECTION', *')(\w+)""", settings)[:1]
    guess = MARIADB if find_databases(connection) == [MARIADB] else POSTGRES
    plan_database(project, plan, ask_database(guess, choices=(POSTGRES, MARIADB)))
    plan.environment["DB_CONNECTION"] = "mysql" if plan.has_mariadb else "pgsql"
    connect_variables(plan, ("DB_HOST", "DB_DATABASE", "DB_USERNAME"))
    if not plan.has_mariadb:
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
    plan_cache(project, plan, is_needed=store != "database")
    if "cache" in plan.layers:
        plan.app["packages"] = ["php-redis"]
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
    commands = [f"mkdir -p bootstrap/cache storage/app/public {' '.join(_SCRATCH_FOLDERS)}", _COMPOSER_INSTALL]
    asset_commands = list(list_asset_builds(project))
    commands += [*asset_commands, "rm -rf node_modules"] if asset_commands else []
    commands.append("ln -s ../storage/app/public public/storage")
    tools = ["composer", "npm"] if asset_commands else ["composer"]
    plan.app |= {"install": False, "build_packages": tools, "build": commands}


def plan_wordpress(project: Project, plan: Plan) -> None:
    """Fill in the plan for WordPress, or for a project that holds its folder wp-content."""
    has_core = "wp-settings.php" in project.names
    plan.found.append(
        "WordPress."
        if has_core
        else "WordPress's themes or plugins. WordPress itself will come from Debian's package."
    )
    plan_database(project, plan, ask_database(MARIADB, choices=(MARIADB,)))
    plan_cache(project, plan, is_needed=starts_sessions(Tree(project.names, project.read)))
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
    for folder in plan.choose_folders(written_folders((*project.names, "wp-settings.php"))):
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


def find_document_root(project: Project) -> str:
    """Return the folder with the site's index.php: the one that the Procfile names, or a usual one; else ""."""
    named = re.findall(r"heroku-php-.* ([\w/-]+?)/?$", read_procfile(project).get("web", ""))
    roots = (*named, *_DOCUMENT_ROOTS)
    return next((root for root in roots if posixpath.normpath(f"{root}/index.php") in project.names), "")


def plan_php(project: Project, plan: Plan) -> None:
    """Fill in the plan for a site that has a document root."""
    root = plan.app["php"] = find_document_root(project)
    plan.found.append("A PHP site." if root == "." else f"A PHP site in {root}/.")
    if "vendor/autoload.php" in project.names:
        plan.app["install"] = False
    builds = list(list_asset_builds(project))
    if not all(command.startswith("npm ") for command in builds):
        # By itself, a release uses only Debian's npm, and only in the top folder.
        composer = [_COMPOSER_INSTALL] if "composer.json" in project.names and "install" not in plan.app else []
        plan.app |= {"install": False, "build": [*composer, *builds]}
        plan.app["build_packages"] = ["composer", "git", "npm"]
    code, examples = project.read_all(r".*\.php"), read_examples(project)
    names = find_variables(project.code + code) | examples.keys()
    if "symfony.lock" in project.names and root != ".":
        _plan_symfony(project, plan)
    _report_missing_settings(project, plan, code)
    database = plan_database(project, plan, _guess_php_database(project, code))
    plan.app |= {"database_tls": False} if "database" in plan.layers else {}
    _plan_php_folders(project, plan, code)
    if database == SQLITE:
        keep_on_one_server(plan)
    elif "database" not in plan.layers:
        plan_single_instance(plan, plan.app.get("files", ()))
    _plan_processes(project, plan)
    select_database(project, plan, names)
    fill_variables(plan, project, connect_variables(plan, names) & examples.keys())
    plan_urls(project, plan, names, examples)
    report_unconnected(plan, names)
    # PHP keeps its sessions in the cache by itself, so the code need not know its address.
    plan_cache(project, plan, "composer.json" in project.names or starts_sessions(Tree(project.names, project.read)))
    connect_variables(plan, names)


def _report_missing_settings(project: Project, plan: Plan, code: str) -> None:
    """Add an obstacle for each file that the code requires, but of which the project has only a sample."""
    for sample in project.find(rf".*({_SAMPLE_WORD}\.php|\.php{_SAMPLE_WORD})"):
        name = re.sub(_SAMPLE_WORD, "", posixpath.basename(sample))
        # The copy belongs beside the sample, or in a folder there such as data/.
        copies = project.find(
            rf"{re.escape(sample.removesuffix(posixpath.basename(sample)))}(\w+/)?{re.escape(name)}"
        )
        if not copies and re.search(rf"\brequire[^;]{{,200}}['\"/]{re.escape(name)}", code):
            plan.obstacles.append(f"The code requires {name}. Make it from {sample}, with getenv() for passwords.")


def _plan_symfony(project: Project, plan: Plan) -> None:
    plan.needs_env = True
    # The code is read-only. Each server gives the application a /tmp of its own.
    plan.environment |= {"APP_ENV": "prod", "APP_CACHE_DIR": "/tmp/cache", "APP_LOG_DIR": "/tmp/log"}  # noqa: S108
    plan.secrets.append("APP_SECRET")
    if "importmap.php" in project.names:
        plan.obstacles.append(
            "Add the commands that compile the assets to `build`: php bin/console asset-map:compile"
        )


def _plan_php_folders(project: Project, plan: Plan, code: str) -> None:
    """Share the folders that the site writes to. They stay in the release, which provides their .htaccess files."""
    data_folders = find_data_folders(project, code)
    known_folders = written_folders(project.names, plan.app["php"])
    guess = (*data_folders, *(path for path in known_folders if path.partition("/")[0] not in data_folders))
    writes_files = re.search(r"\b(file_put_contents|move_uploaded_file|mkdir)\(|UploadedFile", code)
    folders = plan.choose_folders(guess, "The code writes files somewhere." if writes_files and not guess else "")
    if not folders:
        plan.assumed.append("The site writes no files. If it does, list their folders under `files`.")
        return
    plan.app["files"] = folders
    plan.layers["uploads"] = {"kind": "files"}
    plan.found.append(f"The site writes to these folders, which all servers share: {', '.join(folders)}.")
    for folder in folders:
        if is_private_by_default(folder, plan.app["php"]):
            plan.assumed.append(f"Visitors must not download from {folder}/. If they may, list it under `public`.")


def _guess_php_database(project: Project, code: str) -> Question:
    drivers = find_databases([name for name, pattern in _DRIVER_USES.items() if re.search(pattern, code)])
    if len(drivers) > 1 or drivers == [SQLITE]:
        return ask_database(drivers[0], f"The site has code for {', '.join(drivers)}.")
    if not drivers and (project.dependencies & {"doctrine", "illuminate", "ext-pdo"} or "new PDO" in code):
        return ask_database(POSTGRES, "The site uses a database, but does not show which.")
    return ask_database(drivers[0] if drivers else NONE)
