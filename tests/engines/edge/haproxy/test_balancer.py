"""How the balancer of an edge host is told of the application servers, and who may use it."""

import re

from holdfast.core.apply.drain import find_dependent_clients
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File
from holdfast.core.design.design import Design, make_design
from tests.support.cluster_files import build_design, cluster_file
from tests.support.lab.soak_files import PLAIN, PROGRAM, SoakFile


def design(edge: str = "") -> Design:
    layers = f"edge: {{{edge}}}, app: {{source: web, command: x}}, database: {{}}"
    return build_design(cluster_file(layers, name="test"))


def file(made: Design, member: str, path: str) -> str:
    parts = made.parts[Member(*member.split("@"))]
    return next(each.content for each in parts if isinstance(each, File) and each.path == path)


def balancer(made: Design, host: str = "a") -> str:
    return file(made, f"haproxy@{host}", "/etc/haproxy/haproxy.cfg")


def test_the_balancer_knows_every_server_and_decides_anew_for_each_request() -> None:
    made = design()
    farm = balancer(made).partition("\nbackend web_app\n")[2].partition("\nbackend")[0]
    servers = re.findall(r"    server (\w) 10\.5\.0\.(\d):(\d+) ssl .* verifyhost \1 track host_\1/\1 ", farm)
    assert balancer(made).count(":7902 check ") == 3, "a host is asked once, for all its applications"
    assert servers == [("a", "1", "62810"), ("b", "2", "62810"), ("c", "3", "62810")]
    assert "balance random(2)\n" in farm
    front = file(made, "nginx@a", "/etc/nginx/nginx.conf")
    assert "server unix:/run/haproxy/web-any.sock" in front


def test_a_visitor_stays_with_one_server_also_while_all_fail_their_checks() -> None:
    made = build_design(cluster_file("edge: {}, app: {source: web, command: x, sticky: true}, database: {}"))
    for name in ("web", "untested", "restarting"):
        farm = balancer(made).partition(f"\nbackend {name}_app\n")[2].partition("\nbackend")[0]
        assert re.findall(r"balance (.*)", farm) == ["hdr(X-Real-IP)"]
        assert re.findall(r"  server (\S+)", farm) == re.findall(r"use-server (\S+) if !names_host", farm) == [*"abc"]


def test_all_hosts_together_cannot_fill_a_database() -> None:
    shares = re.findall(r"default-server .*maxconn (\d+)", balancer(design()))
    assert shares == ["63", "63"], "a third of 200, less what the server's own programs need; of leader and replicas"


def test_balancers_may_ask_for_health_and_nobody_else() -> None:
    made = design("hosts: [a, b]")
    rules = file(made, "firewall@c", "/etc/holdfast/firewall.nft")
    assert 'ip saddr 10.5.0.2 tcp dport 7902 accept comment "haproxy peers: application health checks"' in rules
    # Each application is asked by its own host only, also where no visitors come in.
    asked = re.findall(r'uri "(.*?)" .* Host "(.*?)"', balancer(made, "c"))
    assert asked == [("/healthz", "10.5.0.3:8000")] * 2
    assert "frontend web" not in balancer(made, "c")


def test_only_the_edge_may_say_who_a_visitor_is() -> None:
    rules = file(design(), "firewall@a", "/etc/holdfast/outgoing.nft")
    for destination in ("ip daddr", "oif lo"):
        users = re.findall(f"{destination} .* skuid != (.*?) counter", rules)
        assert set(users) - {"{ 0 }"} == {'{ 0, "haproxy" }', '{ 0, "www-data" }'}


def test_a_drain_names_host_and_address() -> None:
    made = design()
    drain = made.components["haproxy"].drain
    assert drain
    found = drain(made.contexts[Member("haproxy", "c")], Member("app", "b"))
    assert found
    assert found.drain_argv[1:] == ("out", "b", "10.5.0.2:62810")
    assert found.undrain_argv[1:] == ("back", "b", made.spec.sources["app"].digest)


def test_every_client_can_be_asked_to_drain_whatever_it_uses() -> None:
    made = design("hosts: [a, b]")
    drained = {
        (each.client.name, each.server.component)
        for each in made.bindings
        if (drain := made.components[each.client.component].drain) and drain(made.contexts[each.client], each.server)
    }
    assert drained == {(f"{client}@{host}", "app") for client in ("haproxy", "nginx") for host in "ab"}


def test_only_members_beside_a_mount_lose_its_folder() -> None:
    made = make_design(SoakFile(PLAIN, 3, PROGRAM, "postgres files").spec)
    found = {member.host: users for member in made.members if (users := find_dependent_clients(made, member))}
    assert found == {host: (Member("app", host), Member("restic", host)) for host in "abc"}
