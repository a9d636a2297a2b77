"""An import keeps the application's answers, or names the cause. Real servers run here; no lab machine is needed."""

import asyncio
import os
import re
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from typing import cast

import psycopg
import pytest

from holdfast.clients.sql import BulkSession, _Session
from holdfast.core.contract.hooks.dumps import DumpError, Dumps
from holdfast.core.contract.hooks.live_import import Command
from holdfast.engines.database.postgres.dump_loading import CODE_POINT_DUMPS, DUMPS
from holdfast.engines.database.postgres.import_traps import LIKE_EN_US
from holdfast.features.app_import.database import run_script
from tests.support.lab.engines import only
from tests.support.lab.postgres_pair import NEW_SETTINGS, OLD_SETTINGS, Move, Server, server

pytestmark = [pytest.mark.lab, pytest.mark.long, only("postgres", reason="roles and settings are PostgreSQL's own")]
Pair = tuple[Server, Server]


@dataclass(frozen=True)
class Case:
    """An old database, whose ``schema`` is made by its owner. The application logs in as that, or as ``role``."""

    schema: str
    question: str = ""
    refusal: str = ""
    role: str = ""
    database_options: str = ""


INVOICES = """CREATE TABLE invoices (id int PRIMARY KEY, tenant text);
INSERT INTO invoices VALUES (1, 'red'), (2, 'blue'), (3, 'blue');
GRANT SELECT ON invoices TO web;
ALTER TABLE invoices ENABLE ROW LEVEL SECURITY;
CREATE POLICY own ON invoices USING (tenant = current_setting('app.tenant'));
"""
FORCED = f"{INVOICES} ALTER TABLE invoices FORCE ROW LEVEL SECURITY;"
AS_TENANT = "SET app.tenant = red; TABLE invoices;"
NAMES = "CREATE TABLE names (name text PRIMARY KEY); INSERT INTO names VALUES ('adam'), ('Zoe'), (U&'Ren\\00E9');"
VISITS = "CREATE TABLE visits (at timestamptz PRIMARY KEY); INSERT INTO visits VALUES ('2026-01-01 20:00Z');"
ENGLISH = "LOCALE_PROVIDER icu ICU_LOCALE 'en-US' TEMPLATE template0"
AS_SUPERUSER = "\\connect - postgres\n"
CASES = {
    "row-security": Case(INVOICES, refusal="bypass their row security: public.invoices"),
    "forced-row-security": Case(FORCED, AS_TENANT, role="web"),
    "policy-for-a-role": Case(
        f"{FORCED} CREATE POLICY hide ON invoices AS RESTRICTIVE TO web USING (id > 1);",
        refusal="depends on roles.*public.invoices",
    ),
    "superusers-view": Case(
        f"{FORCED} {AS_SUPERUSER} CREATE VIEW total AS SELECT count(*) FROM invoices;",
        refusal="as their owner.*public.total",
    ),
    "invokers-view": Case(
        f"{FORCED} CREATE VIEW total WITH (security_invoker) AS SELECT count(*) FROM invoices; "
        "GRANT SELECT ON total TO web;",
        "SET app.tenant = blue; TABLE total;",
        role="web",
    ),
    "security-definer": Case(
        f"{FORCED} {AS_SUPERUSER} CREATE FUNCTION total() RETURNS bigint SECURITY DEFINER LANGUAGE sql "
        "AS 'SELECT count(*) FROM invoices';",
        refusal="as their owner.*public.total",
    ),
    "current-user": Case(
        f"{NAMES} CREATE VIEW mine AS SELECT * FROM names WHERE name = CURRENT_USER;",
        refusal="name of the role.*public.mine",
    ),
    "settings": Case(
        f"""CREATE SCHEMA "Our, shop"; SET search_path = "Our, shop"; {VISITS}
        ALTER DATABASE :"DBNAME" SET search_path = "Our, shop", public;
        ALTER DATABASE :"DBNAME" SET DateStyle = 'German';
        ALTER DATABASE :"DBNAME" SET timezone = 'Europe/Paris';
        ALTER DATABASE :"DBNAME" SET work_mem = '5MB';
        ALTER ROLE :"USER" IN DATABASE :"DBNAME" SET timezone = 'Asia/Tokyo';""",
        "SELECT at::date FROM visits;",
    ),
    "settings-of-two-roles": Case(
        f"""{VISITS} {AS_SUPERUSER} ALTER ROLE web IN DATABASE :"DBNAME" SET timezone = 'Asia/Tokyo';""",
        refusal="different values of timezone",
    ),
    "custom-setting": Case(
        f"""{NAMES} {AS_SUPERUSER} ALTER DATABASE :"DBNAME" SET app.tenant = red;""", refusal="value of app.tenant"
    ),
    "schema-of-the-role": Case(f'CREATE SCHEMA :"USER"; {NAMES}', "SELECT count(*) FROM names;"),
    "sort-order": Case(NAMES, refusal="sorted by code point.*en-US", database_options=ENGLISH),
    "latin1": Case(
        f'{NAMES} CREATE TABLE U&"caf\\00E9" (id int PRIMARY KEY);',
        "SELECT encode(textsend(name), 'hex') FROM names ORDER BY name;",
        database_options="ENCODING LATIN1 LOCALE 'C' TEMPLATE template0",
    ),
    "untrusted-extension": Case(f"{NAMES} {AS_SUPERUSER} CREATE EXTENSION dblink;", refusal="dblink"),
    "keywords-as-text": Case(
        r"""CREATE TABLE "begin atomic" (id int PRIMARY KEY, a$b$ text DEFAULT 'to begin atomic; OWNER TO x');
        INSERT INTO "begin atomic" VALUES (1), (2);
        CREATE RULE "(" AS ON DELETE TO "begin atomic" DO INSTEAD (SELECT ':-('; SELECT ';');
        CREATE FUNCTION begin() RETURNS text LANGUAGE sql AS $$ /* BEGIN ATOMIC */ SELECT 'CURRENT_USER' $$;
        CREATE FUNCTION f() RETURNS text BEGIN ATOMIC
            SELECT E'\nEND;' AS a; SELECT CASE WHEN true THEN 'x' ELSE 'y' END AS b; END;
        CREATE VIEW v AS SELECT 'CURRENT_USER' AS "USER";""",
        """TABLE "begin atomic"; TABLE v; SELECT begin(), f(), pg_get_functiondef('f'::regproc);
        SELECT definition FROM pg_rules WHERE rulename = '(';""",
    ),
}


@pytest.fixture(scope="module")
def pair() -> Iterator[Pair]:
    with server(17) as old, server(17) as new:
        old.start_new(*OLD_SETTINGS, "timezone=UTC")
        new.start_new(*NEW_SETTINGS, "timezone=UTC")
        old.sql("CREATE ROLE web LOGIN;")
        yield old, new


def create_move(pair: Pair, schema: str, database_options: str = "") -> Move:
    move = Move.create(*pair, database_options)
    move.on_old(f'GRANT CONNECT ON DATABASE :"DBNAME" TO web; {schema}')
    return move


def make_dump(move: Move, *options: str, timezone: str = "") -> bytes:
    argv = move.old.wrap(Command(("pg_dump", *options, move.name), user="postgres"))
    return subprocess.check_output(argv, cwd="/", env=os.environ | ({"PGTZ": timezone} if timezone else {}))


def import_dump(move: Move, dump: bytes, dumps: Dumps = DUMPS) -> None:
    """Load a dump as the new database's owner, and compare the rows that were sent with those that arrived."""

    async def load() -> None:
        address = f"host={move.new.folder} port={move.new.port} user={move.name}"
        async with await psycopg.AsyncConnection.connect(address, autocommit=True) as connection:
            session, rows = cast(BulkSession, _Session(connection)), dumps.read([dump]).rows
            commit = await run_script(session, dumps.load([dump], move.name, True))
            assert await run_script(session, dumps.count(move.name, rows)) == rows
            await run_script(session, commit)

    asyncio.run(load())


@pytest.mark.parametrize("name", CASES)
@pytest.mark.parametrize("options", ["--create", "--create --inserts", "-Fc"])
def test_a_dump_keeps_the_answers_or_is_refused(pair: Pair, name: str, options: str) -> None:
    case = CASES[name]
    move = create_move(pair, case.schema, case.database_options)
    dump = make_dump(move, *options.split())
    if case.refusal:
        move.on_new("CREATE TABLE kept ();")
        with pytest.raises(DumpError, match=case.refusal):
            import_dump(move, dump)
        assert move.on_new("SELECT tablename FROM pg_tables WHERE tableowner = user;") == "kept"
    else:
        import_dump(move, dump)
        assert move.on_new(case.question) == move.on_old(case.question, case.role)


@pytest.mark.parametrize("name", CASES)
def test_a_live_import_keeps_the_answers_or_is_refused(pair: Pair, name: str) -> None:
    case = CASES[name]
    move = create_move(pair, case.schema, case.database_options)
    if case.refusal:
        [refusal] = move.follower.examine().refusals
        assert re.search(case.refusal, refusal.problem)
    else:
        answer = move.on_old(case.question, case.role)
        try:
            move.start("")
            move.cut_over()
        finally:
            move.end(keep_data=True)
        assert move.on_new(case.question) == answer


def test_an_application_that_owned_its_tables_still_sees_all_rows(pair: Pair) -> None:
    move = create_move(pair, f"{INVOICES} REVOKE ALL ON invoices FROM web;")
    assert move.follower.examine().refusals == ()
    dump = make_dump(move, "--no-owner", "--no-privileges")
    with pytest.raises(DumpError, match="bypass their row security"):
        import_dump(move, dump)
    import_dump(move, b"-- The application owns every table.\n" + dump)
    assert move.on_new(AS_TENANT) == move.on_old(AS_TENANT)


@pytest.mark.parametrize("option", ["-Fp", "--inserts"])
def test_the_old_servers_time_zone_is_noticed_in_the_rows(pair: Pair, option: str) -> None:
    move = create_move(pair, f"{VISITS} ALTER TABLE visits ADD note text DEFAULT '2020-02-02 10:00:00+03';")
    import_dump(move, make_dump(move, option))
    with pytest.raises(DumpError, match=r"local times \(\+09\)"):
        import_dump(move, make_dump(move, option, timezone="Asia/Tokyo"))
    move.on_new("""ALTER DATABASE :"DBNAME" SET timezone = 'Asia/Tokyo';""")
    import_dump(move, make_dump(move, option, timezone="Asia/Tokyo"))


def test_a_hosters_schema_of_extensions_stays_on_the_search_path(pair: Pair) -> None:
    schema = """CREATE SCHEMA heroku_ext; CREATE EXTENSION citext SCHEMA heroku_ext;
        CREATE TABLE users AS SELECT 'Ann@example.org'::heroku_ext.citext AS mail;"""
    move = create_move(pair, schema)
    import_dump(move, make_dump(move, "-Fc", "--no-acl"))
    assert move.on_new("SELECT count(*) FROM users WHERE mail = 'ann@example.org';") == "1"


def test_the_cluster_file_can_accept_another_sort_order(pair: Pair) -> None:
    move = create_move(pair, NAMES, ENGLISH)
    import_dump(move, make_dump(move, "-Fc"), CODE_POINT_DUMPS)
    assert move.on_new("SELECT max(name) FROM names;") == "adam"


def test_the_advised_collation_sorts_symbols_as_linux_does(pair: Pair) -> None:
    texts = ["a b", "a-b", "ab", "ann@example.org", "ann+shop@example.org", "Zoe"]
    script = f"""CREATE COLLATION pg_temp.advised (provider = icu, locale = '{LIKE_EN_US}');
        SELECT text FROM unnest(ARRAY{texts}) AS text ORDER BY text COLLATE pg_temp.advised;"""
    assert pair[1].sql(script).splitlines() == texts


@pytest.mark.parametrize(("option", "cause"), [("--schema=public", "leaves out"), ("-Fp", "Only a superuser")])
def test_a_refusal_says_how_to_leave_out_a_hosters_schema(pair: Pair, option: str, cause: str) -> None:
    schema = f"""CREATE SCHEMA extensions; CREATE EXTENSION citext SCHEMA extensions;
        CREATE TABLE users (mail extensions.citext); {AS_SUPERUSER} CREATE SCHEMA realtime;
        CREATE FUNCTION realtime.poll() RETURNS int LANGUAGE sql SET log_min_messages = fatal AS 'SELECT 1';"""
    move = create_move(pair, schema)
    with pytest.raises(DumpError, match=f"{cause}.*--exclude-schema"):
        import_dump(move, make_dump(move, option))
    import_dump(move, make_dump(move, "--exclude-schema=realtime"))


@pytest.mark.parametrize(
    "rows",
    [
        "VALUES ('adam'), ('Zoe')",
        "SELECT 'adam' FROM generate_series(1, 2000) UNION ALL VALUES ('Zoe')",
        "SELECT 'adam' FROM generate_series(1, 100000)",
        "VALUES ('ab'), ('a c')",
        "VALUES (ARRAY['adam']), (ARRAY['Zoe'])",
        """VALUES ('{"name": "adam"}'::jsonb), ('{"name": "Zoe"}')""",
    ],
    ids=["case", "late-row", "many-rows", "space", "array", "json"],
)
def test_a_dump_without_its_sort_order_is_refused_if_that_matters(pair: Pair, rows: str) -> None:
    move = create_move(pair, f"CREATE TABLE names (name) AS {rows};", ENGLISH)
    with pytest.raises(DumpError, match=r"sort order, which matters for public\.names\.name"):
        import_dump(move, make_dump(move))
    import_dump(move, make_dump(move), CODE_POINT_DUMPS)


def test_a_dump_whose_rows_sort_alike_everywhere_needs_no_sort_order(pair: Pair) -> None:
    move = create_move(pair, "CREATE TABLE names (name) AS VALUES ('Zoe Berg'), ('Adam Ash'), (NULL);", ENGLISH)
    import_dump(move, make_dump(move))
    assert move.on_new("SELECT count(*) FROM names;") == "3"


def test_an_export_of_an_earlier_version_needs_no_collation(pair):
    def dump_as_debian(*options):
        dump = make_dump(move, "--no-owner", "--no-privileges", *options)
        return re.sub(rb"(from database version ).*", rb"\g<1>17.6 (Debian 17.6-0+deb13u1)", dump)

    move = create_move(pair, NAMES)
    with pytest.raises(DumpError, match="sort order"):
        import_dump(move, dump_as_debian())
    import_dump(move, dump_as_debian("--encoding=UTF8", "--no-tablespaces"))
    assert move.on_new("SELECT max(name) FROM names;") == "adam"
