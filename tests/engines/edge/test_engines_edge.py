"""What the contract cannot express of base, firewall, nginx, keepalived and app."""

import re
from datetime import UTC, datetime, timedelta

import pytest

from holdfast.config.spec import Spec
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Certificate, File, Secret, User
from holdfast.core.contract.probes import Answer, Reading, State
from holdfast.core.design.design import Design, find_engine_problems, make_design
from holdfast.engines.app.readings import read_health
from holdfast.engines.app.units import quote_for_systemd
from holdfast.engines.edge.keepalived.build import FAILED_CHECK_PENALTY, HOLDER_BONUS, priority, router_id
from holdfast.engines.edge.keepalived.readings import find_violations as address_violations
from holdfast.engines.system.base.readings import read_host
from holdfast.engines.system.firewall.build import sanitize_comment
from tests.support.cluster_files import build_design, build_spec
from tests.support.probing import http_answer

HOSTS = "hosts: {a: 10.5.0.1, b: 10.5.0.2, c: 10.5.0.3}\n"
APP = "  app: {hosts: [a, b, c], source: web, command: python3 -m web}\n"


def spec(*layers: str, hosts: str = HOSTS) -> Spec:
    text = "name: test\n" + hosts + "layers:\n" + "".join(layers)
    return build_spec(text)


def design(*layers: str, hosts: str = HOSTS) -> Design:
    return make_design(spec(*layers, hosts=hosts))


def file(made: Design, member: str, path: str) -> str:
    found = {part.path: part.content for part in made.parts[Member(*member.split("@"))] if isinstance(part, File)}
    return found[path]


def edge(options: str = "", hosts: str = "a, b, c") -> str:
    return f"  edge: {{hosts: [{hosts}]{options}}}\n"


# base


def host_answer(**changes: str) -> Answer:
    tracking = "C0A80001,10.0.0.1,3,1700000000.0,0.000012000,0.0,0.0,1.0,0.0,0.1,0.01,0.001,64.0,Normal"
    facts = {"system": "running", "failed": "", "disk": "/:41:12:9000MB /var/lib:50:5:9000MB ", "container": "none"}
    return facts | {"tracking": tracking} | changes


@pytest.mark.parametrize(
    ("changes", "state", "reason"),
    [
        ({}, State.OK, ""),
        ({"system": "starting"}, State.STARTING, "still starting"),
        (
            {"disk": "/:41:12:9000MB /var/lib:93:5:90MB "},
            State.DEGRADED,
            "the disk of /var/lib is full: 90 MB left (93 %",
        ),
        ({"disk": "/:41:99:9000MB "}, State.DEGRADED, "99 % of its inodes"),
        ({"tracking": ""}, State.DEGRADED, "not synchronised"),
        ({"tracking": "0,,0,0.0,-2.5" + ",0" * 8 + ",Normal"}, State.DEGRADED, "2.5 s off"),
        ({"tracking": "", "container": "lxc"}, State.OK, "this container's host"),
        ({"failed": "a.service b.service "}, State.DEGRADED, "a.service, b.service"),
    ],
)
def test_a_host_says_what_ails_it(changes: dict[str, str], state: State, reason: str) -> None:
    reading = read_host(host_answer(**changes))
    assert reading.state is state
    assert reason in reading.reason


# firewall


def rules(made: Design, host: str) -> list[str]:
    text = file(made, f"firewall@{host}", "/etc/holdfast/firewall.nft")
    return [line.strip() for line in text.splitlines() if " accept" in line]


def test_every_flow_has_its_rule_and_nothing_else_is_let_in() -> None:
    made = design(edge(", vip: 10.5.0.100"), APP)
    wanted = [flow for flow in made.flows if flow.target == "a" and flow.source != "a"]
    from_flows = [line for line in rules(made, "a") if "comment" in line and "DHCPv6" not in line]
    assert len(from_flows) == len(wanted)
    assert 'ip saddr 10.5.0.2 ip protocol 112 accept comment "keepalived peers: VRRP adverts"' in from_flows
    assert 'ip saddr 10.5.0.2 tcp dport 8000 accept comment "haproxy uses http of app"' in from_flows
    assert not [line for line in from_flows if "10.5.0.1 " in line], "a host does not knock at itself"


def test_ssh_stays_open_on_its_own_port() -> None:
    made = build_design(f"name: t\n{HOSTS}ssh: {{port: 2222}}\nlayers:\n{APP}")
    ssh = [line for line in rules(made, "b") if "2222" in line]
    assert ssh == ['tcp dport 2222 accept comment "SSH is always reachable"']


def test_the_rules_replace_each_other_in_one_transaction() -> None:
    lines = file(design(APP), "firewall@a", "/etc/holdfast/firewall.nft").splitlines()
    orders = [line for line in lines if line and not line.startswith(("#", " ", "}"))]
    assert orders == ["add table inet holdfast", "delete table inet holdfast", "table inet holdfast {"]


def test_only_those_who_vote_on_the_leader_say_everything_twice() -> None:
    made = design("  database: {hosts: [a, b]}\n  dcs: {hosts: [a, b, c]}\npromises: {durability: availability}\n")
    told = file(made, "firewall@a", "/etc/holdfast/twice.nft")
    assert [line.strip() for line in told.splitlines() if " dup " in line] == [
        "tcp dport { 2380 } counter dup to ip daddr",
        "tcp sport { 2380 } counter dup to ip daddr",
    ]
    assert "ip daddr != { 10.5.0.2, 10.5.0.3 } accept" in told, "what goes to others is sent once"
    assert " dup " not in file(design(APP, "patch: {every: never}\n"), "firewall@a", "/etc/holdfast/twice.nft")


@pytest.mark.parametrize("reason", ['say "hello"', "two\nlines", "naïve → arrow", "x" * 500, "a\\b"])
def test_a_comment_cannot_break_out_of_its_quotes(reason: str) -> None:
    assert re.fullmatch(r"[ !#-\[\]-~]{1,127}", sanitize_comment(reason))


# nginx


def messages(*layers: str) -> list[str]:
    return [f"{'.'.join(map(str, each.path))}: {each.message}" for each in find_engine_problems(spec(*layers))]


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (", vip: 10.9.0.1", "layers.edge.vip: `vip: 10.9.0.1` lies outside the network 10.5.0.0/24"),
        (", vip: 10.5.0.2", "layers.edge.vip: `vip: 10.5.0.2` is the address of host b"),
        (", vip: 10.5.0.255", "layers.edge.vip: `vip: 10.5.0.255` is the network or broadcast address"),
        (", vip: nowhere", "layers.edge.vip: must be an IPv4 address such as 10.0.0.11, not 'nowhere'"),
        (", certificate: x.pem", "layers.edge.certificate: `certificate` is given without `key`"),
        (", key: x.key", "layers.edge.key: `key` is given without `certificate`"),
    ],
)
def test_a_wrong_edge_is_refused(options: str, message: str) -> None:
    # Whole files are refused as they are read, so the engine's own check is asked directly.
    from_file = "name: test\n" + HOSTS + "layers:\n" + edge(options) + APP
    with pytest.raises(Exception, match=re.escape(message.split(": ", 1)[1])):
        build_spec(from_file)


def test_a_right_edge_is_accepted() -> None:
    assert not messages(edge(", vip: 10.5.0.100, certificate: x.pem, key: x.key"), APP)


def conf(options: str = "") -> str:
    return file(design(edge(options), APP), "nginx@a", "/etc/nginx/nginx.conf")


def test_a_post_is_never_repeated() -> None:
    lines = [line.strip() for line in conf().splitlines()]
    assert "proxy_next_upstream error timeout;" in lines
    assert "non_idempotent" not in conf()


def test_transfers_outlive_a_reload_and_streams_their_silence() -> None:
    assert "worker_shutdown_timeout 300s;" in conf()
    assert '"~^websocket:" 3600000;' in conf()
    assert "timeout tunnel 1h\n" in file(design(edge(), APP), "haproxy@a", "/etc/haproxy/haproxy.cfg")


def test_only_named_load_balancers_are_believed() -> None:
    assert "set_real_ip_from" not in conf()
    text = conf(", trusted_proxies: [10.0.0.5, 2001:db8::/32]")
    assert re.findall(r"set_real_ip_from (\S+);", text) == ["10.0.0.5/32", "2001:db8::/32"]
    believed = text[text.index("geo $realip") : text.index("map $trusted")]
    assert re.findall(r"(\S+) 1;\n", believed) == ["10.0.0.5/32", "2001:db8::/32"]


@pytest.mark.parametrize(
    ("proxy", "message"),
    [
        ("lb.example", "an address or a network such as 10.0.0.5 or 10.0.0.0/24, not 'lb.example'"),
        ("10.5.0.9/8", "'10.5.0.9/8' has host bits set"),
        ("0.0.0.0/0", "0.0.0.0/0 matches every address"),
        ("'fe80::%x;y/10'", "not 'fe80::%x;y/10'"),
    ],
)
def test_a_load_balancer_is_an_address_or_a_network(proxy: str, message: str) -> None:
    with pytest.raises(Exception, match=re.escape(message)):
        spec(edge(f", trusted_proxies: [10.0.0.5, {proxy}]"), APP)


def test_port_80_redirects_or_serves() -> None:
    assert "return 308 https://" in conf()
    assert "return 308" not in conf(", plain_http: serve")
    assert conf(", plain_http: serve").count("listen 80 default_server") == 1


def test_all_edges_show_one_certificate() -> None:
    made = design(edge(", vip: 10.5.0.100, server_name: shop.example"), APP)
    found = {each for each in made.certificates() if each.name == "pki/edge"}
    assert found == {
        Certificate(
            "pki/edge",
            "shop.example",
            ("shop.example", "edge.holdfast.internal"),
            ("10.5.0.100", "10.5.0.1", "10.5.0.2", "10.5.0.3"),
            for_browsers=True,
        )
    }


def test_the_users_own_certificate_takes_the_place_of_the_clusters() -> None:
    made = design(edge(", certificate: tls/shop.pem, key: tls/shop.key"), APP)
    assert Secret("edge/own.key", file="tls/shop.key") in made.secrets()
    assert file(made, "nginx@a", "/etc/nginx/tls/edge.key") == "@@edge/own.key@@"
    assert "pki/edge" not in {each.name for each in made.certificates()}


@pytest.mark.parametrize(
    ("options", "lifetime", "days"),
    [("", 90, 25), (", acme: ops@example.org", 45, 13), (", certificate: tls/shop.pem, key: tls/shop.key", 45, 30)],
)
def test_a_certificate_is_warned_of_in_time_and_no_gate_waits_for_that(
    options: str, lifetime: int, days: int
) -> None:
    made = design(edge(options), APP)
    (probe,) = made.components["nginx"].probes(made.contexts[Member("nginx", "a")])
    counters = "Active connections: 1 \nserver accepts handled requests\n 1 1 1 \n"
    end = datetime(2027, 3, 18, 5, 6, 26, tzinfo=UTC)
    validity = {"validity": [(end - timedelta(days=lifetime)).isoformat(), end.isoformat()]}
    found = [
        probe.read(http_answer(counters, date=f"{end - timedelta(days=left):%a, %d %b %Y %T} GMT") | validity)
        for left in (days, days - 1)
    ]
    assert [each.state for each in found] == [State.OK, State.OK]
    assert [bool(each.warning) for each in found] == [False, True]


# keepalived


def test_router_ids_are_legal() -> None:
    assert [router_id(address) for address in ("10.0.0.100", "10.0.1.0", "10.0.0.255")] == [100, 255, 255]


def test_standbys_take_over_one_after_the_other_and_never_from_a_sound_holder() -> None:
    made = design(edge(", vip: 10.5.0.100, interface: eth1"), APP)
    texts = [file(made, f"keepalived@{host}", "/etc/keepalived/keepalived.conf") for host in "abc"]
    assert [re.findall(r"down_timer_adverts (\d+)", text)[0] for text in texts] == ["12", "16", "20"]
    assert all("nopreempt\n" not in text for text in texts)
    assert "name=eth1" in file(made, "keepalived@a", "/usr/local/lib/holdfast/vip-interface")


@pytest.mark.parametrize("hosts", [1, 2, 3, 4, 6])
def test_a_holder_outweighs_all_and_a_failing_one_nobody(hosts: int) -> None:
    points = [priority(place, hosts) for place in range(hosts)]
    assert len(set(points)) == hosts
    assert min(points) + HOLDER_BONUS > max(points)
    assert max(points) + HOLDER_BONUS - FAILED_CHECK_PENALTY <= min(points)
    assert max(points) + HOLDER_BONUS < 255


def test_without_a_floating_address_nothing_holds_one() -> None:
    assert not design(edge(), APP).members_of("keepalived")


def test_two_holders_are_a_violation() -> None:
    def holding(*hosts: str) -> dict[Member, Reading]:
        roles = {host: "holder" if host in hosts else "standby" for host in "abc"}
        return {Member("keepalived", host): Reading(State.OK, role) for host, role in roles.items()}

    assert not address_violations(holding())
    assert not address_violations(holding("b"))
    assert address_violations(holding("a", "c")) == ("the floating address is held by a and c at once",)


# app


@pytest.mark.parametrize(
    ("command", "words"),
    [
        ("python3 -m shop", '"python3" "-m" "shop"'),
        ("run 'two words' \"it's\"", '"run" "two words" "it\'s"'),
        ("echo $HOME 100%", '"echo" "$$HOME" "100%%"'),
        (r"say 'a\b' '\"'", r'"say" "a\\b" "\\\""'),
    ],
)
def test_a_command_reaches_systemd_unchanged(command: str, words: str) -> None:
    assert quote_for_systemd(command) == words


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ("command: x", "neither `source` nor `package` is given"),
        ("source: web, package: web, command: x", "both `source` and `package` are given"),
        ("source: web", "`command` is missing"),
        ('source: web, command: "it\'s"', "command of layer app cannot be split into words"),
        (
            "source: web, command: x, port: 5432}, database: {hosts: [a, b, c]",
            "port 5432 is taken by postgres@a",
        ),
        ("source: web, command: x, port: 81", "port 81 needs root"),
        ("source: web, command: x, environment: {DATABASE_URL: x}", "DATABASE_URL is set by the layer itself"),
        ("source: web, command: x, environment: {a.b: '1'}", "a.b has a dot"),
        ("source: web, command: x, environment: {A-B: '1'}", "the name 'A-B' in environment of layer app must be"),
        ('source: web, command: x, environment: {A: "1\\a2"}', "the character U+0007 is not allowed in a value"),
        ("source: web, command: x, packages: [Python!]", "the name of a Debian package, not 'Python!'"),
    ],
)
def test_a_wrong_application_is_refused(options: str, message: str) -> None:
    with pytest.raises(Exception, match=re.escape(message)):
        spec(f"  {{app: {{hosts: [a, b, c], {options}}}}}\n")


@pytest.mark.parametrize(
    ("options", "name"),
    [
        ("", "10.5.0.2:8000"),
        (", vip: 10.5.0.100", "10.5.0.100"),
        (", vip: 10.5.0.100, server_name: shop.example", "shop.example"),
    ],
)
def test_an_application_is_asked_under_the_name_that_visitors_use(options: str, name: str) -> None:
    made = design(edge(options), APP)
    asked = file(made, "haproxy@b", "/etc/haproxy/haproxy.cfg")
    assert f' hdr Host "{name}" hdr X-Forwarded-Proto https ' in asked
    probe, *_ = made.components["app"].probes(made.contexts[Member("app", "b")])
    assert probe.collect.options["headers"] == {"Host": name, "X-Forwarded-Proto": "https"}


@pytest.mark.parametrize(
    ("answer", "state", "reason"),
    [
        (http_answer("ok"), State.OK, ""),
        (http_answer("", 302, location="/login"), State.OK, ""),
        (http_answer("", 301, location="https://www.shop.example/up"), State.OK, ""),
        (
            http_answer("", 301, location="https://shop.example/up"),
            State.DOWN,
            "must trust the header X-Forwarded-Proto",
        ),
        (
            http_answer("Who?", 400),
            State.DOWN,
            "answers 400: Who? (requested with Host: shop.example; if the application",
        ),
        (http_answer("Not Found", 404), State.DOWN, "health check has another path, set the option `health`"),
        (http_answer("", 503), State.DOWN, "its health path /up answers 503: no text"),
    ],
)
def test_an_answer_to_a_visitor_is_health_and_a_circle_is_not(answer: Answer, state: State, reason: str) -> None:
    reading = read_health(answer, host_header="shop.example", path="/up")
    assert reading.state is state
    assert reason in reading.reason


def environment(made: Design) -> dict[str, str]:
    lines = file(made, "app@b", "/etc/holdfast/app.env").splitlines()
    return dict(line.split("=", 1) for line in lines if not line.startswith("#"))


def test_an_application_is_told_where_its_data_is() -> None:
    made = design(APP, "  database: {hosts: [a, b, c]}\n", "  cache: {hosts: [a, b, c]}\n")
    found = environment(made)
    tls = "sslmode=verify-full&sslrootcert=/etc/holdfast/ca.crt"
    assert found["DATABASE_URL"] == f'"postgresql://app:@@database/app@@@127.0.0.1:5000/app?{tls}"'
    assert found["DATABASE_REPLICA_URL"] == f'"postgresql://app:@@database/app@@@127.0.0.1:5001/app?{tls}"'
    assert found["CACHE_URL"] == '"redis://app:@@cache/app@@@127.0.0.1:5002/0"'
    assert (found["HOST"], found["PORT"]) == ('"10.5.0.2"', '"8000"')


def test_an_application_without_data_layers_gets_no_addresses() -> None:
    options = "source: web, command: x, environment: {GREETING: 'say \"hi\"'}"
    found = environment(design(f"  app: {{hosts: [b], {options}}}\n", hosts="hosts: {b: 10.5.0.2}\n"))
    assert found == {"GREETING": '"say \\"hi\\""', "HOST": '"10.5.0.2"', "PORT": '"8000"'}


def test_a_package_needs_no_release_folder() -> None:
    made = design("  app: {hosts: [a, b, c], package: gitea, command: gitea web, packages: [git]}\n")
    parts = made.parts[Member("app", "a")]
    assert [part.name for part in parts if isinstance(part, User)] == ["app"]
    assert "WorkingDirectory=/var/lib/app" in file(made, "app@a", "/etc/systemd/system/app.service")
