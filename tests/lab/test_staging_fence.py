"""A staging copy reaches no outside service, unless the operator opens it for a time.

The outside service is a listener on the lab's bridge. `test_staging.py` has PHP, MariaDB and `staging update`.
"""

import select
import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from datetime import datetime
from threading import Event, Thread

import pytest

from holdfast.host.waiting import holds_within, wait_until
from holdfast.testing.lab.plan import bridge_name
from tests.support.lab.cluster import LabCluster, own_cluster
from tests.support.lab.staging import password, remove, visit

pytestmark = [pytest.mark.lab, pytest.mark.long]

ADDRESS, VIP, OUTSIDE = "10.86.47.11", "10.86.47.100", "10.86.47.1"
ADDRESS_6, OUTSIDE_6 = "fd86:47::11", "fd86:47::1"
NAME, PORT, COMMAND_S = "staging.till.example", 4242, 1200
SPEC = f"""\
name: fenced
hosts: {{a: {ADDRESS}}}
layers:
  edge: {{vip: {VIP}}}
  app: {{source: caller, command: python3 caller.py, domains: [till.example], health: /}}
  database: {{}}
  backup: {{}}
"""
# Port 53, and the port of the copy's own database, are special inside the cluster only.
LISTENERS = [
    (protocol, address, port)
    for protocol in ("tcp", "udp")
    for address in (OUTSIDE, OUTSIDE_6)
    for port in (PORT, 53, 18511)
]
TARGETS = [",".join(map(str, listener)) for listener in LISTENERS]
# The edge, SSH, and the router to production's database.
INSIDE = [f"tcp,{VIP},443", f"tcp,{ADDRESS},80", "tcp,127.0.0.1,22", "tcp,127.0.0.1,5000"]
RUN = "/usr/local/lib/holdfast/app-staging_app-command"
FENCE = "app-staging_app-fence.service"
SERVER = f"host={OUTSIDE} port={PORT} password=x connect_timeout=5"
THROUGH_DATABASE = f"""
CREATE EXTENSION IF NOT EXISTS dblink;
CREATE EXTENSION IF NOT EXISTS postgres_fdw;
CREATE SERVER IF NOT EXISTS bank FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '{OUTSIDE}', port '{PORT}');
CREATE USER MAPPING IF NOT EXISTS FOR PUBLIC SERVER bank OPTIONS (password 'x');
CREATE FOREIGN TABLE IF NOT EXISTS charges (n int) SERVER bank;
SELECT * FROM charges;
SELECT dblink_connect('{SERVER}');
CREATE SUBSCRIPTION charges CONNECTION '{SERVER}' PUBLICATION charges;
"""
AS_SUPERUSER = 'PGPASSWORD=$DB_PASSWORD psql -Xq -h 127.0.0.1 -p "$DB_PORT" -U postgres -d app 2>&1'


@contextmanager
def outside_service() -> Iterator[list[float]]:
    """Listen on all `LISTENERS`; yield the Unix times at which a connection or data has arrived."""
    arrivals: list[float] = []
    stop = Event()
    with ExitStack() as stack:
        listening, receiving = [], []
        for protocol, address, port in LISTENERS:
            family = socket.AF_INET6 if ":" in address else socket.AF_INET
            if protocol == "tcp":
                listening.append(stack.enter_context(socket.create_server((address, port), family=family)))
            else:
                receiving.append(stack.enter_context(socket.socket(family, socket.SOCK_DGRAM)))
                receiving[-1].bind((address, port))

        def serve() -> None:
            while not stop.is_set():
                for link in select.select(listening + receiving, [], [], 0.1)[0]:
                    if link in listening:
                        receiving.append(stack.enter_context(link.accept()[0]))
                    elif not link.recv(1024):
                        receiving.remove(link)
                        continue
                    arrivals.append(time.time())

        thread = Thread(target=serve)
        thread.start()
        try:
            yield arrivals
        finally:
            stop.set()
            thread.join()


def add_ipv6(till: LabCluster) -> None:
    interface = till.inside("a", "ip", "-oneline", "address", "show", "to", ADDRESS).split()[1]
    till.inside("a", "ip", "address", "replace", f"{ADDRESS_6}/64", "dev", interface, "nodad")


@pytest.fixture(scope="module")
def till(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    with own_cluster(tmp_path_factory, "fenced", SPEC, "caller") as cluster:
        bridge = bridge_name(cluster.lab.plan.name)
        subprocess.run(("ip", "address", "replace", f"{OUTSIDE_6}/64", "dev", bridge, "nodad"), check=True)
        cluster.holdfast("apply", "-y", timeout_s=COMMAND_S)
        cluster.holdfast("backup", "run", "-y", timeout_s=COMMAND_S)
        cluster.holdfast("staging", "create", "-y", timeout_s=COMMAND_S)
        add_ipv6(cluster)
        yield cluster


def call(till: LabCluster, targets: list[str]) -> set[str]:
    """Return the outcomes of calls from a page of the copy, and from a command."""
    status, page = visit(till, NAME, "/" + "/".join(targets), password(till))
    assert status == 200
    command = till.holdfast("staging", "run", "--", "python3", "caller.py", "call", *targets)
    return {*page.split(), *command.stdout.split()}


@contextmanager
def calling(till: LabCluster, manner: str) -> Iterator["subprocess.Popen[bytes]"]:
    """Run the caller on the copy beside the test, as nothing that the operator's computer could end."""
    argv = till.lab.shell_argv("a", (RUN, "python3", "caller.py", manner, TARGETS[0]))
    with subprocess.Popen(argv, stdin=subprocess.DEVNULL, stderr=subprocess.PIPE) as process:
        try:
            wait_until("the caller", lambda: f"caller.py {manner}" in processes(till), 60)
            yield process
        finally:
            process.kill()


def processes(till: LabCluster) -> str:
    return till.inside("a", "ps", "-o", "args=", "-u", "app-staging_app", check=False)


def wait_for_copy(till: LabCluster) -> None:
    till.ready(300)
    wait_until("the copy", lambda: visit(till, NAME, "/", password(till))[0] == 200, 120, 1.0)


def test_a_copy_is_shut_for_pages_commands_and_its_database(till: LabCluster) -> None:
    with outside_service() as arrivals:
        assert call(till, TARGETS + INSIDE) == {"refused"}
        errors = till.inside("a", RUN, "sh", "-c", AS_SUPERUSER, stdin=THROUGH_DATABASE)
        assert errors.count("Connection refused") == 3, errors
        assert arrivals == []
        production = till.holdfast("app", "run", "--", "python3", "caller.py", "call", *TARGETS)
        assert set(production.stdout.split()) == {"reached"}
    assert "it is shut" in till.holdfast("staging", "status").stdout


def test_the_server_ends_an_opening_and_its_connections(till: LabCluster) -> None:
    with outside_service() as arrivals:
        assert "it is open" in till.holdfast("staging", "open", "--for", "1h").stdout
        assert call(till, TARGETS) == {"reached"}
        assert call(till, INSIDE[-1:]) == {"refused"}
        with calling(till, "hold") as holder:
            asked_at = time.time()
            till.holdfast("staging", "open", "--for", "30s")
            opened_at = time.time()
            end = datetime.fromisoformat(till.data("staging", "status")["open_until"]).timestamp()
            assert asked_at + 28 <= end <= opened_at + 32
            till.inside("a", "systemctl", "reload", "holdfast-firewall")
            assert b"ConnectionResetError" in holder.communicate(timeout=90)[1]
        assert call(till, TARGETS) == {"refused"}
        assert asked_at + 29 <= arrivals[-1] <= opened_at + 31
        assert till.data("staging", "status")["open"] is False

        till.holdfast("staging", "open", "--for", "1h")
        assert "it is shut" in till.holdfast("staging", "shut").stdout
        assert call(till, TARGETS) == {"refused"}


def test_nothing_gets_out_while_rules_change_or_after_a_reboot(till: LabCluster) -> None:
    with outside_service() as arrivals:
        with calling(till, "insist") as caller:
            till.inside("a", "systemctl", "stop", "holdfast-firewall")
            till.inside("a", "nft", "flush", "ruleset")
            assert not holds_within(lambda: arrivals, 2)
            till.inside("a", "systemctl", "start", "holdfast-firewall")
            assert caller.poll() is None
            till.inside("a", "systemctl", "stop", FENCE)
            assert processes(till) == ""
        assert till.data("staging", "status")["open"] is None
        assert "run holdfast apply" in till.holdfast("staging", "open", "--for", "1h", expect=1).stderr
        till.holdfast("apply", "-y", timeout_s=COMMAND_S)

        till.holdfast("staging", "open", "--for", "1h")
        till.power("off", "a")
        till.power("on", "a")
        wait_for_copy(till)
        add_ipv6(till)
        assert call(till, TARGETS) == {"refused"}

        with calling(till, "insist"):
            remove(till)
        assert arrivals == []
