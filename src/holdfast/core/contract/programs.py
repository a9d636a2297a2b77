"""Holdfast's program for servers: its sources, the launchers that start it, and the digests that restart daemons.

All servers get the same program, with the code of every component, whether or not the design uses it. An apply
switches to the new program first, while the members that it will remove are still running. Those members need their
code until they have stopped.

A *subcommand*, such as ``"postgres guard"``, names a component and a module in its ``service/`` folder. The name of
the module is left out if it is ``__main__``. `host/node.py` runs subcommands, and `core/service/program.py` installs
the program.
"""

import json
import re
from collections.abc import Iterable, Mapping
from dataclasses import asdict
from functools import cache, partial
from hashlib import sha256
from pathlib import Path
from typing import Any

from holdfast.catalog import COMPONENTS
from holdfast.core.contract.context import Neighbour
from holdfast.core.contract.hooks.inspection import SCOPES_FILE
from holdfast.core.contract.parts import Effect, File, Program, escape_marks
from holdfast.core.contract.probes import PROBES_FILE, Probe, call_of
from holdfast.core.contract.templates import MANAGED_HEADER

LIBRARY = "/usr/local/lib/holdfast"
CURRENT_VERSION = f"{LIBRARY}/current"
NODE = "/usr/local/sbin/holdfast-node"
DIGESTS_FOLDER = f"{LIBRARY}/digests"

_SOURCE_ROOT = Path(__file__).parents[3]
# The program consists of these modules and of their imports.
_SERVER_MODULES = (
    "holdfast/host/*.py",
    "holdfast/core/service/recent_*.py",
    *(
        f"{package.replace('.', '/')}/{files}"
        for package in COMPONENTS.values()
        for files in ("service/*.py", "readings.py", "inspection.py")
    ),
)
_IMPORT = re.compile(r"\nfrom (holdfast[\w.]*|\.\w*) import (\([^)]*\)|.*)")
_LONG_STRING = r'"""(?:[^"\\]++|\\[\s\S]|"(?!""))*+"""'
_SHORT_STRING = r""""(?:[^"\\\n]++|\\.)*+"|'(?:[^'\\\n]++|\\.)*+'"""
# `strip_comments` deletes whatever this pattern matches, except for the text in its groups. Strings are matched in a
# group, so that they are kept and nothing in them counts as a comment.
# This is much faster than `tokenize`, but it relies on the layout that ruff enforces.
_NOT_CODE = re.compile(
    rf"(:)(?:  \#.*)?\n *r?{_LONG_STRING}"  # a docstring
    rf"|({_LONG_STRING}|{_SHORT_STRING})"
    r"|\n *+(?:\#.*)?(?=\n)"  # a blank line, or a line with only a comment
    r"|  \#.*"
)
# A launcher configures Python by options instead of by PYTHONPATH and PYTHONSAFEPATH. An engine that the program
# starts would inherit those environment variables, and they would break the engine's own Python scripts.
_LAUNCHER_HEAD = f"""#!/usr/bin/python3 -BISXutf8
{MANAGED_HEADER}import os, sys
# The link is resolved only once, so that a process never mixes two versions.
sys.path.insert(0, os.path.realpath("{CURRENT_VERSION}"))
from holdfast.host.node import main
"""


@cache
def program_part() -> Program:
    """Return the part that installs the program. On each host, one component includes it among its parts."""
    digest = sha256()
    for path, source in program_sources().items():
        digest.update(f"{path}\0{source}\0".encode())
    return Program(CURRENT_VERSION, digest.hexdigest()[:12])


@cache
def program_sources() -> Mapping[str, str]:
    """Return the text of each file of the program, by its relative path.

    Every ``__init__.py`` is replaced by one without code. The real ``__init__.py`` of a component imports modules
    that run only on the operator's computer.
    """
    paths = (path for pattern in _SERVER_MODULES for path in _SOURCE_ROOT.glob(pattern) if path.stem != "__init__")
    names = _in_dependency_order(map(_module_name, paths))
    sources = {_relative_path(name): module_source(name) for name in names}
    for folder in map(Path, {path.rpartition("/")[0] for path in sources}):
        sources |= {f"{package}/__init__.py": MANAGED_HEADER for package in (folder, *folder.parents[:-1])}
    return dict(sorted(sources.items()))


def launcher_file(path: str, subcommand: str = "", *arguments: str) -> File:
    """Return an executable that runs ``holdfast-node`` with a subcommand, ``arguments``, and the caller's arguments.

    A launcher's path must not change, because engines and other hosts call the launcher by that path.
    """
    leading_argv = json.dumps([*subcommand.split(), *arguments])
    content = f"{_LAUNCHER_HEAD}main({leading_argv} + sys.argv[1:])\n"
    return File(path, content, mode=0o755)


def is_launcher(file: File) -> bool:
    """Return whether a file was made by `launcher_file`."""
    return file.content.startswith(_LAUNCHER_HEAD)


def code_digest_file(unit: str, subcommand: str, effect: Effect = Effect.RESTART, settings: str = "") -> File:
    """Return a file that restarts a daemon's unit after any change to the code of ``subcommand`` or its imports.

    ``settings`` is additional text for the digest, so changing it also restarts the daemon.
    """
    component, _, module_name = subcommand.partition(" ")
    digest = code_digest(f"{COMPONENTS[component]}.service.{module_name or '__main__'}", settings)
    return File(f"{DIGESTS_FOLDER}/{unit}", f"{digest}\n", unit=unit, effect=effect)


def code_digest(name: str, settings: str = "") -> str:
    """Return a digest of ``settings``, of a module and of its imports. Comments and docstrings do not count."""
    stripped_sources = (strip_comments(module_source(imported_name)) for imported_name in sorted(with_imports(name)))
    return sha256("\0".join((*stripped_sources, settings)).encode()).hexdigest()[:12]


@cache
def strip_comments(source: str) -> str:
    """Return Python source without its comments, docstrings and blank lines."""
    # `_NOT_CODE` recognises a docstring by the colon before it, so a colon is put before the module's docstring.
    return "".join(filter(None, _NOT_CODE.split(f":\n{source}"))).removeprefix(":")


@cache
def module_source(name: str) -> str:
    """Return the source of one of Holdfast's modules. Raises OSError if there is none."""
    return (_SOURCE_ROOT / _relative_path(name)).read_bytes().decode()


def _module_name(path: Path) -> str:
    folders = path.parts[len(_SOURCE_ROOT.parts) : -1]
    return ".".join((*folders, path.stem))


def _relative_path(name: str) -> str:
    return f"{name.replace('.', '/')}.py"


@cache
def with_imports(name: str) -> tuple[str, ...]:
    """Return the names of a module and of all Holdfast modules that it imports, in dependency order."""
    imported_names: list[str] = []
    for origin, targets in _IMPORT.findall(module_source(name)):
        full_origin = f"{name.rpartition('.')[0]}{origin}".rstrip(".") if origin.startswith(".") else origin
        if _is_package(full_origin):
            imported_names += [f"{full_origin}.{target}" for target in re.findall(r"(\w+)(?: as \w+)?", targets)]
        else:
            imported_names.append(full_origin)
    return (*_in_dependency_order(imported_names), name)


@cache
def _is_package(name: str) -> bool:
    return (_SOURCE_ROOT / _relative_path(f"{name}.__init__")).exists()


def _in_dependency_order(names: Iterable[str]) -> tuple[str, ...]:
    return tuple(dict.fromkeys(dependency for name in names for dependency in with_imports(name)))


def probes_file(neighbours: Iterable[Neighbour]) -> File:
    """Return the file that lists the probes of a host's members for `host/health.py`."""
    probes = [_serialize_probe(neighbour, probe) for neighbour in neighbours for probe in neighbour.probes]
    lines = ",\n".join(json.dumps(probe, ensure_ascii=False) for probe in probes)
    return File(PROBES_FILE, escape_marks(f"[\n{lines}\n]\n"), mode=0o600)


def scopes_file(neighbours: Iterable[Neighbour]) -> File:
    """Return the file with which a host examines itself; see `core/status/causes.py`."""
    lines = ",\n".join(json.dumps(asdict(neighbour.make_scope()), ensure_ascii=False) for neighbour in neighbours)
    return File(SCOPES_FILE, escape_marks(f"[\n{lines}\n]\n"), mode=0o600)


def _serialize_probe(neighbour: Neighbour, probe: Probe) -> dict[str, Any]:
    """Return a probe as JSON data. Its reader is stored as a `Call`, like its collector."""
    read, options = (probe.read.func, probe.read.keywords) if isinstance(probe.read, partial) else (probe.read, {})
    return {
        "key": f"{neighbour.member.component}/{probe.name}",
        "member": neighbour.member.component,
        "vital": neighbour.vital,
        "probe": probe.name,
        "collect": asdict(probe.collect),
        "timeout_s": probe.timeout_s,
        "units": probe.units,
        "read": asdict(call_of(read, **options)),
    }
