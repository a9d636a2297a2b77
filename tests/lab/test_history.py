"""Backups, logs and metrics move to a new host among clients, and their history comes along."""

import json
import time
from collections.abc import Iterator
from datetime import UTC, datetime

import pytest

from holdfast.engines.backup.pgbackrest.build import REPOSITORY
from holdfast.engines.backup.restic.build import PROGRAM
from holdfast.host.waiting import wait_until
from scripts.soak.receipts import Rewind, describe_order_errors
from tests.support.lab.checkout import MARIADB, POSTGRES, TILLS, Record, clients, open_tills, sql
from tests.support.lab.cluster import LabCluster, own_cluster
from tests.support.lab.history import assert_metrics, write_block, write_lines, writers
from tests.support.lab.host_changes import APPLY_S, apply, assert_cleared, cut_apply

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.sequential]

NOTE = "/var/lib/app-pgtill/uploads/note"


def kept_on(*keepers: str) -> str:
    hosts, names = {name: f"10.85.2.{ord(name)}" for name in ("a", *keepers)}, ", ".join(keepers)
    return f"""\
name: history
hosts: {json.dumps(hosts)}
layers:
  edge: {{hosts: [a], vip: 10.85.2.10}}
{(POSTGRES.layer() + MARIADB.layer()).replace("kind: app", "kind: app, hosts: [a]")}\
  dcs: {{hosts: [a]}}
  database: {{hosts: [a]}}
  mariadb: {{kind: database, engine: galera, hosts: [a]}}
  backup: {{to: [{{hosts: [{names}]}}]}}
  logs: {{hosts: [{names}]}}
  metrics: {{hosts: [{names}]}}
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    """All history is on b; c and d are empty machines."""
    with own_cluster(tmp_path_factory, "history", kept_on("b", "c", "d"), "till") as made:
        made.file.write_text(kept_on("b"))
        apply(made)
        open_tills(made)
        made.holdfast("backup", "run", "-y")
        yield made


def save_note(cluster: LabCluster, text: str) -> datetime:
    """Back a file up, and return a moment after that."""
    cluster.inside("a", "tee", NOTE, stdin=text)
    cluster.inside("a", PROGRAM, "run")
    time.sleep(1)
    return datetime.now(UTC).replace(microsecond=0)


def restored_note(cluster: LabCluster, moment: datetime) -> str:
    cluster.holdfast("restore", "--layer", POSTGRES.app, "--to", moment.isoformat(), "-y")
    return cluster.inside("a", "cat", NOTE)


def wal(cluster: LabCluster, host: str) -> set[str]:
    return set(cluster.inside(host, "find", f"{REPOSITORY}/archive", "-name", "*.zst").split())


def assert_no_gaps(cluster: LabCluster) -> None:
    assert [each for each in cluster.data("backup", "list")["backups"] if each["gaps"]] == []


def assert_orders_rewind(cluster: LabCluster, record: Record, before: datetime) -> None:
    rewind = Rewind(before.timestamp(), time.time())
    for till in TILLS:
        taken = record.receipts[till.engine]
        assert not describe_order_errors(set(sql(cluster, till, "SELECT name FROM orders")), (), taken, None)
        cluster.holdfast("restore", "--layer", till.database, "--to", before.isoformat(), "-y")
        there = set(cluster.inside("a", *till.client, "SELECT name FROM orders").split())
        # A binlog knows whole seconds only.
        assert not describe_order_errors(
            there, (), [each for each in taken if abs(each.sent_s - rewind.to_s) > 1], rewind
        )


def cut_power(cluster: LabCluster, host: str, at: str) -> None:
    """Switch a host off as soon as an apply says something. The apply must fail by itself, and name the host."""
    with cluster.running("apply", "-y") as process:
        assert process.stderr
        told = ""
        while at not in told:
            line = process.stderr.readline()
            assert line, told
            told += line
        cluster.lab.power_off(host)
        said = process.communicate(timeout=180)[1]
    assert process.returncode, said
    assert f"{host}:" in said.split(), said
    assert "Traceback" not in said


def test_a_move_goes_on_after_a_power_cut_and_is_taken_back_halfway(cluster: LabCluster) -> None:
    with clients(cluster) as record:
        cluster.file.write_text(kept_on("d"))
        cut_power(cluster, "d", at="copying /var/lib/restic")
        cluster.power("on", "d")
        # All write to the new host by now.
        cut_apply(cluster, at="catches up with")
        cluster.inside("a", "systemd-cat", "echo", "detour")
        cluster.inside("a", *POSTGRES.client, "SELECT pg_switch_wal()")
        moment = save_note(cluster, "only on d")
        late = wait_until("WAL that only d has", lambda: wal(cluster, "d") - wal(cluster, "b"), 90, 1)
        cluster.file.write_text(kept_on("b"))
        apply(cluster)
    assert not record.refusals
    assert_cleared(cluster, "d")
    assert late <= wal(cluster, "b")
    assert_no_gaps(cluster)
    assert wait_until("the line to reach b", lambda: writers(cluster, "b", "detour"), 90, 1) == ["a"]
    cluster.inside("a", "tee", NOTE, stdin="spoilt")
    assert restored_note(cluster, moment) == "only on d"


def test_history_comes_along_when_its_only_host_is_exchanged(cluster: LabCluster) -> None:
    """Its restores also replay the WAL and the binlog of the move that was taken back."""
    with clients(cluster) as record:
        write_lines(cluster, "a", "b")
        write_block(cluster, "b")
        before = save_note(cluster, "before")
        cluster.file.write_text(kept_on("c"))
        # The new host is seeded, and all still write to the old one.
        cut_apply(cluster, at="changing ")
        between = save_note(cluster, "between")
        apply(cluster)
    assert not record.refusals
    assert_cleared(cluster, "b")
    assert writers(cluster, "c", "farewell") == ["a", "a", "gone"]
    assert_metrics(cluster, "c", "ab", before)
    assert_no_gaps(cluster)
    assert_orders_rewind(cluster, record, before)
    assert [restored_note(cluster, moment) for moment in (before, between)] == ["before", "between"]


def test_a_move_ends_without_its_old_host_that_has_died(cluster: LabCluster) -> None:
    cluster.ready()
    before, early = save_note(cluster, "copied"), wal(cluster, "c")
    cluster.file.write_text(kept_on("d"))
    with clients(cluster) as record:
        cut_power(cluster, "c", at="changing ")
        said = cluster.holdfast("apply", "-y", "--without", "c", timeout_s=APPLY_S).stderr
    assert not record.refusals
    assert "on d lacks the newest files from c" in said
    assert "on d has only the data that hosts can resend" in said
    assert early <= wal(cluster, "d")
    assert "full backup of every database to d" in said
    cluster.ready()
    cluster.holdfast("plan", "--exit-code")
    assert_metrics(cluster, "d", "ac", before)
    assert wait_until("the journal of a", lambda: writers(cluster, "d", "farewell"), 90, 1) == ["a"]
    cluster.inside("a", "tee", NOTE, stdin="spoilt")
    assert restored_note(cluster, before) == "copied"
