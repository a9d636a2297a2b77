"""A WordPress site moves in: its address, its settings, its cluster file, and the door that stays shut meanwhile."""

import gzip
import re
import shutil
from dataclasses import asdict
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from holdfast.common.errors import Exit
from holdfast.core.contract.parts import File
from holdfast.core.design.render import render_design
from holdfast.core.opening import open_design
from holdfast.engines.app.spec import working_dir
from holdfast.engines.database.mariadb.dump_loading import DUMPS
from holdfast.engines.database.mariadb.dump_rules import DumpTranslator
from holdfast.engines.database.mariadb.dump_text import replace_strings
from holdfast.engines.edge.haproxy import modes
from holdfast.features.app_import.existing_data import ExistingData
from holdfast.features.app_import.steps import is_closed
from holdfast.features.app_move import wordpress, wp_config
from holdfast.features.app_move.addresses import Relocation
from holdfast.state.sealing import Stamp
from holdfast.state.vault import Vault
from tests.support.cli import Desk
from tests.support.project import DATA

SITE = DATA / "agency/site"
DUMP = b"""-- MySQL dump
CREATE TABLE `bk7_options` (`id` int PRIMARY KEY, `name` text, `value` text);
INSERT INTO `other_options` VALUES (1,'home','http://another.example');
INSERT INTO `bk7_options` VALUES (1,'siteurl','http://www.old-bakery.example'),(2,'home','http://www.old-bakery.example');
-- Dump completed
"""
COUNTS = b"ALTER TABLE `a` MODIFY `n` int NOT NULL AUTO_INCREMENT"
relocated = Relocation(["www.old.example"], "new.example.org", ["/home/me/www"], "/opt/live")


def serialized(text: str) -> str:
    return f's:{len(text.encode())}:"{text}";'


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ('<a href="http://www.old.example/a">', '<a href="https://new.example.org/a">'),
        ("See HTTPS://Old.Example.", "See https://new.example.org."),
        ("url(//old.example/a.png)", "url(//new.example.org/a.png)"),
        (r'{"a":"http:\/\/old.example\/b"}', r'{"a":"https:\/\/new.example.org\/b"}'),
        (r"http:\\\/\\\/old.example", r"https:\\\/\\\/new.example.org"),
        ("?to=http%3A%2F%2Fold.example%2Fb", "?to=https%3A%2F%2Fnew.example.org%2Fb"),
        ("/home/me/www/wp-content", "/opt/live/wp-content"),
        (r'"\/home\/me\/www"', r'"\/opt\/live"'),
    ],
)
def test_the_old_place_is_replaced_in_every_form_and_lengths_follow(old: str, new: str) -> None:
    def nested(text: str) -> bytes:
        custom = f"x:i:0;{serialized(text)}"
        inner = serialized(f"a:1:{{{serialized('größe')}{serialized(text)}}}")
        return f'a:2:{{i:0;{inner}i:1;C:11:"ArrayObject":{len(custom)}:{{{custom}}}}}'.encode()

    assert relocated(old.encode()) == new.encode()
    assert relocated(nested(old)) == nested(new)


@pytest.mark.parametrize(
    "text",
    [
        "me@old.example",
        "http://old.example.org http://old.example-shop.de http://shop.old.example http://old.example:8080",
        "ftp://old.example",
        "/home/me/www2 /backup/home/me/www",
    ],
)
def test_what_only_looks_like_it_stays(text: str) -> None:
    assert relocated(text.encode()) == text.encode()


@pytest.mark.parametrize("text", ['a:1:{i:0;s:5:"http://old.example";}', r'{"a":"s:18:\"http://old.example\";"}'])
def test_lengths_that_cannot_be_corrected_are_not_made_wrong(text: str) -> None:
    assert relocated(text.encode()) is None


def test_texts_of_a_dump_change_as_the_database_would_read_them() -> None:
    rows = rb"""(1,'s:23:\"it''s\nhttp://old.example\";','it''s',0x27)"""
    dump = b"INSERT INTO `it's` VALUES " + rows + b";\n-- Dump completed\n"
    (insert,) = DumpTranslator(edit=lambda _, text, _fits: relocated(text) or text).translate([dump])
    assert insert.text.endswith(rb"""(1,'s:28:"it\'s\nhttps://new.example.org";','it''s',0x27)""")
    assert DUMPS.texts
    assert list(DUMPS.texts([dump], "it's")) == [b's:23:"it\'s\nhttp://old.example";', b"it's"]


@pytest.mark.parametrize(
    ("text", "added"),
    [
        (b"`g` int, `n` int AUTO_INCREMENT, PRIMARY KEY (`g`,`n`))", ["KEY (`n`), `g`"]),
        (b"`g` int, `n` int AUTO_INCREMENT, PRIMARY KEY (`g`), UNIQUE KEY `k` (`n`,`g`))", []),
        (b"`n` int AUTO_INCREMENT PRIMARY KEY)", []),
        (b"`g` int, `n` int); ALTER TABLE `a` ADD PRIMARY KEY (`g`,`n`);" + COUNTS, ["KEY (`n`), MOD"]),
        (b"`g` int, `n` int); ALTER TABLE `a` ADD PRIMARY KEY (`n`);" + COUNTS, []),
    ],
)
def test_a_counter_gets_the_key_that_innodb_needs(text: bytes, added: list[str]) -> None:
    steps = DumpTranslator().translate([b"CREATE TABLE `a` (" + text + b";\n-- Dump completed\n"])
    run = " ".join(each.text.decode() for each in steps)
    assert re.findall(r"KEY \(`n`\), ...", run) == added


def test_settings_stay_valid_php_and_lose_the_old_password() -> None:
    old = """<?php
declare(strict_types=1);
/* define('DB_NAME', 'older'); it's over */
define("DB_NAME", 'old'); # the name
if (!defined('DB_PASSWORD'))
    define('DB_PASSWORD', trim('se);cret'));
defined('WP_HOME') || @define('WP_HOME', 'http://old.example');
define('AUTH_KEY', 'define("DB_HOST", 1); // kept');
"""
    head, _, rest = wp_config.rewrite_config(old).partition(wp_config.REWRITTEN_MARKER)
    assert head == "<?php\ndeclare(strict_types=1);\n"
    assert rest.endswith("""
/* define('DB_NAME', 'older'); it's over */
# the name
if (!defined('DB_PASSWORD'))
    null;
defined('WP_HOME') || null;
define('AUTH_KEY', 'define("DB_HOST", 1); // kept');
""")
    assert wp_config.read_constants(old)["DB_NAME"] == "old"


@pytest.fixture
def desk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Desk:
    old = shutil.copytree(SITE, tmp_path / "old")
    (old / "htaccess").rename(old / ".htaccess")
    (old / "wp-settings.php").touch()
    (old / ".user.ini").write_text("auto_prepend_file = '/home/bakery/public_html/wordfence-waf.php'\n")
    (old / "wp-content/advanced-cache.php").write_text("<?php include '/home/bakery/public_html/wp-content/a.php';")
    (old / "key.txt").symlink_to("/etc/passwd")
    (tmp_path / "old.sql.gz").write_bytes(gzip.compress(DUMP))
    return Desk(tmp_path, monkeypatch, capsys, down=set("abc"))


def doings(desk: Desk) -> set[str]:
    """Return which of these the servers would do: let visitors in, and run WordPress's cron."""
    design = open_design(desk.folder / "cluster.yaml")
    parts = (part for member in design.members_on("a") for part in design.parts[member])
    texts = {Path(each.path).name: each.content for each in parts if isinstance(each, File)}
    edge_settings = render_design(design)[f"a{modes.SETTINGS}"]
    is_open = '"awaits_import": false' in edge_settings
    assert is_open != is_closed(design, "app")
    cron = texts["app-job-cron.service"]
    found = {"visitors": is_open, "cron": "wp-cron.php" in cron and "ConditionPathExists=/nonexistent" not in cron}
    return {what for what, does in found.items() if does}


def as_if_imported(desk: Desk) -> None:
    vault = Vault.beside(desk.folder / "cluster.yaml")
    vault.record_import("app")
    vault.save()


@pytest.mark.slow
def test_a_move_writes_all_files_and_the_site_is_closed_until_its_import(desk: Desk) -> None:
    old, file, site = desk.files(), desk.folder / "cluster.yaml", desk.folder / "site"
    (desk.folder / "mail.password").write_text("sesame")
    code, _, said = desk.holdfast(
        "app", "move", "old", "old.sql.gz", "--mail", "smtp.example", "--mail-user", "we@b.example"
    )
    assert (code, "sudo holdfast lab up" in said, ".htaccess:7" in said) == (Exit.OK, True, True), said
    assert old.items() <= desk.files().items()
    assert {"key.txt", "uploads", "gallery"}.isdisjoint(each.name for each in site.rglob("*"))
    assert "include dirname(__DIR__, 1) . '/wp-content/a.php'" in (site / "wp-content/advanced-cache.php").read_text()
    assert (desk.folder / ".gitignore").read_text().split() == [".holdfast/", "mail.password"]
    assert "hoster" not in (site / "wp-config.php").read_text()
    # The real servers come next; the mail service is remembered, and the lab's address is not.
    code, _, said = desk.holdfast(
        "app", "move", "old", "old.sql.gz", "10.1.0.1", "10.1.0.2", "10.1.0.3", "--vip", "10.1.0.9"
    )
    assert (code, "no answer" in said) == (Exit.DEGRADED, True), said
    design = open_design(file)
    assert design.spec.mail
    assert design.spec.mail.user == "we@b.example"
    assert set(design.spec.domains) == {"www.old-bakery.example", "old-bakery.example"}
    assert f"'{working_dir(design.spec.layers['app'])}/wordfence-waf.php'" in (site / ".user.ini").read_text()
    assert doings(desk) == set()
    as_if_imported(desk)
    assert doings(desk) == {"visitors", "cron"}


def test_the_old_hosters_place_for_sessions_stays_behind(desk: Desk, tmp_path: Path) -> None:
    (tmp_path / "old/.user.ini").write_text('session.save_path = "/var/cpanel/s"\nmemory_limit = 1G\n')
    (tmp_path / "old/.htaccess").write_text("  php_value error_log /home/bakery/logs/php")
    desk.holdfast("app", "move", "old", "old.sql.gz")
    assert (tmp_path / "site/.user.ini").read_text() == "\nmemory_limit = 1G\n"
    assert (tmp_path / "site/.htaccess").read_text() == "\n"


@pytest.mark.slow
def test_cron_never_runs_on_the_data_of_a_rehearsal(desk: Desk) -> None:
    desk.holdfast(
        "app", "move", "old", "old.sql.gz", "10.1.0.1", "10.1.0.2", "10.1.0.3", "--vip", "10.1.0.9", "--rehearse"
    )
    as_if_imported(desk)
    desk.holdfast("app", "move", "old", "old.sql.gz")
    assert doings(desk) == {"visitors"}
    desk.holdfast("app", "move", "old", "old.sql.gz", "--replace")
    assert doings(desk) == set()
    as_if_imported(desk)
    assert doings(desk) == {"visitors", "cron"}


@pytest.mark.parametrize(
    ("name", "text", "why"),
    [
        ("old.sql.gz", DUMP.replace(b"bk7_", b"wp_"), "no table bk7_options"),
        ("old.sql.gz", DUMP.replace(b"bakery.example'", b"bakery.example/blog'"), "not at the root of a domain"),
        ("old/wp-config.php", b"<?php define('MULTISITE', true);", "multisite"),
        ("cluster.yaml", b"name: mine", "already exists"),
    ],
)
def test_what_cannot_be_moved_is_refused_before_anything_is_written(
    desk: Desk, name: str, text: bytes, why: str
) -> None:
    (desk.folder / name).write_bytes(text)
    before = desk.files()
    code, _, said = desk.holdfast("app", "move", "old", "old.sql.gz")
    assert (code, why in said, desk.files() == before) == (Exit.ERROR, True, True), said


@pytest.mark.parametrize(
    ("arguments", "why"),
    [
        ((), "specify either a DUMP"),
        (("--from", "root@10.1.0.50:/var/www"), "needs your servers"),
        (("10.1.0.1", "10.1.0.2", "10.1.0.3", "--from", "10.1.0.50"), "name the site's folder"),
        (("10.1.0.1", "10.1.0.2", "10.1.0.3", "--from", "10.1.0.50:/var/www", "--rehearse"), "work only with a dump"),
    ],
)
def test_a_live_move_needs_the_old_folder_and_real_servers(desk: Desk, arguments: tuple[str, ...], why: str) -> None:
    before = desk.files()
    code, _, stderr = desk.holdfast("app", "move", "old", *arguments)
    assert (code, why in stderr, desk.files() == before) == (Exit.USAGE, True, True), stderr


def test_feeds_keep_the_ids_of_their_posts(desk: Desk) -> None:
    origin = wordpress.Origin(("old.example",), ())
    rewriting = wordpress.DumpRewriter(wordpress.read_old_site(desk.folder / "old"), origin, "new.example")
    assert rewriting("bk7_posts", b"http://old.example/?p=1", bool) == b"http://old.example/?p=1"
    assert rewriting("bk7_postmeta", b"http://old.example/?p=1", bool) == b"https://new.example/?p=1"


@pytest.mark.parametrize(
    "rows",
    [
        "VALUES (1,'äU','U'),\n(UNHEX('2c'),'ääU','ä),(ä U')",
        "(`long`, `id`, `short`) VALUES ('U', 1, 'äU'), ('ää U', NULL, 'ääU')",
    ],
)
def test_a_value_that_would_be_cut_off_keeps_the_old_address(desk: Desk, rows: str) -> None:
    rewriting = wordpress.DumpRewriter(
        wordpress.read_old_site(desk.folder / "old"), wordpress.Origin(("a.b",), ()), "c.d"
    )
    table = "CREATE TABLE `t` (`id` decimal(9,2), `short` varchar(12), `long` text, KEY (`id`,`short` DESC));\n"
    dump = f"{table}INSERT INTO `t` {rows};\n-- Dump completed\n".replace("U'", "http://a.b'")
    _, insert = DumpTranslator(edit=rewriting).translate([dump.encode()])
    assert ("'äähttp://a.b'" in insert.text.decode(), rewriting.changed_counts, rewriting.skipped_counts) == (
        True,
        {"t": 3},
        {"t": 1},
    )


def test_binary_values_stay_but_private_properties_move() -> None:
    assert relocated(b"%PDF-1.4 (http://old.example)") is None
    assert relocated(b"\0\0\0\2\x11\x12http://old.example") is None
    assert relocated(b'O:1:"A":1:{s:4:"\0A\0u";s:18:"http://old.example";}')


@pytest.mark.parametrize(
    ("condition", "target", "stays"),
    [
        (r"!^www\.old\.example$ [NC]", "https://www.old.example%{REQUEST_URI}", False),
        (r"!^www\.", "http://www.%{HTTP_HOST}/$1", False),
        (r"!^www\.", r'"https\:\/\/www\.old\.example\/$1"', False),
        (r"^flyer\.example$", "https://www.old.example/offers", True),
        (r"!^www\.", "https://www.old.example.org/", True),
    ],
)
def test_no_rule_leads_from_every_other_name_to_the_old_one(condition: str, target: str, stays: bool) -> None:
    rule = [
        "RewriteCond %{HTTPS} off [OR]",
        f"RewriteCond %{{HTTP_HOST}} {condition}",
        f"RewriteRule (.*) {target} [R]",
    ]
    text = "\r\n# why\r\n".join((*rule, "Options -Indexes"))
    new = wordpress.without_canonical_redirect(text, ("www.old.example",)).splitlines()
    assert [line for line in new if not line.startswith("#")] == [*rule * stays, "Options -Indexes"]


@pytest.mark.parametrize("rule", ["RewriteCond %{HTTP_COOKIE} !logged_in\nRewriteRule ^", "RewriteRule ^paid/"])
def test_a_rule_that_keeps_visitors_out_stays(rule: str) -> None:
    text = f"RewriteCond %{{HTTP_HOST}} !^dev\n{rule} https://old.example/wp-login.php [R,L]\n"
    assert wordpress.without_canonical_redirect(text, ("old.example",)) == text


def test_backups_of_the_old_site_are_not_published_again() -> None:
    code, download = ("wp-config.php", "wp-content/plugins/backup/install.sql"), "wp-content/uploads/export.zip"
    site = wordpress.OldSite(Path(), (*code, download, "site.zip", "old/dump.sql.gz"), (), "", {})
    assert (site.code_files, site.backups) == (code, ("site.zip", "old/dump.sql.gz"))


def test_nothing_is_copied_that_git_or_an_editor_would_run() -> None:
    kept = (".htaccess", ".gitignore", ".well-known/a", "a/.vite/manifest.json", "head/head.php")
    tools = (
        ".git/config",
        ".git/HEAD",
        "a/.GIT",
        "b/HEAD",
        ".vscode/tasks.json",
        ".mise.toml",
        "a/.husky/pre-commit",
    )
    site = wordpress.OldSite(Path(), (*kept, *tools), (), "", {})
    assert (site.code_files, site.tool_files) == (
        kept,
        (".git", ".mise.toml", ".vscode", "a/.GIT", "a/.husky", "b/HEAD"),
    )


@pytest.mark.slow
def test_data_that_came_while_the_question_waited_is_not_replaced(desk: Desk) -> None:
    desk.holdfast("app", "move", "old", "old.sql.gz")
    seen = [ExistingData("", ()), ExistingData("database app has 12 tables", ())]
    desk.monkeypatch.setattr("holdfast.features.app_import.steps._inspect_target", AsyncMock(side_effect=seen))
    assert "received data while" in desk.holdfast("app", "import", "old.sql.gz", "--replace", answer="y")[2]


@pytest.mark.slow
def test_an_older_folder_imports_nothing(desk: Desk) -> None:
    desk.holdfast("app", "move", "old", "old.sql.gz")
    desk.down.clear()
    newer = {"a": {"stamp": asdict(Stamp(9, "mark", "noon", "ann", "apply"))}}
    desk.monkeypatch.setattr("holdfast.state.copies.list_server_states", AsyncMock(return_value=newer))
    assert "holdfast join" in desk.holdfast("app", "import", "old.sql.gz", "--replace", "-y")[2]


def test_a_double_quoted_string_is_not_rewritten_into_code() -> None:
    insert = rb"""INSERT INTO t VALUES ("a ' old \",(select 1),\" ' b", 'old')"""
    assert replace_strings(insert, lambda text, _: text.replace(b"old", b"new")) == insert.replace(b"'old'", b"'new'")
