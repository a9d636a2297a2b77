"""Plan how to build and start a Python program, with its own version and package manager."""

import re
from collections.abc import Mapping, Sequence

from packaging.specifiers import InvalidSpecifier, SpecifierSet

from holdfast.common.errors import KnownError
from holdfast.engines.app.requirements import read_manifest, requirement_name
from holdfast.features.init.project.folder import Plan, Project
from holdfast.features.init.project.languages import add_assets
from holdfast.features.init.project.node import DEFAULT_NODE, choose_node, list_asset_builds
from holdfast.features.init.project.processes import read_procfile
from holdfast.features.init.project.toolchain import Toolchain, find_version, plan_language

# The versions in order of preference, beginning with Debian's.
_VERSIONS = ("3.13", "3.12", "3.14", "3.11", "3.10", "3.9", "3.8", "3.15")
# The files that may list a project's dependencies, in order of preference.
_MANIFESTS = (
    r"requirements[/_.-]prod\w*\.txt",
    r"requirements\.txt",
    r"pyproject\.toml",
    "Pipfile",
    r"requirements/(base|common)\.txt",
)
PYTHON_MANIFEST = "|".join(_MANIFESTS)
# The first versions that work with Debian's Python. A project that pins older ones gets an older Python.
_OLDEST_VERSIONS = {
    "cffi": (1, 17),
    "django": (4, 1),
    "greenlet": (3, 1),
    "lxml": (5, 3),
    "numpy": (2, 1),
    "pillow": (10, 4),
    "psycopg-binary": (3, 2, 3),
    "psycopg2": (2, 9, 10),
    "psycopg2-binary": (2, 9, 10),
    "pydantic": (2, 8),
    "six": (1, 16),
    "urllib3": (1, 26, 5),
}
# Packages that pip compiles, with the Debian packages that they need for the build and at run time.
_COMPILED_PACKAGES = {
    "psycopg2": (("libpq-dev",), ("libpq5",)),
    "psycopg": ((), ("libpq5",)),
    "django-heroku": (("libpq-dev",), ("libpq5",)),
    "mysqlclient": (("default-libmysqlclient-dev", "pkg-config"), ("libmariadb3",)),
    "python-ldap": (("libldap-dev", "libsasl2-dev"), ("libldap2",)),
    "uwsgi": (("libpcre2-dev",), ()),
}
# Packages that are often imported but not listed. Any other name might belong to a stranger on PyPI.
_COMMON_IMPORT = re.compile(r"(?m)^(?:import|from) (requests|httpx|numpy|pandas|openpyxl|pytz)\b")
_NAMED_LOCALE = re.compile(r"""setlocale\([\w.]{1,30}, ?['"][a-z]{2}_""")
_APPLICATION = re.compile(r"(?m)^(\w+)(?:: \w+)? = (?:\w+\.)?(Flask|FastAPI|Starlette|create_app)\(")
# A factory that can be called without arguments.
_FACTORY = re.compile(r"(?m)^def create_app\((\)|\w+(: [^=,)]{1,60})? ?=)")
_APPLICATION_FILES = r"(\w+/)?(wsgi|asgi|app|application|main|server|run|__init__)\.py"


def find_requirements(project: Project, root: str = "") -> tuple[str, dict[str, str]]:
    """Return the file with the dependencies ("" for none), and their lines by package name. Raises KnownError."""
    folders = dict.fromkeys((root, root.partition("/")[0] + "/", ""))
    patterns = [re.escape(folder) + manifest for folder in folders for manifest in _MANIFESTS]
    if project.find(r"(uv|poetry)\.lock"):
        patterns.insert(0, r"pyproject\.toml")
    for name in (name for pattern in patterns for name in project.find(pattern)):
        try:
            lines = read_manifest(name, project.read) if project.read(name) else []
        except ValueError as error:
            raise KnownError(str(error)) from None
        if lines:
            return name, {requirement_name(line): line for line in lines}
    return "", {}


def _choose_python(project: Project, requirements: Mapping[str, str]) -> str:
    """Return the version that the project names, or else the preferred one among those that it allows."""
    named = find_version(project, "python", ".python-version", "runtime.txt")
    if "." in named:
        return ".".join(named.split(".")[:2])
    value = r""" *= *["']([^"']*\d\.\d[^"']*)"""
    ranges = re.findall(rf"(?m)^(?:requires-)?python{value}", project.read("pyproject.toml"))
    ranges += re.findall(rf"(?m)^python(?:_full)?_version{value}", project.read("Pipfile"))
    wanted = next(iter(ranges), "")
    try:
        allowed = SpecifierSet(wanted.replace("^", ">="))
    except InvalidSpecifier:
        allowed = SpecifierSet("<0")
    is_old = any(_is_pinned_below(requirements.get(name, ""), first) for name, first in _OLDEST_VERSIONS.items())
    versions = (version for version in (("3.11",) if is_old else ()) + _VERSIONS if f"{version}.99" in allowed)
    return next(versions, "") or str(re.findall(r"\d\.\d{1,2}", wanted)[0])


def _is_pinned_below(line: str, version: tuple[int, ...]) -> bool:
    """Return whether a requirement has an upper limit that may keep it from ``version``."""
    limits = re.findall(r"(==|~=|<=?) *(\d{1,4}(?:\.\d{1,4})*)", line.partition(";")[0])
    return any((*map(int, text.split(".")), -1 if sign == "<" else 0) < (*version, 0) for sign, text in limits)


def prepare_python(project: Project, plan: Plan, root: str, wanted: Sequence[str]) -> Toolchain:
    """Return the toolchain that installs the project's dependencies, and the packages ``wanted`` if it lacks them."""
    manifest, requirements = find_requirements(project, root)
    version = _choose_python(project, requirements)
    toolchain = Toolchain(f"Python {version} with {manifest or 'no list of dependencies'}")
    imports = sorted(set(_COMMON_IMPORT.findall(project.code)))
    imported = [name for name in imports if not project.find(rf"(.*/)?{name}(/__init__)?\.py")]
    toolchain.packages += ["locales-all"] if project.search(_NAMED_LOCALE) else []
    if additions := [name for name in (*wanted, *imported) if name not in requirements]:
        plan.assumed.append(f"These packages are also installed: {', '.join(additions)}.")
    for name in _COMPILED_PACKAGES.keys() & {*requirements, *additions}:
        toolchain.build_packages += _COMPILED_PACKAGES[name][0]
        toolchain.packages += _COMPILED_PACKAGES[name][1]
    toolchain.build_packages += ["build-essential"] if toolchain.build_packages else []
    toolchain.build_packages += ["git"] if any("git+" in line for line in requirements.values()) else []
    toolchain.packages, toolchain.build_packages = sorted({*toolchain.packages}), sorted({*toolchain.build_packages})
    serves_node_modules = re.search(r"node_modules|npm\.finders", project.read_all(r".*settings.*\.py"))
    has_plain_assets = all(command.startswith("npm ") for command in list_asset_builds(project))
    # Outside an image, the code is read-only.
    builds_at_start = re.search("collectstatic|compile|build", read_procfile(project).get("web", ""))
    if version == _VERSIONS[0] and has_plain_assets and not (builds_at_start or project.find(r"(uv|poetry)\.lock")):
        plan.app["requirements"] = list(filter(None, (manifest, *additions)))
        toolchain.build_packages += ["python3-dev"] if "build-essential" in toolchain.build_packages else []
        if "package.json" in project.names and "build" not in project.scripts and not serves_node_modules:
            # This file lists only development tools. Exclude it, or Node would be installed.
            plan.exclude.append("/package.json")
        return toolchain
    toolchain.base = f"python:{version}-slim"
    toolchain.environment = {"VIRTUAL_ENV": "/app/.venv", "PATH": "/app/.venv/bin:$PATH", "PYTHONUNBUFFERED": "1"}
    _add_installation(project, toolchain, manifest, version)
    if additions:
        toolchain.install.append(f"python -m pip install --no-cache-dir {' '.join(additions)}")
    add_assets(project, toolchain)
    if serves_node_modules and not toolchain.node and "package.json" in project.names:
        toolchain.node = choose_node(project) or DEFAULT_NODE
        toolchain.build.append("npm install --omit=dev --no-fund")
    return toolchain


def _add_installation(project: Project, toolchain: Toolchain, manifest: str, version: str) -> None:
    """Add the commands of the package manager that ``manifest`` belongs to."""
    text, tool, lock = project.read(manifest), "", ""
    if manifest == "pyproject.toml" and "uv.lock" in project.names:
        tool, lock, command = "uv", "uv.lock", "uv sync --frozen --no-dev --inexact --no-install-workspace"
        toolchain.environment |= {"UV_PYTHON": version, "UV_NO_CACHE": "1", "UV_NO_SYNC": "1"}
        toolchain.build.append("uv sync --frozen --no-dev --inexact")
    elif manifest == "pyproject.toml" and ("poetry.lock" in project.names or "[tool.poetry" in text):
        tool, lock, command = "poetry", "poetry.lock", "poetry install --only main --no-root --no-cache"
        toolchain.environment["PYTHONPATH"] = "/app/src"
    elif manifest.endswith("Pipfile"):
        tool, lock, command = "pipenv", "Pipfile.lock", f"PIPENV_PIPFILE={manifest} pipenv install --ignore-pipfile"
    elif manifest.endswith(".toml"):
        tool, command = "uv", f"uv pip install --no-cache -r {manifest}"
    else:
        command = f"pip install --no-cache-dir -r {manifest}"
    toolchain.tools = [f"pip install --no-cache-dir {tool}"] if tool else []
    toolchain.install = ["python -m venv .venv", command] if manifest else ["python -m venv .venv"]
    if "/" not in manifest and not re.search(r"(?m)^(-[rce]|\.|--(req|con|edit))|\bpath *=|file:", text):
        toolchain.inputs = [name for name in (manifest, lock) if name in project.names]


def _find_application(project: Project) -> tuple[str, str]:
    """Return the server that suits the project's application object, and that object as MODULE:NAME, or ""."""
    for name in (*project.find(_APPLICATION_FILES), *project.find(r"\w+\.py")):
        if match := _APPLICATION.search(project.read(name)):
            is_asgi = bool(project.dependencies & {"fastapi", "starlette"})
            return "uvicorn" if is_asgi else "gunicorn", f"{module_name(name)}:{match[1]}"
    for name in project.find(_APPLICATION_FILES) if "flask" in project.dependencies else ():
        if _FACTORY.search(project.read(name)):
            return "gunicorn", f"'{module_name(name)}:create_app()'"
    return "", ""


def module_name(file: str, root: str = "") -> str:
    """Return the name by which a program in the folder ``root`` imports a file."""
    return file.removeprefix(root).removesuffix(".py").removesuffix("/__init__").replace("/", ".")


def is_python(project: Project) -> bool:
    """Return whether Python serves a project that lists Python packages, rather than Node."""
    command = read_procfile(project).get("web", "")
    has_python_server = _find_application(project)[0] or re.search("python|corn|wsgi|waitress|daphne|flask", command)
    return bool(has_python_server or "package.json" not in project.names)


def plan_python(project: Project, plan: Plan) -> None:
    """Fill in the plan for a Python program."""
    server, application = ("", "") if "web" in read_procfile(project) else _find_application(project)
    commands = {
        "gunicorn": f"gunicorn --workers 2 --threads 4 --bind 0.0.0.0:$PORT {application}",
        "uvicorn": f"uvicorn --host 0.0.0.0 --port $PORT {application}",
    }
    plan.environment["FORWARDED_ALLOW_IPS"] = "*"
    if "flask" in project.dependencies and (application := application or _find_application(project)[1]):
        plan.environment["FLASK_APP"] = application.strip("'")
    answered_servers = [name for name in commands if name in plan.answers.get("command", "").split()]
    toolchain = prepare_python(project, plan, "", answered_servers or ([server] if server else []))
    plan_language(project, plan, toolchain, commands.get(server, ""))
