"""Folders that a package writes to. The application sees a folder of its own there; the package's stays as it is."""

import re
from collections.abc import Iterator
from itertools import permutations

from holdfast.components.app.spec import AppOptions, state
from holdfast.model.folders import shared
from holdfast.model.spec import Layer, Problem, Spec

# Root's own commands in the application's units see these folders too: no program or setting of the system is there.
ROOTS = ("/usr/share", "/var/cache", "/var/lib", "/var/log", "/var/spool")
_SYSTEM = re.compile(r"(apt|dbus|debconf|dpkg|holdfast.*|journal|pam|private|python3?|systemd)")


def writable(spec: Spec, layer: Layer) -> tuple[tuple[str, str], ...]:
    """Return the application's own folders, and where its package finds each. One under ``files`` is that one."""
    everywhere = shared(spec, layer)
    kept = {path: _kept(layer, path) for path in AppOptions.of(layer).writable}
    own = ((everywhere.get(name, f"{state(layer)}/{name}"), path) for path, name in kept.items() if name)
    return (*own, *scratch(layer).items())


def scratch(layer: Layer) -> dict[str, str]:
    """Return those of them that are neither shared nor backed up."""
    paths = (each for each in AppOptions.of(layer).writable if not _kept(layer, each))
    return {f"{state(layer)}/writable/{each[1:].replace('/', '+')}": each for each in paths}


def in_code(layer: Layer) -> tuple[str, ...]:
    """Return the folders under ``files`` that a PHP site finds in its release, or in its package's document root.

    A folder that ``writable`` places elsewhere is not among them: visitors could download its files.
    """
    options = AppOptions.of(layer)
    placed = {_kept(layer, path) for path in options.writable}
    return tuple(folder for folder in options.files if options.php and folder != "." and folder not in placed)


def _kept(layer: Layer, path: str) -> str:
    return max((each for each in AppOptions.of(layer).files if path.endswith(f"/{each}")), key=len, default="")


def problems(spec: Spec, layer: Layer) -> Iterator[Problem]:
    """Yield the paths that are not the package's own."""
    options, where = AppOptions.of(layer), ("layers", layer.name, "writable")
    if options.writable and not options.package:
        yield Problem(where, "this is for a package", f"others write to {state(layer)}, and to folders under files")
        return
    engines = tuple(each.engine for each in spec.layers.values() if each.kind != layer.kind)
    family = options.package.partition("-")[0]
    # Services own folders in /var/lib, so a document root there must be the package's, too.
    root = [options.php] if options.package and options.php.startswith("/var/lib/") else []
    for path, key in (dict.fromkeys(root, "php") | dict.fromkeys(options.writable, "writable")).items():
        name = next((path[len(each) + 1 :].partition("/")[0] for each in ROOTS if path.startswith(f"{each}/")), "")
        if not name.startswith(family) or name.startswith(engines) or _SYSTEM.fullmatch(name):
            hint = f"it must be in {', '.join(ROOTS[:-1])} or {ROOTS[-1]}, in a folder named after the package"
            yield Problem((*where[:2], key), f"{path} is no folder of package {options.package} alone", hint)
    public = [path for path in options.writable if options.php and path.startswith(f"{options.php}/")]
    published = {_kept(layer, path): path for path in public if _kept(layer, path)}
    for path in options.writable:
        if path not in public and (twin := published.get(_kept(layer, path))):
            message = f"{path} and {twin} would be the same folder, and visitors can read the second one"
            yield Problem(where, message, "give one of them its own entry under files, with more of its path")
    # The application could turn the way to the inner one into a link, and root would mount it wherever that leads.
    in_site = [f"{options.php}/{each}" for each in in_code(layer)]
    for outer, inner in permutations((*options.writable, *in_site), 2):
        if f"{inner}/".startswith(f"{outer}/") and {outer, inner} & {*options.writable}:
            yield Problem(where, f"{inner} is writable already, as part of {outer}", "name only one of them")
            return
