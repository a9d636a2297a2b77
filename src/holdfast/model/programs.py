"""Programs of ours for servers: Python packages that go there as they are, and how they are started.

Members of one host may have the same package: each brings it, and there is one of it.
"""

import json
import re
from collections.abc import Iterable
from dataclasses import replace
from functools import cache, partial
from hashlib import sha256
from typing import Any

from holdfast.model.component import Neighbour
from holdfast.model.parts import Directory, Effect, File, Part, literal
from holdfast.model.probes import Probe
from holdfast.model.templates import module, program, submodules

LIBRARY = "/usr/local/lib/holdfast"
PROBES = "/etc/holdfast/probes.json"
_IMPORT = re.compile(r"^from (holdfast[\w.]*) import (\([^)]*\)|.*)", re.MULTILINE)
# Options, not variables: engines that a program starts would inherit PYTHONSAFEPATH, and some have Python scripts.
_LAUNCHER = """#!/bin/sh
# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
# shellcheck disable=SC2145  # The first argument completes the name of the module.
PYTHONPATH={library} exec /usr/bin/python3 -P -B -s -m {start}"$@"
"""


def package(
    component: str, name: str, modules: Iterable[str] = (), unit: str = "", effect: Effect = Effect.NONE
) -> tuple[Part, ...]:
    """Return the modules of a component's ``service/`` as a package that Python finds below `LIBRARY`.

    ``modules``: by default all. ``unit`` and ``effect``: as in a `File`.
    """
    folder = f"{LIBRARY}/{name}"
    modules = modules or ("__init__", *(each.rpartition(".")[2] for each in submodules(f"{component}.service")))
    files = (File(f"{folder}/{each}.py", program(component, each), unit=unit, effect=effect) for each in modules)
    return (Directory(folder), *files)


def launcher(name: str, start: str) -> File:
    """Return the command ``name`` that starts a package.

    ``start``: the package with a space behind it, or with a dot when the first argument says which of its modules.
    """
    return File(f"{LIBRARY}/{name}", _LAUNCHER.format(library=LIBRARY, start=start), mode=0o755)


def host_library() -> tuple[Part, ...]:
    """Return `host/`, and the few modules of `model/` that it imports, for the programs of all members of a host.

    It is early, and each module follows those that it imports: a timer may start a program at any moment.
    """
    folders = (LIBRARY, f"{LIBRARY}/holdfast", f"{LIBRARY}/holdfast/host", f"{LIBRARY}/holdfast/model")
    return (*map(Directory, folders), *(replace(_shipped(name), early=True) for name in _library()))


def _library() -> tuple[str, ...]:
    return _in_order(submodules("holdfast.host"))


def shared(*names: str) -> tuple[File, ...]:
    """Return modules of Holdfast that a program imports, with their own imports, unless `host_library` has them."""
    return tuple(map(_shipped, sorted({*_in_order(names)} - {*_library()})))


def _shipped(name: str) -> File:
    return File(f"{LIBRARY}/{name.replace('.', '/')}.py", module(name))


@cache
def with_imports(name: str) -> tuple[str, ...]:
    """Return a module and all modules of Holdfast that it imports, each after those that it needs."""
    return (*_imported(module(name)), name)


@cache
def _imported(text: str) -> tuple[str, ...]:
    needed: list[str] = []
    for source, names in _IMPORT.findall(text):
        is_package = bool(submodules(source))
        needed += [f"{source}.{each}" for each in re.findall(r"(\w+)(?: as \w+)?", names)] if is_package else [source]
    return _in_order(needed)


def _in_order(names: Iterable[str]) -> tuple[str, ...]:
    return tuple(dict.fromkeys(each for name in names for each in with_imports(name)))


def probing(neighbours: Iterable[Neighbour]) -> tuple[Part, ...]:
    """Return the file `PROBES` for `host/probing.py`, and the modules that understand the answers."""
    probes = [_as_data(each, probe) for each in neighbours for probe in each.probes]
    readers = shared(*(each["module"] for each in probes))
    lines = ",\n".join(json.dumps(each, ensure_ascii=False) for each in probes)
    return (*readers, File(PROBES, literal(f"[\n{lines}\n]\n"), mode=0o600))


def _as_data(neighbour: Neighbour, probe: Probe) -> dict[str, Any]:
    """Return a probe as data: its reader is a function of a module, with options."""
    read, options = (probe.read.func, probe.read.keywords) if isinstance(probe.read, partial) else (probe.read, {})
    return {
        "member": neighbour.member.component,
        "vital": neighbour.vital,
        "probe": probe.name,
        "argv": probe.argv,
        "timeout_s": probe.timeout_s,
        "units": probe.units,
        "module": read.__module__,
        "read": read.__name__,
        "options": options,
    }


def digest(parts: Iterable[Part]) -> str:
    """Return what changes with the text of any program among parts, or of a module of Holdfast that they import.

    A service has it in its settings when it shares its program: a file can restart one unit only.
    """
    texts = [part.content for part in parts if isinstance(part, File)]
    texts += map(module, sorted({name for text in texts for name in _imported(text)}))
    return sha256("".join(texts).encode()).hexdigest()[:12]
