"""Plan a program's processes besides its web server: workers and migrations. A Procfile has the last word."""

import re
import shlex
from collections.abc import Iterable, Mapping
from pathlib import PurePosixPath

from holdfast.config.sources.project_folder import format_paths
from holdfast.features.init.development import DEVELOPMENT_CODE, DEVELOPMENT_COMMAND
from holdfast.features.init.planning.units import slugify
from holdfast.features.init.project.folder import Plan, Project, Question, module_name

# Heroku's own pattern for a line of a Procfile.
_PROCESS = re.compile(r"(?m)^([A-Za-z0-9_-]+)[ \t]*:[ \t]*(\S(?:.*\S)?)")
# These processes are started by hand, or Holdfast has its own.
_UNUSED_PROCESS = re.compile(r"console|rake|shell|redis|.*[_-]web")
# The libraries for background jobs, with their workers' command if that is the same in all projects.
_QUEUES = {"sidekiq": "bundle exec sidekiq", "delayed_job_active_record": "bundle exec rake jobs:work"}
_QUEUES |= dict.fromkeys(("celery", "django-rq", "rq", "dramatiq", "huey", "resque", "delayed_job"), "")
# A script that names one of these waits for a database or a cache.
_STORE_PORTS = ("3306", "5432", "6379", "27017")
DEFAULT_PORT = 8000
_READS_PORT = re.compile(r"(\$\{?|env\.)PORT|gunicorn|puma|n[eu]xt start|(remix|router)-serve|node (\.output|build)")
_PORT_VARIABLE = re.compile(r"((?i:env)[\w.:]{,12}\W{1,3}|\$\{)PORT\b|\bPORT\b[^{}]{,200}\} = process\.env")
_PORT_IN_COMMAND = re.compile(r"(?:0\.0\.0\.0:|-p |--port[= ]|\bPORT=|(?:-b|--bind|socket =) :)(\d{2,5})\b")
_PORT_IN_CODE = re.compile(r"""(?i)(?:\.listen\(\s{,9}|\bport"?[ =:,]{1,3}|"(?:0\.0\.0\.0)?:)(\d{4,5})\b""")
# Several schedulers would start each job several times.
_SCHEDULER = re.compile(r"clock|beat|schedul|cron|\s-B\b")
# Each tool's command for migrations, and a pattern for the files that show that the project has some.
_MIGRATIONS = {
    "django": ("python manage.py migrate --noinput", r"manage\.py"),
    "flask-migrate": ("flask db upgrade", r"migrations/env\.py"),
    "alembic": ("alembic upgrade head", r"alembic\.ini"),
    "rails": ("bundle exec rails db:prepare", r"db/(schema\.rb|structure\.sql|migrate/.*)"),
    "laravel": ("php artisan migrate --force", "artisan"),
    "doctrine-migrations-bundle": ("php bin/console doctrine:migrations:migrate -n", r"migrations/.*\.php"),
    "@prisma/client": ("npx prisma migrate deploy", r"(src/)?prisma/migrations/.*"),
    "drizzle-orm": ("npx drizzle-kit migrate", r".*meta/_journal\.json"),
    "knex": ("npx knex migrate:latest", r"knexfile\.\w+"),
    "sequelize": ("npx sequelize-cli db:migrate", r"(\.sequelizerc|migrations/.*)"),
}
# A script of package.json that is nothing but a tool's own command. Its name proves nothing.
_MIGRATION_SCRIPT = re.compile(
    r"(npx )?(node-pg-migrate up|db-migrate up|dbmate up|knex migrate:latest|sequelize(-cli)? db:migrate"
    r"|prisma migrate deploy|drizzle-kit migrate|typeorm[\w-]* (-d [\w./-]+ )?migration:run( -d [\w./-]+)?)"
)
# Commands and settings that delete tables, or may do so without asking.
_DELETES_DATA = re.compile(
    r"--accept-data-loss|--force-reset|migrate[: ](fresh|refresh|reset)\b"
    r"|\bdb:(drop|reset|wipe|schema:load|seed:replant)"
    r"|(schema|database):drop|fixtures:load(?!.*--append)|manage\.py (flush|reset_db)|drizzle-kit push.{,80}--force"
    r"|\.sync\(\{ ?force: true|dropSchema: true|ddl-auto[=: ]{1,2}create"
)
_RUNS_MIGRATIONS = re.compile(r"migrat|db:prepare|db (upgrade|push)|alembic")
_CREATES_TABLES = re.compile(
    r"(?i:migrat(e|ions?)(\.up|\.latest|_?db|_?database)?!?\((?!app|\)\s{,9}[:{])|create table if not exists)"
    r"|(goose|umzug)\.[uU]p|create_all\b|sequelize\.sync\(|synchronize: true|ddl-auto[=: ]{1,2}update|mode=always"
)
_SCRIPT_SUFFIXES = (".js", ".mjs", ".php", ".py")
_IMPORT = r"(import|from|require|include).{,200}\b"
# With such code, tables may be created only on request.
_MANUAL_STEP = re.compile(r"""__main__|\.command\(|['"]-{,2}(migrate|init-?db)['"]""")


def read_procfile(project: Project) -> dict[str, str]:
    """Return the commands of the Procfile by the names of their processes."""
    return dict(_PROCESS.findall(project.read("Procfile")))


def follow_scripts(project: Project, command: str, files: Iterable[str]) -> str:
    """Return a command with its ``files``, the scripts of package.json that these run, and their helpers."""
    start, scripts = f"{command}\n{project.read_scripts(files)}", ""
    calls = " ".join(re.findall(r"\b(?:npm|pnpm|yarn|bun) .*", start))
    for _ in range(3):
        words = set(re.findall(r"[\w:./-]+", f"{calls} {scripts}"))
        scripts = "\n".join(text for key, text in project.scripts.items() if {key, key.removeprefix("pre")} & words)
    helpers = sorted(word for word in words if "scripts/" in word or word.endswith(".sh"))
    return f"{start}\n{scripts}\n{project.read_scripts(helpers)}"


def find_ports(start: str) -> list[int]:
    """Return the ports that a command, with its scripts, tells a server to listen on."""
    return [int(port) for port in _PORT_IN_COMMAND.findall(start) if port not in _STORE_PORTS]


def guess_port(project: Project, start: str, is_given: bool = False) -> tuple[int, str]:
    """Return the port of the program that ``start`` runs, and a doubt. It ``is_given`` if the program takes PORT."""
    if (named := find_ports(start)) or is_given or _READS_PORT.search(start) or project.search(_PORT_VARIABLE):
        return next(iter(named), DEFAULT_PORT), ""
    ports = [port for port in dict.fromkeys(_PORT_IN_CODE.findall(project.code + start)) if port not in _STORE_PORTS]
    return int(ports[0]) if ports else DEFAULT_PORT, "" if len(ports) == 1 else "It does not seem to read PORT."


def plan_procfile(project: Project, plan: Plan, procfile: Mapping[str, str], start: str = "") -> None:
    """Set the commands that a Procfile gives. ``start`` is what the web server's own command runs."""
    workers, unfit_names = {}, [name for name, command in procfile.items() if DEVELOPMENT_COMMAND.search(command)]
    for name, command in procfile.items():
        if name in ("web", "release"):
            plan.app["command" if name == "web" else "before_release"] = command
            if name in unfit_names:
                plan.obstacles.append(f"`{name}` in the Procfile is for development. Give it one for production.")
        elif name in unfit_names:
            plan.assumed.append(f"`{name}` in the Procfile is for development, so it is left out.")
        elif not _UNUSED_PROCESS.fullmatch(name):
            single = {"single": True} if _SCHEDULER.search(f"{name} {command}") else {}
            workers[slugify(name) or "worker"] = {"command": command} | single
    if procfile:
        plan.found.append(f"A Procfile with {', '.join(procfile)}.")
    if workers:
        plan.app["workers"] = workers
    if plan.app.get("workers") or re.search(r"supervisor|s6-|Procfile|foreman|honcho|(?<![\w-])worker\b", start):
        return
    queue = project.needs("|".join(_QUEUES))
    doubt = f"Nothing would run the jobs of {queue}." if queue and not _QUEUES[queue] else ""
    doubt = doubt or (
        "The Procfile has no worker for production." if unfit_names and "web" not in unfit_names else ""
    )
    question = Question("worker", "Which command runs its jobs, or none?", _QUEUES.get(queue, "none"), doubt)
    if (command := plan.choose(question)) not in ("", "none"):
        plan.app["workers"] = {"worker": {"command": command}}


def plan_migration(project: Project, plan: Plan, start: str) -> None:
    """Set ``before_release``, unless ``start``, the web server's command with its scripts, migrates by itself."""
    # This runs against live data at every release, so it must never be a guess from a name.
    command, doubt = plan.app.get("before_release", ""), ""
    has_tables = "database" in plan.layers or plan.database == "sqlite"
    if has_tables and not command and not _RUNS_MIGRATIONS.search(start):
        command, doubt = _find_migration(project, plan, start)
    if deletion := _DELETES_DATA.search(follow_scripts(project, command, re.findall(r"[\w:./-]+", command))):
        command, doubt = "", f"Its release step is left out: `{deletion[0]}` can delete data at every release."
    question = Question("before-release", "Which command migrates the database?", command or "none", doubt)
    plan.app["before_release"] = "" if (answer := plan.choose(question)) == "none" else answer
    files = [file for file in project.search(_DELETES_DATA)[:20] if _runs(project, file, start)]
    texts = {"The start command": start} | {file: project.sources[file] for file in files}
    for place, text in texts.items():
        if has_tables and not DEVELOPMENT_CODE.search(place) and (deletion := _DELETES_DATA.search(text)):
            plan.obstacles.append(f"{place} has `{deletion[0]}`, which can delete data at a start. Remove it.")


def _runs(project: Project, file: str, start: str) -> bool:
    """Return whether a source file seems to be part of the running site, rather than a script to run by hand."""
    path = PurePosixPath(file)
    if path.suffix not in _SCRIPT_SUFFIXES or path.stem in f"index __init__ {start}":
        return True
    return "\nnamespace " in project.sources[file] or bool(re.search(_IMPORT + re.escape(path.stem), project.code))


def _find_migration(project: Project, plan: Plan, start: str) -> tuple[str, str]:
    """Return a tool's command that migrates, or "" if there is none, and a doubt."""
    commands = [line for tool, (line, files) in _MIGRATIONS.items() if project.needs(tool) and project.find(files)]
    scripts = filter(_MIGRATION_SCRIPT.fullmatch, project.scripts.values())
    commands += [f"npx {script.removeprefix('npx ')}" for script in scripts]
    if commands:
        # These frameworks bring their tool along. It is on the PATH, unless the image's own command needs help, too.
        has_tool = re.search("manage|rails|php", commands[0]) and not re.search("env/bin/|(uv|poetry) run ", start)
        is_unproven = plan.has_own_image and not has_tool
        return commands[0], "The image does not seem to migrate, and may lack the tool." if is_unproven else ""
    if project.needs(".*(flyway|liquibase).*"):
        if tables := ", ".join(_list_missing_tables(project)):
            plan.to_do.append(f"No migration creates {tables}. Load a dump with `holdfast app import`.")
        return "", "Its migrations cannot start from an empty database." if tables else ""
    files = [] if project.needs(".*alembic") else project.search(_CREATES_TABLES)[:20]
    manual = [file for file in files if not _runs(project, file, start) or _MANUAL_STEP.search(project.sources[file])]
    manual += [f"npm run {name}" for name in project.scripts if re.fullmatch("(db:)?migrat(e|ion)(:up|:run)?", name)]
    if files and not manual:
        return "", ""
    dumps = [name for name in project.find(r".*\.sql") if "create table" in project.read(name).lower()]
    schemas = [name for name in dumps if re.search(r"(schema|structure)\.sql", name)] or dumps
    # Not `app import`, which takes only the complete output of a dump tool.
    step = f"`holdfast app db` can run {format_paths(schemas)} from its input" if dumps else "no SQL file has them"
    if project.find(r".*schema\.prisma"):
        step = "`npx prisma migrate dev` writes the migrations"
    plan.to_do.append(f"Unless --before-release makes all tables, create them yourself: {step}.")
    if manual:
        doubt = f"Nothing seems to run {', '.join(manual[:3])}, which may create tables, or delete them."
        text = project.sources.get(manual[0], "")
        match = re.search(r"(?m)^(\w+) = (?:Flask|create_app)\(", text)
        # That call only adds the tables that are missing.
        if not match or "db.create_all()" not in text.partition("\nif __name__")[2]:
            return "", doubt
        code = (
            f"from {module_name(manual[0])} import {match[1]}, db; {match[1]}.app_context().push(); db.create_all()"
        )
        return shlex.join(("python", "-c", code)), f"{manual[0]} creates its tables only if it is run by hand."
    return "", f"No code seems to make tables: {step}."


def _list_missing_tables(project: Project) -> list[str]:
    """Return the tables that versioned SQL migrations alter, although none creates them."""
    text = re.sub(r"--.*|[`\"]|if (not )?exists |only |public\.", "", project.read_all(r".*/V\d[^/]*\.sql").lower())
    created = re.findall(r"(?:create\s+table|\bto)\s+(\w+)", text)
    return sorted(set(re.findall(r"alter\s+table\s+(\w+)", text)).difference(created))[:5]
