"""Decide whether an application's PostgreSQL driver is one of those that were tried behind the pooler.

Some drivers send a statement and its values in separate exchanges. A pooler may give those to different sessions, and
the values then go into another request's statement. Nothing on a server can see that, so it takes evidence of a tried
driver, and no sign of a second one. `tests/engines/database/pgbouncer/test_real_drivers.py` tries them.
"""

import json
import re
import tomllib
from collections.abc import Iterator
from dataclasses import dataclass

from packaging.requirements import Requirement
from packaging.version import Version

from holdfast.config.fields import quote_input
from holdfast.config.sources.tree import Tree
from holdfast.engines.app.requirements import is_manifest, read_manifest, requirement_name

# The tried drivers, and the names of their packages. PDO comes with PHP.
TRIED_DRIVERS = {
    "asyncpg": r"(python3-)?asyncpg",
    "node-postgres": r"node-pg|npm:pg",
    "PDO": r"php-pgsql",
    "psycopg": r"(python3-)?psycopg(-binary|-c)?",
    "psycopg2": r"(python3-)?psycopg2(-binary)?",
}
# Before version 3.2, or with a libpq before 17, psycopg sends DEALLOCATE, which fails and ends the transaction.
TRIED_PSYCOPG = Version("3.2.6")
# A package with such a name may connect to PostgreSQL, unless it is known to have no driver of its own.
_MAY_CONNECT = re.compile(r"postgres|gresql|psycopg|pg?sql|prisma|[oj]dbc|neondatabase|\b(aio|async|tri|py)?p[gq]")
_HAS_NO_DRIVER = re.compile(
    r"(python3-)?(psycopg-pool|pgvector|types-.*|.*-stubs)|postgresql-client(-\d+)?|ext-pdo-pgsql"
    r"|npm:(@types/.*|connect-pg-simple|node-pg-migrate|pg-(connection-string|format|hstore|pool|promise)|pgvector)"
)
_OTHERS_FOLDER = re.compile(r"(.*/)?(node_modules|vendor|tests?|docs?|examples?|\.[^/]+)/")
_PYTHON_MANIFEST = re.compile(r"(.*/)?(requirements[\w./-]*\.txt|pyproject\.toml|Pipfile)")
_UNTRIED_LANGUAGE = re.compile(r".*\.(clj|cr|cs|dart|erl|exs?|go|hs|jar|java|kt|lua|ml|nim|pl|rb|rs|scala|swift|zig)")
_PHP_OWN_DRIVER = re.compile(r"(?i)\bpg_p?connect\b")


@dataclass(frozen=True, slots=True)
class AppSoftware:
    """An application's source, and its options that say what else it runs with. ``image`` names a Dockerfile."""

    tree: Tree
    packages: tuple[str, ...] = ()
    requirements: tuple[str, ...] = ()
    image: str = ""
    is_php: bool = False

    @property
    def own_files(self) -> list[str]:
        """The files of the source, without those of libraries, tests and documents."""
        return [name for name in self.tree.names if not _OTHERS_FOLDER.match(name)]


def find_driver_doubt(software: AppSoftware) -> str:
    """Return why an application may use a driver that was not tried; "" if it uses only tried ones."""
    if file := next(_find_untried_code(software), ""):
        return f"no driver was tried for code like {quote_input(file)}"
    try:
        requirements = list(_read_requirements(software))
        installed = {*_list_packages(software), *map(requirement_name, requirements)}
        mentioned = {*_read_json_packages(software, "devDependencies", "optionalDependencies", "require")}
        mentioned.update(package["name"] for package in _read_locked_packages(software))
        installed.update(_read_json_packages(software, "dependencies"))
        psycopg_doubt = _find_psycopg_doubt(software, requirements, installed)
    except (ValueError, LookupError, AttributeError, TypeError):
        return "its dependencies cannot be read"
    extras = (re.findall(r"[\w-]+", "".join(re.findall(r"\[.*?\]", line))) for line in requirements)
    # An extra, as in sqlalchemy[postgresql-pg8000], brings a package that no file names.
    for name in sorted(installed.union(mentioned, *extras)):
        if _MAY_CONNECT.search(name) and not (_is_tried(name) or _HAS_NO_DRIVER.fullmatch(name)):
            return f"{quote_input(name.removeprefix('npm:'))} was not tried"
    return psycopg_doubt if any(map(_is_tried, installed)) else "nothing shows which driver it uses"


def _is_tried(package: str) -> bool:
    return any(re.fullmatch(pattern, package) for pattern in TRIED_DRIVERS.values())


def _find_untried_code(software: AppSoftware) -> Iterator[str]:
    """Yield the files in a language without a tried driver. Of PHP, only Debian's own with PDO was tried."""
    has_debians_php = software.is_php and not software.image
    for name in software.own_files:
        if name.endswith(".php"):
            if not has_debians_php or _PHP_OWN_DRIVER.search(software.tree.read(name)):
                yield name
        elif _UNTRIED_LANGUAGE.fullmatch(name):
            yield name


def _list_packages(software: AppSoftware) -> Iterator[str]:
    """Yield the packages that the cluster file names, and those that Holdfast installs for PHP."""
    yield from software.packages
    if software.is_php and not software.image:
        yield "php-pgsql"


def _read_requirements(software: AppSoftware) -> Iterator[str]:
    """Yield what pip may install, and whatever a Dockerfile installs by name. Raises ValueError."""
    tree = software.tree
    yield from (entry for entry in software.requirements if not is_manifest(entry))
    named = filter(is_manifest, software.requirements)
    for name in {*named, *filter(_PYTHON_MANIFEST.fullmatch, software.own_files)}:
        yield from read_manifest(name, tree.read) if tree.read(name) else ()
    dockerfile = re.sub(r"(?m)^\s*#.*\n|\\\r?\n", " ", tree.read(software.image)) if software.image else ""
    for arguments in re.findall(r"\b(?:install|add) ([^&;|\n]*)", dockerfile):
        yield from (word.strip("'\"") for word in arguments.split())


def _read_json_packages(software: AppSoftware, *sections: str) -> Iterator[str]:
    """Yield the packages in some sections of the manifests of npm, as npm:NAME, and Composer. Raises ValueError."""
    for name in software.own_files:
        if match := re.fullmatch(r"(?:.*/)?(package|composer)\.json", name):
            document = json.loads(software.tree.read(name).lstrip("\ufeff") or "{}")
            for package in (package for section in sections for package in document.get(section) or ()):
                yield f"npm:{package}" if match[1] == "package" else package.replace("_", "-")


def _find_psycopg_doubt(software: AppSoftware, requirements: list[str], installed: set[str]) -> str:
    """Return why psycopg 3 or its libpq may be too old; "" if not, or if it is not used. Raises ValueError."""
    if not any(re.fullmatch(TRIED_DRIVERS["psycopg"], name) for name in installed):
        return ""
    lines = [line for line in requirements if requirement_name(line) in ("psycopg", "psycopg-binary")]
    if any(version < TRIED_PSYCOPG for version in _list_psycopg_limits(software, lines)):
        return f"no psycopg before {TRIED_PSYCOPG} was tried"
    if software.image and not any("binary" in line for line in lines):
        return "psycopg needs libpq 17, which an image may lack (psycopg[binary] has its own)"
    return ""


def _list_psycopg_limits(software: AppSoftware, lines: list[str]) -> Iterator[Version]:
    """Yield the versions above which requirements and lock files allow no psycopg. Raises ValueError."""
    for line in lines:
        for clause in Requirement(line.partition(" --")[0]).specifier:
            if clause.operator == "~=":
                yield Version(f"{clause.version.rpartition('.')[0]}.99")
            elif clause.operator in ("==", "===", "<", "<="):
                yield Version(clause.version.replace("*", "99"))
    locked = _read_locked_packages(software)
    yield from (Version(package["version"]) for package in locked if package["name"] == "psycopg")


def _read_locked_packages(software: AppSoftware) -> Iterator[dict[str, str]]:
    """Yield the entries of Python's lock files, which name indirect dependencies too. Raises ValueError."""
    for name in software.own_files:
        if re.fullmatch(r"(.*/)?(uv|poetry|pdm)\.lock", name):
            yield from tomllib.loads(software.tree.read(name)).get("package", ())
