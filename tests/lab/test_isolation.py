"""Three PHP sites on the same servers, one with MariaDB and two with PostgreSQL: a shell of each gets nothing."""

import secrets
import time
from collections.abc import Iterator

import pytest

from tests.support.lab.cluster import LabCluster, own_cluster
from tests.support.lab.hosting import as_user, readable, sql
from tests.support.lab.updates import having, publish

pytestmark = [pytest.mark.lab, pytest.mark.long]

SPEC = """\
name: apart
hosts: {a: 10.86.5.11, b: 10.86.5.12, c: 10.86.5.13}
layers:
  edge: {vip: 10.86.5.100}
  app: {source: hosted, php: ., domains: [shop.test], files: [uploads], local_sessions: true,
    database: mariadb}
  wiki: {kind: app, source: hosted, php: ., domains: [wiki.test], files: [uploads], local_sessions: true,
    database: database}
  blog: {kind: app, source: hosted, php: ., domains: [blog.test], files: [uploads], local_sessions: true,
    database: database}
  uploads: {kind: files}
  database: {}
  mariadb: {kind: database, engine: galera}
  backup: {}
"""
MARKS = {user: f"only-{secrets.token_hex(8)}" for user in ("app", "app-wiki", "app-blog")}
# Sends its input to PostgreSQL with the login of an application, after a script of sed has changed the URL.
PSQL = '. "/etc/holdfast/$0.env"; psql -At "$(echo "$DATABASE_URL" | sed "$1")" 2>&1'
PASSWORD = r'. "/etc/holdfast/$0.env"; echo "$DATABASE_URL" | sed "s,^[^:]*://[^:]*:\([^@]*\)@.*,\1,"'
# Starts MariaDB as root, as the package does when it finds certain files; prints who owns what that writes.
BOOTSTRAP = """
cd "$(mktemp -d)" && chown mysql .
echo "SELECT 1 INTO OUTFILE '$PWD/written';" |
    mariadbd --skip-innodb --default-storage-engine=MyISAM --bootstrap --datadir="$PWD" --wsrep-on=OFF
stat --format=%U written && rm -r "$PWD"
"""
SUPERUSERS_ONLY = (
    "SET ROLE app_blog",
    "SELECT rolpassword FROM pg_authid",
    "SELECT pg_read_file('PG_VERSION')",
    "SELECT lo_import('PG_VERSION')",
    "COPY (SELECT 1) TO PROGRAM 'true'",
    "CREATE EXTENSION dblink",
    "SELECT pg_create_physical_replication_slot('stolen')",
)


def psql(sites: LabCluster, user: str, text: str, change: str = "") -> str:
    return sites.inside("a", "sh", "-c", PSQL, user, change, stdin=text, check=False)


@pytest.fixture(scope="module")
def sites(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    """Each site has its mark in an upload, in a row, and in the backups of both."""
    with own_cluster(tmp_path_factory, "apart", SPEC, "hosted") as made:
        made.holdfast("apply", "-y", timeout_s=900)
        made.ready()
        for user, mark in MARKS.items():
            made.inside("a", *as_user(user), "tee", f"/var/lib/{user}/uploads/private.txt", stdin=mark)
            plant = f"CREATE TABLE pages (body VARCHAR(99) PRIMARY KEY); INSERT INTO pages VALUES ('{mark}');"
            script = f"DROP TABLE IF EXISTS pages; {plant} SELECT * FROM pages;"
            assert mark in (sql(made, script) if user == "app" else psql(made, user, script))
        made.holdfast("backup", "run", "-y", timeout_s=600)
        yield made


@pytest.mark.parametrize("user", MARKS)
def test_a_shell_reads_no_file_of_another_site(sites: LabCluster, user: str) -> None:
    others = [each for each in MARKS if each != user]
    passwords = [sites.inside("a", "sh", "-c", PASSWORD, each).strip() for each in others]
    assert readable(sites, user, others, [*passwords, *(MARKS[each] for each in others)]) == []
    assert readable(sites, user, others, [MARKS[user]], "a"), "the search finds the site's own upload"


def test_a_site_reads_no_row_of_another_in_postgresql(sites: LabCluster) -> None:
    for change in ("s,/app_wiki?,/app_blog?,", "s,app_wiki,app_blog,g", "s,//app_wiki,//postgres,"):
        assert "FATAL" in psql(sites, "app-wiki", "SELECT * FROM pages", change), change
    for statement in SUPERUSERS_ONLY:
        assert "permission denied" in psql(sites, "app-wiki", statement), statement


def test_an_update_of_mariadb_follows_no_link_among_its_data(sites: LabCluster) -> None:
    """Debian's package gives all that it finds there to MariaDB's user, which an application can become."""
    secret, link = "/etc/holdfast/app-wiki.env", "/var/lib/mysql/.planted"
    owners = ("stat", "--format=%U:%G %a", secret, "/run/mysqld")
    before = sites.inside("c", *owners)
    sites.inside("c", *as_user("mysql"), "ln", "-s", secret, link)
    try:
        publish(sites, "mariadb-server", newer := f"+lab{time.time():.0f}", hosts="c")
        sites.holdfast("host", "patch", "mariadb-server", "-y", timeout_s=600)
        assert having(sites, "mariadb-server", newer) == ["c"]
        assert sites.inside("c", *owners) == before
    finally:
        sites.inside("c", "rm", "-f", link)
    sites.ready()


def test_root_follows_no_link_in_the_folders_that_the_package_gives_away(sites: LabCluster) -> None:
    """The package makes a file in one of them setuid. Holdfast's own programs write in the others."""
    owned = sites.inside("c", "find", "/usr", "/var/lib", "-type", "d", "-user", "mysql", "-prune").split()
    packaged = [each for each in owned if "mysql" in each]
    assert len(packaged) == 2, owned
    for folder in packaged:
        follow = 'ln -s /etc/passwd "$0/.planted"; cat "$0/.planted" 2>&1; rm "$0/.planted"'
        assert "Too many levels" in sites.inside("c", "sh", "-c", follow, folder)


def test_a_server_that_the_package_starts_does_not_stay_root(sites: LabCluster) -> None:
    assert sites.inside("c", "sh", "-c", BOOTSTRAP).split()[-1] == "mysql"


@pytest.mark.parametrize("user", [*MARKS, "mysql"])
def test_no_site_is_let_in_through_the_socket_of_postgresql(sites: LabCluster, user: str) -> None:
    """Nor is MariaDB's user, which an application can become."""
    for role in ("postgres", "app_blog"):
        enter = f"psql -wAt -U {role} -c 'SELECT 6 * 7' app_blog 2>&1"
        assert sites.inside("a", *as_user(user), "sh", "-c", enter, check=False).startswith("psql: error")
