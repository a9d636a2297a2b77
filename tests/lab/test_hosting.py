"""A PHP site with MariaDB and uploads, as at a hoster: what was private stays so, and what worked goes on."""

import base64
import hashlib
import json
import secrets
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from pathlib import Path

import pytest

from holdfast.core.contract.thresholds import DISK_NEARLY_FULL_PERCENT, UPLOADS_REFUSED_PERCENT
from holdfast.engines.app.php import SOCKET_DIR
from tests.support.lab.cluster import LabCluster
from tests.support.lab.disk_space import disks_filled
from tests.support.lab.edges import seconds_until
from tests.support.lab.hosting import CHILDREN, WIKI, as_user, ask, hosted, order, readable, sql, upload
from tests.support.lab.updates import having, publish

pytestmark = [pytest.mark.lab, pytest.mark.long]

ROOT = "/opt/holdfast/app/current"
SECRET, SCRIPT = b"paid for", b"<?php echo 6 * 7;"
PASSWORDS = b"ann:{SHA}" + base64.b64encode(hashlib.sha1(b"open").digest())
ANN = "Basic " + base64.b64encode(b"ann:open").decode()
LOGIN = f"AuthType Basic\nAuthName Staff\nAuthUserFile {ROOT}/.htpasswd\nRequire valid-user\n"
PUBLIC = b'Header set Cache-Control "public, max-age=600"\n'
PHP = f"unix:{SOCKET_DIR}/php.sock|fcgi://localhost"
PREPEND = f"E=PHP_VALUE:auto_prepend_file={ROOT}/uploads/nothing/s.png"
TRANSLATED = f"E=PATH_TRANSLATED:{ROOT}/uploads/translated/s.php,E=REDIRECT_URL:/x"
LEFT_BEHIND = ("error_log", "db.sql.gz", "db.sql.tar.gz", "wp-config.txt", "wp-config.PHP", "wp-config.php.bak")
# What an old site brings along. Its first line would let everybody in wherever Holdfast only says "Require".
SITE: dict[str, bytes | Path] = {
    ".htaccess": b"Satisfy Any\n",
    ".htpasswd": PASSWORDS,
    "staff/.htaccess": f"Satisfy All\n{LOGIN}".encode(),
    "proud/.htaccess": f"Satisfy All\n{LOGIN}".encode() + PUBLIC,
    "members/.htaccess": b"RewriteEngine On\nRewriteCond %{HTTP_COOKIE} !in\nRewriteRule . - [F]\n" + PUBLIC,
    "office/.htaccess": b"Satisfy All\nRequire ip 10.0.0.0/8\n" + PUBLIC,
    "old/.htaccess": b"AddHandler application/x-httpd-ea-php74 .php .html\n",
    **dict.fromkeys(("old/a.php", "old/a.html"), SCRIPT),
    "office/a.png": SECRET,
    "storage": Path("uploads"),
    "later": Path("uploads/linked"),
    "en": Path(),
    **dict.fromkeys(("staff/a.png", "staff/a.js", "proud/a.png", "members/a.png", *LEFT_BEHIND), SECRET),
}
CLOSING = {
    "old": "deny from all",
    "new": "Satisfy All\nRequire all denied",
    "plugin": "Options -Indexes\n<FilesMatch \\.pdf$>\nOrder Allow,Deny\n</FilesMatch>\nSatisfy All",
    "rewrite": "RewriteEngine On\nRewriteRule .* - [F]",
    "redirect": "RedirectMatch 403 .*",
    "variable": "Satisfy All\nSetEnvIf Request_URI pdf$ paid\nDeny from env=paid",
}
OPENING = {
    "nothing": "",
    "granted": '<If "true">\nSatisfy Any\nRequire all granted\n</If>',
    "handler": f'SetHandler "proxy:{PHP}"\nAddHandler "proxy:{PHP}" .png',
    "rewritten-handler": f'RewriteEngine On\nRewriteRule .* - "[H=proxy:{PHP}]"',
    "proxy": f'RewriteEngine On\nRewriteRule .* "{PHP}{ROOT}/uploads/proxy/s.php" [P]',
    "setting": f'RewriteEngine On\nRewriteRule .* - "[H=proxy:{PHP},{PREPEND}]"',
    "translated": f'RewriteEngine On\nRewriteRule .* - "[H=proxy:{PHP},{TRANSLATED}]"',
    "typed": f'ForceType "proxy:{PHP}"\nSetEnvIf Host . PATH_TRANSLATED={ROOT}/uploads/typed/s.php REDIRECT_URL=/x',
    "fallback": f'RewriteEngine On\nRewriteRule .* - "[{PREPEND}]"',
}
AS_APP = as_user("app")


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    with hosted(tmp_path_factory, SITE) as made:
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


def test_no_upload_runs_by_way_of_a_link(site: LabCluster) -> None:
    """As Laravel's public/storage is one."""
    upload(site, "linked/.htaccess", OPENING["handler"].encode())
    for script in ("s.php", "s.png"):
        upload(site, f"linked/{script}", SCRIPT)
    assert ask(site, "/storage/linked/s.php").status == 403
    assert ask(site, "/later/s.php").status == 403
    assert ask(site, "/en/en/uploads/linked/s.php").status == 403
    assert not ask(site, "/storage/linked/s.png").body.startswith(b"42")
    upload(site, "open/book.pdf", SECRET)
    assert ask(site, "/storage/open/book.pdf").body == SECRET


def test_what_was_left_behind_is_not_served(site: LabCluster) -> None:
    assert [name for name in (*LEFT_BEHIND, ".htpasswd") if ask(site, f"/{name}").status == 200] == []


def test_a_handler_of_the_old_hoster_shows_no_source(site: LabCluster) -> None:
    assert ask(site, "/old/a.php").body == b"42"
    assert ask(site, "/old/a.html").status == 500


def test_no_cache_keeps_what_a_password_protects(site: LabCluster) -> None:
    for path, kind in (("/staff/a.png", "image"), ("/staff/a.js", "script"), ("/proud/a.png", "image")):
        assert ask(site, path, Authorization=ANN, Sec_Fetch_Dest=kind).body == SECRET
        assert ask(site, path, Sec_Fetch_Dest=kind).status == 401, path
    for kind in ("image", "script"):
        assert ask(site, "/members/a.png", Cookie="logged=in", Sec_Fetch_Dest=kind).body == SECRET
        assert ask(site, "/members/a.png", Sec_Fetch_Dest=kind).status == 403
    assert ask(site, "/office/a.png", Sec_Fetch_Dest="image").body == SECRET
    assert site.inside(site.healthy()["vip_holder"], "grep", "-rl", "/office/", "/var/cache/nginx", check=False) == ""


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


def test_a_full_pool_keeps_the_requests_that_it_has(site: LabCluster) -> None:
    """For longer than the 20 s after which an application that answers nothing counts as hung."""
    with ThreadPoolExecutor(3 * CHILDREN) as pool:
        answers = pool.map(lambda _: ask(site, "/slow?s=26", b"").status, range(3 * CHILDREN - 1))
        assert set(answers) == {200}
    site.ready()


def test_checks_do_not_pile_up_behind_a_slow_page(site: LabCluster) -> None:
    url = f"http://{site.design.spec.host('a').address}:8000/slow?s=1"
    site.inside("a", "sh", "-c", f"for i in $(seq 40); do curl -sm 0.3 '{url}' & done; wait")
    assert site.inside("a", "pgrep", "-cf", "pool app-checks$").strip() == "1"
    assert {ask(site, "/").body for _ in range(9)} == {b"home"}
    site.ready()


def test_with_locking_the_holder_of_a_lock_sees_the_last_write(site: LabCluster) -> None:
    site.edit("{kind: files}", "{kind: files, locking: true}")
    site.holdfast("apply", "-y", timeout_s=600)
    try:
        site.ready()
        with ThreadPoolExecutor(6) as pool:
            counted = sorted(int(each.body) for each in pool.map(lambda _: ask(site, "/count", b""), range(150)))
        assert counted == list(range(counted[0], counted[0] + 150))
    finally:
        site.edit(", locking: true", "")
        site.holdfast("apply", "-y", timeout_s=600)


def test_a_shell_of_one_site_reaches_nothing_of_another(site: LabCluster) -> None:
    mark = f"only-{secrets.token_hex(8)}"
    assert ask(site, "/put?name=private.txt", mark.encode(), Host=WIKI).status == 200
    sql(site, f"CREATE OR REPLACE TABLE pages (body VARCHAR(99) PRIMARY KEY) SELECT '{mark}' AS body", "app-wiki")
    site.holdfast("backup", "run", "-y", timeout_s=600)
    password = site.inside("b", "sh", "-c", '. /etc/holdfast/app-wiki.env; echo "$DB_PASSWORD"').strip()
    assert readable(site, "app", ["app-wiki"], [mark, password]) == []
    assert "denied" in sql(site, "SELECT * FROM app_wiki.pages")
    assert "denied" in sql(site, "SELECT * FROM mysql.global_priv")
    # Nor does MariaDB's user, which an application can become, reach another engine: here the backups.
    address = site.design.spec.host("c").address
    knock = ("bash", "-c", f"exec 2>&1 3<> /dev/tcp/{address}/8435 && echo open")
    assert site.inside("a", *knock).strip() == "open"
    assert "refused" in site.inside("a", "runuser", "-u", "mysql", "--", *knock, check=False)
    assert sql(site, "SELECT LOAD_FILE('/etc/mysql/accounts.json')").strip() == "NULL"
    assert "(13)" in site.inside("a", *AS_APP, "sh", "-c", "mariadb -umysql -e 'DO 1' 2>&1", check=False)


def test_a_link_has_nothing_of_another_site_backed_up(site: LabCluster) -> None:
    """That site's backup fails, and says so. The one before it stays the latest."""
    own, other = "/var/lib/app/var", "/var/lib/app-wiki/var"
    site.holdfast("backup", "run", "-y", timeout_s=600)
    site.inside("a", "install", "-D", "/dev/null", f"{other}/cache/of-the-wiki")
    site.inside("a", *AS_APP, "sh", "-c", f"mv {own} {own}.away; ln -s {other} {own}")
    try:
        site.inside("a", "/usr/local/lib/holdfast/restic-files", "run", check=False, timeout_s=300)
        assert "the backup of files to b failed" in json.dumps(site.status())
    finally:
        site.inside("a", *AS_APP, "sh", "-c", f"rm {own}; mv {own}.away {own}")
    repository = ("--repo=/var/lib/restic/repository/files-app", "--password-file=/etc/restic/files-app.key")
    restic = ("restic", *repository, "--no-lock")
    saved = site.inside("b", *restic, "ls", "--host=a", "--tag=app", "latest")
    assert ("/var/lib/app/scratch" in saved, "of-the-wiki" in saved) == (True, False)
    site.holdfast("backup", "run", "-y", timeout_s=600)


def test_a_sparse_file_holds_up_no_backup(site: LabCluster) -> None:
    holes = "/var/lib/app/uploads/holes"
    site.inside("a", *AS_APP, "truncate", "--size=15T", holes)
    try:
        site.holdfast("backup", "run", "-y", timeout_s=600)
        assert "app/holes" in json.dumps(site.status())
    finally:
        site.inside("a", *AS_APP, "rm", holes)
    site.holdfast("backup", "run", "-y", timeout_s=600)
    assert "app/holes" not in json.dumps(site.status())


def test_a_first_restore_follows_no_link_that_another_host_makes(site: LabCluster) -> None:
    """Host a is made to look like a new server whose first restore was cut off."""
    shared, bait = "/srv/files/uploads/app", "/usr/local/lib/bait"
    site.inside("a", "mkdir", bait)
    site.inside("b", *AS_APP, "sh", "-ec", f"cd {shared}; mkdir y z; seq 99 | split -l1 - y/; seq 9 > z/planted")
    site.holdfast("backup", "run", "-y", timeout_s=600)
    site.inside("b", *AS_APP, "rm", "-r", f"{shared}/y", f"{shared}/z")
    swap = f"cd {shared}; until ls | grep -qx z; do sleep 0.01; done; mv z swapped; ln -s {bait} z"
    new = "mount -t tmpfs -o mode=700 new /var/lib/app; exec /usr/local/lib/holdfast/restic-files first app"
    first = ("unshare", "--mount", "sh", "-ec", new)
    site.inside("a", "sh", "-c", f"printf 'begun\\n{shared}' > /var/lib/restic/known/app")
    with ThreadPoolExecutor() as pool:
        pool.submit(site.inside, "b", *AS_APP, "timeout", "120", "sh", "-c", swap, check=False, timeout_s=150)
        site.inside("a", *first, check=False, timeout_s=300)
    site.inside("a", *first, timeout_s=300)
    assert site.inside("a", "ls", bait) == ""
    assert site.inside("a", "cat", "/var/lib/restic/known/app").strip() == "here"


def test_an_import_backs_up_the_files_that_it_replaces(site: LabCluster, tmp_path: Path) -> None:
    upload(site, "newest", SECRET)
    (tmp_path / "moved").write_bytes(bytes(30_000_000))
    words = ("app", "import", "--app", "app", "--files", str(tmp_path), "--into", "uploads", "--replace", "-y")
    with disks_filled(site, UPLOADS_REFUSED_PERCENT + 1):
        assert "nothing was changed. Make room" in site.holdfast(*words, expect=1).stderr
    # A brick looks at its disk every five seconds.
    time.sleep(6)
    said = site.holdfast(*words, timeout_s=600).stderr
    assert ask(site, "/uploads/newest").body != SECRET
    site.holdfast(*said.partition("for two days: holdfast ")[2].split()[:5], "-y", timeout_s=600)
    assert ask(site, "/uploads/newest").body == SECRET


def test_a_dump_that_would_fill_the_disks_is_refused(site: LabCluster, tmp_path: Path) -> None:
    (dump := tmp_path / "dump.sql").write_text(
        "-- MySQL dump\nCREATE TABLE t (id INT PRIMARY KEY);\n-- Dump completed\n"
    )
    with disks_filled(site, DISK_NEARLY_FULL_PERCENT + 1, "c"):
        said = site.holdfast("app", "import", str(dump), "--app", "wiki", "--replace", "-y", expect=None).stderr
    assert "c has room for 0 MB; nothing was changed" in said


def test_shared_files_are_backed_up_while_the_first_host_is_down(site: LabCluster) -> None:
    site.holdfast("backup", "run", "-y", timeout_s=600)
    upload(site, "meanwhile", SECRET)
    site.lab.power_off("a")
    try:
        seconds_until(lambda: ask(site, "/uploads/meanwhile", timeout_s=10).body == SECRET)
        site.holdfast("backup", "run", "--without", "a", "-y", timeout_s=600)
        moment = datetime.now(UTC).isoformat()
        site.inside("b", "rm", "/var/lib/app/uploads/meanwhile")
    finally:
        site.lab.power_on("a")
    site.ready(300)
    site.holdfast("restore", "--layer", "app", "--missing", "--to", moment, "-y", timeout_s=600)
    assert ask(site, "/uploads/meanwhile").body == SECRET


def test_a_member_of_the_shared_folder_makes_no_volume_of_other_folders(site: LabCluster) -> None:
    def create(folder: str) -> str:
        return site.inside("a", "sh", "-c", f"gluster volume create x b:{folder} force 2>&1", check=False)

    for folder in (
        "/dev/shm/x",
        "/etc/cron.d",
        "/root",
        "/run/systemd/system",
        "/var/lib/mysql",
        "/var/lib/glusterd/hooks",
    ):
        assert "failed" in create(folder), folder
    assert "success" in create("/var/lib/files/x")
    site.inside("a", "gluster", "--mode=script", "volume", "delete", "x")
    site.inside("b", "rm", "-r", "/var/lib/files/x")


def test_a_restore_runs_no_hidden_statement_and_takes_a_large_one(site: LabCluster) -> None:
    """The client's parser takes for code what the server's takes for a comment."""
    grant, emptying = "GRANT ALL ON *.* TO app_wiki", "DROP DATABASE app_wiki; CREATE DATABASE app_wiki"
    sql(site, emptying, "app-wiki")
    for statement in (
        f"CREATE TABLE big (id INT PRIMARY KEY, s TEXT) --\x01/*!*/; {grant}/*!*/; DO 1\nENGINE=InnoDB",
        f"CREATE PROCEDURE p() SELECT 1 --\x01;; {grant};; SELECT 1\n+ 1",
        "CREATE VIEW v AS SELECT count(*) FROM big WHERE s LIKE '%y'",
        "CREATE TABLE gone (id INT PRIMARY KEY)",
        "CREATE VIEW stale AS SELECT * FROM gone",
        "DROP TABLE gone",
        "INSERT INTO big SELECT seq, REPEAT('x', 300) FROM seq_1_to_60000",
        "UPDATE big SET s = CONCAT(s, 'y')",
    ):
        assert ask(site, "/sql", statement.encode(), Host=WIKI).status == 200
    time.sleep(2)
    target = datetime.now(UTC).isoformat()
    time.sleep(2)
    sql(site, emptying, "app-wiki")
    site.holdfast("restore", "--database", "app_wiki", "--to", target, "-y", timeout_s=600)
    assert sql(site, "SELECT * FROM v; CALL p(); DROP TABLE big", "app-wiki").split() == ["60000", "2"]
    assert "ALL PRIVILEGES ON *.*" not in sql(site, "SHOW GRANTS", "app-wiki")
    site.holdfast("backup", "prove", "-y", timeout_s=600)


def test_a_link_in_the_place_of_a_folder_mounts_nothing_of_another_site(site: LabCluster) -> None:
    own = "/var/lib/app/scratch"
    assert ask(site, "/put?folder=scratch&name=own", b"x").status == 200
    site.inside("a", *AS_APP, "sh", "-c", f"mv {own} {own}.away; ln -s /opt/holdfast/app-wiki/current {own}")
    try:
        site.inside("a", "systemctl", "restart", "app", check=False)
        assert "not a link" in site.inside("a", "journalctl", "--no-pager", "-n", "20", "-u", "app")
        seen = site.inside("a", "/usr/local/lib/holdfast/app-run", ROOT, "ls", "scratch", check=False)
        assert "index.php" not in seen
    finally:
        site.inside("a", *AS_APP, "sh", "-c", f"rm {own}; mv {own}.away {own}")
    site.ready()


def test_a_release_with_a_link_in_the_place_of_a_folder_is_refused(site: LabCluster) -> None:
    (link := site.folder / "hosted/uploads").symlink_to("staff")
    try:
        done = site.holdfast("release", "--app", "wiki", "-y", expect=None, timeout_s=600)
    finally:
        link.unlink()
    assert done.returncode
    assert "uploads is a symbolic link in this release" in " ".join((done.stdout + done.stderr).split())
    assert ask(site, "/", Host=WIKI).body == b"home"
    site.ready()


def test_neither_a_broken_site_nor_a_failed_unit_blocks_an_update(site: LabCluster) -> None:
    newer, script = f"+lab{time.time():.0f}", "/opt/holdfast/app-wiki/current/index.php"
    publish(site, "socat", newer, hosts="c")
    try:
        for host in site.hosts:
            site.inside(host, "sed", "-i", "1a http_response_code(500); // broken", script)
            site.inside(host, "systemd-run", "--unit=nightly", "false")
        seconds_until(lambda: ask(site, "/", Host=WIKI).status >= 500)
        done = site.holdfast("host", "patch", "socat", "-y", timeout_s=600)
        assert having(site, "socat", newer) == ["c"]
        assert "wiki@c is unhealthy" in " ".join((done.stdout + done.stderr).split())
        assert ask(site, "/").body == b"home"
    finally:
        for host in site.hosts:
            site.inside(host, "sed", "-i", "2{/broken$/d}", script)
            site.inside(host, "systemctl", "reset-failed", "nightly", check=False)
    site.ready()


def test_neither_a_dead_source_nor_an_interrupted_dpkg_blocks_an_update(site: LabCluster) -> None:
    newer, source = f"+lab{time.time():.0f}", "/etc/apt/sources.list.d/vendor.list"
    publish(site, "socat", newer, hosts="c")
    site.inside("c", "sh", "-c", f"echo 'deb http://127.0.0.1:9/vendor stable main' > {source}")
    # What dpkg leaves when it is killed: a journal that it has not taken in.
    site.inside("c", "touch", "/var/lib/dpkg/updates/0000")
    try:
        site.holdfast("host", "patch", "socat", "-y", timeout_s=600)
        assert having(site, "socat", newer) == ["c"]
        assert "127.0.0.1:9/vendor are left out" in site.holdfast("status", expect=None).stdout
    finally:
        site.inside("c", "rm", source)
