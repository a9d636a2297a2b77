"""Which URLs the replay and the diagnosis may request, given the rules of a cluster file."""

import random

import pytest

from holdfast.core.contract.guards import _read_rules, list_guards
from holdfast.core.contract.hooks.visits import may_visit
from tests.support.cluster_files import build_spec, cluster_file

RULES = "allow: {shop.test/admin: [10.0.0.0/8], /team/list.php: [10.0.0.0/8], www.inner.test: [10.0.0.0/8]}"


def guards_of(domains="domains: [shop.test, other.test, inner.test, www.inner.test]"):
    layers = f"edge: {{vip: 10.5.0.100, {RULES}}}, app: {{source: shop, command: shop, database: none, {domains}}}"
    return list_guards(build_spec(cluster_file(layers)), "/metrics")


@pytest.mark.parametrize(
    "page",
    [
        *(f"shop.test{path}" for path in ("/admin", "/admin/a?b", "/admin.json", "/team/list", "/metrics")),
        *(f"shop.test{path}" for path in ("/a/delete", "/a?action=delete", "/%64elete", "/%252564elete")),
        *(f"{host}/" for host in ("inner.test", "WWW.inner.test:443", "inner.test.", "inner.test:@shop.test")),
        "other.test/admin",
    ],
)
def test_what_is_not_visited(page):
    assert not may_visit(page, guards_of())


@pytest.mark.parametrize("path", ["/", "/administration", "/docs/admin", "/team/", "/caf%C3%A9/a%20b.css?v=/admin"])
def test_what_is_visited(path):
    assert may_visit(f"shop.test{path}", guards_of())


def test_a_word_in_the_domain_is_no_action():
    assert may_visit("verify.shop.test/")


def test_a_closed_domain_closes_an_application_that_answers_to_any_name():
    assert not may_visit("10.5.0.100/page", guards_of("health: /"))


def test_false_opens_only_its_own_path_and_only_for_its_own_option():
    guards = list(_read_rules({"/admin": "logins", "/admin/hook": False, "/admin/hook/key": "logins"}, False))
    assert may_visit("shop.test/admin/hook/7", guards)
    for path in ("/admin", "/admin/hooks", "/admin/hook/key", "/admin/hook/../users", "/admin/hook/%2e%2e/users"):
        assert not may_visit(f"shop.test{path}", guards)
    assert not may_visit("shop.test/admin/hook", [*guards, *_read_rules({"shop.test": ["10.0.0.0/8"]}, False)])


def test_no_spelling_of_a_closed_path_is_visited():
    luck, guards = random.Random(0), guards_of()
    separators = ("/", "//", "/./", "/a/../", "\\", "%2f", "%255c", ";a=1/", "/index.php/", "/a/%2e%2e/", "/a/..;/")

    def spell(word):
        forms = ((each, each.upper(), f"%{ord(each):02x}", f"%25{ord(each):02X}") for each in word)
        return "".join(luck.choices(form, (8, 4, 2, 1))[0] for form in forms)

    for _ in range(2000):
        start = luck.choice(("/", "//host/", "/index.php/", "/a/../"))
        path = luck.choice((spell("admin"), spell("team") + luck.choice(separators) + spell("list")))
        end = luck.choice(("", "/", ".json", "/7", ";a", "%00", "%20", ".", "?a=1", "#a"))
        assert not may_visit(f"shop.test{start}{path}{end}", guards)
