"""Plan how to run a Django project under gunicorn.

The plan adds an *overlay*: a settings module that imports the project's settings and adapts them to the cluster.
"""

import posixpath
import re
import shlex

from holdfast.common.errors import KnownError
from holdfast.core.contract.templates import render
from holdfast.features.init.planning.first_file import add_stamp
from holdfast.features.init.project.data_folders import (
    find_data_folders,
    find_media_root,
    find_write,
    plan_single_instance,
)
from holdfast.features.init.project.folder import Plan, Project, module_name
from holdfast.features.init.project.processes import plan_migration, plan_procfile, read_procfile
from holdfast.features.init.project.python import find_requirements, prepare_python
from holdfast.features.init.project.settings import plan_settings
from holdfast.features.init.project.stores import (
    MARIADB,
    POSTGRES,
    ask_database,
    find_databases,
    plan_cache,
    plan_database,
    plan_pooling,
)
from holdfast.features.init.project.toolchain import Toolchain, finish_plan, start_plan
from holdfast.features.init.project.variables import find_needs

OVERLAY_MODULE = "holdfast_settings"
_SETTINGS_MODULE = re.compile(r"""DJANGO_SETTINGS_MODULE['"]\]?\s*[,=]\s*['"]([\w.]+)['"]""")
_MEDIA_DOUBT = "Without DEBUG, only the project's own views send uploads. A public folder bypasses their checks."


def find_django_script(project: Project) -> str:
    """Return the path of the project's manage.py; "" if it is no Django project."""
    scripts = [name for name in project.find(r"([\w.-]+/){0,2}manage\.py") if "django" in project.read(name).lower()]
    depths = [name.count("/") for name in scripts]
    # If several scripts are equally near the top, the folder holds several projects.
    if not scripts or depths.count(min(depths)) > 1:
        return ""
    # Without one of these, this is not the project's folder, but one above it, such as the user's home.
    is_top = project.find(r"(?i)manage\.py|readme.*|\.gitignore|requirements.*|pyproject\.toml|Pipfile")
    return scripts[0] if is_top else ""


def plan_django(project: Project, plan: Plan) -> None:
    """Fill in the plan for a Django project. Raises KnownError."""
    root = find_django_script(project).removesuffix("manage.py")
    wsgi_file = next(iter(project.find(rf"{re.escape(root)}(\w+/)*wsgi\.py")), "")
    module, settings = _find_settings(project, root, wsgi_file)
    _, requirements = find_requirements(project, root)
    plan.found.append(f"Django, with the settings module {module}.")
    drivers = find_databases(requirements)
    guess = MARIADB if drivers[:1] == [MARIADB] else POSTGRES
    database = plan_database(project, plan, ask_database(guess, choices=(POSTGRES, MARIADB)))
    driver = [] if database in drivers else ["mysqlclient" if plan.has_mariadb else "psycopg2-binary"]
    toolchain = prepare_python(project, plan, root, ["django", "gunicorn", "whitenoise", *driver])
    start_plan(plan, toolchain)
    _plan_commands(project, plan, root, wsgi_file, settings)
    _plan_static_files(project, plan, toolchain, root, settings)
    plan_cache(project, plan)
    plan_pooling(project, plan, driver)
    plan.environment |= {"DJANGO_SETTINGS_MODULE": OVERLAY_MODULE, "DJANGO_ALLOWED_HOSTS": ",".join(plan.addresses)}
    plan.secrets.append("SECRET_KEY")
    needs = find_needs(project, "\n".join(read_procfile(project).values()))
    # Set DEBUG in the environment, too: the project's settings often derive values from it before the overlay runs.
    plan.environment |= dict.fromkeys(sorted(needs.keys() & {"DEBUG", "DJANGO_DEBUG"}), "False")
    plan_settings(project, plan, needs, is_connected=True)
    media = _plan_folders(project, plan, toolchain, root, settings)
    # urls.py proves nothing: static() works only with DEBUG, and the old server may have had rules of its own.
    serves_uploads = bool(media and plan.choose_public_folders([media], _MEDIA_DOUBT))
    is_spatial = "django.contrib.gis" in settings and database == POSTGRES
    if is_spatial:
        plan.layers["database"]["extensions"] = ["postgis"]
        toolchain.packages.append("gdal-bin")
    overlay = render(
        __package__,
        "django-settings.j2",
        module=module,
        overlay=OVERLAY_MODULE,
        is_mysql=plan.has_mariadb,
        is_spatial=is_spatial,
        has_pymysql="pymysql" in requirements and "mysqlclient" not in requirements,
        has_cache="cache" in plan.layers,
        media_root=media and f"{plan.work_dir or '/var/lib/app'}/media",
        data_folders=plan.app.get("writable", ()),
        serves_uploads=serves_uploads,
        has_wagtail="wagtail" in requirements,
        has_compressor="django-compressor" in requirements,
        has_threads=not re.search("asgi|uvicorn|daphne|gevent|eventlet", plan.app["command"]),
    )
    plan.new_files[f"{root}{OVERLAY_MODULE}.py"] = add_stamp(overlay)
    finish_plan(project, plan, toolchain)
    plan.app["health"] = "/healthz"
    plan.assumed.append(
        f"The site runs with {root}{OVERLAY_MODULE}.py, which extends your settings: the cluster's database, "
        "DEBUG off, a generated SECRET_KEY, static files from WhiteNoise, and the health path /healthz."
    )
    _report_missing_migrations(project, plan)
    if "django.contrib.admin" in settings:
        plan.to_do.append(f"For a first login: holdfast app run -- {_manage_command(root)} createsuperuser")


def _find_settings(project: Project, root: str, wsgi_file: str) -> tuple[str, str]:
    """Return the name of the production settings module, and the combined source of it and its base modules."""
    match = _SETTINGS_MODULE.search(project.read(wsgi_file) + project.read(f"{root}manage.py"))
    modules = [match[1]] if match else []
    modules += [module_name(name, root) for name in project.find(rf"{re.escape(root)}\w+/settings(/__init__)?\.py")]
    if not modules:
        raise KnownError(f"{root}manage.py does not name its settings: set DJANGO_SETTINGS_MODULE there")
    path = root + modules[0].replace(".", "/")
    package = re.escape(posixpath.dirname(path) if project.read(f"{path}.py") else path)
    production_files = project.find(rf"{package}/(settings_)?prod(uction)?(_settings)?\.py")
    # If the settings package has an empty __init__.py, the settings are in its modules, such as base.py.
    is_empty = not project.read(f"{path}/__init__.py").strip()
    base_files = project.find(rf"{re.escape(path)}/(base|common)\.py") if is_empty else []
    own_file = next(iter(production_files or base_files), f"{path}.py")
    text = project.read(own_file) + "\n" + project.read_all(rf"{package}/(__init__|base|common|settings)\.py")
    return module_name(own_file, root), re.sub(r"(?m)^[ \t]*#.*", "", text)


def _manage_command(root: str) -> str:
    # Relative paths in the settings must mean the same for these commands as for gunicorn.
    return f"env --chdir={root.rstrip('/')} python manage.py" if root else "python manage.py"


def _plan_commands(project: Project, plan: Plan, root: str, wsgi_file: str, settings: str) -> None:
    # A wsgi.py that assigns the settings module, instead of setting a default, would bypass the overlay.
    is_usable = wsgi_file and not re.search(r"""DJANGO_SETTINGS_MODULE['"]\] *=""", project.read(wsgi_file))
    application = module_name(wsgi_file, root) if is_usable else "django.core.wsgi:get_wsgi_application()"
    directory = f" --chdir {root.rstrip('/')}" if root else ""
    plan.app["command"] = f"gunicorn --workers 2 --threads 4{directory} {shlex.quote(application)}"
    plan.app["before_release"] = f"{_manage_command(root)} migrate --noinput"
    if files := project.find(rf"{re.escape(root)}\w+/celery(_app)?\.py"):
        celery = f"celery{directory.replace('--chdir', '--workdir')} --app {module_name(files[0], root)}"
        plan.app["workers"] = {"celery": {"command": f"{celery} worker --concurrency 2"}}
        if re.search("(?i)beat_schedule|celery_beat", project.code):
            beat = f"{celery} beat --schedule /var/lib/app/celery-beat"
            plan.app["workers"]["beat"] = {"command": beat, "single": True}
    plan_procfile(project, plan, read_procfile(project))
    plan_migration(project, plan, "")
    has_channels = "ASGI_APPLICATION" in settings and "channels" in settings and "web" not in read_procfile(project)
    doubt = "gunicorn cannot serve the WebSockets of Channels; daphne can." if has_channels else ""
    plan.app["command"] = plan.choose_command(plan.app["command"], doubt)


def _plan_static_files(project: Project, plan: Plan, toolchain: Toolchain, root: str, settings: str) -> None:
    # Such a project builds its assets with another tool, and ships only the result.
    if (manifests := project.find(r"(.*/)?staticfiles\.json")) and project.find(r"(?i)(gulp|grunt)file\.\w+"):
        plan.assumed.append(f"{posixpath.dirname(manifests[0])}/ is up to date, so collectstatic is not run.")
    elif "staticfiles" in settings:
        toolchain.build.append(f"{_manage_command(root)} collectstatic --noinput")
    if re.search(r"COMPRESS_OFFLINE = (?!False)", settings):
        toolchain.build.append(f"{_manage_command(root)} compress --force")


def _plan_folders(project: Project, plan: Plan, toolchain: Toolchain, root: str, settings: str) -> str:
    """Share the folders that the site writes to. Return the one for its uploads; "" if it is not among them."""
    media = root + (find_media_root(settings) or "media")
    models = project.read_all(r"(.*/)?models(/\w+)?\.py")
    has_uploads = re.search(r"\bMEDIA_ROOT\b|(File|Image)Field\(", settings + models)
    # The overlay takes care of the SQLite database, the static files and the uploads, so their paths do not count.
    other_settings = re.sub(r"""(?m)^[ \t]*(['"]NAME['"]:|STATIC_ROOT|MEDIA_ROOT).*""", "", settings)
    guess = [media] * bool(has_uploads) + ([] if root else find_data_folders(project, other_settings))
    folders = plan.choose_folders(guess, find_write(project))
    for folder in folders:
        plan.share_folder(project, "media" if folder == media else folder, folder)
    # Static files that lie among the uploads must reach collectstatic.
    plan.exclude = [pattern for pattern in plan.exclude if not pattern.startswith(f"/{root}static/")]
    data_folders = [folder for folder in folders if folder != media]
    plan.app["writable"] = [] if plan.work_dir else data_folders
    plan_single_instance(plan, data_folders)
    if (names := shlex.join(data_folders)) and toolchain.build:
        # Importing the project may already open files there.
        toolchain.build = [f"mkdir -p {names}", *toolchain.build, f"rm -r {names}"]
    return media if media in folders else ""


def _report_missing_migrations(project: Project, plan: Plan) -> None:
    for name in project.find(r"(.*/)?\w+/models\.py"):
        folder, text = posixpath.dirname(name), project.read(name)
        has_tables = re.search(r"(?m)^class \w+\(models\.Model\)", text) and "abstract = True" not in text
        if has_tables and not project.find(rf"{re.escape(folder)}/migrations/\d.*\.py"):
            plan.obstacles.append(
                f"{name} has no migrations, so its tables would be missing. "
                f"Run python manage.py makemigrations {posixpath.basename(folder)}."
            )
