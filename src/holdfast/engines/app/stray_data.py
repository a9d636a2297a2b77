"""*Stray* data lies where only one host or container has it, although the cluster file does not name that place.

Variables that lead there are refused. They do not show everything, so each host also searches for such data; see
`service/stray_data.py`.
"""

import posixpath
import re
from collections.abc import Iterable, Iterator
from dataclasses import replace
from pathlib import PurePosixPath

from holdfast.config.spec import Layer, Problem, Spec
from holdfast.core.contract.parts import Effect, File, Part, running_unit
from holdfast.core.contract.programs import launcher_file
from holdfast.core.contract.templates import render
from holdfast.engines.app.spec import AppOptions, app_data_dir, app_name, program_path
from holdfast.engines.app.stray_rules import SearchSettings, is_disposable, is_session
from holdfast.engines.app.volumes import sharing_remedy
from holdfast.engines.app.writable import scratch_folders
from holdfast.host import records

# An absolute path: alone, in a list, or in a URL without a host, such as sqlite:////var/lib/app/db.
_PATH = re.compile(r"(?:^|[\s=,;]|:(?!//[^/]))/+([\w.@+/-]*)")
# The name of a variable that says where a program writes. Other paths in a container may well be read-only.
_DATA_VARIABLE = re.compile(
    r"(?i)(\w*_)?(ATTACHMENTS?|DATA|DATABASE|DB|MEDIA|SQLITE|STORAGE|UPLOADS?)_?(DIR|DIRECTORY|FOLDER|PATH|ROOT)"
)
# After exactly three slashes, many libraries read a path as relative.
_SQLITE_URL = re.compile(r"sqlite[\w+]*:(?!///[^/])")
# Each unit has these folders for itself, until it stops.
_PRIVATE_FOLDERS = ("/tmp", "/var/tmp")  # noqa: S108


def is_inside(path: str, folders: Iterable[str]) -> bool:
    """Return whether a path is one of ``folders``, or lies below one."""
    return any(map(PurePosixPath(path).is_relative_to, folders))


def _absolute(layer: Layer, folders: Iterable[str]) -> tuple[str, ...]:
    return tuple(posixpath.normpath(posixpath.join(app_data_dir(layer), folder)) for folder in folders)


def kept_paths(layer: Layer) -> tuple[str, ...]:
    """Return the folders and volumes that are backed up, as the application sees them."""
    return _absolute(layer, AppOptions.of(layer).kept_folders)


def named_paths(layer: Layer) -> tuple[str, ...]:
    """Return all paths of which the cluster file says whether they are shared, local or may be lost."""
    options = AppOptions.of(layer)
    names = (*options.files, *options.scratch, *options.mount_points, *scratch_folders(layer))
    return _absolute(layer, names)


def allows_local_sessions(layer: Layer) -> bool:
    """Return whether visitors stay on one host, or the file accepts that they lose their sessions."""
    options = AppOptions.of(layer)
    return len(layer.hosts) < 2 or options.single or options.sticky or options.local_sessions


def find_data_paths(layer: Layer) -> dict[str, str]:
    """Return the path in each variable that may lead to data, as opposed to a cache, a log or the like."""
    options, home, paths = AppOptions.of(layer), app_data_dir(layer), {}
    for variable, text in options.environment.items():
        if not (match := _PATH.search(text)):
            continue
        path = posixpath.normpath(f"/{match[1]}")
        is_for_data = bool(_DATA_VARIABLE.fullmatch(variable)) or bool(_SQLITE_URL.match(text))
        if is_inside(path, (home, *options.kept_volumes)):
            is_data = is_for_data or (path != home and not is_disposable(path.removeprefix(home)))
        else:
            is_data = is_for_data and (bool(options.image) or is_inside(path, _PRIVATE_FOLDERS))
        is_session_path = is_session(f"{variable}/{path.removeprefix(home)}")
        if is_data and not is_disposable(variable) and not (is_session_path and allows_local_sessions(layer)):
            paths[variable] = path
    return paths


def check_data_paths(spec: Spec, layer: Layer) -> Iterator[Problem]:
    """Refuse a variable that leads to data which other hosts would lack, or which a restart would erase."""
    options, home = AppOptions.of(layer), app_data_dir(layer)
    for variable, path in find_data_paths(layer).items():
        # Below a folder that has named ones inside, only the search can tell what else is written.
        if is_inside(path, named_paths(layer)) or any(is_inside(kept, [path]) for kept in kept_paths(layer)):
            continue
        if not is_inside(path, [home]):
            message, name = f"{variable} leads to {path}, which every restart erases", path
            remedy = "name its folder under `volumes`" if options.image else f"use a folder of `files`, in {home}"
        elif len(layer.hosts) > 1:
            message = f"{variable} leads to {path}, which the other hosts and the backups would lack"
            name = posixpath.relpath(path, home)
            remedy = _describe_naming(spec, options)
        else:
            continue
        hint = f"{remedy}; or if its files may be lost, write `scratch: [{', '.join((*options.scratch, name))}]`"
        yield Problem(("layers", layer.name, "environment", variable), message, hint)


def _describe_naming(spec: Spec, options: AppOptions) -> str:
    sharing = "use a `shared` volume" if options.image else "name its folder under `files`"
    layer_step = "" if spec.of_kind("files") else f", and {sharing_remedy(spec)}"
    return f"to share it, {sharing}{layer_step}; if each host is to have its own, name it under `files` and `local`"


def stray_report(layer: Layer) -> str:
    """Return the file in which a host's search lists an application's stray data."""
    return f"/run/holdfast-{app_name(layer)}.stray"


def stray_parts(layer: Layer) -> Iterator[Part]:
    """Yield the timer that searches for stray data. Nothing waits for it, so no upload can stop an apply."""
    # Only a staging copy has an owner, and all its data may be lost.
    if layer.owner:
        return
    name, program = app_name(layer), program_path(layer, "stray-data")
    settings = SearchSettings(
        report=stray_report(layer),
        home=app_data_dir(layer),
        named_paths=named_paths(layer),
        has_containers=bool(AppOptions.of(layer).image),
        allows_sessions=allows_local_sessions(layer),
    )
    timer = f"{name}-stray-data.timer"
    # The restart brings a new search, so the warning ends soon after its folder was named.
    yield replace(
        launcher_file(program, "app stray_data", records.to_json(settings)), unit=timer, effect=Effect.RESTART
    )
    service = render(__package__, "stray-data.service.j2", name=name, program=program)
    yield File(f"/etc/systemd/system/{name}-stray-data.service", service)
    yield from running_unit(timer, render(__package__, "stray-data.timer.j2", name=name))
