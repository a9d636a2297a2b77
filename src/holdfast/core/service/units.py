"""Inspect the services on a server: who owns them, and whether they run the installed version."""

import json
import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path

from holdfast.core.service.processes import ask, run_checked
from holdfast.core.service.protocol import Data
from holdfast.core.service.systemd import read_unit_properties
from holdfast.host.ledger import Ledger

PROC, DPKG_INFO = Path("/proc"), Path("/var/lib/dpkg/info")
# Matches the unit files that can start by themselves. Templates (names with @) cannot, and are left out.
_UNIT_FILE = re.compile(r"/systemd/system/([^/@]+\.(?:service|socket|timer|path))$")
_INIT_SCRIPT = re.compile(r"^/etc/init\.d/([^/]+)$")
START_PROPERTIES = "Id,ActiveState,ExecMainStartTimestamp"
_SYSTEMD_PID = "1"
_AUTOSTART_STATES = ("enabled", "enabled-runtime", "generated")


def check_units(packages: Mapping[str, Iterable[str]]) -> Data:
    """Return which units are outdated, and which are not running.

    The keys of ``packages`` are the units to check; the values are the packages whose files each unit reads at
    startup. A unit is outdated if it still runs code that an update has replaced.
    """
    names = sorted(packages)
    # Use is-active: `systemctl show` fetches all properties even if few are requested, and takes five times as long.
    states = ask(["systemctl", "is-active", "--", *names]).stdout.split()
    stopped_units = [name for name, state in zip(names, states, strict=False) if state in ("inactive", "failed")]
    properties = read_unit_properties([name for name in names if packages[name]], START_PROPERTIES)
    return {"outdated": find_outdated_units(packages, properties), "stopped_units": stopped_units}


def find_autostart_units(ledger: Ledger) -> dict[str, list[str]]:
    """Return, for each package whose services Holdfast masks, the units that would still start automatically."""
    units_by_package = {package: list_package_units(package) for package in ledger["masked"]}
    names = sorted(
        {name for package_units in units_by_package.values() for name in package_units} - set(ledger["units"])
    )
    properties_by_unit = read_unit_properties(names, "Id,UnitFileState,FragmentPath")
    autostart_units = {
        name
        for name, properties in properties_by_unit.items()
        # Skip unit files in /etc, which belong to the administrator. Skip aliases too: they cannot be masked, and
        # masking the real unit covers them.
        if properties.get("UnitFileState") in _AUTOSTART_STATES
        and not properties.get("FragmentPath", "").startswith("/etc/")
        and properties.get("Id", name) == name
    }
    by_package = {package: sorted(autostart_units & units) for package, units in units_by_package.items()}
    return {package: units for package, units in by_package.items() if units}


def list_package_units(package: str) -> set[str]:
    """Return the names of the units that a package installs, including legacy init scripts."""
    lines = [line for path in dpkg_file_lists(package) for line in path.read_text().splitlines()]
    scripts = {f"{match[1]}.service" for line in lines if (match := _INIT_SCRIPT.search(line))}
    return scripts | {match[1] for line in lines if (match := _UNIT_FILE.search(line))}


def dpkg_file_lists(package: str) -> list[Path]:
    """Return the paths of dpkg's file lists for a package; every update rewrites them."""
    plain = DPKG_INFO / f"{package}.list"
    # Only multi-arch packages have the architecture in the file name.
    return [plain] if plain.exists() else list(DPKG_INFO.glob(f"{package}:*.list"))


def find_outdated_units(
    packages: Mapping[str, Iterable[str]], properties_by_unit: Mapping[str, Data]
) -> dict[str, str]:
    """Map each unit that still runs old code to the package or file that has been updated.

    ``packages`` maps each unit to the packages whose files it reads only at startup, as a Python program does.
    ``properties_by_unit`` has the systemd properties of those units.
    """
    outdated_units: dict[str, str] = {}
    for unit, started_s in parse_start_times(properties_by_unit).items():
        updated = (
            name for name in packages[unit] if any(path.stat().st_mtime > started_s for path in dpkg_file_lists(name))
        )
        if name := next(updated, ""):
            outdated_units[unit] = name
    seen: set[tuple[str, str]] = set()
    for pid in list_pids():
        with suppress(OSError):
            # Processes of a unit that run the same program are forks of the first, so one check is enough.
            unit, program = unit_of(pid), str((PROC / pid / "exe").readlink())
            if unit in packages and unit not in outdated_units and (unit, program) not in seen:
                seen.add((unit, program))
                if file := find_replaced_file(pid):
                    outdated_units[unit] = file
    return outdated_units


def parse_start_times(properties_by_unit: Mapping[str, Data]) -> dict[str, float]:
    """Return the start time (Unix time) of the main process of each active unit."""
    start_times = {}
    for name, properties in properties_by_unit.items():
        timestamp = properties.get("ExecMainStartTimestamp", "").removeprefix("@")
        if timestamp and properties["ActiveState"] == "active":
            start_times[name] = float(timestamp)
    return start_times


def list_pids() -> list[str]:
    """Return all PIDs in ascending order, which is usually the order in which the processes started."""
    return sorted((path.name for path in PROC.iterdir() if path.name.isdigit()), key=int)


def unit_of(pid: str) -> str:
    """Return the unit that a process belongs to, or "". Raises OSError if the process has exited."""
    match = re.search(r"/([^/\n]+\.(?:service|scope))", (PROC / pid / "cgroup").read_text())
    return match[1] if match else ""


def find_replaced_file(pid: str) -> str:
    """Return the name of a program or library that a process has mapped but that was deleted from disk, or ""."""
    lines = (PROC / pid / "maps").read_text(errors="replace").splitlines()
    for fields in (line.split(maxsplit=5) for line in lines if line.endswith(" (deleted)")):
        # The fields are address, permissions, offset, device, inode and path.
        if len(fields) == 6 and "x" in fields[1] and fields[5].startswith("/usr/"):
            return Path(fields[5].removesuffix(" (deleted)")).name
    return ""


def find_foreign_services(units: Mapping[str, str], ports: Mapping[str, str], ledger: Ledger) -> list[Data]:
    """Return the running services that Holdfast does not manage and that conflict with the design.

    ``units`` and ``ports`` map each unit name and port that the cluster needs to the member that needs it.
    """
    # The ledger records what Holdfast has installed. A unit that is started by another unit appears only under
    # "files", not under "units".
    managed_units = {*ledger["units"], *(Path(path).name for path in ledger["files"])}
    # Some units merely group other units, which systemd lists under ConsistsOf. Those units are checked too.
    groups = read_unit_properties([name for name in units if name not in managed_units], "Id,ConsistsOf")
    units_by_group = {name: (name, *properties.get("ConsistsOf", "").split()) for name, properties in groups.items()}
    member_by_unit = {unit: units[name] for name, group_units in units_by_group.items() for unit in group_units}
    conflicts: dict[str, Data] = {
        name: {"member": member_by_unit[name], "pid": properties["MainPID"], "ports": []}
        for name, properties in read_unit_properties(sorted(member_by_unit), "Id,MainPID").items()
        if properties.get("MainPID", "0") != "0"
    }
    used_ports = [(port, pid) for port, pid in list_tcp_listeners() if port in ports]
    sockets = list_socket_units() if any(pid == _SYSTEMD_PID for _, pid in used_ports) else {}
    for port, pid in used_ports:
        try:
            unit = unit_of(pid) or f"process {pid}"
        except OSError:
            # The process has exited in the meantime, so the port is free.
            continue
        # systemd itself listens for socket-activated services.
        unit = sockets.get(port, unit) if pid == _SYSTEMD_PID else unit
        if unit not in managed_units:
            conflicts.setdefault(unit, {"member": ports[port], "pid": pid, "ports": []})["ports"].append(port)
    return [describe_service(name, conflict) for name, conflict in sorted(conflicts.items())]


def list_tcp_listeners() -> list[tuple[str, str]]:
    """Return the listening TCP ports as (port, PID) pairs."""
    lines = ask(["ss", "-Hltnp"]).stdout.splitlines()
    matches = (re.search(r":(\d+)\s+\S+\s+users:.*?pid=(\d+)", line) for line in lines)
    return sorted({(match[1], match[2]) for match in matches if match})


def list_socket_units() -> dict[str, str]:
    """Return systemd's socket units by port.

    Raises HostError if the query fails. Returning {} instead would make systemd look like a foreign service.
    """
    sockets = json.loads(run_checked(["systemctl", "list-sockets", "--output=json"]) or "[]")
    return {entry["listen"].rpartition(":")[2]: entry["unit"] for entry in sockets}


def describe_service(unit: str, conflict: Data) -> Data:
    """Return the details by which an operator can recognise a service: description, ports and data folder."""
    folder = description = ""
    # The process may have just exited.
    with suppress(OSError):
        folder = str((PROC / conflict["pid"] / "cwd").readlink()).removesuffix("/")
        description = (PROC / conflict["pid"] / "comm").read_text().strip()
    # For a process outside any unit, ``unit`` is "process PID" and has no suffix such as ".service".
    if "." in unit:
        description = read_unit_properties([unit], "Description").get(unit, {}).get("Description", "")
    return {
        "unit": unit,
        "member": conflict["member"],
        "ports": conflict["ports"],
        "folder": folder,
        "description": description,
    }
