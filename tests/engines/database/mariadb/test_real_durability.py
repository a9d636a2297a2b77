"""Real Galera acknowledges no commit that only one member has, unless the cluster file accepts that."""

import itertools
import json
import signal
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from threading import Event

import pymysql
import pytest

from holdfast.core.contract.probes import State
from holdfast.core.contract.warnings import Code
from holdfast.engines.database.mariadb.names import STANDARD
from holdfast.engines.database.mariadb.readings import read_member
from holdfast.host.waiting import wait_until
from tests.support.cluster_files import build_design, cluster_file
from tests.support.galera_rig import STALL_FILE, WAIT_S, Server, running_members

pytestmark = pytest.mark.long

READ_ONLY_ERROR = 1290
CLIENT_COUNT = 4
TABLE = "CREATE TABLE orders (id BIGINT PRIMARY KEY)"
IDS = itertools.count(1)


def insert() -> str:
    return f"INSERT INTO orders VALUES ({next(IDS)})"


def takes_writes(server: Server) -> bool:
    with suppress(pymysql.Error):
        server.sql(insert())
        return True
    return False


def wait_for_writes(server: Server) -> None:
    wait_until(f"{server.member.name} to take writes", lambda: takes_writes(server), WAIT_S, 0.1)


def assert_only_reads(server: Server) -> None:
    wait_until("the refusal", lambda: server.state().get("is_alone") and server.get("/writer")[0] == 200, 30, 0.1)
    with pytest.raises(pymysql.OperationalError, match=str(READ_ONLY_ERROR)):
        server.sql(insert())
    assert server.sql("SELECT 1 FROM orders LIMIT 1")
    reading = read_member({"body": json.dumps(server.state())})
    assert (reading.state, reading.role) == (State.OK, "writer")
    assert reading.warnings.keys() - {Code.DATA_QUARANTINED} == {Code.WRITES_REFUSED}


@contextmanager
def ordering(server: Server) -> Iterator[list[int]]:
    """Yield the ids that are acknowledged to clients who write as fast as they can, and keep their connections."""
    acknowledged, done = list[int](), Event()

    def order() -> None:
        while not done.wait(0.05):
            with suppress(pymysql.Error), server.connect() as connection:
                while not done.is_set():
                    number = next(IDS)
                    connection.cursor().execute(f"INSERT INTO orders VALUES ({number})")
                    acknowledged.append(number)

    with ThreadPoolExecutor(CLIENT_COUNT) as threads:
        clients = [threads.submit(order) for _ in range(CLIENT_COUNT)]
        try:
            wait_until("orders", lambda: len(acknowledged) > 50, WAIT_S, 0.1)
            yield acknowledged
        finally:
            done.set()
    for client in clients:
        client.result()


def read_disk(server: Server) -> set[int]:
    """Return the orders in the files of a member that has stopped."""
    options = ("--wsrep-on=OFF", "--wsrep-provider=none", "--skip-log-bin", "--init-file=/dev/null")
    server.start("run", *STANDARD.as_user, "mariadbd", *options)
    wait_until("the server", lambda: not server.run("mariadb", "-e", "DO 1", check=False).returncode, WAIT_S, 0.2)
    ids = {number for (number,) in server.sql("SELECT id FROM orders")}
    server.shut_down()
    return ids


@pytest.fixture(scope="module")
def three(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, Server]]:
    design = build_design(cluster_file("database: {engine: galera}, backup: false"))
    with running_members(tmp_path_factory.mktemp("galera"), design) as servers:
        servers["a"].sql(TABLE)
        yield servers


@pytest.fixture
def servers(three: dict[str, Server]) -> tuple[Server, ...]:
    """The three members, which all serve; the writer is the first."""
    for server in three.values():
        for name in {"status", "run"} - server.processes.keys():
            server.start_tool(name)
    for server in three.values():
        server.wait_for_role()
        wait_for_writes(server)
    return tuple(sorted(three.values(), key=lambda server: server.state()["role"] != "writer"))


@pytest.mark.parametrize("stays", ["writer", "replica"])
def test_no_commit_is_acknowledged_that_the_last_partner_lacks(servers: tuple[Server, ...], stays: str) -> None:
    """With `writers: all`, replicas have clients too."""
    last, partner, third = servers if stays == "writer" else servers[::-1]
    third.shut_down()
    with ordering(last) as acknowledged:
        partner.shut_down()
        time.sleep(1)
    assert not set(acknowledged) - read_disk(partner)
    assert_only_reads(last)
    partner.start_tool("run")
    wait_for_writes(last)


def test_neither_an_open_transaction_nor_a_long_statement_commits(servers: tuple[Server, ...]) -> None:
    writer, partner, third = servers
    third.shut_down()
    with writer.connect() as transaction, writer.connect() as idle, ThreadPoolExecutor(1) as thread:
        transaction.begin()
        transaction.cursor().execute(insert())
        long_statement = thread.submit(writer.sql, "INSERT INTO orders SELECT -1 - SLEEP(20)")
        partner.shut_down()
        assert isinstance(long_statement.exception(), pymysql.Error)
        assert_only_reads(writer)
        with pytest.raises(pymysql.Error):
            transaction.commit()
        with pytest.raises(pymysql.OperationalError, match=str(READ_ONLY_ERROR)):
            idle.cursor().execute(insert())
        partner.start_tool("run")
        wait_for_writes(writer)
        idle.cursor().execute(insert())


def test_a_joiner_is_no_second_copy(servers: tuple[Server, ...]) -> None:
    writer, partner, joiner = servers
    joiner.shut_down()
    joiner.run("install", "-d", "-o", STANDARD.user, f"{STANDARD.data}/.sst")
    joiner.write(STALL_FILE, "")
    joiner.start_tool("run")
    wait_until("the joiner", lambda: len(writer.state().get("members", ())) == 3, WAIT_S, 0.2)
    # The replica is the donor, so the writer leaves.
    with ordering(partner) as acknowledged:
        writer.shut_down()
        time.sleep(1)
    assert not set(acknowledged) - read_disk(writer)
    assert_only_reads(partner)
    joiner.run("rm", STALL_FILE)
    wait_for_writes(partner)
    assert joiner.state()["role"]


def test_the_loss_of_one_member_or_of_status_services_refuses_no_write(servers: tuple[Server, ...]) -> None:
    writer, survivor, third = servers
    with survivor.connect() as connection:
        connection.begin()
        connection.cursor().execute(insert())
        third.stop("status")
        survivor.stop("status")
        survivor.start_tool("status")
        survivor.wait_for_role()
        writer.stop("run", signal.SIGKILL)
        killed_s = time.monotonic()
        wait_until("the failover", lambda: survivor.get("/writer")[0] == 200, WAIT_S, 0.05)
        connection.commit()
    print(f"the failover took {time.monotonic() - killed_s:.1f} s")


def test_a_member_that_was_cut_off_takes_writes_again(servers: tuple[Server, ...]) -> None:
    # The network's bridge is in a.
    server = next(server for server in servers if server.member.host == "c")
    process = server.processes["run"]
    with ordering(server):
        server.run("ip", "link", "set", "lan", "down")
        query = ("mariadb", "-BNe", "SELECT @@wsrep_reject_queries")
        wait_until("the refusal", lambda: server.run(*query, check=False).stdout == "ALL\n", 30, 0.5)
        server.run("ip", "link", "set", "lan", "up")
        wait_for_writes(server)
    assert process.poll() is None


def test_the_first_member_of_a_cold_start_waits_for_a_second(servers: tuple[Server, ...]) -> None:
    for server in servers:
        server.shut_down()
    *others, newest = servers
    for server in others:
        server.run("install", "-d", "-o", STANDARD.user, f"{STANDARD.data}/.sst")
        server.write(STALL_FILE, "")
    for server in servers:
        server.start_tool("run")
    wait_until("the start", lambda: takes_writes(newest) or newest.state().get("role"), WAIT_S, 0.05)
    assert_only_reads(newest)
    for server in others:
        server.run("rm", STALL_FILE)
    wait_for_writes(newest)


def test_with_an_arbitrator_the_durability_decides(tmp_path: Path) -> None:
    layers = "database: {engine: galera, arbitrator: c}, backup: false"
    strict, lenient = (
        build_design(cluster_file(layers, extra=f"promises: {{durability: {name}}}"))
        for name in ("protection", "availability")
    )
    with running_members(tmp_path, strict) as servers:
        last = servers["a"]
        last.sql(TABLE)
        wait_for_writes(last)
        servers["b"].stop("run", signal.SIGKILL)
        # Galera orders a commit that waits for the dead member before that member's departure, and may confirm it.
        takes_writes(last)
        assert not takes_writes(last)
        assert_only_reads(last)
        (file,) = (part for part in lenient.parts[last.member] if part not in strict.parts[last.member])
        last.write(file.path, file.content)
        wait_for_writes(last)
