"""The edge keeps pages for anonymous visitors, and never one that is personal."""

import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.support.lab.cluster import LabCluster, own_cluster

pytestmark = [pytest.mark.lab, pytest.mark.long]

LIFETIME_S = 3
SPEC = f"""\
name: pages
hosts: {{a: 10.147.0.11}}
layers:
  edge: {{vip: 10.147.0.100}}
  app: {{source: numbered-pages, command: python3 counter.py, domains: [shop.test], page_cache_s: {LIFETIME_S}}}
  wiki: {{kind: app, source: numbered-pages, command: python3 counter.py, domains: [wiki.test]}}
"""


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    with own_cluster(tmp_path_factory, "pages", SPEC, "numbered-pages") as cluster:
        cluster.holdfast("apply", "-y", timeout_s=400)
        yield cluster


def fetch(site: LabCluster, path: str, *headers: str, domain: str = "shop.test", accept: str = "text/html") -> str:
    """Return the body of a page and its status, such as ``17 200``."""
    options = [f"-H{header}" for header in (f"Accept: {accept}", *headers)]
    resolve = ("--resolve", f"{domain}:443:{site.vip}")
    return site.inside("a", "curl", "-skw", " %{http_code}", *resolve, *options, f"https://{domain}{path}")


def test_a_page_is_kept_for_its_lifetime_whatever_the_application_asks_for(site: LabCluster) -> None:
    path = "/kept?Cache-Control=max-age=3600"
    first = fetch(site, path, "Cookie: _ga=1; _ga_X2=3")
    assert "_ga" not in first
    assert fetch(site, path) == first
    time.sleep(LIFETIME_S + 1)
    assert fetch(site, path) != first


def test_only_the_application_that_asks_for_it_has_a_page_cache(site: LabCluster) -> None:
    assert fetch(site, "/", domain="wiki.test") != fetch(site, "/", domain="wiki.test")
    assert "_ga" in fetch(site, "/", "Cookie: _ga=1", domain="wiki.test")


def test_one_request_fetches_a_missing_page(site: LabCluster) -> None:
    with ThreadPoolExecutor(8) as pool:
        assert len(set(pool.map(lambda _: fetch(site, "/slow"), range(8)))) == 1


@pytest.mark.parametrize(
    "header", ["Cookie: session=secret", "Cookie: _ga=1; cart=secret", "Cookie: _gab=secret", "Authorization: secret"]
)
def test_a_visitor_with_credentials_neither_fills_nor_reads_it(site: LabCluster, header: str) -> None:
    assert "secret" in fetch(site, "/account", header)
    assert "secret" not in fetch(site, "/account")
    assert "secret" in fetch(site, "/account", header)


def test_unknown_credentials_never_shape_a_cached_page(site: LabCluster) -> None:
    assert "secret" in fetch(site, "/api", "X-Api-Key: secret", accept="*/*")
    assert "secret" not in fetch(site, "/api", "X-Api-Key: secret")


@pytest.mark.parametrize(
    "header",
    ["Set-Cookie=cart=1", "Cache-Control=private", "Cache-Control=max-age=0", "Content-Type=application/json"],
)
def test_a_personal_response_is_not_kept(site: LabCluster, header: str) -> None:
    assert fetch(site, f"/?{header}") != fetch(site, f"/?{header}")


def test_languages_are_kept_apart(site: LabCluster) -> None:
    german, french = (fetch(site, "/?Vary=Accept-Language", f"Accept-Language: {name}") for name in ("de", "fr"))
    assert fetch(site, "/?Vary=Accept-Language", "Accept-Language: de") == german != french


def test_only_nginx_can_use_the_fetcher(site: LabCluster) -> None:
    """The balancer believes the visitor's address that comes from there."""
    curl = ("curl", "-so", "/dev/null", "-w", "%{http_code}", "http://127.0.0.2:7910/")
    for user in ("www-data", "nobody"):
        status = site.inside("a", "runuser", "-u", user, "--", *curl, check=False)
        assert (status != "000") == (user == "www-data")


def test_pages_outlast_an_outage_unless_they_were_deleted(site: LabCluster) -> None:
    news = fetch(site, "/news")
    assert fetch(site, "/draft").endswith(" 200")
    site.inside("a", "touch", "/var/lib/app/deleted-draft")
    time.sleep(LIFETIME_S + 1)
    assert fetch(site, "/draft").endswith(" 404")
    site.inside("a", "systemctl", "stop", "app")
    try:
        assert fetch(site, "/news") == news
        assert fetch(site, "/draft") == fetch(site, "/draft", "Cookie: session=1"), "the error without a cache"
    finally:
        site.inside("a", "systemctl", "start", "app")
