"""Containers on any port, and internal services, in a cluster that the last version has built.

The images are made of busybox. The tests build on each other.
"""

import http.client
import shutil
import ssl
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from holdfast.engines.app.spec import port_of
from holdfast.engines.edge.haproxy.services import route_port_of
from tests.support.lab.cluster import LabCluster, own_cluster
from tests.support.lab.edges import seconds_until
from tests.support.lab.hosting import as_user
from tests.support.lab.images import EXEC_WITH_VARIABLES
from tests.support.lab.installed import install_last_release, run
from tests.support.lab.measurements import Measured

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.sequential]

OLD_SPEC = """\
name: boxnet
hosts: {a: 10.149.0.11, b: 10.149.0.12}
layers:
  edge: {hosts: [a]}
  dcs: {hosts: [a]}
  database: {hosts: [a]}
  app: {source: box, image: Containerfile, domains: [app.test], port: 3000, environment: {DELAY_S: 1},
        workers: {idle: {command: sleep 1d}}}
  free: {kind: app, source: box, image: Containerfile, domains: [free.test], database: none}
  plain: {kind: app, source: box, packages: [busybox-static], domains: [plain.test], database: none, port: 8050,
          command: busybox httpd -f -h www -p 8050}
"""
NEW_LAYERS = """\
  blog: {kind: app, source: box, image: Containerfile, domains: [blog.test], port: 80, memory_limit: 128m,
         environment: {SEARCH: "@@SEARCH_URL@@", UID: 7}, before_release: wget -qO- $SEARCH/healthz}
  clash: {kind: app, hosts: [b], source: box, image: Containerfile, domains: [clash.test], port: 5000}
  search: {kind: app, source: box, image: Containerfile.user, port: 80, database: none, clients: [blog, plain]}
  echo: {kind: app, single: true, source: box, image: Containerfile, port: 3000, database: none, clients: [blog],
         health: tcp, command: nc -ll -p 3000 -e cat}
"""
# PostgreSQL answers a request for TLS with "S".
ASK_DATABASE = r"(printf '\0\0\0\10\4\322\26\57'; sleep 1) | nc -w 2 $DB_HOST $DB_PORT | head -c 1"
# Answers every query for an IPv4 address with 203.0.113.7.
RESOLVER = r"""
import socket
server = socket.socket(type=socket.SOCK_DGRAM)
server.bind(("127.0.0.53", 53))
while True:
    query, client = server.recvfrom(512)
    answer = bytes.fromhex("c00c00010001000000010004cb007107")
    server.sendto(query[:2] + bytes.fromhex("81800001000100000000") + query[12:] + answer, client)
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    old_holdfast = install_last_release(tmp_path_factory.mktemp("last") / "version")
    with own_cluster(tmp_path_factory, "boxnet", OLD_SPEC, "box") as made:
        busybox = made.folder / "box/busybox"
        busybox.write_bytes(subprocess.check_output(made.lab.shell_argv("a", ("cat", "/bin/busybox"))))
        shutil.copymode("/bin/sh", busybox)
        run(made.folder, old_holdfast, "apply", "-y")
        yield made


def post(domain: str) -> str:
    """Send a POST through the edge. Return the server's host, its user's ID and the body, or else the error."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    connection = http.client.HTTPSConnection("10.149.0.11", timeout=20, context=context)
    try:
        connection.request("POST", "/cgi-bin/who", "posted", {"Host": domain})
        response = connection.getresponse()
        return response.read().decode().strip() if response.status == http.client.OK else f"status {response.status}"
    except (OSError, http.client.HTTPException) as error:
        return repr(error)
    finally:
        connection.close()


@contextmanager
def posting(*domains: str) -> Iterator[list[str]]:
    """Send POSTs while the block runs, and fail if one is lost. Yields the list of answers."""
    answers, is_over = list[str](), threading.Event()

    def send() -> None:
        while not is_over.wait(0.05):
            answers.extend(f"{domain} {post(domain)}" for domain in domains)

    sender = threading.Thread(target=send)
    sender.start()
    try:
        yield answers
    finally:
        is_over.set()
        sender.join()
    assert answers
    assert [answer for answer in answers if not answer.endswith("posted")] == []


def in_container(cluster: LabCluster, name: str, script: str, host: str = "b") -> str:
    argv = (*EXEC_WITH_VARIABLES, name, name, "sh", "-c", f"({script}) 2>&1")
    return cluster.inside(host, *argv, check=False).strip()


def in_new_container(cluster: LabCluster, name: str, script: str) -> str:
    """Run a script on host b as `holdfast app run` does."""
    argv = (f"/usr/local/lib/holdfast/{name}-run", f"/opt/holdfast/{name}/current", "sh", "-c", f"({script}) 2>&1")
    return cluster.inside("b", *argv, check=False).strip()


def curl(cluster: LabCluster, host: str, user: str, target: str) -> str:
    """Return the health page at ``target`` as a system user gets it, or curl's exit code: 7 means refused."""
    script = f"curl --silent --max-time 8 http://{target}/healthz || echo $?"
    return cluster.inside(host, *as_user(user), "sh", "-c", script).strip()


def ports(cluster: LabCluster, name: str) -> tuple[int, int]:
    """Return a layer's port on the hosts, and the port of its route if it is an internal service."""
    layer = cluster.design.spec.layers[name]
    return port_of(layer), route_port_of(layer)


def test_the_update_loses_no_post(cluster: LabCluster, measured: Measured) -> None:
    with posting("app.test", "free.test") as answers:
        cluster.holdfast("apply", "-y", timeout_s=600)
    measured("POSTs during the update, none lost", len(answers))
    assert "192.0.0.2" in in_container(cluster, "app", "ip address")
    assert in_container(cluster, "app-worker-idle", "wget -qO- http://$HOST:$PORT/healthz") == "ok"


def test_images_listen_on_any_port(cluster: LabCluster) -> None:
    cluster.file.write_text(OLD_SPEC + NEW_LAYERS)
    cluster.holdfast("apply", "-y", timeout_s=600)
    cluster.ready()
    assert post("blog.test").endswith(" 33 posted")
    assert post("clash.test") == "b 33 posted"
    assert in_container(cluster, "app-blog", "echo $UID") == "7"
    assert cluster.data("plan")["changes"] == []


def test_a_large_response_does_not_stall_when_its_receiver_pauses(cluster: LabCluster, measured: Measured) -> None:
    download = (
        "curl --silent http://10.149.0.12:3000/cgi-bin/large | { read -r client; sleep 0.3; echo $client; wc -c; }"
    )
    for host in cluster.hosts:
        started = time.monotonic()
        answers = cluster.inside(host, "sh", "-c", f"for i in 1 2 3 4 5; do {download}; done").split()
        measured(f"five downloads of 30 MB from host b to {host} (s)", duration_s := time.monotonic() - started)
        assert answers == ["10.149.0.12", "30000000"] * 5
        with measured.in_time():
            assert duration_s < 15


@pytest.mark.parametrize("name", ["app-blog", "app-clash"])
def test_containers_reach_their_database(cluster: LabCluster, name: str) -> None:
    assert in_container(cluster, name, ASK_DATABASE) == "S"
    assert in_new_container(cluster, name, ASK_DATABASE) == "S"


def test_a_resolver_on_the_loopback_interface_is_reached(cluster: LabCluster) -> None:
    resolv_conf = cluster.inside("b", "cat", "/etc/resolv.conf")
    cluster.inside("b", "systemd-run", "--collect", "--unit=resolver", "python3", "-c", RESOLVER)
    cluster.inside("b", "tee", "/etc/resolv.conf", stdin="nameserver 127.0.0.53\n")
    try:
        assert "203.0.113.7" in in_new_container(cluster, "app-blog", "nslookup -type=a some.test")
    finally:
        cluster.inside("b", "tee", "/etc/resolv.conf", stdin=resolv_conf)
        cluster.inside("b", "systemctl", "stop", "resolver")


def test_clients_reach_internal_services(cluster: LabCluster) -> None:
    search_route, echo_route = ports(cluster, "search")[1], ports(cluster, "echo")[1]
    for host in cluster.hosts:
        assert " 1000" in in_container(cluster, "app-blog", "wget -qO- $SEARCH/cgi-bin/who", host)
        assert curl(cluster, host, "app-plain", f"127.0.0.1:{search_route}") == "ok"
        assert in_container(cluster, "app-blog", f"(echo hi; sleep 1) | nc 127.0.0.1 {echo_route}", host) == "hi"


def test_others_are_refused(cluster: LabCluster) -> None:
    (search_port, search_route), (blog_port, _) = ports(cluster, "search"), ports(cluster, "blog")
    addresses = ("127.0.0.1", "10.149.0.11", "10.149.0.12")
    targets = [f"{address}:{port}" for address in addresses for port in (search_port, blog_port)]
    for target in targets:
        assert curl(cluster, "a", "root", target) == "ok"
        for user in ("app-plain", "postgres"):
            assert curl(cluster, "a", user, target) == "7", (user, target)
    for user in ("app-free", "postgres"):
        assert curl(cluster, "a", user, f"127.0.0.1:{search_route}") == "7", user
    others = (f"127.0.0.1:{search_route}", f"192.0.0.1:{search_route}", "127.0.0.1:5000", "10.149.0.11:2379")
    for target in (*targets, *others, "10.149.0.11:5432", "169.254.169.254:80"):
        answer = in_container(cluster, "app-free", f"wget -T 3 -qO- http://{target}/healthz", "a")
        assert "can't connect" in answer, target
    assert in_container(cluster, "app-free", "sleep 1 | nc 10.149.0.11 22").startswith("SSH-"), "public ports stay"


def test_a_restart_of_a_service_loses_no_request(cluster: LabCluster, measured: Measured) -> None:
    url = f"http://127.0.0.1:{ports(cluster, 'search')[1]}/cgi-bin/who"
    loop = f"until rm /run/stop 2>/dev/null; do curl -s -d posted {url} || echo failed; sleep 0.02; done"
    with subprocess.Popen(
        cluster.lab.shell_argv("b", ("sh", "-c", loop)), stdout=subprocess.PIPE, text=True
    ) as client:
        try:
            cluster.holdfast("app", "restart", "--app", "search", "-y")
        finally:
            cluster.inside("b", "touch", "/run/stop")
        answers = client.communicate()[0].splitlines()
    measured("requests during the restart of a service", len(answers))
    assert set(answers) == {"a 1000 posted", "b 1000 posted"}


def test_the_route_follows_health(cluster: LabCluster) -> None:
    for stopped, running in ("ab", "ba"):
        cluster.inside(stopped, "systemctl", "stop", "app-search")
        answers = in_container(cluster, "app-blog", "for i in 1 2 3 4 5 6; do wget -qO- $SEARCH/cgi-bin/who; done")
        assert answers.split() == [running, "1000"] * 6
        cluster.inside(stopped, "systemctl", "start", "app-search")
        cluster.ready()


def test_the_route_follows_a_single_instance(cluster: LabCluster, measured: Measured) -> None:
    # Unlike nc, this client does not half-close a connection that is being held.
    greet = f"exec 3<>/dev/tcp/127.0.0.1/{ports(cluster, 'echo')[1]} && echo hi >&3 && head -n 1 <&3 | grep hi"
    loop = f"until rm /run/stop 2>/dev/null; do ({greet}) || echo failed; sleep 0.02; done"
    argv = cluster.lab.shell_argv("b", ("bash", "-c", loop))
    first_host = cluster.leader("echo")
    with subprocess.Popen(argv, stdout=subprocess.PIPE, text=True) as client:
        try:
            cluster.holdfast("switchover", "--layer", "echo", "-y")
            assert cluster.leader("echo") != first_host
        finally:
            cluster.inside("b", "touch", "/run/stop")
        answers = client.communicate()[0].splitlines()
    measured("connections during the move of a single service", len(answers))
    assert set(answers) == {"hi"}


def test_a_port_refuses_connections_until_its_container_listens(cluster: LabCluster, measured: Measured) -> None:
    cluster.inside("b", "systemctl", "restart", "app")
    answers: list[str] = []
    while "ok" not in answers[-1:] and len(answers) < 1000:
        answers.append(curl(cluster, "b", "root", "10.149.0.12:3000"))
    assert set(answers) == {"7", "ok"}
    with posting("app.test") as posts:
        cluster.holdfast("app", "restart", "--app", "app", "-y")
    measured("POSTs during a rolling restart, none lost", len(posts))


def test_a_container_and_its_network_end_together(cluster: LabCluster) -> None:
    def find_helpers() -> list[str]:
        return cluster.inside("b", "pgrep", "--uid", "app-blog", check=False).split()

    target, before = f"10.149.0.12:{ports(cluster, 'blog')[0]}", find_helpers()
    cluster.inside("b", "kill", "-KILL", before[0])
    seconds_until(lambda: not {*find_helpers()} & {*before}, 20)
    seconds_until(lambda: curl(cluster, "b", "root", target) == "ok", 20)
    assert len(find_helpers()) == len(before)
    cluster.inside("b", "systemctl", "stop", "app-blog")
    assert find_helpers() == []
    assert f"holdfast_port_{ports(cluster, 'blog')[0]}" not in cluster.inside("b", "nft", "list", "tables")
    cluster.inside("b", "systemctl", "start", "app-blog")


def test_a_new_memory_limit_needs_no_restart(cluster: LabCluster) -> None:
    """Lab machines may have no memory controller, so this asks systemd instead of exceeding the limit."""
    show = ("systemctl", "show", "--value")
    cluster.ready()
    invocation = cluster.inside("b", *show, "--property=InvocationID", "app-blog")
    cluster.edit("memory_limit: 128m", "memory_limit: 192m")
    cluster.holdfast("apply", "-y")
    slice_name = cluster.inside("b", *show, "--property=Slice", "app-blog").strip()
    assert cluster.inside("b", *show, "--property=MemoryMax", slice_name).strip() == str(192 * 2**20)
    assert cluster.inside("b", *show, "--property=InvocationID", "app-blog") == invocation
