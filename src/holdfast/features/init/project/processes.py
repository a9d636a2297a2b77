"""Plan a program's processes besides its web server: workers and migrations. A Procfile has the last word."""

import re
from collections.abc import Mapping

from holdfast.features.init.development import DEVELOPMENT_COMMAND
from holdfast.features.init.planning.units import slugify
from holdfast.features.init.project.folder import Plan, Project, Question

# Heroku's own pattern for a line of a Procfile.
_PROCESS = re.compile(r"(?m)^\ufeff?([A-Za-z0-9_-]+)[ \t]*:[ \t]*(\S(?:.*\S)?)")
# These processes are started by hand.
_INTERACTIVE_NAMES = ("console", "rake", "shell")
# A script that names one of these waits for a database or a cache.
STORE_PORTS = ("3306", "5432", "6379", "27017")
# Several schedulers would start each job several times.
_SCHEDULER = re.compile(r"clock|beat|schedul|cron|\s-B\b")
_QUEUES = frozenset({"celery", "rq", "django-rq", "dramatiq", "huey", "sidekiq", "resque", "delayed_job"})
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
_MIGRATION_SCRIPTS = ("migrate", "db:migrate", "migrate:deploy", "migrate:up", "migration:run")
_RUNS_MIGRATIONS = re.compile(r"migrat|db:prepare|db (upgrade|push)|alembic")


def read_procfile(project: Project) -> dict[str, str]:
    """Return the commands of the Procfile by the names of their processes."""
    return dict(_PROCESS.findall(project.read("Procfile")))


def plan_procfile(project: Project, plan: Plan, procfile: Mapping[str, str], start: str = "") -> None:
    """Set the commands that a Procfile gives. ``start`` is what the web server's own command runs."""
    workers = {}
    for name, command in procfile.items():
        if name in ("web", "release"):
            plan.app["command" if name == "web" else "before_release"] = command
        elif name not in _INTERACTIVE_NAMES:
            single = {"single": True} if _SCHEDULER.search(f"{name} {command}") else {}
            workers[slugify(name) or "worker"] = {"command": command} | single
        if DEVELOPMENT_COMMAND.search(command):
            plan.obstacles.append(f"`{name}` in the Procfile is for development. Give it a command for production.")
    if procfile:
        plan.found.append(f"A Procfile with {', '.join(procfile)}.")
    if workers:
        plan.app["workers"] = workers
    queue = min(_QUEUES & project.dependencies, default="")
    if queue and not plan.app.get("workers") and not re.search("supervisor|s6-|honcho|foreman|worker", start):
        plan.obstacles.append(f"Nothing would run the jobs of {queue}. Add a line `worker: COMMAND` to the Procfile.")


def plan_migration(project: Project, plan: Plan, start: str) -> None:
    """Set ``before_release``, unless ``start``, the web server's command with its scripts, migrates by itself."""
    command, doubt = plan.app.get("before_release", ""), ""
    if "database" in plan.layers and not command and not _RUNS_MIGRATIONS.search(start):
        command = _find_migration(project)
        if command and plan.has_own_image:
            doubt = "The image does not seem to migrate its database, and may lack the tool for that."
        elif not command and project.find(r"(?i)(.*/)?(migrations?/.*|schema\.(sql|prisma))"):
            migrates_itself = re.search(r"(?i)migrat\w*[.(]|flyway|liquibase|goose\.Up|schema\.sql", project.code)
            doubt = "" if migrates_itself else "The project has a schema, but init sees nothing that loads it."
    question = Question("before-release", "Which command migrates the database?", command or "none", doubt)
    plan.app["before_release"] = "" if (answer := plan.choose(question)) == "none" else answer
    if "database" in plan.layers and answer == "none":
        plan.assumed.append("The application creates and migrates its tables when it starts.")


def _find_migration(project: Project) -> str:
    for tool, (command, pattern) in _MIGRATIONS.items():
        if tool in project.dependencies and project.find(pattern):
            return command
    names = (
        name
        for name in _MIGRATION_SCRIPTS
        if not re.search(r"\b(dev|reset|fresh)\b", project.scripts.get(name, "dev"))
    )
    return next((f"npm run {name}" for name in names), "")
