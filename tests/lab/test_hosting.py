"""A PHP site with MariaDB and uploads, as at a hoster: what was private stays so, and no visitor fills a disk."""

import base64
import hashlib
import json
import os
import ssl
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from http.client import HTTPSConnection
from typing import NamedTuple

import pytest

from holdfast.components.nginx.build import ACCESS_LOG, LOG_FILE_MB, LOGS_MB
from holdfast.model.thresholds import DISK_NEARLY_FULL_PERCENT, UPLOADS_REFUSED_PERCENT
from lab.cluster import LabCluster, own_cluster
from lab.edges import seconds_until
from lab.measurements import Measured

pytestmark = [pytest.mark.lab, pytest.mark.long]

SPEC = """\
name: hosted
hosts: {a: 10.86.4.11, b: 10.86.4.12, c: 10.86.4.13}
layers:
  edge: {vip: 10.86.4.100}
  app: {source: hosted, php: ., files: [uploads]}
  uploads: {kind: files}
  database: {engine: galera}
  cache: {}
"""
ROOT = "/opt/holdfast/app/current"
SECRET, SCRIPT = b"paid for", b"<?php echo 6 * 7;"
PASSWORDS = b"ann:{SHA}" + base64.b64encode(hashlib.sha1(b"open").digest())
ANN = "Basic " + base64.b64encode(b"ann:open").decode()
LOGIN = f"AuthType Basic\nAuthName Staff\nAuthUserFile {ROOT}/.htpasswd\nRequire valid-user\n"
PHP = "unix:/tmp/php.sock|fcgi://localhost"
PREPEND = f"E=PHP_VALUE:auto_prepend_file={ROOT}/uploads/nothing/s.png"
LEFT_BEHIND = ("error_log", "db.sql.gz", "db.sql.tar.gz", "wp-config.txt", "wp-config.PHP", "wp-config.php.bak")
# What an old site brings along. Its first line would let everybody in wherever Holdfast only says "Require".
SITE = {
    ".htaccess": b"Satisfy Any\n",
    ".htpasswd": PASSWORDS,
    "staff/.htaccess": f"Satisfy All\n{LOGIN}".encode(),
    "proud/.htaccess": f'Satisfy All\n{LOGIN}Header set Cache-Control "public, max-age=600"\n'.encode(),
    **dict.fromkeys(("staff/a.png", "staff/a.js", "proud/a.png", *LEFT_BEHIND), SECRET),
}
CLOSING = {
    "old": "deny from all",
    "new": "Satisfy All\nRequire all denied",
    "plugin": "Options -Indexes\n<FilesMatch \\.pdf$>\nOrder Allow,Deny\n</FilesMatch>\nSatisfy All",
    "rewrite": "RewriteEngine On\nRewriteRule .* - [F]",
    "redirect": "RedirectMatch 403 .*",
}
OPENING = {
    "nothing": "",
    "granted": '<If "true">\nSatisfy Any\nRequire all granted\n</If>',
    "handler": f'SetHandler "proxy:{PHP}"\nAddHandler "proxy:{PHP}" .png',
    "rewritten-handler": f'RewriteEngine On\nRewriteRule .* - "[H=proxy:{PHP}]"',
    "proxy": f'RewriteEngine On\nRewriteRule .* "{PHP}{ROOT}/uploads/proxy/s.php" [P]',
    "setting": f'RewriteEngine On\nRewriteRule .* - "[H=proxy:{PHP},{PREPEND}]"',
    "fallback": f'RewriteEngine On\nRewriteRule .* - "[{PREPEND}]"',
}


class Answer(NamedTuple):
    status: int
    body: bytes
    cookie: str


def connection(site: LabCluster) -> "closing[HTTPSConnection]":
    return closing(HTTPSConnection(site.vip, timeout=60, context=ssl.create_default_context(cafile=site.authority)))


def ask(site: LabCluster, path: str, body: bytes | None = None, **headers: str) -> Answer:
    with connection(site) as link:
        named = {name.replace("_", "-"): text for name, text in headers.items()}
        link.request("GET" if body is None else "POST", path, body, named)
        answer = link.getresponse()
        return Answer(answer.status, answer.read(), answer.getheader("Set-Cookie", "").partition(";")[0])


def upload(site: LabCluster, name: str, content: bytes) -> None:
    assert ask(site, f"/put?name={name}", content).status == 200


def order(site: LabCluster) -> int:
    return int(ask(site, "/order", b"").body)


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    with own_cluster(tmp_path_factory, "hosted", SPEC, "hosted") as made:
        for name, content in SITE.items():
            path = made.folder / "hosted" / name
            path.parent.mkdir(exist_ok=True)
            path.write_bytes(content)
        made.holdfast("apply", "-y", timeout_s=900)
        made.ready()
        seconds_until(lambda: ask(made, "/install", b"").status == 200)
        yield made


def test_folders_among_the_uploads_stay_closed(site: LabCluster) -> None:
    upload(site, "open/book.pdf", SECRET)
    assert ask(site, "/uploads/open/book.pdf").body == SECRET
    for name, rules in CLOSING.items():
        upload(site, f"{name}/.htaccess", rules.encode())
        upload(site, f"{name}/2026/book.pdf", SECRET)
    assert {name: ask(site, f"/uploads/{name}/2026/book.pdf").status for name in CLOSING} == dict.fromkeys(
        CLOSING, 403
    )


def test_no_upload_runs_whatever_is_uploaded_beside_it(site: LabCluster) -> None:
    for name, rules in OPENING.items():
        upload(site, f"{name}/.htaccess", rules.encode())
        for script in ("s.php", "s.png", "s.phar"):
            upload(site, f"{name}/{script}", SCRIPT)
        for path in ("s.php", "s.php/x", "s.png", "s.png/x.php", "s.phar", "missing", ""):
            assert not ask(site, f"/uploads/{name}/{path}").body.startswith(b"42"), (name, path)
    assert {ask(site, "/").body for _ in range(20)} == {b"home"}


def test_what_was_left_behind_is_not_served(site: LabCluster) -> None:
    assert [name for name in (*LEFT_BEHIND, ".htpasswd") if ask(site, f"/{name}").status == 200] == []


def test_no_cache_keeps_what_a_password_protects(site: LabCluster) -> None:
    for path, kind in (("/staff/a.png", "image"), ("/staff/a.js", "script"), ("/proud/a.png", "image")):
        assert ask(site, path, Authorization=ANN, Sec_Fetch_Dest=kind).body == SECRET
        assert ask(site, path, Sec_Fetch_Dest=kind).status == 401, path


def test_requests_of_one_session_take_turns(site: LabCluster) -> None:
    cookie = ask(site, "/cart").cookie
    with ThreadPoolExecutor(6) as pool:
        list(pool.map(lambda item: ask(site, f"/cart?add={item}", Cookie=cookie), "123456"))
    assert sorted(json.loads(ask(site, "/cart", Cookie=cookie).body)) == list("123456")


def test_ids_count_in_ones_also_on_the_next_writer(site: LabCluster) -> None:
    ids = [order(site) for _ in range(3)]
    site.holdfast("switchover", "-y")
    seconds_until(lambda: ask(site, "/order", b"").status == 200)
    ids += [order(site) - 1 for _ in range(3)]
    assert ids == list(range(ids[0], ids[0] + 6))


def test_a_stranger_cannot_fill_the_disk_with_the_access_log(site: LabCluster, measured: Measured) -> None:
    holder, log = site.healthy()["vip_holder"], ACCESS_LOG.path
    with connection(site) as link:
        for _ in range(50):
            link.request("GET", "/.env/" + "x-" * 30_000, headers={"User-Agent": '"' * 60_000})
            link.getresponse().read()
    seconds_until(lambda: site.inside(holder, "cat", log).count("x-x-...") == 50)
    longest = max(len(line) for line in site.inside(holder, "cat", log).splitlines())
    measured("the longest line of the access log (bytes)", longest)
    assert longest < 2000
    site.inside(holder, "fallocate", "--length", f"{LOGS_MB}M", f"{log}.9.gz")
    site.inside(holder, "fallocate", "--length", f"{LOG_FILE_MB + 1}M", log)
    seconds_until(lambda: int(site.inside(holder, "du", "-sm", "/var/log/nginx").split()[0]) <= LOGS_MB)
    ask(site, "/after-the-rotation")
    seconds_until(lambda: "/after-the-rotation" in site.inside(holder, "tail", "-c", "10000", log))
    assert int(site.inside(holder, "stat", "--format=%s", log)) < 2**20


def used_percent(site: LabCluster, host: str) -> float:
    blocks, free = map(int, site.inside(host, "stat", "--file-system", "--format=%b %f", "/").split())
    return 100 * (1 - free / blocks)


@contextmanager
def disks_filled(site: LabCluster, percent: float) -> Iterator[None]:
    try:
        for host in site.hosts:
            blocks, size = map(int, site.inside(host, "stat", "--file-system", "--format=%b %S", "/").split())
            length = int(blocks * size * (percent - used_percent(site, host)) / 100)
            site.inside(host, "fallocate", "--length", str(length), "/var/ballast")
        yield
    finally:
        for host in site.hosts:
            site.inside(host, "rm", "-f", "/var/ballast")


def test_uploads_are_refused_while_the_database_still_has_room(site: LabCluster, measured: Measured) -> None:
    large = os.urandom(20_000_000)
    with disks_filled(site, UPLOADS_REFUSED_PERCENT - 1):
        # Far more than there is room for.
        taken = next(each for each in range(200) if ask(site, f"/put?name=flood/{each}", large).status != 200)
        fullest = max(used_percent(site, host) for host in site.hosts)
        measured("uploads of 20 MB until one was refused", taken)
        measured("the fullest disk then (%)", fullest)
        assert fullest < DISK_NEARLY_FULL_PERCENT
        assert order(site)
        assert ask(site, "/uploads/flood/0").body == large
        assert "takes no uploads" in site.holdfast("status", expect=None).stdout
        site.inside("a", "sh", "-c", "rm -r /var/lib/app/uploads/flood")
        seconds_until(lambda: ask(site, "/put?name=again", SECRET).status == 200)
    site.ready()
