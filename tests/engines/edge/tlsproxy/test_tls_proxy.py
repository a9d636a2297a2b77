"""No request of a visitor crosses the network unencrypted, unless the cluster file says so."""

import re
from dataclasses import replace

import pytest

from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File
from holdfast.core.design.design import make_design
from holdfast.engines.edge.tlsproxy.build import place, ports_by_application
from holdfast.state.staging_copies import Staging
from tests.support.cluster_files import build_design, build_spec, cluster_file

APP = "source: web, command: x"
BALANCER, EDGE, PROXY = "/etc/haproxy/haproxy.cfg", "/etc/nginx/nginx.conf", "/etc/tlsproxy/proxy.cfg"


def text_of(design, member, path):
    parts = design.parts[Member(*member.split("@"))]
    return next(part.content for part in parts if isinstance(part, File) and part.path == path)


def web_servers(design):
    """Return the address, the port and the options of every server to which the edge on a sends requests."""
    backends = text_of(design, "haproxy@a", BALANCER).partition("\nfrontend web\n")[2]
    return re.findall(r"^    server \S+ ([\d.]+):(\d+)(.*)", backends, re.MULTILINE)


@pytest.mark.parametrize("app", [APP, "source: web, php: .", "image: example.org/web:1", f"{APP}, single: true"])
def test_every_kind_of_application_is_reached_through_a_verified_proxy(app):
    design = build_design(cluster_file(f"edge: {{hosts: [a]}}, app: {{hosts: [b, c], {app}}}"))
    hosts = {host.address: host.name for host in design.spec.hosts}
    assert {address for address, _, _ in web_servers(design)} == {"10.5.0.2", "10.5.0.3"}
    for address, port, options in web_servers(design):
        assert re.match(rf" ssl .* verify required verifyhost {hosts[address]}\b", options)
        proxy = text_of(design, f"tlsproxy@{hosts[address]}", PROXY)
        assert f"bind {address}:{port}\n" in proxy
        assert f"server local {address}:8000\n" in proxy
        assert ("a", hosts[address], int(port)) in {(flow.source, flow.target, flow.port) for flow in design.flows}


def test_an_update_closes_no_port_in_use_and_starts_the_proxies_first():
    new, old = (build_design(cluster_file(f"edge: {{{line}}}, app: {{{APP}}}")) for line in ("", "app_tls: false"))
    assert {(port, "ssl" in options) for _, port, options in web_servers(old)} == {("8000", False)}
    assert new.flows == old.flows
    stage_of = {name: number for number, stage in enumerate(new.stages) for name in stage}
    assert stage_of["firewall"] < stage_of["tlsproxy"] < stage_of["haproxy"]


def test_there_is_no_proxy_where_nothing_could_be_read():
    layers = f"edge: {{}}, app: {{{APP}}}"
    alone = build_spec(cluster_file(layers, "a"))
    tunnelled = replace(build_spec(cluster_file(layers)), wireguard=True)
    assert place(alone, alone.layers["app"]) == place(tunnelled, tunnelled.layers["app"]) == ()


def test_the_edge_reaches_other_balancers_and_staging_copies_encrypted():
    spec = build_spec(cluster_file(f"edge: {{}}, app: {{{APP}}}"))
    design = make_design(replace(spec, stagings={"app": Staging("staging.example.org", "b")}))
    edge = text_of(design, "nginx@a", EDGE)
    assert "proxy_pass http://10.5.0." not in edge
    (port,) = re.findall(r"proxy_pass https://10\.5\.0\.2:(\d+);", edge)
    assert f"bind 10.5.0.2:{port}\n" in text_of(design, "tlsproxy@b", PROXY).partition("listen accept_staging")[2]
    assert re.findall(r"upstream (\w+) {[^}]*:7906", edge) == ["other_balancers"]
    assert "proxy_pass https://other_balancers;" in edge
    assert "bind 10.5.0.2:7906 ssl " in text_of(design, "haproxy@b", BALANCER)


def test_applications_whose_names_hash_alike_get_different_ports(monkeypatch):
    monkeypatch.setitem(ports_by_application.__globals__, "APP_TLS_SLOTS", 3)
    apps = ", ".join(f"{name}: {{kind: app, domains: [{name}.example.org], {APP}}}" for name in ("one", "six", "ten"))
    ports = ports_by_application(build_spec(cluster_file(f"edge: {{}}, {apps}")))
    assert sorted(ports.values()) == [61100, 61102, 61104]
