"""The peak memory and tasks of each unit that has a memory limit, at the reference size of `benchmarks.sizes`.

One cluster has both databases, shared files, backups, logs and metrics. Its processes are sampled from outside, so
the limits need not be in force on this computer. A run takes about an hour and 80 GB of disk space.
"""

import argparse
import re
import shutil
import sys
from collections import defaultdict
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from functools import cache, partial
from pathlib import Path

from benchmarks import page
from benchmarks.answers import console
from benchmarks.plan import HOLDFAST, CommandError, healthy, machines_for, publish, run, say
from benchmarks.processes import sampling_processes
from benchmarks.sizes.cluster import DISK_GB, IDLE_APP
from benchmarks.sizes.dumps import Orders
from benchmarks.sizes.files import generate_files
from holdfast.engines.metrics.dashboard.service.answers import API_HANDLERS
from holdfast.engines.metrics.dashboard.service.web import MAX_CONNECTIONS

TITLE = "Resource limits"
INTRODUCTION = """\
`python -m benchmarks.limits`: the peaks of each unit with a memory limit, in a cluster with the larger data sizes
above, during load, a flood of log lines, imports, backups, staging and restores. Memory is without the page cache,
which the kernel can reclaim. Builds, and the three helpers that answer one request of another host, did not run."""
SPEC = f"""\
name: limits
hosts: {{a: 10.78.4.11, b: 10.78.4.12, c: 10.78.4.13}}
layers:
  edge: {{vip: 10.78.4.100}}
  app: {{domains: [shop.example.org], source: shop, command: python3 -m shop, packages: [PACKAGES],
    database: database, workers: {{single: {{command: sleep infinity, single: true}}}}}}
  orders: {{kind: app, domains: [orders.example.org], {IDLE_APP}, database: database}}
  album: {{kind: app, domains: [album.example.org], {IDLE_APP}, database: maria, files: [uploads]}}
  database: {{}}
  maria: {{kind: database, engine: galera, mutual_trust: true}}
  cache: {{}}
  uploads: {{kind: files}}
  backup: {{to: [{{hosts: [c]}}]}}
  logs: {{}}
  metrics: {{}}
"""
SAMPLE_S, STEP_TIMEOUT_S = 1.0, 3600.0
REFERENCE_DATA_GB = 80
# Just below journald's rate limit of 2,000 lines a second, for a minute.
LOG_FLOOD = "for second in $(seq 60); do head -c 270000 /dev/urandom | base64 -w 200; sleep 1; done | systemd-cat"
# Matches the cgroup of a unit in a lab machine, and the unit's name.
UNIT_CGROUP = re.compile(r"^0::(.*/payload/.*/([^/]+)\.service)$", re.MULTILINE)
UNIT_DIRS = ("etc/systemd/system", "run/systemd/transient")


@dataclass(slots=True)
class UnitPeak:
    """The most that a unit has used on any host, and its limits as its unit file has them ("" for none)."""

    memory_max: str
    tasks_max: str
    memory_mib: float = 0.0
    tasks: int = 0


def record_usage(peaks: dict[str, UnitPeak], pids: Iterable[str]) -> None:
    """Raise the peaks of the limited units to what their processes use now."""
    for (_, unit), members in _group_by_unit(pids).items():
        with suppress(OSError):
            memory_max, tasks_max = _read_limits(members[0], unit)
            if not memory_max:
                continue
            # Instances of a template, and transient units with a random suffix, count as one unit.
            name = re.sub(r"@.*|-[0-9a-f]{6,}$", "", unit)
            peak = peaks.setdefault(name, UnitPeak(memory_max, tasks_max))
            memory_mib, tasks = _measure(members)
            peak.tasks = max(peak.tasks, tasks)
            peak.memory_mib = max(peak.memory_mib, memory_mib)


def _group_by_unit(pids: Iterable[str]) -> dict[tuple[str, str], list[str]]:
    """Return process IDs by the cgroup and name of their unit."""
    members = defaultdict(list)
    for pid in pids:
        with suppress(OSError):
            if match := UNIT_CGROUP.search(Path("/proc", pid, "cgroup").read_text()):
                members[match[1], match[2]].append(pid)
    return members


@cache
def _read_limits(pid: str, unit: str) -> tuple[str, str]:
    """Return MemoryMax and TasksMax from the files of a process's unit."""
    names = {unit, re.sub(r"@.*", "@", unit)}
    folders = (Path("/proc", pid, "root", directory) for directory in UNIT_DIRS)
    patterns = [pattern for name in names for pattern in (f"{name}.service", f"{name}.service.d/*.conf")]
    text = "".join(path.read_text() for folder in folders for pattern in patterns for path in folder.glob(pattern))
    settings = dict(re.findall(r"^(MemoryMax|TasksMax)=(.*)$", text, re.MULTILINE))
    memory_max = settings.get("MemoryMax", "")
    # systemd writes the limit of a transient unit in bytes.
    if memory_max.isdigit():
        memory_max = f"{int(memory_max) >> 20}M"
    return memory_max, settings.get("TasksMax", "")


def _measure(pids: Iterable[str]) -> tuple[float, int]:
    """Return the anonymous and shared memory of processes in MiB, and their number of threads."""
    memory_kib = tasks = 0
    for pid in pids:
        with suppress(OSError):
            rollup = Path("/proc", pid, "smaps_rollup").read_text()
            memory_kib += sum(map(int, re.findall(r"Pss_(?:Anon|Shmem):\s+(\d+)", rollup)))
            tasks += len(list(Path("/proc", pid, "task").iterdir()))
    return memory_kib / 1024, tasks


def run_holdfast(folder: Path, *commands: str) -> None:
    """Run commands of Holdfast, whose arguments have no spaces. Raises CommandError."""
    for command in commands:
        run([*HOLDFAST, *command.split()], folder, STEP_TIMEOUT_S)


def import_dump(folder: Path, scale: float, engine: str, app: str) -> None:
    """Import a generated dump into an application. The import ends with a backup."""
    Orders(scale).write_dump(folder / "old.sql", engine)
    run_holdfast(folder, f"app import old.sql --app {app} --yes")
    (folder / "old.sql").unlink()


def import_files(folder: Path, scale: float) -> None:
    """Import generated uploads. The import ends with a backup."""
    generate_files(folder / "old", scale)
    run_holdfast(folder, "app import --files old --app album --yes")
    shutil.rmtree(folder / "old")


def flood_logs(folder: Path) -> None:
    """Write log lines on all hosts at once, and search them."""
    commands = ([*HOLDFAST, "lab", "shell", host, "--", "sh", "-c", LOG_FLOOD] for host in "abc")
    with ThreadPoolExecutor() as pool:
        list(pool.map(partial(run, folder=folder), commands))
    run_holdfast(folder, "logs absent")


def visit_console(folder: Path) -> None:
    """Log in to the web console, and request its data repeatedly, using half of the connections it accepts."""
    paths = [path.removeprefix("/api/") for path in API_HANDLERS]
    try:
        with console(folder) as fetch, ThreadPoolExecutor(MAX_CONNECTIONS // 2) as pool:
            list(pool.map(fetch, 20 * paths))
    except OSError as error:
        raise CommandError(f"the console: {error}") from error


def list_steps(folder: Path, scale: float) -> dict[str, Callable[[], None]]:
    """Return the steps by name, in their order. Each raises CommandError."""

    def commands(*lines: str) -> Callable[[], None]:
        return partial(run_holdfast, folder, *lines)

    def stage(app: str) -> Callable[[], None]:
        return commands(f"staging create --app {app} --yes", f"staging remove --app {app} --yes")

    return {
        "apply": commands("apply --yes"),
        "load": commands("drill load --app app --yes"),
        "log flood": partial(flood_logs, folder),
        "console": partial(visit_console, folder),
        "PostgreSQL import": partial(import_dump, folder, scale, "postgres", "orders"),
        "PostgreSQL staging": stage("orders"),
        "MariaDB import": partial(import_dump, folder, scale, "galera", "album"),
        "MariaDB staging": stage("album"),
        "files import": partial(import_files, folder, scale),
        "restore test": commands("backup prove --yes"),
        "restored copies": commands(
            *(f"restore --latest --beside --layer {name} --yes" for name in ("database", "maria"))
        ),
    }


def render(peaks: dict[str, UnitPeak]) -> str:
    """Return a table with a row for each unit."""
    rows = (
        (f"`{name}`", f"{peak.memory_mib:.0f}", peak.memory_max, peak.tasks, peak.tasks_max)
        for name, peak in sorted(peaks.items())
    )
    return page.table(("unit", "memory (MiB)", "`MemoryMax`", "tasks", "`TasksMax`"), rows)


def measure(scale: float) -> str:
    """Run all steps on a new lab, and return the section of the page. Raises CommandError."""
    peaks: dict[str, UnitPeak] = {}
    with machines_for(SPEC, disk_gb=DISK_GB) as folder:
        for name, step in list_steps(folder, scale).items():
            with sampling_processes(partial(record_usage, peaks), SAMPLE_S):
                step()
                healthy(folder)
            say(f"after {name}:\n{render(peaks)}")
    return f"{INTRODUCTION}\n\n{render(peaks)}"


def main() -> None:
    """Measure, and print the section."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--scale", type=float, default=1.0, help="the share of the reference size")
    parser.add_argument("--page", action="store_true", help="replace this section of docs/measured.md")
    options = parser.parse_args()
    needed_gb = REFERENCE_DATA_GB * options.scale
    if shutil.disk_usage("/var/lib").free < needed_gb * 1e9:
        sys.exit(f"this size needs {needed_gb:.0f} GB of free disk space")
    publish(TITLE, partial(measure, options.scale), to_page=options.page)


if __name__ == "__main__":
    main()
