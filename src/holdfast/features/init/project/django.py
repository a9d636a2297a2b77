"""Plan how to run a Django project under gunicorn.

The plan adds an *overlay*: a settings module that imports the project's settings and adapts them to the cluster.
"""

import posixpath
import re
import shlex
from collections.abc import Iterator, Mapping

from holdfast.common.errors import KnownError
from holdfast.core.contract.templates import render
from holdfast.engines.app.requirements import read_manifest, requirement_name
from holdfast.features.init.planning.software import DEFAULT_DATABASE, MYSQL, Database
from holdfast.features.init.project.data_folders import plan_data_folders
from holdfast.features.init.project.folder import Plan, Project
from holdfast.features.init.project.stores import add_cache, add_database, find_database, has_cache_client
from holdfast.features.init.project.variables import connect_variables, fill_variables, find_variables

OVERLAY_MODULE = "holdfast_settings"
# The files that may list a project's dependencies, in order of preference.
_MANIFESTS = (
    r"requirements[/_.-]prod\w*\.txt",
    r"requirements\.txt",
    r"pyproject\.toml",
    "Pipfile",
    r"requirements/(base|common)\.txt",
)
_BASE_SETTINGS_FILE = r"(base|common)\.py"
_SETTINGS_MODULE = re.compile(r"""DJANGO_SETTINGS_MODULE['"]\]?\s*[,=]\s*['"]([\w.]+)['"]""")
# Code that reads an environment variable without a default, and so raises an error if the variable is not set.
_REQUIRED_VARIABLE_READ = re.compile(
    r"""(?:environ\[|\b(?:env|config)(?:\.\w+)?\()\s*['"]([A-Z][A-Z0-9_]+)['"]\s*(?:\]|\)|,\s*cast=[\w()]+\s*\))"""
)
# The first versions that can be installed and imported on Debian's Python 3.13.
_OLDEST_VERSIONS = {
    "cffi": "1.17",
    "greenlet": "3.1",
    "gunicorn": "21",
    "lxml": "5.3",
    "numpy": "2.1",
    "pandas": "2.2.3",
    "pillow": "10.4",
    "psycopg": "3.2.3",
    "psycopg-binary": "3.2.3",
    "psycopg2": "2.9.10",
    "psycopg2-binary": "2.9.10",
    "pyyaml": "6.0.2",
    "six": "1.16",
    "urllib3": "1.26.5",
}
# `pip freeze` lists these on some computers, but the servers cannot install them. The markers make pip skip them.
_PLATFORM_SPECIFIC_PACKAGES = {"backports-zoneinfo": "python_version<'3.9'", "pywin32": "os_name=='nt'"}
# Packages that pip compiles, with the Debian packages that they need for the build and at run time.
_COMPILED_PACKAGES = {
    "psycopg2": (("libpq-dev",), ("libpq5",)),
    "django-heroku": (("libpq-dev",), ("libpq5",)),
    "mysqlclient": (("default-libmysqlclient-dev", "pkg-config"), ("libmariadb3",)),
    "python-ldap": (("libldap-dev", "libsasl2-dev"), ("libldap2",)),
    "uwsgi": ((), ()),
}


def plan_django(project: Project, plan: Plan) -> bool:
    """Return whether this is a Django project, and fill in the plan if it is. Raises KnownError."""
    scripts = [name for name in project.find(r"([\w.-]+/){0,2}manage\.py") if "django" in project.read(name).lower()]
    depths = [name.count("/") for name in scripts]
    # If several scripts are equally near the top, the folder holds several projects.
    if not scripts or depths.count(min(depths)) > 1:
        return False
    root = scripts[0].removesuffix("manage.py")
    if root and not project.find(r"(?i)readme.*|\.gitignore|requirements.*|pyproject\.toml|Pipfile"):
        # This is not the project's folder, but one above it, such as the user's home.
        return False
    wsgi_file = next(iter(project.find(rf"{re.escape(root)}(\w+/)*wsgi\.py")), "")
    module, settings = _find_settings(project, root, wsgi_file)
    manifest, requirements = _find_requirements(project, root)
    dependencies = f"the dependencies in {manifest}" if manifest else "no list of dependencies"
    plan.found.append(f"Django, with the settings module {module} and {dependencies}.")
    database = find_database(requirements) or DEFAULT_DATABASE
    add_database(plan, database)
    _plan_requirements(plan, manifest, requirements, database)
    _plan_commands(project, plan, root, wsgi_file, settings)
    if has_cache_client(requirements):
        add_cache(plan)
        _plan_workers(project, plan, root)
    _plan_variables(project, plan, settings)
    has_uploads = bool(re.search(r"\bMEDIA_ROOT\b", settings)) or _has_file_fields(project)
    if has_uploads:
        folder = re.search(r"""(?m)^MEDIA_ROOT\b.*['"]([\w-]+)/?['"]""", settings)
        plan.share_folder(project, "media", root + (folder[1] if folder else "media"))
    if not root:
        _plan_data_folders(project, plan, settings)
    serves_uploads = has_uploads and "MEDIA_ROOT" in project.read_all(r"(.*/)?urls\.py")
    if serves_uploads:
        plan.assumed.append("Anybody may download uploads below MEDIA_URL, as the project's urls.py allows.")
    is_spatial = "django.contrib.gis" in settings and database is DEFAULT_DATABASE
    if is_spatial:
        plan.layers["database"]["extensions"] = ["postgis"]
        plan.app.setdefault("packages", []).append("gdal-bin")
    plan.new_files[f"{root}{OVERLAY_MODULE}.py"] = render(
        __package__,
        "django-settings.j2",
        module=module,
        overlay=OVERLAY_MODULE,
        is_mysql=database is MYSQL,
        is_spatial=is_spatial,
        has_pymysql="pymysql" in requirements and "mysqlclient" not in requirements,
        has_cache="cache" in plan.layers,
        has_uploads=has_uploads,
        data_folders=plan.app.get("writable", ()),
        serves_uploads=serves_uploads,
        has_wagtail="wagtail" in requirements,
        has_compressor="django-compressor" in requirements,
        placeholders=_list_placeholders(plan),
    )
    replaced_database = " instead of SQLite" if "sqlite" in settings else ""
    plan.assumed.append(
        f"The site runs with {root}{OVERLAY_MODULE}.py, which extends your settings: {database}{replaced_database}, "
        "DEBUG off, a generated SECRET_KEY, static files from WhiteNoise, and the health path /healthz."
    )
    _report_missing_migrations(project, plan)
    return True


def _find_settings(project: Project, root: str, wsgi_file: str) -> tuple[str, str]:
    """Return the name of the production settings module, and the combined source of it and its base modules."""
    match = _SETTINGS_MODULE.search(project.read(wsgi_file) + project.read(f"{root}manage.py"))
    modules = [match[1]] if match else []
    modules += [_module_name(name, root) for name in project.find(rf"{re.escape(root)}\w+/settings(/__init__)?\.py")]
    if not modules:
        raise KnownError(f"{root}manage.py does not name its settings: set DJANGO_SETTINGS_MODULE there")
    path = root + modules[0].replace(".", "/")
    package = re.escape(posixpath.dirname(path) if project.read(f"{path}.py") else path)
    production_files = project.find(rf"{package}/(settings_)?prod(uction)?(_settings)?\.py")
    # If the settings package has an empty __init__.py, the settings are in its modules, such as base.py.
    base_files = (
        []
        if project.read(f"{path}/__init__.py").strip()
        else project.find(rf"{re.escape(path)}/{_BASE_SETTINGS_FILE}")
    )
    own_file = next(iter(production_files or base_files), f"{path}.py")
    text = project.read(own_file) + "\n" + project.read_all(rf"{package}/(__init__|base|common|settings)\.py")
    return _module_name(own_file, root), re.sub(r"(?m)^\s*#.*", "", text)


def _module_name(file: str, root: str) -> str:
    return file.removeprefix(root).removesuffix(".py").removesuffix("/__init__").replace("/", ".")


def _find_requirements(project: Project, root: str) -> tuple[str, dict[str, str]]:
    """Return the file with the dependencies ("" for none), and their lines by package name."""
    folders = dict.fromkeys((root, root.partition("/")[0] + "/", ""))
    patterns = (re.escape(folder) + manifest for folder in folders for manifest in _MANIFESTS)
    for name in (name for pattern in patterns for name in project.find(pattern)):
        try:
            lines = read_manifest(name, project.read) if project.read(name) else []
        except ValueError as error:
            raise KnownError(str(error)) from None
        if lines:
            return name, {requirement_name(line): line for line in lines}
    return "", {}


def _is_pinned_below(line: str, version: str) -> bool:
    """Return whether a requirement allows only versions older than ``version``."""
    if not (match := re.match(r"[^;]*?(==|~=|<=?) *(\d+(?:\.\d+)*)(\.\*)?", line)):
        return False
    operator, pinned_version, wildcard = match.groups()
    limit, wanted = (tuple(map(int, text.split("."))) for text in (pinned_version, version))
    if operator == "~=" or wildcard:
        # Both ==1.2.* and ~=1.2.3 allow any version that begins with 1.2.
        prefix = limit if wildcard else limit[:-1]
        return prefix < wanted[: len(prefix)]
    return limit < wanted or (operator == "<" and limit == wanted)


def _plan_requirements(plan: Plan, manifest: str, requirements: Mapping[str, str], database: Database) -> None:
    """Add the packages that production needs, and upgrade those that are too old for the servers' Python."""
    additions = [name for name in ("django", "gunicorn", "whitenoise") if name not in requirements]
    if not find_database(requirements):
        additions.append("psycopg2-binary")
    django_line = requirements.get("django", "")
    if _is_pinned_below(django_line, "4.1"):
        # These bring back the modules cgi and distutils, which Python has dropped.
        additions += ["legacy-cgi", "setuptools<81"]
    if _is_pinned_below(django_line, "3.1"):
        plan.obstacles.append(
            f"{django_line} does not run on the servers' Python 3.13. Update Django, or write a Dockerfile with an "
            "older Python and run holdfast init --kind dockerfile."
        )
    upgrades = list(_list_upgrades(requirements))
    if additions:
        plan.assumed.append(f"These packages are also installed: {', '.join(additions)}.")
    if upgrades:
        plan.assumed.append(f"Some pinned versions are too old for Python 3.13. Used instead: {', '.join(upgrades)}.")
    markers = [f"{name}; {marker}" for name, marker in _PLATFORM_SPECIFIC_PACKAGES.items() if name in requirements]
    plan.app["requirements"] = list(filter(None, (manifest, *additions, *upgrades, *markers)))
    compiled = [packages for name, packages in _COMPILED_PACKAGES.items() if name in requirements]
    # A project with several outdated pins may also pin packages that have no wheel and must be compiled.
    tools = ["build-essential", "python3-dev"] if compiled or len(upgrades) > 1 else []
    if any("git+" in line for line in requirements.values()):
        tools.append("git")
    plan.app["build_packages"] = sorted(
        {*tools, *(name for build_packages, _ in compiled for name in build_packages)}
    )
    libraries = {name for _, runtime_packages in compiled for name in runtime_packages}
    # Without its binary package, psycopg loads the system's client library.
    has_binary = "psycopg-binary" in requirements or "binary" in requirements.get("psycopg", "")
    if "psycopg" in requirements and not has_binary and database is not MYSQL:
        libraries.add("libpq5")
    plan.app["packages"] = sorted(libraries)


def _list_upgrades(requirements: Mapping[str, str]) -> Iterator[str]:
    for name, version in _OLDEST_VERSIONS.items():
        if _is_pinned_below(requirements.get(name, ""), version):
            extras = re.match(r"[\w.-]+(\[.*?\])", requirements[name])
            yield f"{name}{extras[1] if extras else ''}>={version}"


def _plan_commands(project: Project, plan: Plan, root: str, wsgi_file: str, settings: str) -> None:
    # A wsgi.py that assigns the settings module, instead of setting a default, would bypass the overlay.
    is_usable = wsgi_file and not re.search(r"""DJANGO_SETTINGS_MODULE['"]\] *=""", project.read(wsgi_file))
    application = _module_name(wsgi_file, root) if is_usable else "django.core.wsgi:get_wsgi_application()"
    directory = f" --chdir {root.rstrip('/')}" if root else ""
    # Relative paths in the settings must mean the same for these commands as for gunicorn.
    manage = f"env --chdir={root.rstrip('/')} python manage.py" if root else "python manage.py"
    plan.app["command"] = f"gunicorn --workers 2 --threads 4{directory} {shlex.quote(application)}"
    plan.app["build"] = [f"{manage} collectstatic --noinput"] if "staticfiles" in settings else []
    if folder := _find_prebuilt_static_folder(project, root):
        plan.app["build"] = []
        plan.assumed.append(
            f"{folder}/ is up to date. collectstatic is not run, because the project lacks the sources of some files."
        )
    if re.search(r"COMPRESS_OFFLINE = (?!False)", settings):
        plan.app["build"].append(f"{manage} compress --force")
    plan.app["before_release"] = f"{manage} migrate --noinput"
    has_node_build = "build" in project.read_json("package.json").get("scripts", {})
    serves_node_modules = "node_modules" in settings or "npm.finders" in settings
    if "package.json" in project.names and not has_node_build and not serves_node_modules:
        # This package.json lists only development tools. Exclude it, or Node would be installed.
        plan.exclude.append("/package.json")
    if "ASGI_APPLICATION" in settings and "channels" in settings:
        plan.to_do.append("gunicorn cannot serve WebSockets. If Channels uses them, make `command` start daphne.")


def _find_prebuilt_static_folder(project: Project, root: str) -> str:
    """Return a folder of collected static files that collectstatic could not make again, or "".

    Such a project builds its assets with another tool, and ships only the result.
    """
    for manifest in project.find(r"(.*/)?staticfiles\.json"):
        folder = posixpath.dirname(manifest)
        sources = {name for name in project.names if not name.startswith(f"{folder}/")}
        # Not parsed as JSON, because only the beginning of a large file is read.
        assets = re.findall(r'"((\w+)/[^"]+)": "', project.read(manifest))
        own_assets = tuple(f"/{path}" for path, package in assets if f"{root}{package}/__init__.py" in sources)
        if own_assets and not any(name.endswith(own_assets) for name in sources):
            return folder
    return ""


def _plan_data_folders(project: Project, plan: Plan, settings: str) -> None:
    # The overlay takes care of the SQLite database, the static files and the uploads, so their paths do not count.
    other_settings = re.sub(r"""(?m)^\s*(['"]NAME['"]:|STATIC_ROOT|MEDIA_ROOT).*""", "", settings)
    folders = " ".join(plan_data_folders(project, plan, other_settings))
    if folders and plan.app["build"]:
        # Importing the project may already open files there.
        plan.app["build"] = [f"mkdir -p {folders}", *plan.app["build"], f"rm -r {folders}"]


def _plan_workers(project: Project, plan: Plan, root: str) -> None:
    if files := project.find(rf"{re.escape(root)}\w+/celery(_app)?\.py"):
        directory = f" --workdir {root.rstrip('/')}" if root else ""
        command = f"celery{directory} --app {_module_name(files[0], root)} worker --concurrency 2"
        plan.app["workers"] = {"celery": {"command": command}}
        plan.layers["cache"]["eviction"] = "noeviction"
        plan.found.append("Celery. Every server runs a worker; add celery beat yourself, with `single: true`.")


def _plan_variables(project: Project, plan: Plan, settings: str) -> None:
    plan.environment |= {"DJANGO_SETTINGS_MODULE": OVERLAY_MODULE, "DJANGO_ALLOWED_HOSTS": ",".join(plan.addresses)}
    plan.secrets.append("SECRET_KEY")
    other_names = connect_variables(plan, find_variables(settings))
    # Set DEBUG in the environment, too: the project's settings often derive values from it before the overlay runs.
    required_names = {name for name in other_names if name in ("DEBUG", "DJANGO_DEBUG")}
    for name in other_names.intersection(_REQUIRED_VARIABLE_READ.findall(settings)):
        # The settings may test for the variable first, or declare a default in django-environ's scheme.
        if not re.search(rf"""['"]{name}['"] in |(get|getenv)\(['"]{name}['"]|\b{name}=\(""", settings):
            required_names.add(name)
    fill_variables(plan, project, required_names)


def _list_placeholders(plan: Plan) -> dict[str, str]:
    """Return dummy values for the variables that are unset during a build, so that the settings can be imported."""
    dummy_values = {"DATABASE_URL": "sqlite://", "DB_PORT": "0", "CACHE_URL": "redis://", "CACHE_PORT": "0"}
    names = ["DATABASE_URL", "DB_HOST", "DB_PORT", "DB_NAME", "DB_USER", "DB_PASSWORD", *plan.secrets]
    if "cache" in plan.layers:
        names.append("CACHE_URL")
    placeholders = {name: dummy_values.get(name, "unused") for name in names}
    for name, text in plan.environment.items():
        # A value such as @@DB_PORT@@ refers to one of the cluster's variables.
        if text.startswith("@@"):
            placeholders[name] = dummy_values.get(text.strip("@"), "unused")
    return placeholders


def _has_file_fields(project: Project) -> bool:
    models = project.read_all(r"(.*/)?models(/\w+)?\.py")
    return "FileField(" in models or "ImageField(" in models


def _report_missing_migrations(project: Project, plan: Plan) -> None:
    for name in project.find(r"(.*/)?\w+/models\.py"):
        folder, text = posixpath.dirname(name), project.read(name)
        has_tables = re.search(r"(?m)^class \w+\(models\.Model\)", text) and "abstract = True" not in text
        if has_tables and not project.find(rf"{re.escape(folder)}/migrations/\d.*\.py"):
            plan.obstacles.append(
                f"{name} has no migrations, so its tables would be missing. "
                f"Run python manage.py makemigrations {posixpath.basename(folder)}."
            )
