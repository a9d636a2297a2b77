"""Connect a program to the cluster, however it is built: its stores, folders, processes and variables."""

import re
from collections.abc import Mapping, Sequence

from holdfast.config.validation.plain_secrets import is_secret
from holdfast.features.init.project.data_folders import plan_uploads
from holdfast.features.init.project.folder import Plan, Project
from holdfast.features.init.project.processes import plan_migration, plan_procfile
from holdfast.features.init.project.stores import (
    guess_database,
    plan_cache,
    plan_database,
    plan_pooling,
    plan_urls,
    select_database,
)
from holdfast.features.init.project.variables import (
    connect_variables,
    fill_variables,
    find_variables,
    read_examples,
    report_other_secrets,
    report_unconnected,
)

_DATA_SOURCE = ("SPRING_DATASOURCE_URL", "SPRING_DATASOURCE_USERNAME", "SPRING_DATASOURCE_PASSWORD")
# The variables that these dependencies read by themselves.
_IMPLICIT_VARIABLES = {
    "rails": ("DATABASE_URL", "REDIS_URL", "SECRET_KEY_BASE"),
    "sidekiq": ("REDIS_URL",),
    "dj-database-url": ("DATABASE_URL",),
    "django-environ": ("DATABASE_URL",),
    "spring-boot-starter-data-jpa": _DATA_SOURCE,
    "spring-boot-starter-data-jdbc": _DATA_SOURCE,
    "spring-boot-starter-jdbc": _DATA_SOURCE,
    "spring-boot-starter-data-redis": ("SPRING_DATA_REDIS_URL",),
}
# Code for Heroku often insists on TLS, and then understands the cluster's URL.
_DEMANDS_TLS = re.compile(r"(?s)DATABASE_URL.{,120}?rejectUnauthorized|ssl_require=True")
_OWN_CONNECTION = re.compile(r"(?i)localhost|127\.0\.0\.1|host\b|database|connection|postgres|config|\bDB_")
_SESSION_STORE = re.compile("connect-(?!flash)|.*-session-store|express-.*-session")


def plan_program(
    project: Project, plan: Plan, procfile: Mapping[str, str], start: str, volumes: Sequence[str] = ()
) -> None:
    """Fill in all of the plan but the build.

    ``start`` is the web server's command with the scripts that it runs, and ``volumes`` are those of its image.
    """
    dependencies, examples = project.dependencies, read_examples(project)
    names = find_variables("\n".join((project.code, start, *procfile.values()))) | {*examples, *plan.image_variables}
    names.update(name for dependency in dependencies for name in _IMPLICIT_VARIABLES.get(dependency, ()))
    if "pg" in project.packages and not _OWN_CONNECTION.search(" ".join((project.code, *names))):
        # Without settings of the program's own, the driver reads these.
        names |= {"PGHOST", "PGPORT", "PGUSER", "PGPASSWORD", "PGDATABASE"}
    database = plan_database(project, plan, guess_database(project, plan, names))
    if "database" in plan.layers and not _DEMANDS_TLS.search(project.code):
        plan.app["database_tls"] = False
    plan_procfile(project, plan, procfile, start)
    plan_cache(project, plan)
    plan_uploads(project, plan, volumes, has_sqlite=database == "sqlite")
    plan_migration(project, plan, start)
    plan_pooling(project, plan)
    select_database(project, plan, names)
    other_names = connect_variables(plan, names)
    plan_urls(project, plan, names, examples)
    fill_variables(plan, project, (other_names & examples.keys()) - plan.image_variables.keys())
    # An image's own values stay, except for passwords, which are the same for all its users.
    passwords = [name for name in other_names if is_secret(name, plan.image_variables.get(name, ""))]
    fill_variables(plan, project, passwords, is_required=True)
    report_other_secrets(plan, other_names - {*examples, *plan.secrets})
    report_unconnected(plan, names)
    if "database" in plan.layers and not plan.work_dir and dependencies & {"pg", "pg-promise"}:
        # Many programs give the driver no port. It then reads PGPORT, or uses 5432, which is wrong in a cluster.
        connect_variables(plan, ("PGPORT",))
    if "config/credentials.yml.enc" in project.names:
        plan.to_do.append("If the site uses Rails's credentials, run holdfast secret set RAILS_MASTER_KEY.")
    if "database" in plan.layers and re.search(r"(?m)^ *migrations_paths", project.read("config/database.yml")):
        plan.obstacles.append("config/database.yml has several databases, but an application gets one. Merge them.")
    has_own_sessions = "express-session" in dependencies and not any(map(_SESSION_STORE.match, dependencies))
    if has_own_sessions or dependencies & {"socket.io", "flask-socketio", "streamlit"}:
        plan.app["sticky"] = True
        plan.assumed.append("Sessions are in one server's memory: visitors stay with it, and lose them if it stops.")
