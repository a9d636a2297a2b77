"""Read the Python dependencies of pip, Pipenv and Poetry as the lines of one requirements file."""

import json
import posixpath
import re
import tomllib
from collections.abc import Callable, Iterator, Mapping
from typing import Any

_INCLUDE = re.compile(r"(?:-r|--requirement)[ =]*(\S+)")
# Matches the lines to leave out: "-e ." installs the project itself, and "-c FILE" names a constraints file, which
# the build does not have.
_LEFT_OUT = re.compile(r"(-e +)?\.(\[.*\])?|(-c|--constraint).*")
_MAX_INCLUDE_DEPTH = 10


def is_manifest(entry: str) -> bool:
    """Return whether an entry of the option ``requirements`` names a file rather than a package."""
    return entry.endswith((".txt", ".toml", "Pipfile"))


def requirement_name(line: str) -> str:
    """Return the normalized name of the package that a line of a requirements file asks for."""
    return re.sub(r"[-_.]+", "-", re.split(r"[^\w.-]", line, maxsplit=1)[0]).lower()


def read_manifest(name: str, read_file: Callable[[str], str]) -> list[str]:
    """Return the requirements in a file, with the versions of Pipfile.lock or poetry.lock if that is beside it.

    Raises ValueError if a file is missing or malformed; the message begins with the file's name.
    """

    def read_beside(lock_name: str) -> str:
        return read_file(posixpath.join(posixpath.dirname(name), lock_name))

    try:
        if name.endswith(".txt"):
            return list(_read_lines(name, read_file, depth=0))
        document = tomllib.loads(_read_existing(name, read_file))
        if name.endswith("Pipfile"):
            locked_packages = json.loads(read_beside("Pipfile.lock") or "{}").get("default")
            return list(_table_to_requirements(locked_packages or document.get("packages", {}), {}))
        if dependencies := document.get("project", {}).get("dependencies"):
            return list(map(str, dependencies))
        packages = tomllib.loads(read_beside("poetry.lock")).get("package", [])
        versions = {requirement_name(package["name"]): package["version"] for package in packages}
        return list(
            _table_to_requirements(document.get("tool", {}).get("poetry", {}).get("dependencies", {}), versions)
        )
    except (ValueError, LookupError, AttributeError, TypeError) as error:
        raise ValueError(f"{name}: {error}") from None


def _read_existing(name: str, read_file: Callable[[str], str]) -> str:
    is_inside = not name.startswith("/") and ".." not in name.split("/")
    if not (text := read_file(name) if is_inside else ""):
        raise ValueError(f"the source has no {name}, or it is empty")
    return text


def _read_lines(name: str, read_file: Callable[[str], str], depth: int) -> Iterator[str]:
    if depth > _MAX_INCLUDE_DEPTH:
        raise ValueError(f"{name} includes itself")
    # In PowerShell, `pip freeze >>requirements.txt` appends UTF-16 to any file. Reduce that to its ASCII characters.
    text = re.sub("[\0\ufeff\ufffd]", "", _read_existing(name, read_file))
    for raw_line in re.sub(r"\\\r?\n", " ", text).splitlines():
        line = re.sub(r"(^|\s)#.*", "", raw_line).strip()
        if include := _INCLUDE.fullmatch(line):
            included_name = posixpath.normpath(posixpath.join(posixpath.dirname(name), include[1]))
            yield from _read_lines(included_name, read_file, depth + 1)
        elif line and not _LEFT_OUT.fullmatch(line):
            yield line


def _table_to_requirements(packages: Mapping[str, Any], locked_versions: Mapping[str, str]) -> Iterator[str]:
    """Yield a line in pip's syntax for each entry in a dependency table of Pipenv or Poetry."""
    for name, entry in packages.items():
        if isinstance(entry, dict):
            details = entry
        else:
            details = {"version": entry if isinstance(entry, str) else "*"}
        if name == "python" or details.get("optional") or "path" in details:
            continue
        extras = f"[{','.join(details['extras'])}]" if details.get("extras") else ""
        if "git" in details:
            revision = next((f"@{details[key]}" for key in ("ref", "rev", "tag", "branch") if key in details), "")
            version = f" @ git+{details['git'].removeprefix('git+')}{revision}"
        else:
            version = _format_version(locked_versions.get(requirement_name(name)) or details.get("version", "*"))
        markers = f" ; {details['markers']}" if "markers" in details else ""
        yield f"{name}{extras}{version}{markers}"


def _format_version(constraint: str) -> str:
    """Return a constraint in pip's syntax. Poetry's ^4.2 keeps the major version, and ~4.2 the minor one."""
    if match := re.fullmatch(r"([\^~]) *(\d[\w.]*)", constraint):
        operator, version = match.groups()
        numbers = version.split(".")
        fixed_numbers = numbers[:1] if operator == "^" and numbers[0] != "0" else numbers[:2]
        return f">={version},=={'.'.join(fixed_numbers)}.*"
    if constraint[:1].isdigit():
        return f"=={constraint}"
    return "" if constraint == "*" else constraint
