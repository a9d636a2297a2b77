"""What Debian's Apache serves of a static and of a PHP site, and what it lets the edge share."""

import base64
import hashlib
import http.client
import shutil
import time
from contextlib import closing, suppress
from pathlib import Path
from urllib.parse import quote

import pytest

import holdfast
from holdfast.core.contract.member import Member
from holdfast.engines.app.php import SOCKET_DIR
from holdfast.engines.app.spec import current_release, port_of, program_path
from holdfast.engines.app.static import static_command
from tests.support.cluster_files import build_design
from tests.support.rig import running_rig
from tests.support.site_files import (
    FILES,
    IMPARTIAL_RULES,
    NOT_PUBLISHED,
    OFFICE,
    PARTIAL_RULES,
    PRIVATE,
    PUBLIC,
    PUBLISHED,
    SERVED,
    WORDPRESS_RULES,
)

pytestmark = pytest.mark.long

PACKAGES = ("apache2-bin", "media-types", "passwd", "php-cli", "php-fpm", "python3")
SPEC = f"""\
name: sites
hosts: {{a: 10.5.0.1}}
layers:
  edge: {{}}
  backup: false
  app: {{source: site, php: ., domains: [php.test], files: [wp-content/uploads], public: {PUBLIC}}}
  docs: {{kind: app, source: site, static: ., domains: [static.test], path: /guide, public: {PUBLIC}}}
"""
STRANGER = {"X-Forwarded-For": "198.51.100.1"}
MEMBER = {
    "X-Forwarded-For": OFFICE,
    "Cookie": "logged=in",
    "Referer": "https://own.test/",
    "Authorization": "Basic " + base64.b64encode(b"ann:open").decode(),
}
OPENING_RULES = {
    "granted": "Require all granted",
    "any": "Satisfy Any\nAllow from all",
    "files": '<FilesMatch ".">\nRequire all granted\nSatisfy Any\n</FilesMatch>',
    "if": '<If "true">\nRequire all granted\nSetOutputFilter DEFLATE\n</If>',
    "index": "DirectoryIndex dump.sql\nFallbackResource /dump.sql\nErrorDocument 403 /dump.sql",
    "views": "Options +MultiViews\nAddType text/plain .sql",
    "rewrite": "RewriteEngine On\nRewriteRule ^dump$ dump.sql",
}
SENDS_SCRIPT = "<?php header('Content-Type: text/javascript'); header('Cache-Control: public'); echo 'asset';"
PHP_FILES = {
    ".htaccess": WORDPRESS_RULES,
    "index.php": "<?php echo 'home';",
    "sends.php": SENDS_SCRIPT,
    "to-script/.htaccess": "RewriteEngine On\nRewriteRule ^a.js$ /sends.php",
    "to-file/.htaccess": f"Require ip {OFFICE}\nRewriteEngine On\nRewriteRule . /empty/a.js",
    "to-fallback/.htaccess": f"Require ip {OFFICE}\nRewriteEngine Off\nFallbackResource /empty/a.js",
    "odd name/.htaccess": f"Require ip {OFFICE}",
    **{f"opening-{name}/.htaccess": rules for name, rules in OPENING_RULES.items()},
    **{f"opening-{name}/dump.sql": "content of a dump" for name in OPENING_RULES},
    **{f"{name}/.htaccess": rules for name, rules in (IMPARTIAL_RULES | PARTIAL_RULES).items()},
    **{f"{name}/{path}": "asset" for name in IMPARTIAL_RULES | PARTIAL_RULES for path in ("a.js", "b/c d/a.js")},
    **{f"{name}/b/.htaccess": "Options -Indexes" for name in PARTIAL_RULES},
    **dict.fromkeys(("to-script/a.js", "odd name/a.js", "later/a.js", "wp-content/uploads/a.js"), "asset"),
    **dict.fromkeys(("deep/" * 20 + "a.js", "empty/a.png"), "asset"),
    "deep/" * 20 + ".htaccess": f"Require ip {OFFICE}",
}


class Sites:
    def __init__(self, rig, design):
        self.rig, self.layers = rig, design.spec.layers

    def write(self, layer, files):
        for name, text in files.items():
            path = self.rig.root / current_release(self.layers[layer])[1:] / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(text.encode())

    def ask(self, layer, path, headers=STRANGER):
        prefix = "" if path == "healthz" else self.layers[layer].options.path
        link = http.client.HTTPConnection("10.5.0.1", port_of(self.layers[layer]), timeout=30)
        with self.rig.network(), closing(link):
            link.request(
                "GET",
                quote(f"{prefix}/{path}"),
                headers={"X-Forwarded-Proto": "https", "X-Request-ID": "1", **headers},
            )
            response = link.getresponse()
            response.text = response.read().decode()
            return response

    def wait(self, layer):
        deadline = time.monotonic() + 120
        while time.monotonic() < deadline:
            with suppress(OSError):
                if self.ask(layer, "healthz").status < 300:
                    return
            assert self.rig.processes[layer].poll() is None, f"{layer} has ended"
            time.sleep(0.1)
        raise AssertionError(f"{layer} does not answer")


@pytest.fixture(scope="module")
def sites(tmp_path_factory):
    design = build_design(SPEC)
    php, static = design.spec.layers["app"], design.spec.layers["docs"]
    with running_rig(tmp_path_factory.mktemp("apache") / "rig", design, PACKAGES) as rig:
        made = Sites(rig, design)
        for layer in ("app", "docs"):
            rig.install(design, Member(layer, "a"), {secret.name: "unused" for secret in design.secrets()})
            made.write(layer, FILES)
        made.write("app", PHP_FILES)
        made.write("docs", {"404.html": "own page"})
        rig.run("ln", "-s", "address", f"{current_release(php)}/linked")
        rig.write("/etc/passwords", "ann:{SHA}" + base64.b64encode(hashlib.sha1(b"open").digest()).decode())
        # In place of Holdfast's program and of the journal, which a rig does not have.
        shutil.copytree(Path(holdfast.__file__).parent, rig.root / "usr/lib/python3/dist-packages/holdfast")
        rig.write(
            program_path(php, "htaccess"), '#!/bin/sh\nexec python3 -m holdfast.engines.app.service.htaccess "$@"'
        )
        for package in ("engines/app", "engines"):
            rig.write(f"/usr/lib/python3/dist-packages/holdfast/{package}/__init__.py", "")
        rig.write("/usr/bin/logger", "#!/bin/sh\nexec cat")
        rig.run("chmod", "755", "/usr/bin/logger")
        rig.run("install", "-d", "-o", "app", SOCKET_DIR)
        as_app = ("setpriv", "--reuid=app", "--regid=app", "--init-groups")
        rig.start("app", *as_app, "env", "PHP_CHILDREN=2", program_path(php, "php"))
        as_docs = ("setpriv", "--reuid=app-docs", "--regid=app-docs", "--init-groups")
        rig.start("docs", *as_docs, *static_command(static).split())
        try:
            made.wait("app")
            made.wait("docs")
            yield made
        finally:
            # PHP and its Apache have sessions of their own, which only the start script ends.
            rig.stop("app")


def is_shared(response):
    return response.headers["X-Accel-Expires"] is None and "public" in (response.headers["Cache-Control"] or "")


@pytest.mark.parametrize(("layer", "refusal"), [("app", 403), ("docs", 404)])
def test_both_kinds_refuse_the_same_files(sites, layer, refusal):
    answers = {name: sites.ask(layer, name) for name in (*PRIVATE, *NOT_PUBLISHED)}
    assert [name for name, answer in answers.items() if answer.status != refusal or "content of" in answer.text] == []


@pytest.mark.parametrize("layer", ["app", "docs"])
def test_both_kinds_serve_web_files_and_what_is_published(sites, layer):
    assert [name for name in (*SERVED, *PUBLISHED, "imprint") if sites.ask(layer, name).text != FILES[name]] == []


@pytest.mark.parametrize("layer", ["app", "docs"])
def test_no_other_spelling_and_no_later_file_is_served(sites, layer):
    sites.write(layer, dict.fromkeys(("later.tar.xz", "later.sql\n", "a.css\n", "x\n/.env"), "content of a copy"))
    paths = (
        "later.tar.xz",
        "later.sql\n",
        "a.css\n",
        "x\n/.env",
        "dump.sql/",
        "dump.sql/a.css",
        "/./sub/../dump.sql",
    )
    assert [path for path in paths if "content of" in sites.ask(layer, path).text] == []


@pytest.mark.parametrize("name", OPENING_RULES)
def test_a_site_s_own_rules_open_no_private_file(sites, name):
    for path in ("dump.sql", "dump", "", "missing"):
        assert "content of" not in sites.ask("app", f"opening-{name}/{path}").text, path


def test_a_static_site_answers_a_private_file_like_a_missing_one(sites):
    assert {sites.ask("docs", path).text for path in ("dump.sql", ".env", "missing")} == {"own page"}


def test_scripts_run_and_missing_files_reach_the_site(sites):
    assert {sites.ask("app", path).text for path in ("", "index.php", "a/page", "missing.zip")} == {"home"}


@pytest.mark.parametrize("name", IMPARTIAL_RULES)
def test_assets_are_shared_below_rules_that_treat_all_visitors_equally(sites, name):
    for path in ("a.js", "b/c d/a.js"):
        response = sites.ask("app", f"{name}/{path}")
        assert (response.text, is_shared(response)) == ("asset", True)


@pytest.mark.parametrize(
    "path",
    [
        *(f"{name}/{path}" for name in PARTIAL_RULES for path in ("a.js", "b/c d/a.js")),
        *("to-file/a.js", "to-fallback/a.js", "odd name/a.js", "linked/a.js", "deep/" * 20 + "a.js"),
    ],
)
def test_an_asset_that_a_stranger_would_not_get_is_not_shared(sites, path):
    assert sites.ask("app", path).text != "asset"
    response = sites.ask("app", path, MEMBER)
    assert (response.text, response.headers["X-Accel-Expires"]) == ("asset", "0")
    assert "public" not in response.headers["Cache-Control"] or path.startswith("marked")


@pytest.mark.parametrize(
    "path", ["sends.php", "sends.php/a.js", "to-script/a.js", "wp-content/uploads/a.js", "empty/a.png"]
)
def test_nothing_is_shared_that_php_sends_or_may_close_later_nor_a_picture(sites, path):
    response = sites.ask("app", path)
    assert (response.text, response.headers.get_all("X-Accel-Expires")) == ("asset", ["0"])


def test_rules_that_appear_after_the_start_end_the_sharing(sites):
    assert is_shared(sites.ask("app", "later/a.js", MEMBER))
    sites.write("app", {"later/.htaccess": f"Require ip {OFFICE}"})
    assert not is_shared(sites.ask("app", "later/a.js", MEMBER))
