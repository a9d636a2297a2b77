"""What a stranger gets of a static and of a PHP site through the edge. The rules are in test_real_apache.py."""

import http.client
import ssl
from contextlib import closing
from urllib.parse import quote

import pytest

from tests.support.lab.cluster import own_cluster
from tests.support.site_files import (
    FILES,
    NOT_PUBLISHED,
    OFFICE,
    PRIVATE,
    PUBLIC,
    PUBLISHED,
    SERVED,
    WORDPRESS_RULES,
)

pytestmark = [pytest.mark.lab, pytest.mark.long]

NETWORK = "10.90.122"
# This computer is a trusted proxy, so that it can speak for any visitor.
SPEC = f"""\
name: private
hosts: {{a: {NETWORK}.11}}
layers:
  edge: {{trusted_proxies: [{NETWORK}.1]}}
  backup: false
  app: {{source: php, php: ., domains: [php.test], install: false, public: {PUBLIC},
        files: [wp-content/uploads], page_cache_s: 600}}
  docs: {{kind: app, source: static, static: ., domains: [static.test], install: false, public: {PUBLIC}}}
"""
STRANGER = "198.51.100.1"
GUARD = f"Require ip {OFFICE}\n"
PHP_FILES = {
    ".htaccess": WORDPRESS_RULES,
    "index.php": "<?php echo 'home';",
    "office/.htaccess": GUARD,
    "office/index.php": "<?php echo 'inside';",
    "office/sends.php": "<?php header('Content-Type: text/javascript'); header('Cache-Control: public, max-age=600');"
    "echo 'inside';",
    "marked/.htaccess": GUARD + 'Header set Cache-Control "public, max-age=600, immutable"\n',
    **dict.fromkeys(("office/a.js", "office/deep/a.4f2a9c1d.js", "office/a.css", "marked/a.js"), "inside"),
    "wp-content/uploads/plugin/a.js": "inside",
    "open.js": "for everybody",
}
RELEASE = "/opt/holdfast/app/current"


def write_sources(folder):
    for source, files in (("php", FILES | PHP_FILES), ("static", FILES)):
        for name, text in files.items():
            (folder / source / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / source / name).write_text(text)


def ask(host, path, visitor=STRANGER, kind="script"):
    headers = {"Host": host, "X-Forwarded-For": visitor, "Sec-Fetch-Dest": kind}
    headers["Accept"] = "text/html" if kind == "document" else "*/*"
    link = http.client.HTTPSConnection(f"{NETWORK}.11", context=ssl._create_unverified_context(), timeout=30)
    with closing(link):
        link.request("GET", quote(f"/{path}", safe="/?"), headers=headers)
        response = link.getresponse()
        return response.status, response.read().decode()


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with own_cluster(tmp_path_factory, "private", SPEC, write_source=write_sources) as made:
        made.holdfast("apply", "-y", timeout_s=900)
        made.ready()
        yield made


@pytest.mark.parametrize(
    ("path", "kind"),
    [
        *(
            (path, "script")
            for path in ("office/a.js", "office/deep/a.4f2a9c1d.js", "office/sends.php", "marked/a.js")
        ),
        ("office/a.css", "style"),
        ("office/", "document"),
    ],
)
def test_scripts_behind_require_ip_stay_closed_after_an_admitted_visitor_has_loaded_them(site, path, kind):
    assert [ask("php.test", path, OFFICE, kind) for _ in range(2)] == [(200, "inside")] * 2
    assert ask("php.test", path, STRANGER, kind)[0] == 403


def test_rules_that_a_plugin_writes_later_apply_at_once(site):
    path = "wp-content/uploads/plugin/a.js"
    assert ask("php.test", path) == (200, "inside")
    site.inside("a", "sh", "-c", f"echo '{GUARD}' > /var/lib/app/wp-content/uploads/plugin/.htaccess")
    assert ask("php.test", path, OFFICE) == (200, "inside")
    assert ask("php.test", path)[0] == 403


def test_the_edge_still_caches_assets_below_wordpress_s_rules(site):
    assert ask("php.test", "open.js") == (200, "for everybody")
    site.inside("a", "sh", "-c", f"echo changed > {RELEASE}/open.js")
    assert ask("php.test", "open.js", OFFICE) == (200, "for everybody")
    assert ask("php.test", "open.js?uncached") == (200, "changed\n")


@pytest.mark.parametrize("host", ["php.test", "static.test"])
def test_both_kinds_serve_web_files_and_no_private_ones(site, host):
    assert [name for name in (*PRIVATE, *NOT_PUBLISHED) if "content of" in ask(host, name, kind="empty")[1]] == []
    # The edge answers for certificate challenges itself.
    names = (name for name in (*SERVED, *PUBLISHED) if "acme-challenge" not in name)
    assert [name for name in names if ask(host, name, kind="empty") != (200, FILES[name])] == []
