"""Sixty seeded power cuts in the middle of a command, under orders to both databases and uploads.

After each, nothing that was acknowledged is lost, no file of Holdfast's is torn, the copies of the shared folder are
equal, and the cluster is healthy by itself or by the same command given once more. Any of the cases can be run alone,
also in a lab that is kept. HOLDFAST_CUT_SEED gives other moments and other victims.
"""

import json
import math
import os
import re
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

import pytest

from holdfast.features.backup.plan import plan_backup
from scripts.soak.receipts import Rewind
from tests.support.cpu_steal import LateError, LossError
from tests.support.lab import inventory
from tests.support.lab.checkout import (
    MARIADB,
    MOUNT,
    POSTGRES,
    TILLS,
    Record,
    Till,
    clients,
    losses,
    open_tills,
    sql,
    stock,
)
from tests.support.lab.cluster import LabCluster, Status, describe, own_cluster, short
from tests.support.lab.disks import damage, disks
from tests.support.lab.measurements import Measured
from tests.support.lab.patching import suffix
from tests.support.lab.power_cuts import COMMAND_S, Case, Command, cases, operator, victims
from tests.support.lab.updates import having, publish

pytestmark = [pytest.mark.lab, pytest.mark.long]

SEED = int(os.environ.get("HOLDFAST_CUT_SEED", "1"))
SERVED_S, SETTLED_S = 90.0, 300.0
# A cluster in which nothing has changed for longer than a leader's lease waits for its operator.
STILL_S = 30.0
ROWS, PAGES = 1000, 50
# Small, installed on every host, and without a reboot.
PACKAGE = "socat"


def spec(postgres: int = 0, mariadb: int = 0) -> str:
    """Return the cluster file; another number for an engine restarts its members and its application."""
    return f"""\
name: cuts
hosts: {{a: 10.86.7.11, b: 10.86.7.12, c: 10.86.7.13}}
layers:
  edge: {{vip: 10.86.7.100}}
{POSTGRES.layer(postgres)}{MARIADB.layer(mariadb)}\
  database: {{parameters: {{max_files_per_process: {900 + postgres}}}}}
  mariadb: {{kind: database, engine: galera, parameters: {{back_log: {100 + mariadb}}}}}
  uploads: {{kind: files}}
  backup: {{}}
"""


class Campaign:
    """The cluster, and what one case leaves to the next; its notes outlive the run with a lab that is kept.

    They have the ``editions`` of the cluster file, all ``sources`` that were released, whether there is a ``backup``,
    and the words of a command that a failed case left ``unfinished``.
    """

    def __init__(self, cluster: LabCluster) -> None:
        self.cluster, self._file = cluster, cluster.folder / "campaign.json"
        kept = json.loads(self._file.read_text()) if self._file.exists() and cluster.authority.exists() else {}
        self.notes: dict[str, Any] = {"editions": {}, "sources": [], "backup": False, "unfinished": [], **kept}
        self.whole, self.case, self.begun_s = False, "", time.time()
        self.took_s: dict[str, float] = {}
        cluster.file.write_text(spec(**self.notes["editions"]))
        self.write_source()

    def note(self, **changes: object) -> None:
        """Change the notes."""
        self.notes |= changes
        self._file.write_text(json.dumps(self.notes))

    def write_source(self) -> None:
        """Make a source that never was released."""
        source = self.cluster.folder / "till"
        for number in range(PAGES):
            (source / f"page-{number}.txt").write_text(os.urandom(100 * (number + 1)).hex())
        self.note(sources=[*self.notes["sources"], inventory.contents(source)])

    @contextmanager
    def phase(self, name: str) -> Iterator[None]:
        """Count the time of a block."""
        begun_s = time.monotonic()
        try:
            yield
        finally:
            self.took_s[name] = self.took_s.get(name, 0.0) + time.monotonic() - begun_s
            print(f"[{time.time() - self.begun_s:5.1f} s] {name}: {time.monotonic() - begun_s:.1f} s", flush=True)

    def begin(self, case: str) -> None:
        """Begin a case, with a cluster that is whole."""
        self.case, self.begun_s, self.took_s = case, time.time(), {}
        if not self.whole:
            with self.phase("mend"):
                self.mend()
        self.whole = False

    def mend(self) -> None:
        """Make the cluster whole by any means: at the beginning, and after a case that failed."""
        cluster, unfinished = self.cluster, self.notes["unfinished"]
        if unfinished:
            cluster.holdfast("lab", "up", timeout_s=400)
            settled(cluster)
            if cluster.holdfast(*unfinished, expect=None, timeout_s=COMMAND_S).returncode and "--to" in unfinished:
                cluster.holdfast(*unfinished[:3], "--undo", "-y", expect=None, timeout_s=COMMAND_S)
        elif cluster.authority.exists():
            settled(cluster)
        if cluster.holdfast("apply", "-y", expect=None, timeout_s=COMMAND_S).returncode:
            cluster.holdfast("apply", "-y", timeout_s=COMMAND_S)
        cluster.healthy(SETTLED_S)
        open_tills(cluster)
        self.delete_uploads()
        self.note(unfinished=[], backup=self.notes["backup"] and not unfinished)

    def delete_uploads(self, *which: str) -> None:
        """Delete uploads as the application would."""
        self.cluster.inside("a", "find", f"{MOUNT}/{POSTGRES.app}", "-type", "f", *which, "-delete", timeout_s=300)

    def evidence(self) -> str:
        """Keep each host's journal of this case; say where, and how the cluster is."""
        folder = self.cluster.folder / "evidence" / self.case
        folder.mkdir(parents=True, exist_ok=True)
        ask = ("journalctl", "--no-pager", "--output=short-precise", f"--since=@{self.begun_s:.0f}")
        for host in (each.name for each in self.cluster.lab.status() if each.power == "on"):
            (folder / f"{host}.log").write_text(self.cluster.inside(host, *ask, check=False))
        return f"journals: {folder}\n{self.cluster.evidence()}"


@pytest.fixture(scope="module")
def campaign(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Campaign]:
    with own_cluster(tmp_path_factory, "cuts", spec(), "till") as made:
        yield Campaign(made)


# The commands


def release(campaign: Campaign, case: Case, _record: Record) -> Command:
    """All hosts unpack it, then one after the other runs it."""
    cluster = campaign.cluster
    campaign.write_source()

    def undone() -> str:
        live = ("cat", f"/opt/holdfast/app-{case.till.app}/current/page-0.txt")
        page = (cluster.folder / "till/page-0.txt").read_text()
        late = (host for host in cluster.hosts if cluster.inside(host, *live) != page)
        return ", ".join(f"{host} has another release" for host in late)

    return Command(("release", "--app", case.till.app, "-y"), range(4), 2.0, "changing ", undone)


def apply(campaign: Campaign, case: Case, _record: Record) -> Command:
    """Three members of a database restart, and three of its application."""
    cluster, editions, engine = campaign.cluster, campaign.notes["editions"], case.till.engine
    edition = editions.get(engine, 0) + 1
    campaign.note(editions=editions | {engine: edition})
    cluster.file.write_text(spec(**campaign.notes["editions"]))

    def undone() -> str:
        question, first = ("SHOW max_files_per_process", 900) if case.till is POSTGRES else ("SELECT @@back_log", 100)
        found = {host: int(cluster.inside(host, *case.till.client, question)) for host in cluster.hosts}
        return ", ".join(f"{engine} on {host} has not restarted" for host in found if found[host] != first + edition)

    return Command(("apply", "-y"), range(7), 3.0, "changing ", undone)


def backup(campaign: Campaign, _case: Case, _record: Record) -> Command:
    """Both databases and the uploads, to two places each."""
    tasks = plan_backup(campaign.cluster.design, datetime.now(UTC), frozenset()).steps

    def undone() -> str:
        campaign.note(backup=True)
        done = campaign.cluster.holdfast("backup", "check", expect=None)
        return done.stderr if done.returncode else ""

    return Command(("backup", "run", "-y"), range(1, len(tasks) + 1), 3.0, undone=undone)


def restore(campaign: Campaign, case: Case, record: Record) -> Command:
    """A whole database or one table comes back."""
    if not campaign.notes["backup"]:
        campaign.cluster.holdfast("backup", "run", "-y", timeout_s=COMMAND_S)
        campaign.note(backup=True)
    return (restore_database if case.whole else restore_table)(campaign.cluster, case, record)


def restore_table(cluster: LabCluster, case: Case, _record: Record) -> Command:
    """One step: a copy is restored beside the database, and the table is loaded from it. No order may go."""
    till, rows = case.till, ", ".join(f"({number})" for number in range(ROWS))
    beside = "restored.precious" if till is POSTGRES else "restored_precious"
    make = ("CREATE TABLE precious (id INT PRIMARY KEY)", f"INSERT INTO precious VALUES {rows}")
    sql(cluster, till, f"DROP TABLE IF EXISTS precious, {beside}", *make)
    sql(cluster, till, "DROP TABLE precious")

    def undone() -> str:
        (found,) = sql(cluster, till, "SELECT count(*) FROM precious")
        return "" if int(found) == ROWS else f"the table has {found} of its {ROWS} rows"

    words = ("restore", "--layer", till.database, "--before-drop", "--table", "precious", "-y")
    return Command(words, range(1, 2), 6.0, undone=undone)


def restore_database(cluster: LabCluster, case: Case, record: Record) -> Command:
    """Three members stop, one gets the data (MariaDB in two steps), and the backups begin."""
    till = case.till
    sql(cluster, till, "DELETE FROM mistakes")
    # The binlog knows whole seconds only.
    to_s = math.ceil(time.time())
    time.sleep(max(0.0, to_s - time.time()))
    record.wait_until_served()
    sql(cluster, till, "INSERT INTO mistakes VALUES (1)")
    rewind = Rewind(to_s, time.time())
    record.wait_until_served()

    def undone() -> str:
        return "the mistake is still there" if sql(cluster, till, "SELECT id FROM mistakes") else ""

    words = ("restore", "--layer", till.database, "--to", datetime.fromtimestamp(to_s, UTC).isoformat(), "-y")
    return Command(words, range(1, 6 if till is POSTGRES else 7), 5.0, undone=undone, rewind=rewind)


def patch(campaign: Campaign, case: Case, _record: Record) -> Command:
    """One host has an update: it hands its roles over, installs, stops all services and starts them."""
    cluster, new = campaign.cluster, suffix()
    publish(cluster, PACKAGE, new, hosts=(case.host,))
    # Debian's archive does not lose its power with the server.
    cluster.inside(case.host, "sync", "--file-system", "/srv/updates")

    def undone() -> str:
        if case.host not in having(cluster, PACKAGE, new):
            return f"{case.host} lacks the update"
        return cluster.inside(
            case.host, "sh", "-c", f"dpkg --audit; dpkg --verify {PACKAGE} | grep -v ^missing; true"
        )

    words = ("host", "patch", PACKAGE, "-y", "--lists", str(cluster.folder))
    return Command(words, range(4), 3.0, r"\w+: (installing|stopping the|starting the) ", undone)


PREPARE: dict[str, Callable[[Campaign, Case, Record], Command]] = {
    each.__name__: each for each in (release, apply, backup, restore, patch)
}


# One case


def settled(cluster: LabCluster) -> Status:
    """Wait until the cluster is healthy, or does no more by itself; return how it is."""
    last, changed_s, end_s = "", 0.0, time.monotonic() + SETTLED_S
    while (status := cluster.status())["health"] != "healthy" and (now_s := time.monotonic()) < end_s:
        if (words := re.sub(r"[\d.]+", "", describe(status))) != last:
            last, changed_s = words, now_s
        elif now_s - changed_s > STILL_S:
            break
        # Asking takes the processors from those who start.
        time.sleep(2)
    return status


def interrupt(campaign: Campaign, case: Case, command: Command, share: float) -> tuple[str, ...]:
    """Give a command, cut the power and give it back; return the victims, none when the command was done before."""
    lab = campaign.cluster.lab
    with operator(campaign.cluster, command) as running:
        with campaign.phase("command"):
            if not running.reaches(share):
                return ()
        steps = running.steps()
        hosts = victims(case, steps[-1])
        lab.power_off(*hosts)
        print(f"cut {', '.join(hosts)} at {datetime.now(UTC):%T.%f} UTC, in step {len(steps) - 1}: {steps[-1]}")
        with campaign.phase("boot"):
            lab.power_on(*hosts)
    return hosts


def recover(campaign: Campaign, case: Case, command: Command, record: Record) -> str:
    """Let the cluster do what it can, and give the command once more; return what made it healthy."""
    cluster = campaign.cluster
    with campaign.phase("by itself"):
        # Clients tell for nothing when it is worth asking. A database that is being restored may stay away.
        paths = [path for path in record.receipts if not (command.rewind and path == case.till.engine)]
        with suppress(LateError):
            record.wait_until_served(SERVED_S, paths)
        status = settled(cluster)
        print(describe(status))
    with campaign.phase("again"):
        done = cluster.holdfast(*command.words, timeout_s=COMMAND_S)
        print(short(done.stdout + done.stderr))
    with campaign.phase("healthy"):
        cluster.healthy(SETTLED_S)
        record.wait_until_served()
    return "itself" if status["health"] == "healthy" else "the command"


def play(campaign: Campaign, case: Case, share: float) -> str:
    """Play a case and say how it went; "" when the command was done before the cut. Raises LossError."""
    cluster = campaign.cluster
    with campaign.phase("prepare"):
        # Those of the last case or two stay: backups and comparisons must not grow from case to case.
        campaign.delete_uploads("-mmin", "+2")
        there, before = stock(cluster), disks(cluster, cluster.hosts)
    with clients(cluster) as record:
        with campaign.phase("prepare"):
            command = PREPARE[case.command](campaign, case, record)
        campaign.note(unfinished=command.words)
        if not (hosts := interrupt(campaign, case, command, share)):
            return ""
        with campaign.phase("check"):
            torn = damage(cluster, {host: before[host] for host in hosts}, campaign.notes["sources"])
        print("\n".join(faults := [f"after the boot, {each}" for each in torn]))
        healer = recover(campaign, case, command, record)
    campaign.note(unfinished=[])
    with campaign.phase("check"):
        faults += losses(cluster, record, there, {case.till.engine: command.rewind} if command.rewind else {})
        faults += [f"in the end, {each}" for each in damage(cluster, before, campaign.notes["sources"])]
        if faults:
            raise LossError("\n".join([f"acknowledged: {record}", *faults]))
        assert not command.undone()
        assert cluster.data("plan")["changes"] == []
    return f"{', '.join(hosts)} cut; healthy by {healer}; acknowledged and accounted for: {record}"


@pytest.mark.parametrize("case", list(cases(SEED)), ids=lambda case: case.name)
def test_a_power_cut_loses_nothing(campaign: Campaign, measured: Measured, case: Case) -> None:
    campaign.begin(case.name)
    # Where a command is quicker than expected, it is given anew and cut earlier.
    outcomes = (play(campaign, case, case.share * part) for part in (1.0, 0.7, 0.3))
    outcome = next(filter(None, outcomes), "")
    assert outcome, "the command was done before the cut, every time"
    campaign.whole = True
    measured("outcome", outcome)
    measured("phases (s)", ", ".join(f"{name} {took_s:.0f}" for name, took_s in campaign.took_s.items()))


@pytest.mark.parametrize("everyone", [True, False], ids=["all-as-the-leader-stops", "the-leader-before-it-stops"])
@pytest.mark.parametrize("till", TILLS, ids=lambda till: till.engine)
def test_a_restore_that_was_cut_off_can_be_undone(campaign: Campaign, till: Till, everyone: bool) -> None:
    """What the restore took back returns, up to the last commit of a leader that never stopped cleanly."""
    cluster, case = campaign.cluster, Case(0, "restore", everyone, till, True, 0.0, "", False)
    campaign.begin(f"undo-{till.engine}-{everyone}")
    leader, there = cluster.leader(till.engine), stock(cluster)
    with clients(cluster) as record:
        command = restore(campaign, case, record)
        # The last steps: three members stop, the leader last; the data are put in place; the backups begin.
        command = replace(command, steps=command.steps[-3:-2] if everyone else command.steps[-5:-4])
        campaign.note(unfinished=command.words)
        assert interrupt(campaign, replace(case, host=leader), command, 0.0 if everyone else 0.2)
        recover(campaign, case, command, record)
    assert not command.undone()
    cluster.holdfast("restore", "--layer", till.database, "--undo", "-y", timeout_s=COMMAND_S)
    campaign.note(unfinished=[])
    cluster.healthy(SETTLED_S)
    # Orders that the restored data took are on the branch that is left now.
    orders = record.receipts[till.engine]
    orders[:] = [each for each in orders if command.rewind and not command.rewind.is_later(each)]
    assert losses(cluster, record, there, {}) == []
    campaign.whole = True
