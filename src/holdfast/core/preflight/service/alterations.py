"""Find changes that an administrator has made to Debian and that would affect the engines.

This module only reads. The preflight (the check of a new server before it is set up) evaluates the results.
"""

import pwd
import re
from collections.abc import Collection, Iterator
from pathlib import Path

from holdfast.core.preflight.service.identity import read_text_or_empty
from holdfast.core.preflight.types import Alterations, Inspection
from holdfast.core.service.processes import ask

# A database needs at least these values for systemd's limits. Debian's defaults are many times higher.
MIN_LIMITS = {"DefaultLimitNOFILE": 65536, "DefaultLimitNPROC": 1024, "DefaultTasksMax": 512}
# Files in these folders may be missing, because small images leave out manuals and translations on purpose.
_OPTIONAL_FOLDERS = re.compile(r"/usr/share/(doc|info|lintian|locale|man)\b")


def find_alterations(inspection: Inspection, installed: set[str]) -> Alterations:
    """Return the alterations that concern the units, packages and data of a cluster. Raises NoAnswerError."""
    # Debian keeps an engine's folders and settings in a separate package, such as postgresql-common.
    common_packages = {f"{name.partition('-')[0]}-common" for name in inspection.packages}
    packages = sorted({*inspection.packages, *common_packages} & installed)
    variable_assignments = ask(["systemctl", "show-environment"]).stdout + read_text_or_empty("/etc/environment")
    return Alterations(
        overrides=tuple(find_overrides(inspection.units, Path("/etc/systemd"))),
        environment=find_redirecting_variables(variable_assignments),
        limits=tuple(find_low_limits(ask(["systemctl", "show"]).stdout)),
        damaged_files=find_damaged_files(ask(["dpkg", "--verify", *packages]).stdout) if packages else (),
        shadowing_files=tuple(find_shadowing_files(Path("/usr"))),
        preloaded_libraries=tuple(re.findall(r"^/\S+", read_text_or_empty("/etc/ld.so.preload"), re.MULTILINE)),
        misowned_folders=tuple(filter(has_wrong_owner, inspection.data_folders)),
        static_arp_addresses=tuple(
            re.findall(r"^\S+", ask(["ip", "-4", "neighbour", "show", "nud", "permanent"]).stdout, re.M)
        ),
    )


def find_overrides(units: Collection[str], systemd_dir: Path) -> Iterator[str]:
    """Yield the administrator's unit files and drop-ins for the given units.

    Symbolic links are skipped, because they only enable or mask a unit.
    """
    # Drop-ins for "service" and "system.slice" affect all services.
    for unit in (*units, "service", "system.slice"):
        paths = (*systemd_dir.glob(f"system*/{unit}"), *systemd_dir.glob(f"system*/{unit}.d/*.conf"))
        yield from sorted(str(path) for path in paths if not path.is_symlink())


def find_redirecting_variables(variable_assignments: str) -> tuple[str, ...]:
    """Return the names of variables that redirect a program's connections or libraries.

    Their values are left out, because they may be secret.
    """
    names = re.findall(r"^(?:export )?((?i:https?|all)_(?i:proxy)|(?:LD_|PYTHON)\w+)=", variable_assignments, re.M)
    return tuple(sorted(set(names)))


def find_low_limits(properties: str) -> Iterator[str]:
    """Yield the default limits in the output of ``systemctl show`` that are too low for a database."""
    for name, value in re.findall(r"^(\w+)=(\d+)$", properties, re.MULTILINE):
        if int(value) < MIN_LIMITS.get(name, 0):
            yield f"{name}={value}"


def find_damaged_files(dpkg_output: str) -> tuple[str, ...]:
    """Return the paths that ``dpkg --verify`` finds missing or changed, except edited configuration files."""
    entries = re.findall(r"^(\S+) +(c )?(/\S+)", dpkg_output, re.MULTILINE)
    damaged_paths = (path for state, conffile, path in entries if state == "missing" or not conffile)
    return tuple(path for path in damaged_paths if not _OPTIONAL_FOLDERS.match(path))


def find_shadowing_files(usr: Path) -> Iterator[str]:
    """Yield the programs and Python modules in /usr/local that override Debian's. ``usr`` is the path of /usr."""
    for path in sorted(usr.glob("local/*bin/*")):
        debian_paths = (usr / folder / path.name for folder in ("bin", "sbin"))
        if any(debian_path.exists() and debian_path.resolve() != path.resolve() for debian_path in debian_paths):
            yield str(path)
    for path in sorted(usr.glob("local/lib/python3*/dist-packages/[!_]*")):
        if (usr / "lib/python3/dist-packages" / path.name).exists():
            yield str(path)


def has_wrong_owner(folder: str) -> bool:
    """Return whether a folder is a user's home directory but is owned by another user."""
    home = Path(folder)
    users = (user for user in pwd.getpwall() if Path(user.pw_dir) == home and home.is_dir())
    return any(home.stat().st_uid != user.pw_uid for user in users)
