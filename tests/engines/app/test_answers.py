"""Why an application redirects or refuses visitors. The application is a small server on the loopback address."""

from http.server import BaseHTTPRequestHandler, HTTPServer
from threading import Thread

import pytest

from holdfast.core.contract.hooks.inspection import Strength
from holdfast.core.contract.member import Member
from holdfast.engines.app.inspection import read_answers
from holdfast.engines.app.probes import inspections
from holdfast.engines.app.service.answers import collect, examine_files
from tests.support.guarded_site import OPEN_PATHS, guarded_site

REDIRECTS = {
    "/plain": "http://shop.test/plain",
    "/self": "/self",
    "/cart": "/login?next=SECRET",
    "/login": "/cart",
    "/old": "https://old.example.org/?token=SECRET",
    "/local": "http://localhost:8000/",
    "/moved": "/bad",
    "/cookie": "/cookie",
}


class Site(BaseHTTPRequestHandler):
    def do_GET(self):
        path = self.path.partition("?")[0]
        target = "" if path == "/cookie" and "seen=1" in self.headers.get("Cookie", "") else REDIRECTS.get(path)
        self.send_response(302 if target else 400 if path == "/bad" else 200)
        self.send_header("Location", target or "")
        self.send_header("Set-Cookie", "seen=1; Path=/")
        self.end_headers()
        self.wfile.write(b"<title>Invalid host header</title>")

    def log_message(self, *_):
        pass


@pytest.fixture(scope="module")
def port():
    with HTTPServer(("127.0.0.1", 0), Site) as server:
        Thread(target=server.serve_forever, args=(0.01,)).start()
        yield server.server_port
        server.shutdown()


@pytest.mark.parametrize(
    ("path", "strength", "expected"),
    [
        (
            "/plain",
            Strength.DECISIVE,
            "loop: https://shop.test/plain → http://shop.test/plain → https://shop.test/plain",
        ),
        ("/self", Strength.DECISIVE, "X-Forwarded-Proto"),
        ("/cart", Strength.DECISIVE, "https://shop.test/login?* → https://shop.test/cart"),
        ("/local", Strength.DECISIVE, "http://localhost:8000/, which is none of its domains"),
        ("/old", Strength.SATURATED, "https://old.example.org/"),
        ("/moved", Strength.WEAK, "answers /bad with 400: Invalid host header"),
    ],
)
def test_the_chain_is_followed_within_the_application(port, path, strength, expected):
    answer = collect([path], "https://shop.test/", ["shop.test"], "127.0.0.1", port, None)
    (suspect,) = read_answers(answer, "shop", "a").suspects
    assert suspect.strength is strength
    assert expected in repr(suspect)
    assert "SECRET" not in repr(suspect)


def test_a_redirect_that_sets_a_cookie_is_no_loop_and_a_page_no_suspect(port):
    answer = collect(["/cookie", "/"], "https://shop.test/", [], "127.0.0.1", port, None)
    assert [visit["ending"] for visit in answer["visits"]] == ["page", "page"]
    assert all(suspect.strength < Strength.DECISIVE for suspect in read_answers(answer, "shop", "a").suspects)


@pytest.mark.slow
def test_no_url_or_hop_passes_the_rules_of_the_edge():
    with guarded_site() as site:
        calls = (inspection.collect for inspection in inspections(site.design.contexts[Member("app", "a")]))
        (options,) = (call.options for call in calls if "urls" in call.options)
        answer = collect(**{**options, "urls": site.entrances, "address": "127.0.0.1", "port": site.port})
    assert site.seen == set(OPEN_PATHS)
    assert {visit["ending"] for visit in answer["visits"]} == {"page"}


@pytest.mark.parametrize(
    ("rules", "expected"),
    [
        ("Require all denied", "403, by the rule at uploads/.htaccess:1: Require all denied"),
        ("<IfModule x>\n# why\nDeny from all\n</IfModule>", "403, by the rule at uploads/.htaccess:3"),
        ('<FilesMatch "\\.jpg$">\nRequire all denied\n</FilesMatch>', "403, by the rule"),
        ("RewriteRule \\.jpg$ - [F,L]", "403, by the rule"),
        ("RewriteCond %{HTTP_REFERER} !shop\nRewriteRule \\.jpg$ - [F]", "403, perhaps by the rule"),
        ("Deny from 192.0.2.1", "403, perhaps by the rule"),
        (
            "<Files *.php>\nRequire all denied\n</Files>\nRewriteRule ^private/ - [F]\nRequire all granted",
            "403: Forbidden",
        ),
    ],
)
def test_only_a_rule_that_fits_the_path_is_blamed(tmp_path, rules, expected):
    (tmp_path / "uploads").mkdir()
    (tmp_path / "uploads/.htaccess").write_text(rules)
    (tmp_path / "uploads/cat.jpg").touch()
    visit = {"chain": ["https://shop.test/uploads/cat.jpg"], "status": 403, "title": "Forbidden", "ending": "page"}
    answer = {"visits": [visit | examine_files(tmp_path, "uploads/cat.jpg", 403)]}
    assert expected in read_answers(answer, "shop", "a").suspects[0].summary


def test_the_first_missing_part_of_a_path_is_named(tmp_path):
    (tmp_path / "storage").symlink_to("/nonexistent")
    assert examine_files(tmp_path, "storage/a/cat.jpg", 404) == {"rules": [], "missing": "storage"}
