"""Holdfast's programs for servers: Python packages that are copied there verbatim, and their launchers.

Several members of a host may include the same package; it is installed once.
"""

import json
import re
from collections.abc import Iterable
from dataclasses import asdict, replace
from functools import cache, partial
from hashlib import sha256
from typing import Any

from holdfast.model.component import Neighbour
from holdfast.model.parts import Directory, Effect, File, Part, escape_marks
from holdfast.model.probes import PROBES_FILE, Call, Probe
from holdfast.model.templates import module_source, program_source, submodules

LIBRARY = "/usr/local/lib/holdfast"
_IMPORT = re.compile(r"^from (holdfast[\w.]*) import (\([^)]*\)|.*)", re.MULTILINE)
# Python is configured by options instead of environment variables. An engine that the program starts would inherit
# PYTHONSAFEPATH, which would break the engine's own Python scripts.
_LAUNCHER = """#!/bin/sh
# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
# shellcheck disable=SC2145  # The first argument completes the name of the module.
PYTHONPATH={library} exec /usr/bin/python3 -P -B -s -m {start}"$@"
"""


def program_parts(
    component: str, name: str, modules: Iterable[str] = (), unit: str = "", effect: Effect = Effect.NONE
) -> tuple[Part, ...]:
    """Return the modules of a component's ``service/`` as a package that Python finds below `LIBRARY`.

    ``modules`` selects the modules; by default all are included. ``unit`` and ``effect`` are as in a `File`.
    """
    folder = f"{LIBRARY}/{name}"
    modules = modules or (
        "__init__",
        *(submodule.rpartition(".")[2] for submodule in submodules(f"{component}.service")),
    )
    files = (
        File(f"{folder}/{stem}.py", program_source(component, stem), unit=unit, effect=effect) for stem in modules
    )
    return (Directory(folder), *files)


def launcher_file(name: str, start: str) -> File:
    """Return the command ``name`` that starts a package.

    ``start`` is the package's name followed by a space. If a dot follows instead, the command's first argument names
    the module of the package to run.
    """
    return File(f"{LIBRARY}/{name}", _LAUNCHER.format(library=LIBRARY, start=start), mode=0o755)


def host_library() -> tuple[Part, ...]:
    """Return `host/`, and the few modules of `model/` that it imports, for the programs of all members of a host.

    A timer may start a program at any moment. The files are therefore written before all others, and each module is
    written after the modules that it imports.
    """
    folders = (LIBRARY, f"{LIBRARY}/holdfast", f"{LIBRARY}/holdfast/host", f"{LIBRARY}/holdfast/model")
    return (*map(Directory, folders), *(replace(_module_file(name), early=True) for name in _library_modules()))


def _library_modules() -> tuple[str, ...]:
    return _in_dependency_order(submodules("holdfast.host"))


def shared_modules(*names: str) -> tuple[File, ...]:
    """Return the files of the named modules and of their imports, except those in `host_library`."""
    return tuple(map(_module_file, sorted({*_in_dependency_order(names)} - {*_library_modules()})))


def _module_file(name: str) -> File:
    return File(f"{LIBRARY}/{name.replace('.', '/')}.py", module_source(name))


@cache
def with_imports(name: str) -> tuple[str, ...]:
    """Return the names of a module and of all Holdfast modules that it imports, in dependency order."""
    return (*_imported_modules(module_source(name)), name)


@cache
def _imported_modules(text: str) -> tuple[str, ...]:
    needed: list[str] = []
    for source, names in _IMPORT.findall(text):
        is_package = bool(submodules(source))
        needed += [f"{source}.{name}" for name in re.findall(r"(\w+)(?: as \w+)?", names)] if is_package else [source]
    return _in_dependency_order(needed)


def _in_dependency_order(names: Iterable[str]) -> tuple[str, ...]:
    return tuple(dict.fromkeys(dependency for name in names for dependency in with_imports(name)))


def probing_parts(neighbours: Iterable[Neighbour]) -> tuple[Part, ...]:
    """Return the file `PROBES_FILE` for `host/health.py`, and the modules of the probes' collectors and readers."""
    probes = [_serialize_probe(neighbour, probe) for neighbour in neighbours for probe in neighbour.probes]
    functions = (probe[step]["function"] for probe in probes for step in ("collect", "read"))
    modules = shared_modules(*(function.partition(":")[0] for function in functions))
    lines = ",\n".join(json.dumps(probe, ensure_ascii=False) for probe in probes)
    return (*modules, File(PROBES_FILE, escape_marks(f"[\n{lines}\n]\n"), mode=0o600))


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
        "read": asdict(Call(f"{read.__module__}:{read.__name__}", options)),
    }


def program_digest(parts: Iterable[Part]) -> str:
    """Return a digest of the files among ``parts`` and of the Holdfast modules that they import.

    A changed file can restart only one unit. If several services share a program, each includes this digest in its
    own settings file, so that a change of the program restarts them all.
    """
    texts = [part.content for part in parts if isinstance(part, File)]
    texts += map(module_source, sorted({name for text in texts for name in _imported_modules(text)}))
    return sha256("".join(texts).encode()).hexdigest()[:12]
