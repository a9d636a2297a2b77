"""Ports of images, internal services and memory limits."""

import json
from pathlib import Path

import pytest

from holdfast.config.load import load
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File
from holdfast.core.contract.probes import State, reading_of
from holdfast.core.design.design import Design, weaknesses
from holdfast.engines.app.environment import check_references
from holdfast.engines.app.spec import port_of
from holdfast.engines.edge.haproxy.build import CONFIG
from holdfast.engines.edge.haproxy.services import route_port_of
from holdfast.engines.mail.senders import sender_domains
from holdfast.engines.memory_claims import memory_claims
from holdfast.engines.system.firewall.build import OUTGOING_RULES
from holdfast.features.staging.engine.build import find_obstacle
from holdfast.state.releases import Releases
from holdfast.testing.drills.clients.endpoints import applications
from holdfast.testing.drills.faults.catalogue import faults_of
from tests.support.applications import refused
from tests.support.cluster_files import build_design, build_spec, cluster_file
from tests.support.lab.alert_receivers import self_signed

EDGE = "edge: {vip: 10.5.0.100}, database: {}"
SEARCH = "search: {kind: app, image: 'search:1', port: 7700, hosts: [b, c], clients: [app]}"
CLIENT = "app: {image: 'git:1', port: 80, hosts: [a, b], environment: {FIND: '@@SEARCH_URL@@'}}"


def image(name: str, options: str = "") -> str:
    return f"{name}: {{kind: app, image: '{name}:1', domains: [{name}.example.org], {options}}}"


def text_of(*layers: str) -> str:
    return cluster_file(", ".join((EDGE, *layers)))


def files(design: Design, component: str, host: str = "a") -> dict[str, str]:
    return {part.path: part.content for part in design.parts[Member(component, host)] if isinstance(part, File)}


def unit(design: Design, component: str, name: str) -> str:
    return files(design, component)[f"/etc/systemd/system/{name}"].replace('"', "")


def test_two_images_may_have_the_same_port_and_keep_their_ports_on_the_hosts() -> None:
    alone = build_design(text_of(image("wiki", "port: 80")))
    design = build_design(text_of(image("wiki", "port: 80"), image("blog", "port: 80")))
    wiki_port, blog_port = (port_of(design.spec.layers[name]) for name in ("wiki", "blog"))
    assert wiki_port != blog_port
    assert f" run app-wiki {wiki_port}:80 5000,5001 " in unit(design, "wiki", "app-wiki.service")
    assert files(alone, "wiki") == files(design, "wiki")
    assert 'HOST="0.0.0.0"\nPORT="80"\n' in files(design, "wiki")["/etc/holdfast/app-wiki.env"]
    assert "SocketBindDeny" not in unit(design, "wiki", "app-wiki.service.d/ports.conf")


def test_only_the_web_server_publishes_its_port() -> None:
    design = build_design(text_of(image("app", "port: 80, workers: {mail: {command: mail}}")))
    worker, runner = (
        unit(design, "app", "app-worker-mail.service"),
        files(design, "app")["/usr/local/lib/holdfast/app-run"],
    )
    for text in (worker, runner):
        assert " run app none 5000,5001,80:8000 " in text
        assert " close " not in text


def test_an_image_without_tls_finds_its_database_and_cache_at_their_default_ports() -> None:
    design = build_design(text_of("cache: {}", image("app", "port: 80, database_tls: false, cache_tls: false")))
    assert ",5432:5003,6379:5002 " in unit(design, "app", "app.service")


def test_an_image_may_listen_on_the_port_of_its_database() -> None:
    design = build_design(text_of(image("app", "port: 5000")))
    assert " run app 8000:5000 61000:5000,5001 " in unit(design, "app", "app.service")


def test_a_taken_port_on_the_hosts_has_a_way_out() -> None:
    port = port_of(build_spec(text_of(image("wiki"))).layers["wiki"])
    plain = f"blog: {{kind: app, source: blog, command: blog, domains: [blog.example.org], port: {port}}}"
    taken = f"port: 80, host_port: {port}"
    assert "set host_port of layer wiki to another port" in refused(text_of(plain, image("wiki", taken)))
    design = build_design(text_of(plain, image("wiki", "port: 80, host_port: 9001")))
    assert " 9001:80 " in unit(design, "wiki", "app-wiki.service")


def test_an_image_of_version_1_0_keeps_its_port_on_the_hosts(tmp_path: Path) -> None:
    file, releases = tmp_path / "cluster.yaml", Releases(tmp_path / ".holdfast")
    file.write_text(text_of(image("old", "port: 3000"), image("new", "port: 3000")))
    releases.folder.mkdir()
    (releases.folder / "release-old").write_text(json.dumps({"digest": "1" * 64, "line": ["1" * 64]}))
    derived_port = port_of(build_spec(file.read_text()).layers["new"])
    for release in ("2" * 64, "3" * 64, "4" * 64):
        assert [port_of(load(file).layers[name]) for name in ("old", "new")] == [3000, derived_port]
        releases.select_releases({"old": release, "new": release})
        releases.mark_live()


def test_a_client_gets_a_local_route_to_a_service_that_starts_first() -> None:
    design = build_design(text_of(CLIENT, SEARCH))
    port, route = port_of(design.spec.layers["search"]), route_port_of(design.spec.layers["search"])
    environment = files(design, "app")["/etc/holdfast/app.env"]
    assert f'FIND="http://127.0.0.1:{route}"' in environment
    assert "SEARCH_" not in environment
    assert f" 5000,5001,{route} " in unit(design, "app", "app.service")
    assert f"server search.b 10.5.0.2:{port} check\n" in files(design, "haproxy", "b")[CONFIG]
    assert "service_search" not in files(design, "haproxy", "c")[CONFIG]
    assert {flow.source for flow in design.flows if flow.port == port and flow.target == "c"} == {"a", "b"}
    order = [name for stage in design.stages for name in stage]
    assert order.index("search") < order.index("app")
    drain = design.components["haproxy"].drain
    assert drain
    assert drain(design.contexts[Member("haproxy", "a")], Member("search", "c"))


def test_the_edge_and_commands_for_visitors_do_not_know_a_service(tmp_path: Path) -> None:
    design = build_design(text_of(CLIENT, SEARCH))
    assert not any("search" in text for text in files(design, "nginx").values())
    ca_file, _ = self_signed("10.5.0.100", tmp_path)
    assert [application.name for application in applications(design, ca_file)] == ["app"]
    assert "search-kill" in {fault.name for fault in faults_of(design)}
    assert not [finding for finding in weaknesses(design.spec) if "search" in finding.message]
    spec = build_spec(text_of(CLIENT, "search: {kind: app, source: search, command: search, clients: [app]}"))
    assert "internal service" in find_obstacle(spec, spec.layers["search"])


def test_the_firewall_admits_only_clients_to_the_route_and_nobody_to_the_service() -> None:
    design = build_design(text_of(image("app"), image("wiki"), SEARCH))
    port, route = port_of(design.spec.layers["search"]), route_port_of(design.spec.layers["search"])
    egress = design.contexts[Member("firewall", "b")].egress
    assert {port, route} <= {*egress.private_ports}
    ports = {entry.untrusted.user.name: {port for _, port in entry.endpoints} for entry in egress.allowed}
    assert [user for user in ports if ports[user] & {port, route}] == ["app"]
    assert port not in ports["app"]
    rules = files(design, "firewall", "b")[OUTGOING_RULES]
    assert f'oif lo tcp dport {route} meta skuid != {{ 0, "app" }} counter reject' in rules
    assert f'oif lo tcp dport {port} meta skuid != {{ 0, "haproxy" }} counter reject' in rules


def test_a_service_needs_neither_edge_nor_http() -> None:
    client = "app: {source: shop, command: shop, hosts: [a]}"
    design = build_design(cluster_file(f"{client}, {SEARCH.replace('port', 'health: tcp, port')}"))
    assert "httpchk" not in files(design, "haproxy")[CONFIG]
    probe, *_reports = design.components["search"].probes(design.contexts[Member("search", "b")])
    assert reading_of(probe, {"connected": True}).state is State.OK
    assert reading_of(probe, {"error": "nothing listens on port 8123"}).state is State.DOWN
    assert reading_of(probe, {}).state is State.UNKNOWN


def test_a_single_service_without_http_is_waited_for_and_probed() -> None:
    design = build_design(text_of(CLIENT, SEARCH.replace("port", "health: tcp, single: true, port")))
    assert "timeout connect 500ms\n    retries 60\n" in files(design, "haproxy")[CONFIG]
    probe, *_reports = design.components["search"].probes(design.contexts[Member("search", "b")])
    holder = {"guard": "active", "host": "b", "here": True, "units": [], "jobs": {}}
    assert reading_of(probe, holder | {"health": {"connected": True}}).state is State.OK
    assert reading_of(probe, holder | {"health": {"error": "nothing listens on port 8123"}}).state is State.DOWN


def test_services_may_use_each_other() -> None:
    index = "index: {kind: app, image: 'index:1', clients: [search]}"
    design = build_design(text_of(CLIENT, SEARCH.replace("[app]", "[app, index]"), index))
    assert any({"search", "index"} <= {*stage} for stage in design.stages)


def test_a_service_takes_no_mail_domain_from_the_only_application() -> None:
    mail = "mail: {server: smtp.example.org, sender: shop@example.org, user: me, password: p, domains: [example.org]}"
    spec = build_spec(text_of(CLIENT, SEARCH) + mail)
    assert sender_domains(spec, spec.layers["app"]) == ("example.org",)


def test_a_service_cannot_have_the_variables_of_the_database() -> None:
    design = build_design(text_of(image("app"), SEARCH.replace("search: {", "db: {")))
    (problem,) = check_references(design.contexts[Member("app", "a")])
    assert problem.message.startswith("DB_HOST would refer to both an internal service")


@pytest.mark.parametrize(
    ("layers", "message"),
    [
        (f"{CLIENT}, {SEARCH.replace('[app]', '[shop]')}", "there is no other application called 'shop'; write app"),
        (f"{CLIENT}, {SEARCH.replace('port', 'domains: [a.example.org], port')}", "is not behind the edge"),
        (
            f"{image('app', 'hosts: [a], host_port: 9001')}, {SEARCH.replace('port: 7700', 'host_port: 9001')}",
            "so could reach",
        ),
        (image("app", "host_port: 80"), "1024"),
        ("app: {source: shop, command: shop, port: 80}", "port 80 needs root"),
        ("app: {source: shop, command: shop, host_port: 9001}", "only an image has a separate host port"),
        (image("app", "memory_limit: 512MB"), "write 512m"),
        (image("app", "memory_limit: 10m"), "must be 64m or more"),
    ],
)
def test_bad_options_are_refused(layers: str, message: str) -> None:
    assert message in refused(text_of(layers))


def test_all_units_of_an_application_share_one_memory_limit() -> None:
    options = "memory_limit: 1g, workers: {mail: {command: mail}}"
    design = build_design(text_of(image("app"), image("my-wiki", options)))
    assert "MemoryMax=1073741824\n" in unit(design, "my-wiki", "system-app_my_wiki.slice")
    for name in ("app-my-wiki.service", "app-my-wiki-worker-mail.service"):
        assert "\nSlice=system-app_my_wiki.slice\n" in unit(design, "my-wiki", name)
    assert "Slice=" not in unit(design, "app", "app.service")
    assert memory_claims(design.spec, "a")["my-wiki"] == {"kind": "app", "percent": 0, "least_mb": 1024}
