"""Traffic to an internal service crosses the network encrypted, and only its clients can send any."""

import re
from dataclasses import replace

import pytest

from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File
from holdfast.core.design.design import find_new_defaults, make_design
from holdfast.engines.app.spec import port_of
from holdfast.engines.edge.tlsproxy.build import ports_by_application
from holdfast.engines.system.firewall.build import OUTGOING_RULES
from tests.support.cluster_files import build_design, build_spec, cluster_file

ROUTER, PROXY = "/etc/haproxy/haproxy.cfg", "/etc/tlsproxy/proxy.cfg"
PROGRAM = "source: search, command: search"


def text_with(service=PROGRAM, hosts="b, c", others=""):
    """Return a cluster file whose application on a and b is the client of a service."""
    client = "app: {hosts: [a, b], source: web, command: web, domains: [example.org]}"
    return cluster_file(f"{client}, search: {{kind: app, hosts: [{hosts}], clients: [app], {service}}}, {others}")


def text_of(design, member, path):
    parts = design.parts[Member(*member.split("@"))]
    return next(part.content for part in parts if isinstance(part, File) and part.path == path)


def servers_of(design, host):
    """Return the host, the port and the options of each server, backups too, in a host's route to the service."""
    lines = re.findall(r"server search\.(\w)\S* [\d.]+:(\d+)(.*)", text_of(design, f"haproxy@{host}", ROUTER))
    return [(server, int(port), options) for server, port, options in lines]


def named_changes(design):
    return [default for default in find_new_defaults(design) if "internal services" in default.change]


@pytest.mark.parametrize("edge", ["", "edge: {hosts: [a]}"])
@pytest.mark.parametrize("service", [PROGRAM, "image: 'search:1', health: tcp", f"{PROGRAM}, single: true"])
def test_every_kind_of_service_on_another_host_is_reached_through_a_verified_proxy(service, edge):
    design = build_design(text_with(service, others=edge))
    own_port = port_of(design.spec.layers["search"])
    assert [server for server, _, _ in servers_of(design, "a")] == ["b", "b", "c", "c"]
    for server, port, options in servers_of(design, "a"):
        assert f" ssl verify required verifyhost {server} " in options
        address, proxy = design.spec.host(server).address, text_of(design, f"tlsproxy@{server}", PROXY)
        assert f"bind {address}:{port}\n" in proxy
        assert f"server local {address}:{own_port}\n" in proxy
        assert ("a", server, port) in {(flow.source, flow.target, flow.port) for flow in design.flows}


def test_a_server_on_the_same_host_is_reached_directly_and_each_drain_watches_the_port_in_use():
    design = build_design(text_with())
    own_port, proxy_port = port_of(design.spec.layers["search"]), ports_by_application(design.spec)["search"]
    assert {(server, port) for server, port, _ in servers_of(design, "b")} == {("b", own_port), ("c", proxy_port)}
    drain, context = design.components["haproxy"].drain, design.contexts[Member("haproxy", "b")]
    watched = [drain(context, Member("search", host)).drain_argv[-1] for host in "bc"]
    assert watched == [f"10.5.0.2:{own_port}", f"10.5.0.3:{proxy_port}"]


def test_only_the_routers_of_clients_may_connect_to_the_proxy():
    design = build_design(text_with(hosts="b", others="edge: {hosts: [c]}"))
    port = ports_by_application(design.spec)["search"]
    assert {(flow.source, flow.target) for flow in design.flows if flow.port == port} == {("a", "b")}
    for host, users in {"a": ("haproxy",), "c": ()}.items():
        egress = design.contexts[Member("firewall", host)].egress
        assert [entry.users for entry in egress.unauthenticated if entry.port == port] == [users]
        assert port in egress.private_ports
        assert not [entry for entry in egress.allowed if port in dict(entry.endpoints).values()]


def test_an_application_that_has_the_proxys_port_as_its_own_cannot_reach_the_proxy():
    port = ports_by_application(build_spec(text_with()))["search"]
    other = f"other: {{kind: app, hosts: [a], source: x, command: x, domains: [x.example.org], port: {port}}}"
    rules = text_of(build_design(text_with(others=other)), "firewall@a", OUTGOING_RULES)
    before_own_port = rules.partition("chain of-app-other")[2].partition(f"tcp dport {{ {port} }} accept")[0]
    for address in ("10.5.0.2", "10.5.0.3"):
        assert f"ip daddr {address} tcp dport {port} counter reject" in before_own_port


def test_a_single_instance_closes_the_proxys_port_before_its_own():
    design = build_design(text_with(f"{PROGRAM}, single: true"))
    script = text_of(design, "search@c", "/usr/local/lib/holdfast/app-search-drain")
    ports = [ports_by_application(design.spec)["search"], port_of(design.spec.layers["search"])]
    assert list(map(int, re.findall(r"^refuse (\d+)$", script, re.MULTILINE))) == ports


def test_an_update_closes_no_port_in_use_starts_the_proxies_first_and_is_named():
    new, old = (build_design(text_with(others=f"edge: {{{line}}}")) for line in ("", "app_tls: false"))
    assert not [options for _, _, options in servers_of(old, "a") if "ssl" in options]
    assert new.flows == old.flows
    stage_of = {name: number for number, stage in enumerate(new.stages) for name in stage}
    assert stage_of["firewall"] < stage_of["tlsproxy"] < stage_of["haproxy"] <= stage_of["search"]
    assert [default.old_line for default in named_changes(new)] == [""]
    assert named_changes(old) == []
    assert [default.old_line for default in named_changes(build_design(text_with()))] == [""]


def test_there_is_no_proxy_where_nothing_could_be_read():
    alone = build_design(text_with(hosts="a").replace("[a, b]", "[a]"))
    tunnelled = make_design(replace(build_spec(text_with()), wireguard=True))
    for design in (alone, tunnelled):
        assert "tlsproxy" not in design.components
        assert named_changes(design) == []


def test_a_service_does_not_send_an_edge_through_the_proxy_of_its_own_host():
    design = build_design(text_with(hosts="a, b", others="edge: {hosts: [a]}").replace("[a, b]", "[a]", 1))
    assert re.findall(r"listen accept_(\w+)", text_of(design, "tlsproxy@a", PROXY)) == ["search"]
    assert not [default for default in find_new_defaults(design) if "from the edge" in default.change]
