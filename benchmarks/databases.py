"""Both database engines on the same three machines: idle cost, throughput, and the write gap of each fault.

The engines take turns, so whatever else the computer does hits both alike.
"""

import argparse
import json
import os
import subprocess
import time
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from statistics import median
from typing import Any

from benchmarks import page
from benchmarks.plan import HEALTHY_S, HOLDFAST, CommandError, cluster, healthy, publish, run, say
from holdfast.cli.symbols import LEADING_ROLES
from holdfast.core.opening import open_design
from holdfast.testing.lab.steps import lab_of

TITLE = "PostgreSQL and Galera side by side"
SPEC = """\
name: benchdb
hosts: {a: 10.78.4.11, b: 10.78.4.12, c: 10.78.4.13}
layers:
  one: {kind: app, domains: [one.example.org], source: shop, command: "sh -c 'exec python3 -m http.server $PORT'",
        health: /, database: database, packages: [sysbench, python3-psycopg]}
  two: {kind: app, domains: [two.example.org], source: shop, command: "sh -c 'exec python3 -m http.server $PORT'",
        health: /, database: maria, packages: [python3-pymysql], files: [uploads]}
  database: {}
  maria: {kind: database, engine: galera}
  uploads: {kind: files}
"""
HOSTS = ("a", "b", "c")
CLIENT = Path(__file__).with_name("database_client.py").read_text()
IDLE_S, BUSY_S, FAULT_S = 30, 10, 5
SYSBENCH = ("sysbench", "--table-size=50000", "--rand-type=uniform", "--threads=8", f"--time={BUSY_S}")
FILES = ("glusterd", "holdfast-files", "holdfast-files-relay@*")
KILL, POWER, SWITCHOVER = "the leading server's process is killed", "its host loses power", "switchover"
# etcd must elect a leader of its own before the failover can begin, so these power cuts get a row of their own.
POWER_WITH_ETCD = "the same, while that host also leads etcd"
ETCD_STATUS = ". /etc/profile.d/holdfast-etcd.sh; etcdctl endpoint status -w json"
# A row of the table, its column, and one value.
Figures = Iterator[tuple[str, str, float]]


@dataclass(frozen=True, slots=True)
class Engine:
    """A database of the file. ``units``: all that runs for its sake. ``process``: the name of its server."""

    title: str
    layer: str
    component: str
    app: str
    units: tuple[str, ...]
    process: str


ENGINES = (
    Engine("PostgreSQL", "database", "postgres", "one", ("patroni", "etcd", "holdfast-watch"), "postgres"),
    Engine("Galera", "maria", "maria", "two", ("mariadb", "galera-status"), "mariadbd"),
)


class Bench:
    """The running lab in a folder. All methods raise CommandError."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.lab = lab_of(folder / "cluster.yaml", open_design(folder / "cluster.yaml"))

    def _client(self, host: str, engine: Engine, *words: str) -> list[str]:
        script = f'set -a; . /etc/holdfast/app-{engine.app}.env; exec timeout {HEALTHY_S} python3 -c "$0" "$@"'
        return self.lab.shell_argv(host, ("sh", "-c", script, CLIENT, *words))

    def _ask(self, host: str, engine: Engine, *words: str) -> Any:
        return json.loads(run(self._client(host, engine, *words), self.folder).stdout)

    def _used(self, units: tuple[str, ...]) -> tuple[float, float]:
        """Return the processor time of all hosts (s), and the memory on the one that uses most (MB)."""
        found = [self._ask(host, ENGINES[0], "used", *units) for host in HOSTS]
        return sum(cpu_s for cpu_s, _ in found), max(memory_mb for _, memory_mb in found)

    def _leader(self, engine: Engine) -> str:
        own = (each for each in healthy(self.folder)["members"] if each["component"] == engine.component)
        return next(str(each["host"]) for each in own if each["role"] in LEADING_ROLES)

    def _leads_etcd(self, host: str) -> bool:
        argv = self.lab.shell_argv(host, ("sh", "-c", ETCD_STATUS))
        status = json.loads(run(argv, self.folder).stdout)[0]["Status"]
        return bool(status["leader"] == status["header"]["member_id"])

    def idle(self) -> Figures:
        """Measure what runs while nobody asks anything."""
        groups = {each.title: each.units for each in ENGINES} | {"shared files": FILES}
        before = {title: (self._used(units)[0], time.monotonic()) for title, units in groups.items()}
        time.sleep(IDLE_S)
        for title, (before_s, begun_s) in before.items():
            cpu_s, memory_mb = self._used(groups[title])
            yield "idle: cores, three hosts together", title, (cpu_s - before_s) / (time.monotonic() - begun_s)
            yield "idle: memory per host (MB)", title, memory_mb

    def throughput(self, runs: int) -> Figures:
        """Let eight sessions work as fast as they can."""
        for engine in ENGINES:
            self._ask("a", engine, *SYSBENCH, "prepare")
        for engine in ENGINES * runs:
            before_s, _ = self._used(engine.units)
            done = self._ask("a", engine, *SYSBENCH, "run")
            cpu_s, memory_mb = self._used(engine.units)
            yield "transactions a second", engine.title, done / BUSY_S
            yield "processor time of one, three hosts together (ms)", engine.title, 1000 * (cpu_s - before_s) / done
            yield "memory per host after that (MB)", engine.title, memory_mb

    def gap(self, engine: Engine, fault: str) -> Figures:
        """Have a client write on another host than the leader's while a fault happens."""
        leader = self._leader(engine)
        argv = self._client(next(host for host in HOSTS if host != leader), engine, "write")
        with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as client:
            assert client.stdout
            client.stdout.readline()
            time.sleep(1)
            if fault == POWER:
                if "etcd" in engine.units and self._leads_etcd(leader):
                    fault = POWER_WITH_ETCD
                self.lab.power_off(leader)
            elif fault == KILL:
                run(self.lab.shell_argv(leader, ("pkill", "-KILL", "--oldest", "-x", engine.process)), self.folder)
            else:
                run([*HOLDFAST, "switchover", "--layer", engine.layer, "--yes"], self.folder)
            time.sleep(FAULT_S)
            said, _ = client.communicate()
        self.lab.power_on(leader)
        if client.returncode:
            raise CommandError(f"{engine.title} took no writes any more: {fault}")
        gap_s, lost = json.loads(said)
        yield f"write gap: {fault} (s)", engine.title, gap_s
        yield "acknowledged rows lost in a fault", engine.title, lost

    def everything(self, runs: int) -> Figures:
        """Measure all of it."""
        yield from self.idle()
        yield from self.throughput(runs)
        for fault in (SWITCHOVER, KILL, POWER):
            for engine in ENGINES * runs:
                yield from self.gap(engine, fault)


def cell(values: list[float]) -> str:
    """Return the median, with the range when values differ."""
    if not values:
        return ""
    low, middle, high = (f"{float(f'{each:.3g}'):g}" for each in (min(values), median(values), max(values)))
    return middle if low == high else f"{middle} ({low} to {high})"


def report(figures: Figures) -> str:
    """Return the section of the page."""
    rows: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    for row, column, figure in figures:
        say(f"  {column}: {row}: {figure:.3f}")
        rows[row][column].append(figure)
    columns = (*(each.title for each in ENGINES), "shared files")
    table = page.table(("", *columns), [(row, *(cell(rows[row][each]) for each in columns)) for row in rows])
    return (
        "`python -m benchmarks.databases`: both engines on the same lab, in turns. Medians and ranges.\n"
        "A transaction is sysbench's `oltp_read_write` (14 reads, 4 writes), from 8 sessions through the router.\n"
        "PostgreSQL has `early_failover`, and includes Patroni and etcd. Memory is without mapped files.\n"
        f"The computer's load average was {os.getloadavg()[1]:.0f}.\n\n{table}"
    )


def main() -> None:
    """Measure, and print the table."""
    parser = argparse.ArgumentParser(description=TITLE)
    parser.add_argument("--runs", type=int, default=5)
    parser.add_argument("--page", action="store_true", help="replace this section of docs/measured.md")
    chosen = parser.parse_args()

    def section() -> str:
        with cluster(len(HOSTS), SPEC) as folder:
            return report(Bench(folder).everything(chosen.runs))

    publish(TITLE, section, to_page=chosen.page)


if __name__ == "__main__":
    main()
