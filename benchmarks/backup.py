"""What backups cost: a gigabyte there and back again beside pg_basebackup and cp, orders meanwhile, memory at rest.

All on one lab, one after the other. The copies of the others are not encrypted, not compressed, and reach back to one
moment only: the ratio says what the rest costs.
"""

import argparse
import asyncio
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from statistics import median

from benchmarks import page
from benchmarks.plan import HOLDFAST, SHOP, CommandError, cluster, run, say
from benchmarks.processes import sampling_processes
from holdfast.clients.http import HttpClient
from holdfast.testing.drills.clients.base import CustomerPace, LoadPace
from holdfast.testing.drills.clients.customers import CustomerLoad
from holdfast.testing.drills.history import RequestKind
from holdfast.testing.lab.lab import lab_obstacle

TITLE = "What backups cost"
METHOD = """\
`python -m benchmarks.backup`: PostgreSQL on three lab machines. Holdfast compresses and encrypts; the other tools do
neither."""
VIP = "10.78.3.100"
KEEPER = "10.78.3.13"
SPEC = f"""{SHOP}\
  database: {{}}
  backup: {{to: [{{hosts: [c]}}]}}
"""
# Half of what a page has is as hard to compress as text is.
FILL = (
    "CREATE TABLE bulk AS SELECT id, repeat(md5(id::text), 3) || repeat('holdfast ', 4) AS text"
    " FROM generate_series(1, 6200000) AS id"
)
AS_POSTGRES = "cd /var/lib/postgresql && runuser -u postgres --"
DATA, APART = "/var/lib/postgresql/17/bench3", "/var/lib/postgresql/apart"
# Proportional set size: of what processes share, each counts its part.
MEMORY = """
for unit in $(systemctl list-units --no-legend --plain 'pgbackrest*' | cut -d' ' -f1); do
    cat "/sys/fs/cgroup/system.slice/$unit/cgroup.procs" 2> /dev/null
done | while read -r pid; do sed -n 's/^Pss: *\\([0-9]*\\) kB/\\1/p' "/proc/$pid/smaps_rollup"; done
"""
CALM_S = 15.0
# What any use of a processor costs those who share it: this one touches neither disk nor memory nor database.
COUNTING = ("timeout", str(CALM_S), "nice", "-n", "19", "sh", "-c", "while :; do :; done")
SLOWER_AT_MOST, MEMORY_MB = 1.10, 15.0


def inside(folder: Path, address: str, script: str) -> str:
    """Run a script as root on a machine of the lab, and return what it prints."""
    key = folder / ".holdfast/ssh/id_ed25519"
    options = ("-o", "StrictHostKeyChecking=no", "-o", "UserKnownHostsFile=/dev/null", "-o", "LogLevel=ERROR")
    return run(["ssh", "-i", str(key), *options, f"root@{address}", script], folder).stdout


def took(act: Callable[[], object]) -> float:
    """Return how long something took, in seconds."""
    begun_s = time.monotonic()
    act()
    return time.monotonic() - begun_s


def holdfast(folder: Path, *words: str) -> None:
    """Run one of our own commands."""
    run([*HOLDFAST, *words, "--yes"], folder)


def speeds(folder: Path, runs: int) -> list[tuple[str, float]]:
    """Time a copy of the database by each tool; the median of so many runs, in seconds."""

    def server(script: str) -> Callable[[], str]:
        return lambda: inside(folder, KEEPER, f"{script} && sync")

    copy = f"{AS_POSTGRES} pg_basebackup -U replicator -X none -c fast -D {APART}"
    acts: dict[str, Callable[[], object]] = {
        "holdfast backup run": lambda: holdfast(folder, "backup", "run"),
        "holdfast restore --beside": lambda: holdfast(folder, "restore", "--latest", "--beside"),
        "pg_basebackup": server(f"rm -rf {APART}; {copy}"),
        "cp": server(f"rm -rf {APART}; cp -a {DATA} {APART}"),
    }
    found = []
    for name, act in acts.items():
        times = [took(act) for _ in range(runs)]
        say(f"  {name}: {', '.join(f'{each:.1f}' for each in times)} s")
        found.append((name, median(times)))
    return found


@contextmanager
def weighted() -> Iterator[None]:
    """Give backups the weight that systemd gives them on a server of its own; machines of a lab have no weights.

    Linux shares the processors among sessions here (sched(7), autogroup), and 19 is the least that one can get.
    """

    def lower_priority(pids: set[str]) -> None:
        for pid in pids:
            with suppress(OSError):
                if Path("/proc", pid, "comm").read_text() == "pgbackrest\n":
                    Path("/proc", pid, "autogroup").write_text("19")

    with sampling_processes(lower_priority, 0.1):
        yield


async def order_s(folder: Path, meanwhile: "subprocess.Popen[bytes]") -> float:
    """Let customers order until a process has ended, and return the median time that an order took, in seconds."""
    door = HttpClient(f"https://{VIP}", folder / ".holdfast/ca.crt")
    pace = LoadPace(customers=CustomerPace(reads_per_s=5.0, writes_per_s=20.0), order_reads_per_s=0.0)
    front = CustomerLoad(door, pace, "bench")
    front.is_shop = True
    await front.start(time.monotonic())
    try:
        while meanwhile.poll() is None:
            await asyncio.sleep(0.1)
        await front.stop()
    finally:
        await front.close()
        await door.close()
    orders = [
        each for done in front.histories.values() for each in done if each.kind is RequestKind.WRITE and each.ok
    ]
    return median(each.ended_s - each.started_s for each in orders)


def slowdown(folder: Path, runs: int) -> dict[str, float]:
    """Return the median time of an order with nothing beside it, during a backup, and beside `COUNTING`, in s."""
    backup = (*HOLDFAST, "backup", "run", "--yes")
    beside = {"nothing": ("sleep", str(CALM_S)), "a backup": backup, "counting": COUNTING}
    found: dict[str, list[float]] = {name: [] for name in beside}
    for _ in range(runs):
        for name, argv in beside.items():
            with subprocess.Popen(argv, cwd=folder, stderr=subprocess.DEVNULL) as process:
                found[name].append(asyncio.run(order_s(folder, process)))
        say("  an order: " + ", ".join(f"{each[-1] * 1000:.1f} ms beside {name}" for name, each in found.items()))
    return {name: median(each) for name, each in found.items()}


def main() -> int:
    """Measure, print the tables, and return 1 when a bound is missed."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else "")
    parser.add_argument("--runs", type=int, default=5)
    parser.add_argument("--page", action="store_true", help="replace this section of docs/measured.md")
    chosen = parser.parse_args()
    if reason := lab_obstacle():
        sys.exit(reason)
    try:
        with cluster(3, SPEC) as folder:
            holdfast(folder, "switchover", "--to", "a")
            memory_mb = max(
                sum(map(int, inside(folder, f"10.78.3.1{number}", MEMORY).split())) / 1000 for number in (1, 2, 3)
            )
            inside(folder, "10.78.3.11", f'{AS_POSTGRES} psql -qc "{FILL}" -c CHECKPOINT')
            size = inside(folder, KEEPER, f"du -sm {DATA}/base").split()[0]
            say(f"{size} MB of data; at rest {memory_mb:.1f} MB of memory")
            found = speeds(folder, chosen.runs)
            inside(folder, KEEPER, f"rm -rf {APART}")
            with weighted():
                orders = slowdown(folder, chosen.runs)
    except CommandError as error:
        sys.exit(str(error))
    base = dict(found)["cp"]
    rows = [(name, f"{each:.1f}", f"{int(size) / each:.0f}", f"{each / base:.1f}×") for name, each in found]
    text = page.table((f"{size} MB of data", "median (s)", "MB/s", "beside cp"), rows)
    slower = {name: each / orders["nothing"] for name, each in orders.items()}
    text += f"""

An order took {orders["nothing"] * 1000:.1f} ms, and {orders["a backup"] * 1000:.1f} ms during a backup
({slower["a backup"] - 1:+.0%}, medians). A program that only counts, at the lowest priority, slows orders by
{slower["counting"] - 1:.0%} on this computer, where three servers and their customers share the processors.
At rest, what backups add takes {memory_mb:.1f} MB of memory on a host at most.
"""
    sys.stdout.write(text)
    if chosen.page:
        page.write(TITLE, f"{METHOD}\n\n{text}")
    return int(slower["a backup"] > SLOWER_AT_MOST or memory_mb > MEMORY_MB)


if __name__ == "__main__":
    sys.exit(main())
