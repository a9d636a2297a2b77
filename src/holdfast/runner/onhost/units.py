"""What runs on a server: whose it is, and whether it runs what is installed."""

import json
import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path

from holdfast.host.ledger import Ledger
from holdfast.runner.onhost.processes import ask, must
from holdfast.runner.onhost.protocol import Data
from holdfast.runner.onhost.systemd import unit_facts

PROC, PACKAGES = Path("/proc"), Path("/var/lib/dpkg/info")
# A template is no unit, and neither are the static ones that others start.
_UNIT_FILE = re.compile(r"/systemd/system/([^/@]+\.(?:service|socket|timer|path))$")
_INIT_SCRIPT = re.compile(r"^/etc/init\.d/([^/]+)$")
STARTED = "Id,ActiveState,ExecMainStartTimestamp"
_BY_ITSELF = ("enabled", "enabled-runtime", "generated")


def state_of(packages: Mapping[str, Iterable[str]]) -> Data:
    """Return what `outdated` finds, and which of these units do not run."""
    names = sorted(packages)
    # `systemctl show` fetches every property of a unit, whichever are asked for: it takes five times as long.
    states = ask(["systemctl", "is-active", "--", *names]).stdout.split()
    idle = [name for name, state in zip(names, states, strict=False) if state in ("inactive", "failed")]
    facts = unit_facts([name for name in names if packages[name]], STARTED)
    return {"outdated": outdated(packages, facts), "idle": idle}


def loose_units(ledger: Ledger) -> dict[str, list[str]]:
    """Return units that would start by themselves and came with packages of the application, by package."""
    of = {package: units_in(package) for package in ledger["masked"]}
    names = sorted({name for found in of.values() for name in found} - set(ledger["units"]))
    facts = unit_facts(names, "Id,UnitFileState,FragmentPath")
    loose = {
        name
        for name, found in facts.items()
        # A unit file in /etc is the administrator's own. An alias cannot be masked, and goes with its unit.
        if found.get("UnitFileState") in _BY_ITSELF
        and not found.get("FragmentPath", "").startswith("/etc/")
        and found.get("Id", name) == name
    }
    return {package: sorted(loose & found) for package, found in of.items() if loose & found}


def units_in(package: str) -> set[str]:
    """Return the names of the units that a package brings, old init scripts among them."""
    lines = [line for path in file_lists(package) for line in path.read_text().splitlines()]
    scripts = {f"{found[1]}.service" for line in lines if (found := _INIT_SCRIPT.search(line))}
    return scripts | {found[1] for line in lines if (found := _UNIT_FILE.search(line))}


def file_lists(package: str) -> list[Path]:
    """Return dpkg's list of the files of a package; rewritten at each update."""
    plain = PACKAGES / f"{package}.list"
    # Only packages that may be installed for several architectures name theirs.
    return [plain] if plain.exists() else list(PACKAGES.glob(f"{package}:*.list"))


def outdated(packages: Mapping[str, Iterable[str]], facts: Mapping[str, Data]) -> dict[str, str]:
    """Return units that still run what an update has replaced since they started, each with what that is.

    ``packages``: names of units, each with the packages whose files it reads only at its start (programs in Python).
    ``facts``: what systemd says of them.
    """
    found: dict[str, str] = {}
    for unit, since in started(facts).items():
        fresh = (name for name in packages[unit] if any(path.stat().st_mtime > since for path in file_lists(name)))
        if name := next(fresh, ""):
            found[unit] = name
    seen: set[tuple[str, str]] = set()
    for pid in pids():
        with suppress(OSError):
            # Processes of a unit that run the same program were split off from the first.
            unit, program = unit_of(pid), str((PROC / pid / "exe").readlink())
            if unit in packages and unit not in found and (unit, program) not in seen:
                seen.add((unit, program))
                if file := replaced_file(pid):
                    found[unit] = file
    return found


def started(facts: Mapping[str, Data]) -> dict[str, float]:
    """Return when the main processes of running units were started (seconds since 1970)."""
    moments = {name: found.get("ExecMainStartTimestamp", "").removeprefix("@") for name, found in facts.items()}
    return {name: float(text) for name, text in moments.items() if text and facts[name]["ActiveState"] == "active"}


def pids() -> list[str]:
    """Return the numbers of all processes, in the order in which they were most likely started."""
    return sorted((path.name for path in PROC.iterdir() if path.name.isdigit()), key=int)


def unit_of(pid: str) -> str:
    """Return the unit that a process belongs to; "" for none. Raises OSError when it has ended."""
    found = re.search(r"/([^/\n]+\.(?:service|scope))", (PROC / pid / "cgroup").read_text())
    return found[1] if found else ""


def replaced_file(pid: str) -> str:
    """Return the name of a program or library that a process runs and that is no longer on the disk; "" for none."""
    lines = (PROC / pid / "maps").read_text(errors="replace").splitlines()
    for fields in (line.split(maxsplit=5) for line in lines if line.endswith(" (deleted)")):
        if len(fields) == 6 and "x" in fields[1] and fields[5].startswith("/usr/"):
            return Path(fields[5].removesuffix(" (deleted)")).name
    return ""


def foreign(units: Mapping[str, str], ports: Mapping[str, str], ledger: Ledger) -> list[Data]:
    """Return services that run here, are not ours, and are in the way of the design.

    ``units`` and ``ports``: the names of units and the ports that members want for themselves, each with its member.
    """
    # Some units of ours are started by others: their files tell.
    ours = {*ledger["units"], *(Path(path).name for path in ledger["files"])}
    groups = unit_facts([name for name in units if name not in ours], "Id,ConsistsOf")
    parts = {name: (name, *found.get("ConsistsOf", "").split()) for name, found in groups.items()}
    wanted = {part: units[name] for name, own in parts.items() for part in own}
    found: dict[str, Data] = {
        name: {"member": wanted[name], "pid": facts["MainPID"], "ports": []}
        for name, facts in unit_facts(sorted(wanted), "Id,MainPID").items()
        if facts.get("MainPID", "0") != "0"
    }
    taken = [(port, pid) for port, pid in listeners() if port in ports]
    sockets = socket_units() if any(pid == "1" for _, pid in taken) else {}
    for port, pid in taken:
        try:
            unit = unit_of(pid) or f"process {pid}"
        except OSError:
            # It has ended since: nobody has the port.
            continue
        # systemd itself listens for those that it starts when somebody comes.
        unit = sockets.get(port, unit) if pid == "1" else unit
        if unit not in ours:
            found.setdefault(unit, {"member": ports[port], "pid": pid, "ports": []})["ports"].append(port)
    return [described(name, each) for name, each in sorted(found.items())]


def listeners() -> list[tuple[str, str]]:
    """Return the TCP ports that somebody listens on, each with the number of a process."""
    lines = ask(["ss", "-Hltnp"]).stdout.splitlines()
    found = (re.search(r":(\d+)\s+\S+\s+users:.*?pid=(\d+)", line) for line in lines)
    return sorted({(match[1], match[2]) for match in found if match})


def socket_units() -> dict[str, str]:
    """Return the units by which systemd listens on TCP ports. Raises Failed: else it would look like a stranger."""
    found = json.loads(must(["systemctl", "list-sockets", "--output=json"]) or "[]")
    return {each["listen"].rpartition(":")[2]: each["unit"] for each in found}


def described(unit: str, found: Data) -> Data:
    """Return what a person needs to recognise a service: its description, its ports, and where its data lies."""
    folder = words = ""
    # It may have ended just now.
    with suppress(OSError):
        folder = str((PROC / found["pid"] / "cwd").readlink()).removesuffix("/")
        words = (PROC / found["pid"] / "comm").read_text().strip()
    if "." in unit:
        words = unit_facts([unit], "Description").get(unit, {}).get("Description", "")
    return {"unit": unit, "member": found["member"], "ports": found["ports"], "folder": folder, "words": words}
