"""Connect an application to its shared folders, move a host's local files into them, and keep SQLite out."""

import re
from collections.abc import Collection, Iterator, Mapping
from itertools import chain

from holdfast.config.options.folders import shared_folder_paths
from holdfast.config.options.volumes import CONTENTS, is_volume
from holdfast.config.spec import Layer, Spec
from holdfast.core.contract.context import Context
from holdfast.core.contract.parts import File, Part, Step, Unit, systemd_unit
from holdfast.core.contract.programs import launcher_file
from holdfast.core.contract.templates import render
from holdfast.engines.app.spec import AppOptions, app_data_dir, app_name, program_path

# When the application starts, the *merge* (see `service/sharing.py`) copies the host's local files into the shared
# folders. This is how long such a start may go without progress.
MERGE_STALL_S = 3600
# The merge leaves a report for the operator in the file FOLDER.untold. A step of the apply prints and deletes it.
# A compromised application could keep the report from being deleted, and that must not make the apply fail. So the
# step also touches a marker file that root owns ($0). The step counts as done if no report is left, or if the marker
# is less than a minute old.
_PRINT_REPORT = 'timeout -s KILL 20 "$@"; touch "$0"'
_NO_REPORT_PENDING = (
    'for own; do [ ! -f "$own.untold" ] || find "$0" -mmin -1 2>/dev/null | grep -q . || exit 1; done'
)


def folder_wait_program(context: Context) -> str:
    """Return the program that waits for an application's shared folders, or "" if it has none."""
    return program_path(context.layer, "folders") if _shared_links(context) else ""


def shared_parts(context: Context) -> Iterator[Part]:
    """Yield the helper programs for shared folders, if there are any, and a step to print the merge's report."""
    layer, links = context.layer, _shared_links(context)
    if not links:
        return
    text = render(__package__, "folders.sh.j2", folders=links.items(), name=app_name(layer), sites=context.spec.sites)
    yield launcher_file(program_path(context.layer, "sharing"), "app sharing")
    # A file without a `unit` to restart is installed early. This one must exist when `before_release` runs.
    yield File(folder_wait_program(context), text, mode=0o755)
    marker_file = f"/run/holdfast-{app_name(layer)}.told"
    report_command = ("sh", "-c", _PRINT_REPORT, marker_file, *_sharing_command(context, "tell", *links))
    done_check = ("sh", "-c", _NO_REPORT_PENDING, marker_file, *links)
    yield Step(f"tell which files of {layer.name} are shared now", report_command, done_check)


def sharing_check_command(context: Context) -> tuple[str, ...]:
    """Return the command that fails if a folder cannot be shared, or () if there are no shared folders.

    It runs before the application is stopped, so a refusal causes no outage.
    """
    return _sharing_command(context, "check", *_merge_arguments(context)) if _shared_links(context) else ()


def merge_command(context: Context) -> str:
    """Return the command that moves a host's local files into the shared folders while the application is down."""
    return " ".join((program_path(context.layer, "sharing"), "merge", *_merge_arguments(context)))


def _merge_arguments(context: Context) -> tuple[str, ...]:
    options = AppOptions.of(context.layer)
    flags = {"--keep-newer": options.keep_newer_files, "--allow-sqlite": options.allow_shared_sqlite}
    return (*(flag for flag, is_set in flags.items() if is_set), *chain(*_shared_links(context).items()))


def _shared_links(context: Context) -> dict[str, str]:
    """Map the path at which the application expects each shared folder to the folder's real path."""
    return {
        f"{app_data_dir(context.layer)}/{name}": shared_path
        for name, shared_path in shared_folder_paths(context.spec, context.layer).items()
        if not is_volume(name)
    }


def _sharing_command(context: Context, *arguments: str) -> tuple[str, ...]:
    """Return the command that runs `service/sharing.py` as the application's user."""
    user, program = app_name(context.layer), program_path(context.layer, "sharing")
    return ("setpriv", f"--reuid={user}", f"--regid={user}", "--clear-groups", program, *arguments)


def sqlite_report(spec: Spec, layer: Layer) -> str:
    """Return the file that lists the SQLite databases in an application's shared folders; "" if nothing looks."""
    is_watched = shared_folder_paths(spec, layer) and not AppOptions.of(layer).allow_shared_sqlite
    return f"/run/holdfast-{app_name(layer)}.sqlite" if is_watched else ""


def sqlite_parts(spec: Spec, layer: Layer) -> Iterator[Part]:
    """Yield the timer that searches the shared folders for SQLite, and a step that fails while it finds any."""
    if not (report := sqlite_report(spec, layer)):
        return
    name, program = app_name(layer), program_path(layer, "sqlite")
    paths = shared_folder_paths(spec, layer).items()
    arguments = chain(*((folder, f"{path}/{CONTENTS}" if is_volume(folder) else path) for folder, path in paths))
    yield launcher_file(program, "app sqlite", report, *arguments)
    service = render(__package__, "sqlite.service.j2", name=name, program=program)
    yield File(f"/etc/systemd/system/{name}-sqlite.service", service)
    yield systemd_unit(f"{name}-sqlite.timer", render(__package__, "sqlite.timer.j2", name=name))
    # The search takes seconds, so it is skipped if the timer's last search found nothing.
    search = ("sh", "-c", '[ -e "$0" ] && [ ! -s "$0" ] || exec "$1"', report, program)
    yield Unit(f"{name}-sqlite.timer", verify=search)
    yield Step(f"refuse SQLite in the shared folders of {layer.name}", (program,), ("test", "!", "-s", report))


def find_sqlite_variable(environment: Mapping[str, str], folders: Collection[str], shared: Collection[str]) -> str:
    """Return a variable that puts an SQLite database into one of the ``shared`` folders; "" if there is none.

    ``folders`` are all folders and volumes that the application keeps.
    """
    words = ((name, word) for name, text in environment.items() for word in re.findall(r"[\w./-]+", text))
    paths = {name: f"/{word}" for name, word in words if re.search(r"/[\w.-]+\.(db|sqlite3?)\b", word)}
    for name, path in paths.items():
        enclosing = (folder for folder in folders if f"/{folder.lstrip('/')}/" in path)
        if max(enclosing, key=len, default="") in shared:
            return name
    # Without a path, an image's database may be on any volume. So all of them must be shared.
    if paths or not folders or not all(is_volume(folder) and folder in shared for folder in folders):
        return ""
    return next((name for name, text in environment.items() if "sqlite" in text.lower()), "")
