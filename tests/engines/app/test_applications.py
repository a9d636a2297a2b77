"""Several applications in one file: each has its own names, and visitors and data of one never reach another."""

import json
import re
import subprocess
from datetime import UTC, datetime
from pathlib import Path

import pytest

from holdfast.config.errors import SpecError
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Archive, File, Package, Unit, User
from holdfast.core.design.design import Design, weaknesses
from holdfast.engines.app.readings import read_page
from holdfast.engines.edge.tlsproxy.build import ports_by_application
from holdfast.state.authority import new_authority
from holdfast.testing.drills.clients.endpoints import applications
from holdfast.testing.drills.faults.catalogue import scenarios
from tests.support.applications import TEXT, design, file, refused
from tests.support.cluster_files import build_spec
from tests.support.layouts import units
from tests.support.probing import http_answer

GALERA, POSTGRES = Member("galera", "a"), Member("postgres", "a")


def test_each_has_its_own_unit_user_port_and_release() -> None:
    made = design()
    parts = {name: made.parts[Member(name, "a")] for name in ("app", "news", "wiki")}
    names = [part.name for own in parts.values() for part in own if isinstance(part, Unit | User)]
    assert [name for name in names if not name.endswith(".timer")] == [
        *("app", "app.service", "app-news", "app-news.service", "app-wiki", "app-wiki.service")
    ]
    assert [(part.path, part.source) for own in parts.values() for part in own if isinstance(part, Archive)] == [
        ("/opt/holdfast/app/releases/ssssssssssss", "app"),
        ("/opt/holdfast/app-wiki/releases/wwwwwwwwwwww", "wiki"),
    ]
    ports = {made.declarations[Member(name, "a")].offers[0].port for name in parts}
    assert len(ports) == 3
    assert 8000 in ports
    # No application that comes or goes moves another one.
    alone = design(re.sub("  (app|wiki): .*\n", "", TEXT))
    assert alone.declarations[Member("news", "a")] == made.declarations[Member("news", "a")]


def test_each_has_its_own_database_that_no_other_can_open() -> None:
    made = design()
    url = re.findall('DATABASE_URL="(.*?)[?]', file(made, "news@b", "/etc/holdfast/app-news.env"))
    assert url == ["postgresql://app_news:@@database/app_news@@@127.0.0.1:5000/app_news"]
    roles = json.loads(file(made, "postgres@a", "/etc/patroni/roles.json"))["roles"]
    owners = {each["name"]: each["database"] for each in roles if "database" in each}
    assert owners == {"app": "app", "app_news": "app_news", "app_wiki": "app_wiki"}
    rules = re.findall(r"hostssl (app\w*) (\w+) ", file(made, "postgres@a", "/etc/patroni/config.yml"))
    assert rules
    assert all(database == user for database, user in rules)


def test_a_package_makes_no_database_of_its_own() -> None:
    made = design()
    found = {
        name: {part.name for part in made.parts[Member(name, "a")] if isinstance(part, Package)}
        for name in ("app", "news")
    }
    assert found == {"app": set(), "news": {"miniflux", "dbconfig-no-thanks"}}


def test_a_secret_is_generated_once_for_all_hosts() -> None:
    made = design(TEXT.replace("command: miniflux,", "command: miniflux, secrets: [ADMIN_PASSWORD],"))
    told = [file(made, f"news@{host}", "/etc/holdfast/app-news.env") for host in "ab"]
    assert all('ADMIN_PASSWORD="@@app-news/admin_password@@"\n' in text for text in told)
    assert "app-news/admin_password" in {secret.name for secret in made.secrets()}


def way(made: Design, address: str) -> str:
    """The application to which the edge leads an address, "" for a 404."""
    text = file(made, "nginx@a", "/etc/nginx/nginx.conf").partition("map $host$uri")[2].partition("}")[0]
    (default,) = re.findall('default "(.*)";\n', text)
    found = re.findall(r'^        "~(.*)" (\w+);$', text, re.MULTILINE)
    return str(next((name for pattern, name in found if re.search(pattern, address)), default))


@pytest.mark.parametrize(
    ("address", "application"),
    [
        ("shop.example.org/", "app"),
        ("www.example.org/wikipedia", "app"),
        ("www.example.org/wiki", "wiki"),
        ("www.example.org/wiki/page", "wiki"),
        ("news.example.org/wiki", "news"),
        ("newsxexample.org/", ""),
        ("news.example.org.evil.org/", ""),
        ("10.5.0.100/", ""),
    ],
)
def test_the_edge_leads_by_name_and_nowhere_for_a_name_it_does_not_know(address: str, application: str) -> None:
    made = design()
    assert way(made, address) == application
    assert 'if ($application = "")' in file(made, "nginx@a", "/etc/nginx/nginx.conf")


def test_the_only_application_answers_to_any_name_as_long_as_it_has_none() -> None:
    one = re.sub("  (news|wiki): .*\n", "", TEXT)
    assert way(design(one), "anything.example.org/") == ""
    bare = design(one.replace("domains: [shop.example.org, www.example.org], ", ""))
    assert way(bare, "anything.example.org/") == "app"
    # (Other answers with 404 are for files, not for names.)
    settings = file(bare, "nginx@a", "/etc/nginx/nginx.conf")
    assert 'if ($application = "")' not in settings
    assert "ssl_reject_handshake" not in settings


def test_the_certificate_has_all_names() -> None:
    (found,) = {each for each in design().certificates() if each.name == "pki/edge"}
    assert {"news.example.org", "shop.example.org", "www.example.org"} <= set(found.dns)


def test_a_server_is_drained_for_one_application_only() -> None:
    made = design()
    drain = made.components["haproxy"].drain
    assert drain
    found = drain(made.contexts[Member("haproxy", "c")], Member("news", "b"))
    assert found
    assert (found.drain_argv[2], found.undrain_argv[2]) == ("news.b", "news.b")
    assert found.drain_argv[3] == f"10.5.0.2:{ports_by_application(made.spec)['news']}"


@pytest.mark.parametrize(
    ("before", "after", "said"),
    [
        ("domains: [news.example.org], ", "", "6:3: layer news has no domains: several applications"),
        ("[news.example.org]", "[shop.example.org]", "shop.example.org is already routed to layer"),
        ("[news.example.org]", "[Shop.Example.org]", "shop.example.org is already routed to layer"),
        ("[news.example.org]", "['*.org']", "'*.org'; a wildcard looks like *.example.org"),
        ("[news.example.org]", "['a.*.example.org']", "a wildcard looks like *.example.org"),
        ("[news.example.org]", "[*.example.org]", "write '*.example.org'"),
        ("[news.example.org]", "[_]", "leave `domains` out to answer to any name"),
        ("[news.example.org]", "['a.org b.org']", "write each name as an item of its own"),
        ("[news.example.org]", "[müller.example]", "write xn--mller-kva.example"),
        ("path: /wiki", "path: wiki/", "path of layer wiki must be a path such as /wiki"),
        ("path: /wiki", "path: /..", "path of layer wiki must be a path such as /wiki"),
        ("kind: app, domains: [news", "kind: app, port: 8000, domains: [news", "port 8000 is taken by"),
        ("hosts: [a, b]", "secrets: [PORT]", "PORT is set by the layer itself; leave it out"),
        ("hosts: [a, b]", "secrets: [KEY], environment: {KEY: a}", "KEY is already set in `environment`"),
        (", command: miniflux,", ",", "`command` is missing; for example: command: miniflux"),
        ("  database: {}", "  postgres: {kind: database}", "kind database cannot be called postgres; choose"),
    ],
)
def test_what_would_mix_them_up_is_refused(before: str, after: str, said: str) -> None:
    assert before in TEXT
    assert said in refused(TEXT.replace(before, after))


def test_only_the_writable_folders_of_a_program_appear_in_its_code() -> None:
    made = design(TEXT.replace("source: shop,", "source: shop, files: [data, media], writable: [data],"))
    unit = file(made, "app@a", "/etc/systemd/system/app.service")
    assert (":/opt/holdfast/app/current/data" in unit, "current/media" in unit) == (True, False)
    assert '[ ! -L "$directory/data" ]' in file(made, "app@a", "/usr/local/lib/holdfast/app-run")


def test_applications_share_mariadb_only_if_they_are_said_to_trust_each_other() -> None:
    text = TEXT.replace("database: {}", "database: {engine: galera}")
    assert "app and news and wiki share database" in refused(text)
    trusting = design(text.replace("galera", "galera, mutual_trust: true"))
    assert any("superuser" in each.message for each in weaknesses(trusting.spec))
    assert "max_user_connections = 400" in "".join(getattr(each, "content", "") for each in trusting.parts[GALERA])
    alone = design(text.replace("kind: app,", "kind: app, database: none,"))
    assert not any("superuser" in each.message for each in weaknesses(alone.spec))
    assert "DB_PASSWORD" not in file(alone, "wiki@a", "/etc/holdfast/app-wiki.env")


def test_one_of_several_applications_leaves_connections_to_the_others() -> None:
    assert '"connection_limit": 160' in "".join(getattr(each, "content", "") for each in design().parts[POSTGRES])


def test_a_path_that_is_wrong_is_told_once() -> None:
    # Without its path the wiki would seem to want the whole domain of the shop.
    assert len(refused(TEXT.replace("path: /wiki", "path: wiki/")).splitlines()) == 1


def test_no_application_takes_a_unit_of_the_cluster_itself() -> None:
    assert {each for each in units(design()) if each.startswith("app-")} == {
        *("app-news.service", "app-wiki.service"),
        *(f"{name}-stray-data.timer" for name in ("app", "app-news", "app-wiki")),
    }


def test_a_layer_without_value_is_never_passed_over() -> None:
    assert "unknown layer 'blog'" in refused(TEXT + "  blog:\n")


def test_a_name_of_the_edge_that_no_application_has_is_foreseen() -> None:
    def found(name: str) -> list[str]:
        text = TEXT.replace("edge: {", f"edge: {{server_name: {name}, ")
        return [each.message for each in weaknesses(design(text).spec) if "edge" in each.location]

    assert found("Shop.example.org") == []
    assert found("old.example.org") == ["visitors of old.example.org get a 404: no application has this domain"]


def test_a_drill_visits_each_by_its_own_domain(tmp_path: Path) -> None:
    authority = tmp_path / "ca.crt"
    authority.write_text(new_authority("office", datetime.now(UTC)).certificate)
    found = {each.name: (each.client.host_header, each.page) for each in applications(design(), authority)}
    assert found == {
        "app": ("shop.example.org", "/"),
        "news": ("news.example.org", "/"),
        "wiki": ("www.example.org", "/wiki"),
    }
    assert applications(design(TEXT.replace("vip: 10.5.0.100", "")), authority) == ()


def test_names_of_layers_change_no_drill() -> None:
    plain = TEXT.replace("news: {kind: app, ", "news: {kind: app, environment: {A: b}, ") + "  cache: {}\n"
    named = plain
    for kind, name in {"edge": "front", "database": "stock", "cache": "sessions"}.items():
        named = named.replace(f"  {kind}: {{", f"  {name}: {{kind: {kind}, ").replace(", }", "}")
    known, found = (sorted(each.title for each in scenarios(design(text))) for text in (plain, named))
    assert found == known


PHP = """\
name: guests
hosts: {a: 10.5.0.1, b: 10.5.0.2, c: 10.5.0.3}
layers:
  app: {source: site, php: public}
  cache: {}
"""


def php_files(text: str = PHP) -> dict[str, File]:
    parts = design(text).parts[Member("app", "a")]
    return {part.path: part for part in parts if isinstance(part, File)}


def test_a_php_site_needs_no_command() -> None:
    files = php_files()
    assert 'DocumentRoot "/opt/holdfast/app/current/public"\n' in files["/etc/app/apache.conf"].content
    # Any host may get the next request, so the sessions are where all find them.
    sessions = files["/etc/app/php/holdfast.ini"]
    assert "session.save_handler = redis\n" in sessions.content
    assert (sessions.mode, sessions.sensitive) == (0o640, True)
    with pytest.raises(SpecError, match="both `php` and `command` are given"):
        build_spec(PHP.replace("php: public", "php: ., command: php x.php"))


@pytest.mark.parametrize(("edge", "size"), [("", "64M"), ("  edge: {max_body_size: 2g}\n", "2G")])
def test_php_takes_uploads_as_large_as_the_edge_lets_pass(edge: str, size: str) -> None:
    settings = php_files(PHP + edge)["/etc/app/php/holdfast.ini"].content
    assert f"upload_max_filesize = {size}\npost_max_size = {size}\n" in settings


def test_a_php_site_finds_its_uploads_in_its_release_and_runs_none_of_them() -> None:
    files = php_files(PHP.replace("php: public", "php: public, files: [public/uploads]"))
    seen = "/opt/holdfast/app/current/public/uploads"
    assert (
        f"BindPaths=-/run/app-folders/app/public+uploads.d:{seen}\n"
        in files["/etc/systemd/system/app.service"].content
    )
    # Jobs, migrations and `holdfast app run` see them, too.
    assert ':"$directory/public/uploads"' in files["/usr/local/lib/holdfast/app-run"].content
    server = files["/etc/app/apache.conf"].content
    assert '<Directory "$folder">\n    AllowOverride AuthConfig Limit ' in server
    assert f'Use Uploads "{seen}"' in server
    assert "-strcmatch '$folder/*.php*'" in server


@pytest.mark.parametrize(("link", "passes"), [("var", False), ("var/logs", False), ("var/logs/a", True), ("a", True)])
def test_no_folder_is_mounted_by_way_of_a_link_in_the_release(tmp_path: Path, link: str, passes: bool) -> None:
    parts = design(PHP.replace("php: public", "php: ., files: [., var/logs, var/logs2]")).parts[Member("app", "a")]
    release = next(each.path for each in parts if isinstance(each, Archive))
    verify = next(each.verify for each in parts if isinstance(each, Unit))
    (tmp_path / link).parent.mkdir(parents=True, exist_ok=True)
    (tmp_path / link).symlink_to("/usr/local/lib/holdfast")
    done = subprocess.run([each.replace(release, str(tmp_path)) for each in verify], capture_output=True, check=False)
    assert (done.returncode == 0) == passes


def test_no_socket_of_a_php_site_is_where_idle_files_are_removed() -> None:
    files = php_files()
    assert "/tmp" not in files["/etc/app/apache.conf"].content + files["/etc/app/php-fpm.conf"].content
    assert "TemporaryFileSystem=/run/holdfast-php:" in files["/etc/systemd/system/app.service"].content


def test_a_php_site_comes_from_a_package_with_its_settings() -> None:
    text = PHP.replace("source: site, php: public", "package: wordpress, php: /usr/share/wordpress, files: [media]")
    own = ", settings: {/etc/wordpress/config-default.php: wordpress.php}}\n  cache"
    text = text.replace("}\n  cache", own)
    files = php_files(text)
    assert 'DocumentRoot "/usr/share/wordpress"\n' in files["/etc/app/apache.conf"].content
    assert (
        "=-/run/app-folders/app/media.d:/usr/share/wordpress/media\n"
        in files["/etc/systemd/system/app.service"].content
    )
    settings = files["/etc/wordpress/config-default.php"]
    assert (settings.mode, settings.group, settings.sensitive) == (0o640, "app", True)
    assert settings.content == "@@app/settings/0@@"
    assert "app/settings/0" in {each.name for each in design(text).secrets() if each.file == "wordpress.php"}


@pytest.mark.parametrize(
    ("before", "after", "said"),
    [
        ("source: site, php: public", "package: wordpress, php: public", "'public' is not a folder in the package"),
        ("php: public", "php: /usr/share/site", "'/usr/share/site' is not a folder in the source"),
        ("php: public", "php: ../public", "must be the site's document root"),
        ("php: public", "php: public, settings: {/etc/../root/x: a}", "must be an absolute path"),
        ("php: public", "php: public, settings: {/root/x: a}", "must be a file below /etc/NAME"),
        ("php: public", "php: public, files: [var/a/logs, var]", "var/a/logs is inside var"),
    ],
)
def test_a_php_site_lies_where_it_came(before: str, after: str, said: str) -> None:
    assert said in refused(PHP.replace(before, after))


def test_the_first_page_of_a_php_site_is_looked_at_before_the_next_server_gets_a_release() -> None:
    def asked(text: str) -> list[str]:
        made = design(text)
        member = Member("app", "a")
        *web_probes, _interruptions, _stray = made.components["app"].probes(made.contexts[member])
        return [probe.collect.options["url"] for probe in web_probes]

    assert asked(PHP) == ["http://10.5.0.1:8000/healthz", "http://10.5.0.1:8000/"]
    # The site has a path of its own for that.
    assert asked(PHP.replace("php: public", "php: public, health: /status")) == ["http://10.5.0.1:8000/status"]


@pytest.mark.parametrize(("status", "state"), [(200, "ok"), (302, "ok"), (401, "ok"), (500, "down")])
def test_a_page_may_want_a_login_but_not_fail(status: int, state: str) -> None:
    assert read_page(http_answer("", status), "x", "/").state == state
