"""Traffic to internal services crosses the network encrypted, in a cluster that version 2.0 has built."""

import shutil
import subprocess
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from holdfast.engines.app.spec import port_of
from holdfast.engines.edge.haproxy.services import route_port_of
from holdfast.engines.edge.tlsproxy.build import ports_by_application
from tests.support.lab.cluster import IGNORED, LabCluster
from tests.support.lab.edges import count_packets_with, machines
from tests.support.lab.hosting import as_user
from tests.support.lab.installed import from_commit, run
from tests.support.lab.measurements import Measured
from tests.support.project import ROOT

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.sequential]

# The last release that sent this traffic in clear.
VERSION_2_0 = "3460f51b2"
A, B, MARKER = "10.90.27.11", "10.90.27.12", "for-the-service-only"
MIRROR = "source: mirror, command: python3 mirror.py"
# With version 2.0, the host a already has a TLS proxy, and b has none.
SPEC = f"""
name: inside
hosts: {{a: {A}, b: {B}}}
layers:
  backup: false
  edge: {{hosts: [b]}}
  dcs: {{hosts: [a]}}
  app: {{hosts: [a], {MIRROR}, domains: [app.test]}}
  other: {{kind: app, hosts: [a], {MIRROR}, domains: [other.test]}}
  search: {{kind: app, {MIRROR}, clients: [app]}}
  echo: {{kind: app, source: echo, command: python3 echo.py, health: tcp, single: true, clients: [app]}}
"""
# Calls both services, without ever repeating a call, until its input ends. Prints who answered, or the error.
CLIENT = """
import json, select, socket, sys, urllib.request
marker, search_port, echo_port = sys.argv[1].encode(), int(sys.argv[2]), int(sys.argv[3])
def search():
    return json.load(urllib.request.urlopen(f"http://127.0.0.1:{search_port}/", marker, timeout=40))["server"]
def echo():
    with socket.create_connection(("127.0.0.1", echo_port), timeout=40) as link, link.makefile("rb") as answer:
        host = answer.readline().decode().strip()
        link.sendall(marker)
        link.shutdown(socket.SHUT_WR)
        assert answer.read() == marker
        return host
while not select.select([sys.stdin], [], [], 0.05)[0]:
    for call in (search, echo):
        try:
            print(call.__name__, call())
        except Exception as error:
            print(call.__name__, "failed:", repr(error))
"""


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    folder = tmp_path_factory.mktemp("inside")
    shutil.copytree(ROOT / "tests/data/echo", folder / "echo", ignore=IGNORED)
    old_holdfast = from_commit(tmp_path_factory.mktemp("installed") / "old", VERSION_2_0)
    with machines(folder, SPEC) as cluster:
        run(folder, old_holdfast, "apply", "-y")
        yield cluster


@contextmanager
def without_failures(site: LabCluster, measured: Measured) -> Iterator[Counter[str]]:
    """Call the services from a while the block runs. The counter is filled with the answers at its end."""
    ports = (str(route_port_of(site.design.spec.layers[name])) for name in ("search", "echo"))
    argv, pipe = (*as_user("app"), "python3", "-c", CLIENT, MARKER, *ports), subprocess.PIPE
    answers = Counter[str]()
    with subprocess.Popen(site.lab.shell_argv("a", argv), stdin=pipe, stdout=pipe, text=True) as client:
        try:
            yield answers
        finally:
            answers.update(client.communicate()[0].splitlines())
    measured("calls", dict(answers))
    assert client.returncode == 0
    assert {"search a", "search b"} <= answers.keys() <= {"search a", "search b", "echo a", "echo b"}


def test_an_update_encrypts_without_a_failed_call(site: LabCluster, measured: Measured) -> None:
    with without_failures(site, measured):
        before = count_packets_with(site, "a", MARKER)
        print(progress := site.holdfast("apply", "-y", timeout_s=600).stderr)
        after = count_packets_with(site, "a", MARKER)
    measured("packets with a readable marker, before and after", f"{before}, {after}")
    assert before > 0
    assert after == 0
    # The servers on a would hide a gap from the client.
    assert progress.index("b: restart tlsproxy") < progress.index("a: reload-or-restart haproxy")
    site.ready()


def test_an_application_that_is_no_client_is_refused(site: LabCluster) -> None:
    def connects(user: str, address: str, port: int) -> bool:
        script = f"exec 3<>/dev/tcp/{address}/{port} && echo open"
        return site.inside("a", *as_user(user), "bash", "-c", script, check=False) == "open\n"

    spec = site.design.spec
    route = ("127.0.0.1", route_port_of(spec.layers["search"]))
    ports = (port_of(spec.layers["search"]), *(ports_by_application(spec)[name] for name in ("search", "echo")))
    for target in (route, *((address, port) for address in (A, B) for port in ports)):
        assert connects("root", *target), target
        assert not connects("app-other", *target), target
        assert not connects("nobody", *target), target
        assert connects("app", *target) == (target == route), target


def test_a_restart_and_switchovers_fail_no_call(site: LabCluster, measured: Measured) -> None:
    with without_failures(site, measured) as answers:
        site.holdfast("app", "restart", "--app", "search", "-y")
        for _ in "ab":
            site.holdfast("switchover", "--layer", "echo", "-y")
            assert count_packets_with(site, "a", MARKER) == 0
    assert {"echo a", "echo b"} <= answers.keys()
