"""holdfast-node COMPONENT [MODULE] [ARGUMENT…]: run one of Holdfast's jobs on this server.

A subcommand is a module in the component's `service/` that can be run as a script. Without MODULE it is `__main__`.
If it raises HostError, the message is printed and the exit code is 1.
"""

# Every start of a job imports this module, so it imports as little as possible.
import fcntl
import os
import runpy
import sys
from contextlib import suppress
from pathlib import Path

from holdfast.catalog import COMPONENTS
from holdfast.host.errors import HostError

ROOT = Path(__file__).parents[2]
# `main` adds this folder to the import path itself, because Python is started without the module `site`. That module
# is slow, and would also add packages that Debian did not install.
DEBIAN_PACKAGES = "/usr/lib/python3/dist-packages"
# The package that has the subcommands of each component.
SUBCOMMAND_PACKAGES = {"host": "holdfast.host"} | {name: f"{package}.service" for name, package in COMPONENTS.items()}
# The patch settings that version 1.1 wrote name this subcommand, until the apply of an update replaces them.
FORMER_NAMES = {"handover": "switchover"}


def main(argv: list[str]) -> None:
    """Run the subcommand named at the start of ``argv``. If it does not exist, exit with a list of subcommands."""
    component = argv[0] if argv else ""
    module_name = argv[1] if len(argv) > 1 else ""
    if module := find_module(component, FORMER_NAMES.get(module_name, module_name)):
        sys.argv[1:] = argv[2:]
    elif module := find_module(component, "__main__"):
        sys.argv[1:] = argv[1:]
    else:
        problem = f"\nThere is no subcommand {' '.join(argv[:2])!r}." if argv else ""
        sys.exit(f"{__doc__}\n{format_subcommands()}{problem}")
    mark_version_in_use()
    sys.path.append(DEBIAN_PACKAGES)
    # Daemons set PYTHONUNBUFFERED so that their output reaches the journal at once. Python ignores the variable in
    # isolated mode (-I), in which this program runs, so it is applied here.
    if os.environ.get("PYTHONUNBUFFERED"):
        sys.stdout.reconfigure(line_buffering=True)  # type: ignore[union-attr]
    try:
        runpy.run_module(module, run_name="__main__", alter_sys=True)
    except HostError as error:
        sys.exit(str(error))


def find_module(component: str, module_name: str) -> str:
    """Return the full name of a subcommand's module, or "" if there is no such subcommand."""
    if not (component in SUBCOMMAND_PACKAGES and module_name.isidentifier()):
        return ""
    folder = _service_folder(component)
    try:
        source = (ROOT / folder / f"{module_name}.py").read_bytes()
    except OSError:
        return ""
    is_script = b'\nif __name__ == "__main__":' in source
    return f"{folder.replace('/', '.')}.{module_name}" if is_script else ""


def format_subcommands() -> str:
    """Return one line for each component that has subcommands. Brackets mean that the module is optional."""
    lines = []
    for component in sorted(SUBCOMMAND_PACKAGES):
        paths = sorted((ROOT / _service_folder(component)).glob("*.py"))
        module_names = [path.stem for path in paths if find_module(component, path.stem)]
        choices = "|".join(name for name in module_names if name != "__main__")
        if choices and "__main__" in module_names:
            choices = f"[{choices}]"
        if module_names:
            lines.append(f"  {component} {choices}".rstrip())
    return "\n".join(lines)


def _service_folder(component: str) -> str:
    return SUBCOMMAND_PACKAGES[component].replace(".", "/")


def mark_version_in_use() -> None:
    """Keep `holdfast apply` from deleting this version's code, by holding a shared lock on `ROOT` until exit."""
    # Any user could hold an exclusive lock on the folder. That must neither delay nor prevent the start of a job, so
    # the lock is tried only once, and a failure is ignored.
    with suppress(OSError):
        fcntl.flock(os.open(ROOT, os.O_RDONLY), fcntl.LOCK_SH | fcntl.LOCK_NB)
