"""What visitors get from Debian's real nginx. Python's `re` has no limit at which it gives up, as PCRE has."""

import json
import os
import random
import time
from urllib.parse import quote

import pytest

from holdfast.engines.edge.nginx.access import GUESSES_AT_ONCE, PATH_MAX_BYTES
from holdfast.engines.edge.nginx.build import ASSET_CACHE
from holdfast.engines.edge.nginx.service.cache import expire
from tests.support.edge_rig import FRAMEWORKS, PASSWORD_FILES, WORDS, login, running_edge

pytestmark = [pytest.mark.lab, pytest.mark.skipif(os.geteuid() != 0, reason="a rig needs root")]

OFFICE = "203.0.113.7"
SCRIPT = {"Sec-Fetch-Dest": "script"}
# The request line and the headers share 40 kB.
URL_MAX = 40_000
SEPARATORS = ("//", "%2f", "%2F", "%252f", "\\", "%5c", "/./", "/%2e/", "/x/../", "/x/%2E%2e/", "/x%2f..%2f", ";a/")
SCRIPTS = ("/index.php/", "/index.php", "/app.php/", "/INDEX.php/", "/%69ndex.php/", "/index.php/index.php/", "//x/")
ENDS = ("/", ".json", ".php", ";a", "#", "#/../..", "?a", "?/../..", "%0a", "%20", "%3f", "/..", "/../", "/x")
# Repeated until the URL has its length. Each makes some pattern scan or backtrack.
FILLERS = ("/", ".php;", ".php", "/a", ";", "%25", "%2f", "/.a", "a", "a1", "/index.php", "/reset", "-", "/aaaaaaaA")


@pytest.fixture(scope="module")
def edge(tmp_path_factory):
    with running_edge(tmp_path_factory.mktemp("edge")) as made:
        yield made


def random_page(rng):
    return "".join(f"/{rng.choice(WORDS)}" for _ in range(rng.choice((0, 1, 1, 1, 2, 2, 3))))


def random_rules(rng, values, opening):
    """Return {page: value} with some closed pages, and some open ones inside them."""
    rules = {random_page(rng): rng.choice(values) for _ in range(rng.randint(1, 4))}
    for page in rng.choices(list(rules), k=rng.randint(0, 2)):
        rules.setdefault(f"{page}/{rng.choice(WORDS)}", opening)
    return rules


def rules_around(rules, page):
    """Return the values of the rules that apply to a page, the outermost first, from the innermost opening on."""
    values = []
    for path in sorted((path for path in rules if f"{page}/".startswith(f"{path}/")), key=len):
        values = [] if rules[path] in (False, "anybody") else [*values, rules[path]]
    return values


def random_spelling(rng, page):
    def spell(word):
        encoded = "".join(f"%{byte:02x}" for byte in word.encode())
        return rng.choice((*[quote(word)] * 8, word, word.upper(), encoded, quote(encoded)))

    def separate():
        return rng.choice(rng.choice((["/"], ["/"], ["/"], SEPARATORS, SCRIPTS)))

    detour = rng.choice(("", "", "", "", f"{quote(random_page(rng))}/..", f"{quote(random_page(rng))}%2f..%2f.."))
    path = detour + "".join(separate() + spell(word) for word in page.split("/")[1:]) + rng.choice(("", *ENDS))
    return path if path.startswith("/") else f"/{path}"


def lengthen(rng, path):
    """Return the URL with a long run of one or two fillers, in its path or its query."""
    length = rng.choice((600, PATH_MAX_BYTES, 15_000, URL_MAX)) - len(path.encode()) - 2
    fillers = rng.choices(FILLERS, k=rng.randint(1, 2))
    run = "".join(filler * (length // len(fillers) // len(filler)) for filler in fillers)
    return rng.choice((f"{path}{run}", f"{path}/{run}", f"{path};{run}", f"{path}?{run}", f"/{run}{path}"))


def use_random_rules(edge, rng):
    passwords = random_rules(rng, PASSWORD_FILES, False)
    allow = random_rules(rng, ([OFFICE],), "anybody") if rng.random() < 0.6 else {}
    domains = rng.choice(([""], [f"{name}.test" for name in FRAMEWORKS]))

    def write(rules):
        return json.dumps({domain + quote(page) or "/": rules[page] for page in rules for domain in domains})

    edge.use_rules(f"passwords: {write(passwords)}, allow: {write(allow)}")
    return passwords, allow


def may_see(page, passwords, allow, name, address):
    has_password = rules_around(passwords, page)[-1:] in ([], [name])
    return has_password and (address == OFFICE or not rules_around(allow, page))


@pytest.mark.parametrize("seed", range(8))
def test_no_url_reaches_a_closed_page_without_its_key(edge, seed):
    rng = random.Random(seed)
    passwords, allow = use_random_rules(edge, rng)
    for number in range(240):
        page, name = random_page(rng), rng.choice((None, *PASSWORD_FILES))
        is_plain = number % 6 == 0
        path = quote(page) + "/" if is_plain else random_spelling(rng, page)
        path = lengthen(rng, path) if number % 6 == 1 else path
        # Strangers have an address each, so that the limit on guessing hides nothing.
        is_office = rules_around(passwords, page)[-1:] == [name] and is_plain
        address = OFFICE if is_office else f"198.51.100.{number}"
        headers = (login(name) if name else {}) | rng.choice(({}, {"SCRIPT_NAME": f"/{rng.choice(WORDS)}"}))
        for framework in FRAMEWORKS:
            answer = edge.ask(f"{framework}.test{path}", headers, address)
            case = (passwords, allow, framework, path[:200], headers, answer.status, answer.text[:40])
            if is_plain:
                assert (answer.text == f"page {page}") == may_see(page, passwords, allow, name, address), case
            elif answer.text.startswith("page "):
                # /ADMIN has the password of /admin. An application that does not know it shows the page above.
                routed = answer.text.removeprefix("page ")
                inner_pages = [
                    each for each in passwords if each.startswith(f"{routed}/") and passwords[each] == name
                ]
                assert any(may_see(each, passwords, {}, name, address) for each in (routed, *inner_pages)), case
                assert may_see(routed, {}, allow, name, address), case


def cost_s(edge, url, count):
    """Return nginx's processor time for one request: the least of several rounds, as other processes add to it."""
    rounds = []
    for _ in range(3):
        before_s = edge.processor_s()
        for _ in range(count):
            edge.ask(url, address=OFFICE)
        rounds.append((edge.processor_s() - before_s) / count)
    return min(rounds)


@pytest.mark.parametrize("seed", range(2))
def test_no_url_costs_more_than_ten_ordinary_requests(edge, seed):
    rng = random.Random(seed)
    redirects = {f"/old{number}/*": "/new/*" for number in range(20)}
    headers = {"/": {"X-A": "a", "X-B": "b"}, "/shop": {"X-A": "b", "X-C": "c"}}
    rules = f"redirects: {json.dumps(redirects)}, headers: {json.dumps(headers)}"
    if seed:
        closed = {f"/{one}/{other}": "team" for one in WORDS[:3] for other in WORDS[:3]}
        rules += f", passwords: {json.dumps(closed)}, allow: {json.dumps(dict.fromkeys(closed, ('10.0.0.1',)))}"
    edge.use_rules(rules)
    reported = "/admin;" + ".php;" * 1500 + "/" * 7500
    ratios = {}
    for path in (reported, *(lengthen(rng, random_spelling(rng, random_page(rng))) for _ in range(40))):
        url = f"{rng.choice(FRAMEWORKS)}.test{path}"
        ratios[url] = cost_s(edge, url, 3) / cost_s(edge, "express.test/products/1", 3)
    worst = max(ratios, key=ratios.get)
    print(f"{ratios[worst]:.1f} times, for {len(worst)} bytes: {worst[:60]}")
    assert ratios[worst] <= 10, worst[:200]


@pytest.mark.parametrize(
    "rules", ["allow: {/admin: [10.0.0.1]}", "passwords: {/admin: team, express.test: team}", ""]
)
@pytest.mark.parametrize("page", ["/admin", "/metrics"])
def test_a_long_url_is_refused_instead_of_exhausting_a_pattern(edge, rules, page):
    edge.use_rules(rules)
    assert edge.ask(f"express.test{page};{'.php;' * 1500}{'/' * 7500}").status == 414


def test_ordinary_urls_stay_open_beside_a_closed_path(edge):
    edge.use_rules("passwords: {express.test/admin: team}")
    paths = ("/administration", "/a/admin", "/a;jsessionid=1", "/a%2Fb", "/a/b//c", "/50%25", "/my%2520file", "/a..b")
    for path in (*paths, "/" + "a" * (PATH_MAX_BYTES - 1), "/?a=/../admin", "/?" + "a" * 30_000):
        assert (path[:50], edge.ask(f"express.test{path}").status) == (path[:50], 200)
    for path in ("/admin", "//a", "/a/../b", "/" + "a" * 3000):
        assert edge.ask(f"django.test{path}").status == 200, "another site"
    for path in ("/ADMIN", "/%61dmin", "/admin.json", "/index.php/admin", "/index.phpadmin", "/app.php/admin"):
        statuses = [edge.ask(f"alias.test{path}", key).status for key in ({}, login("team"))]
        assert (path, statuses) == (path, [401, 200])
    assert [edge.ask(f"{name}.test/metrics").status for name in FRAMEWORKS] == [404, 200, 200]


@pytest.mark.parametrize(
    ("option", "closed", "opened"), [("passwords", "team", "false"), ("allow", "[10.0.0.1]", "anybody")]
)
def test_a_longer_path_is_open_again_in_its_own_spelling_only(edge, option, closed, opened):
    edge.use_rules(f"{option}: {{/: {closed}, express.test/hook: {opened}, /hook/admin: {closed}}}")
    for path in ("/hook", "/hook/", "/hook/a?b"):
        answer = edge.ask(f"express.test{path}", {"Authorization": "Bearer own"})
        assert (answer.status, answer.headers["Cache-Control"]) == (200, None)
    others = ("/", "/HOOK", "/%68ook", "/hook.php", "/hook;a", "/hooks", "/a.php/hook", "/hook/../a", "/hook/ADMIN")
    for url in (*(f"express.test{path}" for path in others), "alias.test/hook", "django.test/hook"):
        assert (url, edge.ask(url).status in (400, 401, 403)) == (url, True)


def test_a_password_opens_no_script_and_no_name_that_has_another(edge):
    edge.use_rules("passwords: {/: boss, /shop: team, express.test/admin: boss, alias.test/admin: team}")
    assert [edge.ask("php.test/app.php/shop", login(name)).status for name in PASSWORD_FILES] == [400, 400]
    assert [edge.ask("php.test/index.php/shop", login(name)).status for name in PASSWORD_FILES] == [200, 401]
    assert [edge.ask(f"{name}.test/admin", login("team")).status for name in ("express", "alias")] == [401, 200]
    edge.use_rules("passwords: {/shop: team, /shop/index.php: boss}")
    assert [edge.ask("php.test/shop/index.php", login(name)).status for name in PASSWORD_FILES] == [401, 200]


def test_guessing_is_limited_for_every_spelling_and_right_passwords_are_not(edge):
    edge.use_rules("passwords: {/admin: team}")
    for _ in range(3 * GUESSES_AT_ONCE):
        assert edge.ask("express.test/admin").status == 401
        assert edge.ask("express.test/admin", {"Authorization": "Bearer own"}).status == 401
        assert edge.ask("express.test/admin", login("team")).status == 200
        assert edge.ask("express.test/admin?status=401", login("team")).status == 401
    paths = ("/admin", "/admin.json", "/ADMIN", "/index.php/admin", "/app.php/admin", "/admin/a.js") * 4
    statuses = [
        edge.ask(f"express.test{path}", login("team", "wrong") | SCRIPT, f"2001:db8::{number}").status
        for number, path in enumerate(paths)
    ]
    assert statuses == [401] * GUESSES_AT_ONCE + [429] * (len(paths) - GUESSES_AT_ONCE)
    assert edge.ask("express.test/admin.json", login("team"), "2001:db8::1").status == 429
    assert edge.ask("express.test/shop", login("own"), "2001:db8::1").status == 200
    assert edge.ask("express.test/admin", login("team")).status == 200


REDIRECTS = {
    "www.express.test": "express.test",
    "express.test/old": "/new",
    "express.test/query": "/new?a=1",
    "express.test/part": "/new#top",
    "express.test/both": "https://other.test/new?a=1#top",
    "express.test/home": "other.test",
    "express.test/blog/*": "/news/*",
    "express.test/blog": "/archive",
    "express.test/tagged/*": "/news/*?from=old#top",
    "express.test/all/*": "/one",
    "/away/*": "http://other.test:8080",
    "/caf%C3%A9": "/$cafe",
}


@pytest.mark.parametrize(
    ("url", "location"),
    [
        ("www.express.test/a%20b/%0d%0aX:1?c=d", "https://express.test/a%20b/%0d%0aX:1?c=d"),
        *((f"express.test{path}", "https://express.test/new") for path in ("/old", "/old/", "/%6Fld")),
        ("express.test/old?b=2", "https://express.test/new?b=2"),
        ("express.test/query", "https://express.test/new?a=1"),
        ("express.test/query?b=2", "https://express.test/new?a=1&b=2"),
        ("express.test/part?b=2", "https://express.test/new?b=2#top"),
        ("express.test/both?b=2", "https://other.test/new?a=1&b=2#top"),
        ("express.test/home?b=2", "https://other.test?b=2"),
        ("express.test/blog", "https://express.test/archive"),
        ("express.test/blog/a/b?c", "https://express.test/news/a/b?c"),
        ("express.test/tagged/a?b=2", "https://express.test/news/a?from=old&b=2#top"),
        ("express.test/all/a?b=2", "https://express.test/one?b=2"),
        ("django.test/away/a?b=2", "http://other.test:8080/a?b=2"),
        ("php.test/caf%c3%a9", "https://php.test/$cafe"),
        *((url, None) for url in ("express.test/older", "express.test/old/page", "django.test/old")),
    ],
)
def test_redirects(edge, url, location):
    edge.use_rules(f"redirects: {json.dumps(REDIRECTS)}")
    answer = edge.ask(url)
    assert (answer.status, answer.headers["Location"]) == (308 if location else 200, location)


def test_header_rules(edge):
    rules = {
        "/": {"X-Frame-Options": "any site", "X-Age": 600},
        "express.test": {"X-Frame-Options": "this site", "Expires": "never"},
        "/shop": {"x-frame-options": "shop"},
        "/shop/hook/*": {"X-Frame-Options": "", "Expires": ""},
    }
    edge.use_rules(f"headers: {json.dumps(rules)}")

    def header(url, name="X-Frame-Options"):
        return edge.ask(url).headers.get_all(name)

    assert [header(f"{name}.test/shops") for name in ("express", "alias")] == [["this site"], ["any site"]]
    for path in ("/shop", "/shop/a?b", "/SHOP", "/%73hop", "/shop;a", "/index.php/shop", "/shop?status=500"):
        assert (path, header(f"express.test{path}")) == (path, ["shop"])
    assert header("django.test/shop%2fadmin") == ["shop"]
    assert header("php.test/shop/index.php/hook") is None
    assert header("django.test/a/..%2fshop") == ["any site"]
    assert header("express.test/shop/hook") is header("express.test/shop/hook", "Expires") is None
    assert [header(f"express.test/?status={status}", "Expires") for status in (200, 404)] == [["never"], ["own"]]
    assert header("php.test/", "X-Age") == ["600"]


def ask_for_assets(edge, names, status):
    """Let the application answer with a status, and return what visitors get once the edge's copies are stale."""
    edge.rig.write("/web/status", str(status))
    time.sleep(2.1)
    answers = (edge.ask(f"express.test/assets/{name}", SCRIPT) for name in names)
    return [answer.text == "script" for answer in answers]


HASHED = (
    "app.4f2a.js",
    "main.40291873.js",
    "app.55e7cbb9ba48.js",
    "index-DiwrgTda.js",
    "BxK3_a9Z.js",
    "chunk-ABCD2345.js",
    "a-1f2e3d.min.js",
)
PLAIN = (
    "debug.js",
    "SETTINGS.js",
    "jquery-3.6.0.js",
    "keys-20240101.js",
    "admin-settings.js",
    "jquery.fancyBox.js",
    "a.js?v=4f2a.js",
)


def test_a_deleted_file_is_kept_only_if_its_name_has_a_hash(edge):
    edge.use_rules("")
    names, only_hashed = (*HASHED, *PLAIN), [True] * len(HASHED) + [False] * len(PLAIN)
    assert all(ask_for_assets(edge, names, 200))
    assert all(ask_for_assets(edge, names, 500)), "while the application fails"
    assert ask_for_assets(edge, names, 404) == only_hashed
    assert ask_for_assets(edge, names, 500) == only_hashed
    assert all(ask_for_assets(edge, names, 200))
    expire(edge.rig.root / ASSET_CACHE.lstrip("/"), "express", 3600)
    assert ask_for_assets(edge, names, 500) == only_hashed, "after a release"


@pytest.mark.parametrize("refusal", [302, 401, 403, 410])
def test_a_file_that_was_refused_does_not_return_when_the_application_fails(edge, refusal):
    edge.use_rules("")
    names = (f"closed{refusal}.js", f"closed{refusal}.4f2a.js")
    assert all(ask_for_assets(edge, names, 200))
    assert not any(ask_for_assets(edge, names, refusal))
    for status in (refusal, 500):
        edge.rig.write("/web/status", str(status))
        answers = [edge.ask(f"express.test/assets/{name}", SCRIPT) for name in names]
        assert [(answer.status, answer.text) for answer in answers] == [(refusal, "")] * 2
    assert refusal != 302 or answers[0].headers["Location"] == "/login"
    assert refusal != 401 or answers[0].headers["WWW-Authenticate"] == "Basic"
    edge.rig.write("/web/status", "200")
    assert edge.ask(f"express.test/assets/{names[0]}", SCRIPT).text == "script"


@pytest.mark.parametrize(("cookie", "is_shared"), [("session=1", False), ("_ga=1", True)])
def test_a_script_that_a_session_may_have_opened_is_not_shared(edge, cookie, is_shared):
    edge.use_rules("")
    url = f"express.test/assets/internal{len(cookie)}.js?age=60"
    edge.rig.write("/web/status", "200")
    assert edge.ask(url, SCRIPT | {"Cookie": cookie}).text == "script"
    edge.rig.write("/web/status", "403")
    assert (edge.ask(url, SCRIPT).text == "script") == is_shared


@pytest.mark.parametrize("etag", ["v1", '"v1"', 'W/"v1"'])
@pytest.mark.parametrize(("destination", "kind"), [("document", "html"), ("script", "js"), ("empty", "json")])
def test_an_etag_survives_compression(edge, etag, destination, kind):
    edge.use_rules("")
    url = f"express.test/etag?type={kind}&tag={quote(etag)}"
    headers = {"Sec-Fetch-Dest": destination, "Accept-Encoding": "gzip"}
    answer = edge.ask(url, headers)
    if destination == "empty":
        assert (answer.headers["ETag"], bool(answer.headers["Content-Encoding"])) == (etag, etag.startswith("W/"))
        return
    assert (answer.headers["ETag"], answer.headers["Content-Encoding"]) == (f"W/{etag.removeprefix('W/')}", "gzip")
    # This application never answers 304 by itself. It would know a weak ETag of its own.
    if not etag.startswith("W/"):
        assert edge.ask(url, headers | {"If-None-Match": f"W/{etag}"}).status == 304
        assert edge.ask(url, headers | {"If-None-Match": "W/v0"}).status == 200


def test_the_etag_of_a_picture_stays_as_it_is(edge):
    edge.use_rules("")
    assert edge.ask("express.test/etag?type=png&tag=v1", {"Sec-Fetch-Dest": "image"}).headers["ETag"] == "v1"
