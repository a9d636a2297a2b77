"""What `check` reads in a PHP site, and what is made of its `.htaccess` files."""

from pathlib import Path

import pytest

from holdfast.config.sources.tree import Tree
from holdfast.config.spec import Spec
from holdfast.engines.app.php_syntax import find_obsolete_code
from holdfast.engines.app.service.htaccess import find_htaccess_files, format_ini_settings, to_directory_section
from holdfast.engines.app.site_check import site_weaknesses
from holdfast.engines.app.written import written_folders
from tests.support.cluster_files import build_spec

TEXT = """\
name: blog
hosts: {a: 10.5.0.1, b: 10.5.0.2, c: 10.5.0.3}
layers:
  edge: {vip: 10.5.0.100}
  app: {source: site, php: ., files: [up]}
  uploads: {kind: files}
"""


PLAIN = build_spec(TEXT)


def found(files: dict[str, str], cluster: Spec = PLAIN) -> list[str]:
    every = site_weaknesses(cluster, cluster.layers["app"], Tree(tuple(files), files.__getitem__))
    return [f"{each.location}: {each.message} → {each.remedy}" for each in every]


@pytest.mark.parametrize(
    "code",
    [
        *("$s{0};", "$this->s{$i + 1};", "$a['k']{1};", "$a =& new B;", "$a = &new B;", "(real) $a;"),
        *("function __autoload($c) {}", "class Match {}", "create_function('', '');", "@mysql_connect ();"),
        *("while (list($k) = each($a));", "eregi_replace($a);", "\\get_magic_quotes_gpc();"),
    ],
)
def test_what_php_refuses_is_found_in_code_only(code: str) -> None:
    before = "it's <b><?php /* ' */ $x = \"\\\" ?>\"; // it's ?> ' <?php\n$y = <<<E\n it's\n E;\n"
    assert [each[1] for each in find_obsolete_code({"a.php": before + code})] == [5]
    for text in (f"// {code}", f"/*\n{code} */", f'"{code}";', f"<<<'E'\n{code}\nE;", f"?> {code}"):
        assert not list(find_obsolete_code({"a.php": f"<?php {text}"}))


@pytest.mark.parametrize(
    "code",
    [
        *("foreach($a as $b) {}", "$a->each($f); A::each($f);", "function each($a) {}", "$a->{$b}; ${$c};"),
        *("class Matcher {}", "if (function_exists('mysql_connect')) mysql_connect();", "$a && new B;"),
    ],
)
def test_what_only_looks_like_it_is_not(code: str) -> None:
    assert not list(find_obsolete_code({"a.php": f"<?php {code}"}))


def test_a_later_question_about_another_function_hides_nothing() -> None:
    assert list(find_obsolete_code({"a.php": "<?php mysql_connect(); function_exists('iconv');"}))
    assert not list(find_obsolete_code({"a.php": "<?php mysql_connect(); function_exists('mysql_connect');"}))


def test_a_site_may_bring_a_function_that_is_gone() -> None:
    own = "<?php if (!function_exists('each')) { function each(&$a) {} }"
    assert not list(find_obsolete_code({"a.php": "<?php each($a);", "b.php": own}))


def test_old_code_is_one_finding_for_each_thing_to_update() -> None:
    folders = ("admin", "includes/a", "wp-admin", "wp-includes/a", "wp-content/plugins/a", "wp-content/plugins/b")
    cures = [each.split(" → ")[1] for each in found({f"{each}/a.php": "<?php each($a);" for each in folders})]
    assert cures == ["use foreach", "update WordPress", "update a, or use foreach", "update b, or use foreach"]


def test_an_old_plugin_is_one_finding() -> None:
    files = {f"wp-content/plugins/old/{name}.php": "<?php\n$s{0};" for name in ("a", "b/c", "tests/d")}
    where = "site/wp-content/plugins/old/a.php:2"
    assert found(files) == [
        f"{where}: PHP 8.4 refuses an index in braces (and 1 more like it) → update old, or write $s[0]"
    ]


@pytest.mark.parametrize(
    ("name", "text", "said"),
    [
        (
            "a.php",
            "<?php\nrequire '/home/me/public_html/b.php';",
            ":2: '/home/me/public_html/b.php' is a path of the",
        ),
        ("a.php", "<?php // '/var/www/x'\nget('/home/news/1'); $root . '/var/www/x';", ""),
        (".htaccess", "#AuthUserFile /var/www/a\nAuthUserFile /var/www/b", ":2: '/var/www/b' is a path of the old"),
        (".user.ini", "auto_prepend_file='/var/www/waf.php'", ":1: '/var/www/waf.php' is a path"),
        (".htaccess", "RewriteCond %{HTTPS} off\nphp_value upload_max_filesize 64M", ""),
        (".htaccess", "php_value upload_max_filesize 1G", "give the edge `max_body_size: 1g`"),
        (".htaccess", "<Files a.php>\nphp_value memory_limit 1G\n</Files>", ":2: memory_limit is ignored inside"),
        (".htaccess", "php_value session.save_path ../s", "session.save_path is ignored"),
        (".htaccess", "php_value error_log /home/me/logs/php", "error_log is ignored"),
        (".user.ini", ';error_log=a\nsession.save_path = "/var/cpanel/s"', ":2: this overrides the cluster's"),
        ("up/.htaccess", "RewriteCond %{HTTPS} off", "%{HTTPS} is always off"),
        ("a.php", "<?php mail($to);", "no mail service is configured"),
        ("a.php", "<?php $a->mail($to); wp_mail($to);", ""),
        ("old.sql.gz", "", "every release copies 'old.sql.gz'"),
        ("wp-content/plugins/backup/schema.sql", "", ""),
        ("wp-content/gallery/a.jpg", "", "add wp-content/gallery to `files`"),
        ("doku.php", "", "add data to `files`"),
        ("up/uploads/a.jpg", "", "visitors cannot see the pictures in up"),
        ("up/Thumbs.db", "", ""),
    ],
)
def test_a_fault_is_named_once_with_its_place(name: str, text: str, said: str) -> None:
    assert [said in each for each in found({name: text})] == ([True] if said else [])


def test_the_cures_cure() -> None:
    cured = build_spec(f"{TEXT}mail: {{server: smtp.example.org, sender: web@example.org}}\n")
    assert not found({"a.php": "<?php mail($to);"}, cured)


def test_written_folders_are_known_below_the_document_root_too() -> None:
    names = ("artisan", "public/wp-config.php", "public/wp-content/uploads/a/uploads/b.png", "lib/upload/a.php")
    assert written_folders(names, "public") == ("public/wp-content/uploads", "storage")


def test_php_gets_the_settings_that_it_can_start_with() -> None:
    text = """\
php_flag register_globals on
php_flag display_errors Off
php_value auto_prepend_file /home/gone/waf.php
php_value session.save_path /tmp
<IfModule mod_php5.c>
php_value memory_limit 8M
</IfModule>
<IfModule php7_module>
php_value user_agent \\
 'a "${B}"'
</IfModule>
"""
    known, root = (
        ("display_errors", "auto_prepend_file", "session.save_path", "memory_limit", "user_agent"),
        Path("/r"),
    )
    expected = 'display_errors = "0"\nuser_agent = "a \\"\\${B}\\""\n'
    assert format_ini_settings(root, root, text, known) == expected
    assert format_ini_settings(root / "a", root, text, known) == f"[PATH=/r/a]\n{expected}"


def test_a_rule_on_https_tests_how_the_visitor_came() -> None:
    text = "RewriteCond %{HTTPS} off\r\nphp_flag a on\n<Odd>\nRewriteCond a b\n</Odd>\n<Files a>\n</Files>"
    kept = to_directory_section(Path("/r"), text, ("rewritecond", "<files")).splitlines()[2:6]
    assert kept == ["RewriteCond %{ENV:VISITOR_HTTPS} off", "<Files a>", "</Files>", "</Directory>"]


def test_no_file_is_read_that_a_visitor_may_have_brought(tmp_path: Path) -> None:
    for folder in (".", "-first", "up", "up/below"):
        (tmp_path / folder).mkdir(exist_ok=True)
        (tmp_path / folder / ".htaccess").touch()
    (tmp_path / "link").symlink_to("up")
    assert list(dict(find_htaccess_files(tmp_path, {f"{tmp_path}/up"}))) == [tmp_path, tmp_path / "-first"]
