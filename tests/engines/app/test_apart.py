"""Applications apart from each other: what one is told, may connect to and may listen on says nothing of another."""

import re
from functools import cache

import pytest

from holdfast.config.errors import SpecError
from holdfast.config.parse import parse
from holdfast.core.contract.kinds import LocalCacheTerms, LockTerms
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File
from holdfast.core.contract.probes import Output
from holdfast.core.design.design import Design, make_design, weaknesses
from holdfast.engines.app.spec import container_id_range
from holdfast.engines.cache.valkey.readings import read_server
from holdfast.engines.system.firewall.build import OUTGOING_RULES
from tests.support.applications import refused
from tests.support.cluster_files import build_spec

TEXT = """\
name: office
hosts: {a: 10.5.0.1, b: 10.5.0.2, c: 10.5.0.3}
layers:
  edge: {vip: 10.5.0.100}
  app: {domains: [shop.example.org], source: shop, command: python3 -m shop}
  news: {kind: app, domains: [news.example.org], source: news, command: python3 -m news}
  cache: {}
"""
WORKERS = ", workers: {mail: {command: python3 -m mail}}}\n"
QUEUE = "  queue: {kind: cache, eviction: noeviction}\n"


@cache
def design(text: str = TEXT) -> Design:
    return make_design(parse(text, "cluster.yaml", lambda path, _layer: path[0] * 64))


def texts(made: Design, member: str) -> dict[str, str]:
    return {part.path: part.content for part in made.parts[Member(member, "a")] if isinstance(part, File)}


def variables(made: Design, application: str) -> dict[str, str]:
    unit = "app" if application == "app" else f"app-{application}"
    lines = texts(made, application)[f"/etc/holdfast/{unit}.env"].splitlines()
    return {line.partition("=")[0]: line.partition("=")[2].strip('"') for line in lines if not line.startswith("#")}


def with_news(**options: str) -> str:
    more = "".join(f", {key}: {text}" for key, text in options.items())
    return TEXT.replace("command: python3 -m news", f"command: python3 -m news{more}")


def test_each_application_has_a_cache_and_a_password_of_its_own() -> None:
    made = design()
    own, other = variables(made, "app")["CACHE_URL"], variables(made, "news")["CACHE_URL"]
    assert own.startswith("redis://app:@@cache/app@@@127.0.0.1:5002/0")
    assert re.match(r"redis://app:@@cache-cache.news/app@@@127.0.0.1:2\d{4}/0", other)
    for member, secrets in {"app": "@@cache-cache.news/", "news": "@@cache/"}.items():
        assert not [path for path, text in texts(made, member).items() if secrets in text]


def test_who_comes_later_changes_nothing_of_what_others_have() -> None:
    """Else a second application would log out the visitors of the first, or find their sessions."""
    alone = design(re.sub("  app: .*\n", "", TEXT))
    made = design(TEXT + "  blog: {kind: app, domains: [blog.example.org], source: blog, command: python3 -m blog}\n")
    assert variables(alone, "news")["CACHE_URL"] == variables(made, "news")["CACHE_URL"]
    # Only the shares of the host's memory differ, and their file restarts nothing.
    changed = set(made.parts[Member("cache.news", "a")]) - set(alone.parts[Member("cache.news", "a")])
    assert [(part.path, part.unit) for part in changed if isinstance(part, File)] == [
        ("/etc/holdfast/cache-cache.news.json", "")
    ]
    assert len(changed) == 1


def test_a_cache_takes_the_password_alone_unless_its_application_demands_tls() -> None:
    usual, strict = design(), design(with_news(cache_tls="true"))
    acl_file = "/etc/valkey/cache.news/users.acl"
    default_user, app_user, *_ = texts(usual, "cache.news")[acl_file].splitlines()
    assert default_user == app_user.replace("user app on", "user default on")
    assert texts(strict, "cache.news")[acl_file].startswith("user default off")
    assert variables(design(with_news(cache_tls="false")), "news")["CACHE_URL"].startswith("redis://:@@")
    found = variables(strict, "news")
    tls = "ssl_ca_certs=/etc/holdfast/ca.crt&ssl_cert_reqs=required"
    assert re.fullmatch(rf"rediss://app:@@cache-cache.news/app@@@127.0.0.1:2\d{{4}}/0\?{tls}", found["CACHE_URL"])
    assert found["NODE_EXTRA_CA_CERTS"] == "/etc/holdfast/ca.crt"
    router = texts(strict, "haproxy")["/etc/haproxy/haproxy.cfg"]
    assert re.findall(r"track (cache\S+) ssl verify required", router) == [f"cache_primary/{host}" for host in "abc"]
    for member in ("app", "valkey", "firewall"):
        assert texts(strict, member) == texts(usual, member)


def test_a_queue_has_a_cache_beside_that_of_pages() -> None:
    found = variables(design(TEXT + QUEUE), "news")
    assert found["CACHE_URL"] != found["QUEUE_URL"]
    assert "cache-queue.news/app" in found["QUEUE_URL"]
    settings = texts(design(TEXT + QUEUE), "queue.news")["/etc/valkey/queue.news/holdfast.conf"]
    assert "maxmemory-policy noeviction\n" in settings


def test_an_application_may_name_one_cache_or_none() -> None:
    only = design(with_news(cache="queue") + QUEUE)
    assert "cache-queue.news/app" in variables(only, "news")["CACHE_URL"]
    assert "cache.news" not in only.components
    none = design(with_news(cache="none"))
    assert "CACHE_URL" not in variables(none, "news")
    assert "there is no cache 'pages'; write cache" in refused(with_news(cache="pages"))


@pytest.mark.parametrize(
    ("more", "told"),
    [("", True), (QUEUE, False), ("  queue: {kind: cache, eviction: volatile-lru}\n", False)],
)
def test_a_queue_in_a_cache_that_drops_any_key_is_foreseen(more: str, told: bool) -> None:
    text = TEXT.replace("python3 -m news}\n", f"python3 -m news{WORKERS}") + more
    text = text.replace("  cache: {}", "  cache: {eviction: allkeys-lru}")
    spec = build_spec(text)
    found = [each.message for each in weaknesses(spec) if "jobs" in each.message]
    assert found == ["cache may evict any key when it is full, including jobs queued for news"] * told


@pytest.mark.parametrize(
    ("facts", "told"),
    [
        ("evicted_keys:7\nmaxmemory_policy:allkeys-lru\ncmdstat_rpush:calls=3", "evicted 7 keys"),
        ("evicted_keys:7\nmaxmemory_policy:allkeys-lru\ncmdstat_set:calls=3", ""),
        ("evicted_keys:0\nmaxmemory_policy:allkeys-lru\ncmdstat_rpush:calls=3", ""),
        ("evicted_keys:7\nmaxmemory_policy:volatile-lru\ncmdstat_rpush:calls=3", ""),
        ("used_memory:95\nmaxmemory:100\nmaxmemory_policy:noeviction", "95% of `maxmemory` is in use"),
        ("used_memory:85\nmaxmemory:100\nmaxmemory_policy:noeviction", ""),
        ("used_memory:95\nmaxmemory:100\nmaxmemory_policy:allkeys-lru", ""),
        ("used_memory:95\nmaxmemory:100\nmaxmemory_policy:volatile-lru\ndb0:keys=90,expires=80,avg_ttl=9", ""),
        ("used_memory:95\nmaxmemory:100\nmaxmemory_policy:volatile-lru\ndb0:keys=90,expires=2,avg_ttl=9", "95%"),
    ],
)
def test_a_cache_says_that_jobs_may_be_gone_or_find_no_room(facts: str, told: str) -> None:
    warning = read_server(Output(0, f"role:master\n{facts}\n")).warning
    assert told in warning
    assert bool(warning) == bool(told)


def test_sharing_a_cache_without_passwords_takes_a_line() -> None:
    text = TEXT.replace("cache: {}", "cache: {engine: memcached, unencrypted: true}")
    shared = "app, news share cache, which has no password: each can read and change the others' data"
    with pytest.raises(SpecError, match=shared):
        build_spec(text)
    text = text.replace("engine: memcached", "engine: memcached, mutual_trust: true")
    assert shared in [each.message for each in weaknesses(build_spec(text))]
    apart = with_news(cache="none").replace("  cache: {}", "  cache: {engine: memcached, unencrypted: true}")
    made = design(apart)
    assert "share" not in " ".join(each.message for each in weaknesses(made.spec))
    assert "CACHE_SERVERS" not in variables(made, "news")
    closed = re.search(r'11211 \} meta skuid != \{ 0, "app" \}', texts(made, "firewall")[OUTGOING_RULES])
    assert closed


def chain(made: Design, user: str) -> str:
    """Return the rules for a system user."""
    return texts(made, "firewall")[OUTGOING_RULES].partition(f"chain of-{user} {{")[2].partition("    }\n")[0]


def test_an_application_reaches_its_own_data_and_no_port_of_others() -> None:
    made = design(TEXT + "  database: {}\n")
    port = {name: made.declarations[Member(name, "a")].offers[0].port for name in ("app", "news", "cache.news")}
    accepted = re.findall(r"ip daddr (\S+) tcp dport (\d+) accept", chain(made, "app-news"))
    (cache,) = (each.offer.port for each in made.contexts[Member("news", "a")].bindings_of(LocalCacheTerms))
    assert sorted(accepted) == [("127.0.0.1", str(each)) for each in sorted((cache, 5000, 5001), key=str)]
    assert f"tcp dport {{ {port['news']} }} accept" in chain(made, "app-news")
    closed = re.search(r"set closed .* = \{ (.*) \};", texts(made, "firewall")[OUTGOING_RULES])
    assert closed
    ports = {int(each) for each in closed[1].split(", ")}
    assert ports >= {*port.values(), cache, 2379, 5000, 5432, 8008}
    assert not ports & {22, 80, 443}


def test_mariadbs_user_reaches_no_port_of_another_engine() -> None:
    made = design(TEXT.replace("  news: {", "  news: {database: none, ") + "  database: {engine: galera}\n")
    rules = chain(made, "mysql")
    assert "dport @closed counter reject" in rules
    assert re.findall(r"dport \{ (.*) \} accept", rules) == [", ".join(map(str, listens(made, "galera")))]


def listens(made: Design, component: str) -> list[int]:
    return sorted(made.declarations[Member(component, "a")].listening_ports)


def test_names_are_resolved_where_keys_are_refused() -> None:
    """Some clouds have both at the same address."""
    rules = chain(design(), "app-news")
    assert 0 < rules.index("th dport 53 accept") < rules.index("ip daddr 169.254.0.0/16 counter reject")


def test_the_guard_of_single_workers_gives_its_way_to_no_application() -> None:
    """It asks the lock broker as root; the application does not."""
    made = design(TEXT.replace("python3 -m news}\n", "python3 -m news, schedule: {a: {command: x, at: hourly}}}\n"))
    assert made.contexts[Member("news", "a")].bindings_of(LockTerms)
    assert "2378" not in chain(made, "app-news")


def test_no_application_may_take_the_port_of_another() -> None:
    made = design()
    unit = texts(made, "news")["/etc/systemd/system/app-news.service.d/ports.conf"]
    denied = {int(port) for port in re.findall(r"^SocketBindDeny=(\d+)$", unit, re.MULTILINE)}
    own = made.declarations[Member("news", "a")].offers[0].port
    assert denied >= {8000, 5002, 443}
    assert own not in denied


def test_a_container_has_no_rights_that_a_web_application_does_not_need() -> None:
    made = design(TEXT.replace("source: news, command: python3 -m news", 'image: "registry.example.org/news:1"'))
    for path in ("/etc/systemd/system/app-news.service", "/usr/local/lib/holdfast/app-news-run"):
        text = texts(made, "news")[path]
        assert "--cap-drop=all" in text
        assert "--security-opt=no-new-privileges" in text


def test_root_in_a_container_is_one_of_its_applications_users() -> None:
    made = design(TEXT.replace("source: news, command: python3 -m news", 'image: "registry.example.org/news:1"'))
    first, last = container_id_range(made.spec.layers["news"])
    run = texts(made, "news")["/etc/systemd/system/app-news.service"]
    assert f'"--uidmap=0:{first}:65536" "--gidmap=0:{first}:65536"' in run
    rules = texts(made, "firewall")["/etc/holdfast/outgoing.nft"]
    assert f"meta skuid {first}-{last} jump of-app-news" in rules
    # systemd gives numbers of users up to 0x6fffffff, and from 0x80000000 on programs take them for negative.
    assert 0x70000000 <= first < last < 0x80000000


def test_two_containers_never_have_the_same_users() -> None:
    image = 'image: "registry.example.org/x:1"'
    both = "".join(f"  {name}: {{kind: app, domains: [{name}.org], {image}}}\n" for name in ("news", "a1094"))
    head, _, _ = TEXT.partition("  news:")
    assert "containers of layers a1094 and news would have the same user IDs" in refused(head + both)
