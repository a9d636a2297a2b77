"""No stranger reaches the installer of a fresh installation, whether `init` or the operator wrote the file."""

import json
import subprocess
from pathlib import Path

import pytest
from ruamel.yaml import YAML

from holdfast.state.lab_state import retire_lab_state
from holdfast.state.releases import Releases
from holdfast.state.vault import LAB_KEY_FILE, Vault
from tests.support.cli import Desk
from tests.support.init_projects import write_files

FILE, PASSWORD_FILE = Path("cluster.yaml"), Path(".holdfast/installer-password")
IMAGE = "image: example.org/wiki:1"
SITE = f"{IMAGE}, domains: [a.example.org, b.example.org]"
PHP, BUILT = "source: site, php: ., local_sessions: true", "source: site, image: Dockerfile"
REFUSAL = "could complete its installer"


@pytest.fixture
def desk(tmp_path, monkeypatch, capsys):
    return Desk(tmp_path, monkeypatch, capsys)


def check(desk, app, edge="", files=None, command="check"):
    """Return whether a command refuses the application for its installer. Otherwise it must succeed."""
    layers = f"edge: {{{edge}}}\n  app: {{{app}}}\n  backup: false"
    text = f"name: x\nhosts: {{a: 10.5.0.1}}\nlayers:\n  {layers}\n"
    write_files(desk.folder, {"cluster.yaml": text, "team": "anna:$apr1$salt$hash\n", **(files or {})})
    code, _, said = desk.holdfast(command)
    assert (code != 0) == (REFUSAL in said), said
    return code != 0


@pytest.mark.parametrize(
    ("app", "files"),
    [
        (IMAGE, {}),
        ("source: site, image: wiki.tar", {"site/wiki.tar": "tar"}),
        (BUILT, {"site/Dockerfile": "FROM node AS a\nCMD a\nFROM wordpress:6 AS b\nFROM b\nCOPY theme /theme"}),
        (PHP, {"site/index.php": "", "site/wp-admin/install.php": ""}),
        (f"{PHP}, before_release: composer.phar install", {"site/index.php": "", "site/wp-config.php": ""}),
        (PHP, {"site/index.php": "", "site/installation/index.php": ""}),
        ("package: matomo, php: /usr/share/matomo, local_sessions: true", {}),
    ],
)
def test_a_fresh_installation_is_refused_until_it_is_closed_or_said_to_be_installed(desk, app, files):
    assert check(desk, app, files=files)
    assert not check(desk, app, "passwords: {/: team}")
    assert not check(desk, f"{app}, installed: true")


@pytest.mark.parametrize(
    ("app", "files"),
    [
        (BUILT, {"site/Dockerfile": "FROM example.org/base AS a\nCMD serve\nFROM a"}),
        (BUILT, {"site/Dockerfile": "FROM example.org/library/nginx:1\nCOPY . /usr/share/nginx/html"}),
        (PHP, {"site/index.php": "", "site/vendor/a/install.php": ""}),
        (f"{PHP}, before_release: php install.php", {"site/index.php": "", "site/wp-config.php": ""}),
        (f"{IMAGE}, closed_until_import: true", {}),
    ],
)
def test_what_offers_no_installer_needs_no_line(desk, app, files):
    assert not check(desk, app, files=files)


@pytest.mark.parametrize(
    ("app", "edge", "is_refused"),
    [
        (SITE, "passwords: {a.example.org: team}", True),
        (SITE, "passwords: {/install: team}", True),
        (SITE, "passwords: {a.example.org: team}, allow: {b.example.org: [203.0.113.7]}", False),
        (SITE, "passwords: {a.example.org/*: team}, redirects: {b.example.org: a.example.org}", False),
        (f"{IMAGE}, domains: [a.example.org, www.a.example.org]", "passwords: {a.example.org: team}", False),
        (f"{IMAGE}, domains: ['*.example.org']", "passwords: {a.example.org: team}", True),
        (f"{SITE}, path: /wiki", "passwords: {/wiki: team}", False),
        (f"{SITE}, path: /wiki", "passwords: {/: team, /wiki: false}", True),
        (f"{SITE}, path: /wiki", "allow: {/: [203.0.113.7], /wiki: anybody}", True),
        (SITE, "passwords: {/: team, /wp-admin: false}", True),
        (f"{SITE}, path: /wiki", "passwords: {/: team, /hook: false}", False),
        (f"{SITE}, path: /wikis", "passwords: {/wiki: team}", True),
    ],
)
def test_the_whole_application_must_be_closed(desk, app, edge, is_refused):
    assert check(desk, app, edge) == is_refused


def test_a_plan_is_refused_too_and_a_release_does_not_open_the_site(desk):
    assert check(desk, IMAGE, command="plan")
    releases = Releases.beside(FILE)
    for history in (("a" * 64,), ("a" * 64, "b" * 64)):
        releases.set_history("app", history)
        releases.mark_live()
    assert check(desk, IMAGE)


def test_an_application_from_version_2_0_goes_on_unchanged(desk):
    record = {"digest": "a" * 64, "line": ["a" * 64], "after_1_0": True, "after_1_1": True}
    assert not check(desk, IMAGE, files={".holdfast/release": json.dumps(record)})
    Releases.beside(FILE).set_history("app", ("a" * 64, "b" * 64))
    assert not check(desk, IMAGE)
    assert desk.holdfast("lab", "copy", "copy")[0] == 0
    assert desk.holdfast("check", "-f", "copy/cluster.yaml")[0] == 0


def test_an_import_leaves_no_installer(desk):
    vault = Vault.beside(FILE)
    vault.record_import("app")
    vault.save()
    assert not check(desk, IMAGE)


def test_a_package_that_has_been_applied_goes_on_unchanged(desk):
    layout = {".holdfast/layout.json": json.dumps({"layers": ["app"]})}
    assert not check(desk, "package: matomo, php: /usr/share/matomo, local_sessions: true", files=layout)


COMPOSE = """\
services:
  wiki: {image: wiki, ports: ['80'], environment: ['SEARCH_URL=http://search:7700']}
  search: {image: search}
"""
OWN = {"compose.yaml": f"{COMPOSE}  own: {{build: ., ports: ['81']}}", "Dockerfile": "FROM a\nCMD serve"}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("files", "words", "place"),
    [
        ({"compose.yaml": COMPOSE}, (), "/"),
        (OWN, ("--compose", "compose.yaml", "--domain", "example.org", "10.0.0.1"), "example.org"),
        ({"index.php": "<?php", "install/index.php": "<?php"}, (), "/"),
        ({"Dockerfile": "FROM wordpress\nEXPOSE 80"}, ("--domain", "example.org", "10.0.0.1"), "example.org"),
    ],
)
def test_init_closes_the_site_with_a_password_that_is_neither_printed_nor_in_git(desk, files, words, place):
    write_files(desk.folder, files)
    subprocess.run(("git", "init", "-q"), check=True)
    output = " ".join("".join(desk.holdfast("init", *words)[1:]).split())
    assert YAML(typ="safe").load(FILE)["layers"]["edge"]["passwords"] == {place: "installer.htpasswd"}
    assert (str(PASSWORD_FILE) in output, "installed: true" in output, desk.holdfast("check")[0]) == (True, True, 0)

    password = PASSWORD_FILE.read_text().strip()
    user, _, hashed = Path("installer.htpasswd").read_text().splitlines()[0].partition(":")
    argv = ("openssl", "passwd", "-apr1", "-salt", hashed.split("$")[2], "-stdin")
    assert (user, subprocess.check_output(argv, input=password, text=True).strip()) == ("installer", hashed)
    visible = subprocess.check_output(("git", "ls-files", "--others", "--exclude-standard"), text=True).split()
    assert password not in output + "".join(Path(name).read_text() for name in visible)
    assert (len(password) >= 20, PASSWORD_FILE.stat().st_mode & 0o777) == (True, 0o600)

    write_files(desk.folder, {f".holdfast/{LAB_KEY_FILE}": "key"})
    retire_lab_state(desk.folder / ".holdfast")
    FILE.unlink()
    assert PASSWORD_FILE.exists()
    desk.holdfast("init", *words)
    assert (FILE.exists(), PASSWORD_FILE.read_text().strip() != password) == (True, True)


def test_init_takes_no_password_file_from_the_project(desk):
    write_files(desk.folder, {"compose.yaml": COMPOSE, "installer.htpasswd": "author:$apr1$salt$hash\n"})
    code, _, said = desk.holdfast("init")
    assert (code, "already exists" in said, FILE.exists(), PASSWORD_FILE.exists()) == (1, True, False, False)
