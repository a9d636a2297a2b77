"""The two sides of a live import in the lab, and the checks of their data."""

import json
import os
import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import astuple, dataclass
from pathlib import Path
from typing import Any

from benchmarks.sizes.cluster import DISK_GB
from benchmarks.sizes.dumps import Orders
from benchmarks.sizes.files import generate_files

from tests.support.lab.cluster import LabCluster
from tests.support.lab.engines import Engine
from tests.support.lab.live_sites import Site, Traffic, straight_to, through_cluster
from tests.support.lab.measurements import Measured
from tests.support.lab.old_server import OldServer

SCALE = float(os.environ.get("HOLDFAST_IMPORT_SCALE", "0.1"))
LARGE_DISKS = ("--disk-gb", str(DISK_GB))
COPY_TIMEOUT_S = 600 + 6000 * SCALE
TRACES = "cat /root/.ssh/authorized_keys; find /etc/systemd/system /var/lib/holdfast* | sort; stat -c '%U %a' $0"
RECORD = "/var/lib/holdfast-cutover/*/record.json"
# The lock is held until the signals have arrived, so that no session is stopped while it holds the lock.
FREEZE = """flock /var/lib/holdfast-cutover/*/lock sh -c 'kill -STOP $(pgrep -f "run [s]erve"); sleep 0.3'"""
THAW = 'kill -CONT $(pgrep -f "run [s]erve")'
GIVE_UP_FILE, CUTOVER = "/run/give-up", ("app", "import", "--cutover", "-y")
# A fenced PostgreSQL database admits only administrators who set this.
PAST_THE_FENCE = ("env", "PGOPTIONS=-c session_preload_libraries=")
# Each `status` takes about two seconds of processor time from the copy.
STATUS_INTERVAL_S, FAILING_S, MAX_LAG_S = 6.0, 90.0, 30.0
NEW_UPLOADS = "/var/lib/files/files/app+uploads"
CHECKSUMS = "cd $0 && find . -type f ! -name '.released*' -print0 | xargs -0r sha256sum"


@dataclass(frozen=True, slots=True)
class Move:
    """The two sides of a move. ``new_uploads`` is the path on a brick; ``copy_count`` counts database and folders."""

    site: Site
    cluster: LabCluster
    old: OldServer
    new_uploads: str = NEW_UPLOADS
    copy_count: int = 2

    @property
    def start_words(self) -> tuple[str, ...]:
        """The first command. It needs --replace because the application has made its tables in the cluster."""
        source = ("--from", self.old.address, "--site", f"http://{self.old.address}")
        return ("app", "import", *source, "--files", self.site.uploads, "--replace", "-y")

    def start(self) -> None:
        self.cluster.holdfast(*self.start_words, timeout_s=600)

    def cut_over(self, *options: str, expect: int | None = 0) -> "subprocess.CompletedProcess[str]":
        words = ("app", "import", "--cutover", "-y", *options)
        return self.cluster.holdfast(*words, expect=expect, timeout_s=COPY_TIMEOUT_S)

    def traces(self) -> str:
        """Return all that an import could leave on the old server."""
        return self.old.run("sh", "-c", f"{TRACES}; {self.site.traces_command}", self.site.uploads)

    def record(self) -> dict[str, Any]:
        return dict(json.loads(self.old.run("sh", "-c", f"cat {RECORD}")))

    def await_state(self, *states: str, then: str = "true", timeout_s: float = COPY_TIMEOUT_S) -> None:
        """Wait until the record has one of these states, and ``then`` run a command on the old server at once."""
        has_state = f"""grep -qE '"state": "({"|".join(states)})"' {RECORD}"""
        script = f"until {has_state}; do [ ! -e {GIVE_UP_FILE} ] || exit 1; sleep 0.02; done; {then}"
        self.old.run("sh", "-c", script, timeout_s=timeout_s)

    def pause_and_freeze(self, deadline_s: int) -> None:
        """Begin a cutover, and kill the command in the pause. No host can vote until `THAW` has run."""
        with ThreadPoolExecutor() as pool:
            try:
                self.old.run("rm", "-f", GIVE_UP_FILE)
                freezing = pool.submit(self.await_state, "holding", "closing", then=FREEZE)
                self.kill_after("pausing the site", *CUTOVER, "--deadline", str(deadline_s), then=freezing.result)
            finally:
                self.old.run("touch", GIVE_UP_FILE)
        self.old.run("rm", GIVE_UP_FILE)
        self.await_state("fenced", timeout_s=deadline_s)

    def go_back(self) -> None:
        self.old.run("sh", "-c", "python3 /var/lib/holdfast-cutover/*/run reopen")

    def await_facts(self, condition: Callable[[dict[str, str]], bool]) -> dict[str, str]:
        """Wait until the jobs' states in `holdfast status` meet a condition."""
        started_s = working_at_s = time.monotonic()
        while True:
            importers = [member for member in self.cluster.status()["members"] if member["component"] == "importer"]
            if condition(facts := {job: fact for member in importers for job, fact in member["facts"].items()}):
                return facts
            if "failing" not in facts.values():
                working_at_s = time.monotonic()
            assert time.monotonic() < min(started_s + COPY_TIMEOUT_S, working_at_s + FAILING_S), importers
            time.sleep(STATUS_INTERVAL_S)

    def await_copy(self) -> None:
        """Wait until `holdfast status` shows a lag of under `MAX_LAG_S` for the database and the folders."""

        def is_copied(facts: dict[str, str]) -> bool:
            lags_s = [float(fact) for fact in facts.values() if fact[0].isdigit()]
            return len(lags_s) == self.copy_count and max(lags_s) < MAX_LAG_S

        self.await_facts(is_copied)

    def leader(self) -> str:
        return self.cluster.leader(self.site.engine.name, within_s=90)

    def old_data(self) -> tuple[set[str], set[str]]:
        """Return the old site's orders, and the checksums and paths of its files."""
        client = (*PAST_THE_FENCE, *self.site.engine.client, self.site.database)
        orders = self.old.run(*client, stdin=self.site.orders_query)
        files = self.old.run("sh", "-c", CHECKSUMS, self.site.uploads, timeout_s=COPY_TIMEOUT_S)
        return set(orders.split()), set(files.splitlines())

    def new_data(self) -> tuple[set[str], set[str]]:
        """Like `old_data`, for the cluster."""
        host = self.leader()
        orders = self.cluster.inside(host, *self.site.engine.client, "app", stdin=self.site.orders_query)
        files = self.cluster.inside(host, "sh", "-c", CHECKSUMS, self.new_uploads, timeout_s=COPY_TIMEOUT_S)
        return set(orders.split()), set(files.splitlines())

    @contextmanager
    def customers(self) -> Iterator[tuple[Traffic, Traffic]]:
        """Yield customers who come through the cluster, and others who still go to the old server."""
        with (
            through_cluster(self.site, self.cluster).running() as moved,
            straight_to(self.site, self.old).running() as stale,
        ):
            yield moved, stale

    def kill_after(self, text: str, *words: str, then: Callable[[], object] = lambda: None) -> None:
        """Run a command, and kill it as soon as it has printed a text and ``then`` has returned."""
        with self.cluster.running(*words) as process:
            assert process.stderr
            lines = list[str]()
            while text not in (line := process.stderr.readline()):
                assert line, "".join(lines)
                lines.append(line)
            then()

    def evidence(self) -> str:
        journal = ("journalctl", "--no-pager", "-n", "25", "-u", "holdfast-importer", "-u", "holdfast-cutover-*")
        journals = [self.cluster.inside(host, *journal, check=False) for host in self.cluster.hosts]
        return "\n".join((self.cluster.evidence(), *journals, self.old.run(*journal)))


def assert_nothing_lost(data: tuple[set[str], set[str]], *traffics: Traffic) -> None:
    orders, digests = data[0], {line.split()[0] for line in data[1]}
    for traffic in traffics:
        assert traffic.orders.keys
        assert traffic.uploads.keys
        assert set(traffic.orders.keys) - orders == set()
        assert set(traffic.uploads.keys) - digests == set()


def assert_only_the_cluster_serves(move: Move, *traffics: Traffic) -> None:
    (old_orders, old_files), (new_orders, new_files) = move.old_data(), move.new_data()
    assert_nothing_lost((new_orders, new_files), *traffics)
    assert (old_orders - new_orders, old_files - new_files) == (set(), set())
    with move.customers() as (moved, stale):
        moved.await_writes()
        time.sleep(2)
    assert (stale.orders.keys, stale.uploads.keys) == ([], [])
    assert move.old_data() == (old_orders, old_files)


def grow_old_site(move: Move, tmp_path: Path) -> Orders:
    """Add the size benchmark's tables and files to the old site."""
    orders = Orders(SCALE)
    (tmp_path / "dump").mkdir()
    orders.write_dump(tmp_path / "dump/orders.sql", move.site.engine.name)
    move.site.load_dump(move.old, tmp_path / "dump/orders.sql")
    generate_files(tmp_path / "files", SCALE)
    move.old.copy(tmp_path / "files", f"{move.site.uploads}/archive")
    move.old.run("chown", "-R", "--reference", move.site.uploads, move.site.uploads)
    move.old.run("sync", "--file-system", "/")
    return orders


def assert_tables_arrived(cluster: LabCluster, engine: Engine, orders: Orders) -> None:
    leader, query = cluster.leader(engine.name, within_s=90), orders.checksum_query()
    sums = cluster.inside(leader, *engine.client, "app", stdin=query, timeout_s=COPY_TIMEOUT_S)
    rows = [map(int, line.split()) for line in sums.replace("|", " ").splitlines()]
    assert tuple(map(sum, zip(*rows, strict=True))) == astuple(orders.checksum)


def cut_power_in_the_pause(move: Move) -> None:
    """Take the database's leader away before it has voted. Only the old site may serve afterwards."""
    leader = move.leader()
    with move.customers() as (moved, stale):
        move.pause_and_freeze(deadline_s=30)
        move.cluster.lab.power_off(leader)
        move.old.run("sh", "-c", THAW)
        # This needs neither the operator nor the lost host.
        move.await_state("following", timeout_s=60)
        moved.await_writes()
        move.cluster.power("on", leader)
        move.cluster.ready(COPY_TIMEOUT_S)
    assert_nothing_lost(move.old_data(), moved, stale)


def cut_over_under_load(move: Move, measured: Measured, *early_traffics: Traffic) -> None:
    """Cut over while customers write, kill the command after the commit, and check the data and the pause."""
    with move.customers() as (moved, stale):
        move.await_copy()
        move.kill_after("committed after", *CUTOVER)
        moved.await_writes()
        # By then the old server is cleaned up, but the vault still has the import.
        with move.cluster.running(*CUTOVER):
            move.old.run("sh", "-c", "while ls /etc/systemd/system/holdfast-cutover-*; do sleep 0.1; done")
        move.cut_over()
        moved.await_writes()
    pause_s = max(moved.orders.longest_pause_s(), moved.uploads.longest_pause_s())
    measured("longest time without a write (s)", pause_s)
    measured("from the hold to the commit (s)", move.record()["pause_s"])
    measured("acknowledged", f"{len(moved.orders.keys)} orders, {len(moved.uploads.keys)} uploads")
    measured("failed writes", moved.orders.failure_count + moved.uploads.failure_count)
    assert_only_the_cluster_serves(move, moved, stale, *early_traffics)
    move.cluster.healthy()
    with measured.in_time():
        assert pause_s <= 5
