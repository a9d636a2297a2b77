"""What the edge's settings make of the options; tests/lab/test_edge_traffic.py has strangers at the door itself."""

import re
from typing import Any

import pytest

from holdfast.config.errors import SpecError
from holdfast.core.contract.kinds import HttpTerms
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File
from holdfast.core.design.design import Design
from holdfast.engines.edge.nginx.build import routes
from holdfast.engines.edge.nginx.spec import NginxOptions
from holdfast.engines.edge.nginx.uploads import reserves
from holdfast.engines.system.firewall.build import render_incoming_table
from tests.support.cluster_files import build_design, cluster_file

SITE = "domains: [shop.example, news.example], "


def design(edge: str = "", site: str = "") -> Design:
    layers = f"edge: {{{edge}}}, app: {{{site}source: web, command: x}}"
    return build_design(cluster_file(layers, name="test"))


def file(made: Design, path: str) -> str:
    return next(
        each.content for each in made.parts[Member("nginx", "a")] if isinstance(each, File) and each.path == path
    )


def conf(edge: str = "", site: str = "") -> str:
    return file(design(edge, site), "/etc/nginx/nginx.conf")


def test_an_application_hears_no_name_but_the_one_by_which_it_was_chosen() -> None:
    assert "$http_host;" not in conf()
    assert "$http_upgrade;" not in conf()


@pytest.mark.parametrize(
    ("edge", "site", "refused"),
    [("", SITE, True), ("", "", False), ("trusted_proxies: [10.5.0.9]", SITE, False)],
)
def test_names_that_no_site_has_are_refused_where_there_can_be_any(edge: str, site: str, refused: bool) -> None:
    text = conf(edge, site)
    assert ("ssl_reject_handshake on;" in text) == refused
    assert not site or "server_name _ news.example shop.example;" in text


@pytest.mark.parametrize(
    ("options", "seconds"),
    [
        ({}, None),
        ({"acme": "ops@example.org"}, 365 * 86400),
        ({"certificate": "x.pem", "key": "x.key"}, 365 * 86400),
        ({"acme": "ops@example.org", "plain_http": "serve"}, None),
        ({"acme": "ops@example.org", "hsts_days": 0}, 0),
        ({"hsts_days": 2}, 2 * 86400),
    ],
)
def test_browsers_are_told_to_come_encrypted_where_they_know_the_certificate(
    options: dict[str, Any], seconds: int | None
) -> None:
    assert NginxOptions(**options).hsts_s == seconds


@pytest.mark.parametrize(
    ("size", "most_gb"), [("1m", 0.12), ("64m", 2.1), ("128m", 3.2), ("256m", 6.9), ("1g", 11.2)]
)
def test_unfinished_uploads_take_a_limited_part_of_the_disk(size: str, most_gb: float) -> None:
    classes = reserves(NginxOptions(max_body_size=size))
    assert sum(each.places * each.place_bytes for each in classes) < most_gb * 10**9
    largest_bytes = classes[0].place_bytes
    for body_bytes in (10**digits - less for digits in range(5, 10) for less in (0, 1)):
        place = next(each for each in classes if re.fullmatch(each.pattern, str(body_bytes)))
        assert min(body_bytes, largest_bytes) <= place.place_bytes


@pytest.mark.parametrize(
    ("request_", "size"),
    [
        *((f"::{protocol}:{method}", "$content_length") for protocol in ("", "h2") for method in ("GET", "DELETE")),
        *((each, "unknown") for each in (":chunked::GET", ":chunked::FOO", "::h2:POST")),
        ("260000000:::GET", "$content_length"),
    ],
)
def test_a_body_counts_whatever_the_method(request_: str, size: str) -> None:
    rules = conf().partition(" $body_size {")[2].partition("}")[0]
    found = (word for pattern, word in re.findall(r'"~(.*)" (\w+);', rules) if re.search(pattern, request_))
    assert next(found, "$content_length") == size


def test_a_path_is_limited_with_all_below_it() -> None:
    text = conf("requests_per_minute: {/wp-login.php: 30, /api/: 600}")
    patterns = [re.compile(each, re.IGNORECASE) for each in re.findall(r'"~\*(\^\S+)" \$client;', text)]
    asked = ("/api/x", "/API", "/apis", "/wp-login.php", "/wp-loginxphp")
    assert [[bool(each.search(path)) for path in asked] for each in patterns] == [
        [True, True, False, False, False],
        [False, False, False, True, False],
    ]
    assert re.findall(r"zone=path_\d:10m rate=(\w+)/m", text) == ["600r", "30r"]
    assert re.findall(r"limit_req zone=path_\d burst=(\d+) nodelay", text) == ["600", "30"]


def test_a_load_balancer_has_no_limit_and_its_visitors_do() -> None:
    made = design("trusted_proxies: [10.5.0.9, 2001:db8::/32]")
    assert re.findall(r"(\S+) saddr (\S+) accept", file(made, "/etc/nginx/holdfast/visitors.nft")) == [
        ("ip", "10.5.0.9/32"),
        ("ip6", "2001:db8::/32"),
    ]
    text = file(made, "/etc/nginx/nginx.conf")
    own = text[text.index("geo $one_client") : text.index("map $one_client")]
    assert re.findall(r"(\S+) 0;", own) == ["10.5.0.9/32", "2001:db8::/32"]


def test_the_proxy_protocol_has_ports_of_its_own_for_trusted_proxies_only() -> None:
    made = design("proxy_protocol: true, trusted_proxies: [10.5.0.9, 2001:db8::/32]", SITE)
    text = file(made, "/etc/nginx/nginx.conf")
    assert set(re.findall(r"listen (\d+) .*proxy_protocol", text)) == {"7443", "7080"}
    assert "listen 443 ssl default_server" in text
    opened = re.findall(r"(\S.*) tcp dport 7443", render_incoming_table(made.contexts[Member("firewall", "a")]))
    assert opened == ["ip saddr 10.5.0.9/32", "ip6 saddr 2001:db8::/32"]


def test_a_restart_holds_connections_to_the_proxy_ports_too() -> None:
    made = design("proxy_protocol: true, trusted_proxies: [10.5.0.9]")
    assert "{ 443, 80, 7443, 7080 }" in file(made, "/etc/nginx/holdfast/restart.nft")


def test_behind_a_tcp_balancer_no_header_of_a_visitor_is_believed() -> None:
    text = conf("proxy_protocol: true, trusted_proxies: [10.5.0.9]")
    assert re.findall(r"real_ip_header (\S+);", text) == ["proxy_protocol"]
    assert "10.5.0.9" not in text[text.index("geo $realip_remote_addr") : text.index("map $trusted")]


def test_every_public_port_has_ipv6_in_a_file_that_a_kernel_without_it_never_reads() -> None:
    made = design("proxy_protocol: true, trusted_proxies: [10.5.0.9]", SITE)
    text = file(made, "/etc/nginx/nginx.conf")
    included = re.findall(r"include /proc/sys/net/ipv\[6\](?:/\.\.){4}(\S+);", text)
    ports = [re.findall(r"listen \[::\]:(\d+)", file(made, each)) for each in included]
    assert ports == [["443", "7443", "80", "7080"], ["443", "7443"]]
    assert "[::]" not in text


@pytest.mark.parametrize(
    ("asked", "application"),
    [
        ("x.example.org/", "app"),
        ("x.example.org/wiki/a", "wiki"),
        ("shop.example.org/wiki/a", "shop"),
        ("example.org/", ""),
        ("a.b.example.org/", ""),
        ("x.example.org.evil.example/", ""),
        ("evil/x.example.org/", ""),
    ],
)
def test_a_wildcard_stands_for_one_label_and_an_exact_name_comes_first(asked: str, application: str) -> None:
    more = "source: web, command: x}, shop: {kind: app, domains: [shop.example.org], source: web, command: x},"
    made = design(
        site=f"domains: ['*.example.org'], {more} wiki: {{kind: app, domains: ['*.example.org'], path: /wiki, "
    )
    found = routes(made.contexts[Member("nginx", "a")])
    assert next((name for pattern, name in found if re.search(pattern, asked)), "") == application


@pytest.mark.parametrize(("domains", "host"), [("", "any.example.org"), (", example.org", "example.org")])
def test_no_health_check_asks_for_a_star(domains: str, host: str) -> None:
    context = design(site=f"domains: ['*.example.org'{domains}], ").contexts[Member("nginx", "a")]
    assert context.bindings_of(HttpTerms)[0].offer.terms.health_host == host


@pytest.mark.parametrize(
    ("edge", "said"),
    [
        ("acme: o@example.org", "for *.example.org requires a DNS challenge"),
        ("acme_dns: {command: x}", "`acme_dns` is given without `acme`"),
        ("acme: o@example.org, acme_dns: {}", "must have either `server` or `command`"),
        ("acme: o@example.org, acme_dns: {server: 10.5.0.9}", "must have a `key` for `server`"),
        ("proxy_protocol: true", "from trusted proxies only"),
    ],
)
def test_what_cannot_work_is_refused(edge: str, said: str) -> None:
    with pytest.raises(SpecError, match=re.escape(said)):
        design(edge, "domains: ['*.example.org'], ")
