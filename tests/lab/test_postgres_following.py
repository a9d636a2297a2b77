"""PostgreSQL's side of a live import, between real servers of different versions. No lab machine is needed."""

import re
import time
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from holdfast.core.contract.hooks.live_import import Command
from holdfast.host import commands
from holdfast.host.errors import HostError
from holdfast.host.waiting import wait_until
from tests.support.lab.engines import only
from tests.support.lab.postgres_pair import NEW_SETTINGS, OLD_SETTINGS, Move, Server, server

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    only("postgres", reason="the traps of logical replication are PostgreSQL's own"),
]
Pair = tuple[Server, Server]
ORDERS = (
    "CREATE TABLE orders (id serial PRIMARY KEY, note text); INSERT INTO orders SELECT generate_series(1001, 1100);"
)
ORDER = "INSERT INTO orders DEFAULT VALUES RETURNING id;"
VARIED_SCHEMA = r"""
CREATE EXTENSION citext;
CREATE SCHEMA "odd 'schema";
CREATE TYPE mood AS ENUM ('good', 'bad');
CREATE TABLE "odd 'schema"."a;b\c" ("k ""ey" int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, gone int, doc json,
    at timestamptz, price money, ratio float8, mail citext, mood mood, data bytea,
    twice float8 GENERATED ALWAYS AS (ratio * 2) STORED);
ALTER TABLE "odd 'schema"."a;b\c" DROP gone;
INSERT INTO "odd 'schema"."a;b\c" VALUES (DEFAULT, '{"a":  1}', now(), 1.5, 0.1, 'Zoë', 'bad', '\x00ff');
CREATE TABLE events (day int, what text) PARTITION BY RANGE (day);
CREATE TABLE early PARTITION OF events FOR VALUES FROM (0) TO (10);
CREATE TABLE late PARTITION OF events DEFAULT;
INSERT INTO events VALUES (1, 'a'), (1, 'a'), (20, 'b');
CREATE TABLE parent (id int PRIMARY KEY DEFERRABLE);
CREATE TABLE child (extra text) INHERITS (parent);
ALTER TABLE parent ADD later int;
INSERT INTO child VALUES (1, 'x', 2);
CREATE TABLE audit (id serial PRIMARY KEY);
CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO audit DEFAULT VALUES; RETURN NEW; END';
CREATE TRIGGER audit AFTER UPDATE ON events FOR EACH ROW EXECUTE FUNCTION audit();
CREATE MATERIALIZED VIEW z_days AS SELECT DISTINCT day FROM events;
CREATE MATERIALIZED VIEW a_total AS SELECT sum(day) FROM z_days;
CREATE TABLE tenants (id int PRIMARY KEY);
INSERT INTO tenants VALUES (1), (2);
ALTER TABLE tenants ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY own ON tenants USING (id = 1);
CREATE SEQUENCE unused;
SELECT setval('unused', 50, false);
"""


@pytest.fixture(scope="module", params=[(15, 17), (17, 18)], ids=["15-17", "17-18"])
def pair(request: pytest.FixtureRequest) -> Iterator[Pair]:
    with server(request.param[0]) as old, server(request.param[1]) as new:
        old.start_new(*OLD_SETTINGS)
        new.start_new(*NEW_SETTINGS)
        yield old, new


@pytest.fixture
def move(pair: Pair) -> Iterator[Move]:
    move = Move.create(*pair)
    yield move
    move.end(keep_data=False)


def dump_everything(instance: Server, database: str) -> str:
    dumps = instance.call("pg_dumpall", "--globals-only") + instance.call("pg_dump", "--create", "-s", database)
    return re.sub(r"\\(un)?restrict .*", "", dumps) + (instance.data / "postgresql.auto.conf").read_text()


@contextmanager
def writing(move: Move) -> Iterator[None]:
    """Let pgbench write to the old database. Its one branch is updated by every transaction."""
    pgbench = Command(("pgbench", "-n", "-c2", "-R200", "-T300", "-U", move.name, move.name), user="postgres")
    with commands.spawn(move.old.wrap(pgbench), 300.0, cwd="/"):
        wait_until("a write", lambda: move.on_old("TABLE pgbench_history LIMIT 1;"), 30.0)
        yield


def test_every_kind_of_table_arrives_and_belongs_to_the_application(move: Move) -> None:
    move.on_new("CREATE TABLE audit (made_by_the_new_application int);")
    move.on_old(f"ALTER DATABASE \"{move.name}\" SET TimeZone = 'Asia/Tokyo'; CREATE TABLE theirs ();", "postgres")
    move.start(VARIED_SCHEMA + ORDERS)
    move.on_old("UPDATE events SET day = 30 WHERE day = 20; DELETE FROM early WHERE ctid = '(0,1)'; TRUNCATE orders;")
    move.on_old(f"UPDATE child SET later = 3; {ORDER * 3}")
    with pytest.raises(HostError, match="follows the old server"):
        move.on_new(ORDER)
    move.cut_over()
    assert move.on_new("SELECT day FROM events ORDER BY 1; TABLE a_total; TABLE audit;").split() == [
        "1",
        "30",
        "31",
        "1",
    ]
    assert move.on_new(f"{ORDER} SELECT nextval('unused'); TABLE tenants;").split() == ["4", "50", "1"]
    assert move.on_new("SELECT count(*) FROM tenants;", "postgres") == "2"
    owners = "SELECT DISTINCT tableowner FROM pg_tables WHERE schemaname !~ '^(pg_|information_)';"
    assert move.on_new(owners) == move.name
    assert "holdfast" not in dump_everything(move.new, move.name)


def test_a_cutover_under_load_loses_nothing_and_pauses_briefly(move: Move) -> None:
    move.old.call("pgbench", "-i", "-U", move.name, move.name)
    with writing(move):
        move.start("")
        fence = move.verify()
        started_s = time.monotonic()
        move.run_on_old(fence.close)
        fenced_s = time.monotonic()
        move.follower.drain(10.0)
        print(f"fence {fenced_s - started_s:.2f} s, drain {time.monotonic() - fenced_s:.2f} s")
        assert time.monotonic() - started_s < 3.0
    totals = "SELECT count(*) FROM public.pgbench_history; SELECT sum(abalance) FROM public.pgbench_accounts;"
    assert move.on_new(totals) == move.old.run(move.follower.source.sql(totals)).strip()


def test_checksums_find_single_wrong_rows_under_load(move: Move) -> None:
    move.old.call("pgbench", "-i", "-U", move.name, move.name)
    move.on_old("INSERT INTO pgbench_accounts VALUES (0, 1, 0, 'never updated');")
    with writing(move):
        move.start("")
        damage = """SET session_replication_role = replica; UPDATE pgbench_accounts SET filler = 'x' WHERE aid = 0;
            DELETE FROM pgbench_branches; INSERT INTO pgbench_history (tid) VALUES (-1);"""
        move.on_new(damage, "postgres")
        differences = move.follower.compare()
    assert [text.split()[1] for text in differences] == [
        f"public.pgbench_{name}" for name in ("accounts", "branches", "history")
    ]


def test_updates_never_fail_on_the_old_server(move: Move) -> None:
    move.start(f"{ORDERS} CREATE TABLE keyless AS SELECT 1 AS n;")
    move.on_old("UPDATE keyless SET n = 2; CREATE TABLE later AS SELECT 1 AS n; UPDATE later SET n = 2;")
    move.on_old("BEGIN; ALTER TABLE orders DROP CONSTRAINT orders_pkey; UPDATE orders SET note = 'x'; COMMIT;")
    assert re.search("not replicated: public.(later|orders), public.(later|orders)", move.follower.follow().problem)
    move.old.call("pg_dump", "-U", move.name, move.name)


TRAPS = {
    "json": ("CREATE TYPE wrapper AS (docs json[]); CREATE TABLE t (item wrapper);", "cannot be compared.*public.t"),
    "generated": ("CREATE TABLE t (a int, b int GENERATED ALWAYS AS (a) STORED PRIMARY KEY);", "generated column"),
    "large-object": ("SELECT lo_create(0);", "large objects"),
    "unlogged": ("CREATE UNLOGGED TABLE t (id int PRIMARY KEY);", "unlogged tables: public.t"),
    "extension": ("CREATE EXTENSION pageinspect;", "lacks the extension pageinspect"),
    "extension-rows": (
        """CREATE EXTENSION citext; CREATE TABLE t AS SELECT 1 AS n; ALTER EXTENSION citext ADD TABLE t;
        UPDATE pg_extension SET extconfig = ARRAY['t'::regclass], extcondition = '{""}' WHERE extname = 'citext';""",
        "extensions' tables: public.t",
    ),
    "trigger": (
        """CREATE TABLE t (id int PRIMARY KEY); CREATE TRIGGER a BEFORE UPDATE ON t FOR EACH ROW
        EXECUTE FUNCTION suppress_redundant_updates_trigger(); ALTER TABLE t ENABLE ALWAYS TRIGGER a;""",
        "fire again",
    ),
    "policy": (
        "CREATE TABLE t (); ALTER TABLE t FORCE ROW LEVEL SECURITY; CREATE POLICY p ON t TO postgres USING (true);",
        "depends on roles",
    ),
    "fence": ('ALTER ROLE postgres IN DATABASE :"DBNAME" SET session_preload_libraries = plpgsql;', "for: postgres"),
}


@pytest.mark.parametrize("trap", TRAPS)
def test_a_trap_is_refused_without_a_change(move: Move, trap: str) -> None:
    schema, problem = TRAPS[trap]
    move.on_old(schema, "postgres")
    before = dump_everything(move.old, move.name)
    [refusal] = move.follower.examine().refusals
    assert re.search(problem, refusal.problem)
    assert dump_everything(move.old, move.name) == before


def test_another_encoding_is_converted(pair: Pair) -> None:
    move = Move.create(*pair, "ENCODING LATIN1 LOCALE 'C' TEMPLATE template0")
    move.start(r"CREATE TABLE t (name text PRIMARY KEY); INSERT INTO t VALUES (U&'Zo\00EB');")
    move.cut_over()
    assert move.on_new("SELECT encode(name::bytea, 'hex') FROM t;") == "5a6fc3ab"


def test_a_schema_change_is_reported_unless_it_leaves_no_difference(move: Move) -> None:
    move.start(ORDERS)
    move.on_old("CREATE TEMP TABLE a (); CREATE TABLE b (); DROP TABLE b; CREATE TABLE IF NOT EXISTS orders ();")
    assert not move.follower.follow().problem
    move.on_old(f"ALTER TABLE orders ADD extra int; {ORDER}")
    assert "schema has changed" in move.follower.follow().problem
    assert "schema has changed" in move.follower.compare()[0]


@pytest.mark.parametrize(
    ("change", "problem"),
    [
        ("CREATE INDEX ON orders (note);", "schema has changed"),
        ("SELECT lo_create(0);", "large objects"),
        ("ALTER TABLE orders ALTER note TYPE text USING 'x';", "was altered"),
    ],
    ids=["index", "large-object", "rewrite"],
)
def test_a_change_after_the_comparison_ends_the_cutover(move: Move, change: str, problem: str) -> None:
    move.start(ORDERS)
    fence = move.verify()
    move.on_old(change)
    move.run_on_old(fence.close)
    with pytest.raises(HostError, match=problem):
        move.follower.drain(10.0)


def test_the_fence_stops_every_writer_survives_a_restart_and_is_reversible(move: Move) -> None:
    move.start(ORDERS)
    fence, before = move.verify(), dump_everything(move.old, move.name)
    late_writer = Command(("psql", "-c", f"BEGIN; {ORDER} SELECT pg_sleep(60); COMMIT", move.name), user="postgres")
    with commands.spawn(move.old.wrap(late_writer), 30.0, cwd="/") as session:
        wait_until(
            "the session", lambda: move.old.sql("SELECT pid FROM pg_stat_activity WHERE wait_event = 'PgSleep'"), 10.0
        )
        move.run_on_old(fence.close * 2)
        assert session.wait() != 0
    move.old.control("restart", "-m", "immediate")
    for user in (move.name, "postgres"):
        with pytest.raises(HostError, match="has moved"):
            move.on_old(f"BEGIN READ WRITE; {ORDER} COMMIT;", user)
    with pytest.raises(HostError, match="permission denied"):
        move.old.call("env", "PGOPTIONS=-c session_preload_libraries=", "psql", "-c", ORDER, move.name, move.name)
    move.follower.drain(20.0)
    move.follower.drain(20.0)
    move.run_on_old(fence.reopen * 2)
    assert dump_everything(move.old, move.name) == before
    order_id = move.on_old(ORDER)
    assert not move.follower.follow().problem
    with pytest.raises(HostError, match="follows the old server"):
        move.on_new(ORDER)
    move.cut_over()
    assert move.on_new("SELECT id FROM orders WHERE id < 1000;") == order_id


def test_a_prepared_transaction_fails_the_fence(move: Move) -> None:
    move.start(ORDERS)
    fence = move.verify()
    move.on_old(f"BEGIN; {ORDER} PREPARE TRANSACTION 'payment';")
    with pytest.raises(HostError, match="prepared transactions"):
        move.run_on_old(fence.close)
    move.run_on_old(fence.reopen)
    move.on_old("COMMIT PREPARED 'payment';")
    move.cut_over()
    assert move.on_new("SELECT count(*) FROM orders;") == "101"


def test_following_cannot_begin_again_after_a_cutover(move: Move) -> None:
    move.start(ORDERS)
    move.run_on_old(move.verify().close)
    move.follower.drain(10.0)
    move.on_new(ORDER)
    move.follower.stop(keep_data=True)
    with pytest.raises(HostError, match="is not replaced"):
        move.follower.follow()
    move.end(keep_data=False)
    assert move.on_new("SELECT count(*) FROM orders;") == "101"
    with pytest.raises(HostError, match="has moved"):
        move.on_old(ORDER)


def test_a_copy_that_is_kept_without_a_cutover_is_usable(move: Move) -> None:
    move.start(ORDERS + VARIED_SCHEMA)
    move.follower.stop(keep_data=True)
    assert move.on_new(ORDER) == "1101"
    assert move.on_new("SELECT count(*) FROM tenants;") == "1"
    # A host that missed the end must not load the old data again.
    with pytest.raises(HostError, match="the import has ended"):
        move.follower.follow()
    assert move.on_new(ORDER) == "1102"


def test_an_abort_during_a_failing_copy_leaves_no_trace(move: Move) -> None:
    # The check holds on the old server only, so the copy of this table fails again and again.
    port_check = f"CHECK (current_setting('port') = '{move.old.port}')"
    move.on_old(f"{VARIED_SCHEMA} CREATE TABLE stuck (n int {port_check}); INSERT INTO stuck VALUES (1);")
    before = dump_everything(move.old, move.name)
    move.prepare()
    move.prepare()
    wait_until(
        "the failure", lambda: (state := move.follower.follow()).problem and state.detail == "7 of 8 tables", 60.0
    )
    for _ in range(2):
        move.end(keep_data=False)
    assert dump_everything(move.old, move.name) == before
    assert not move.old.sql("TABLE pg_replication_slots;")
    assert not move.on_new("TABLE pg_stat_subscription;")
    assert move.on_new("SELECT count(*) FROM pg_tables WHERE tableowner = user;") == "0"


def test_the_applications_code_never_runs_as_a_superuser(move: Move) -> None:
    move.start("""
        CREATE FUNCTION whoami() RETURNS text IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
            IF (SELECT rolsuper FROM pg_roles WHERE rolname = session_user) THEN RAISE 'superuser'; END IF;
            RETURN session_user;
        END $$;
        CREATE TABLE t (id int PRIMARY KEY, who text GENERATED ALWAYS AS (whoami()) STORED);
        CREATE INDEX ON t ((whoami() || id));
        CREATE TABLE keyless (n int);
        CREATE INDEX ON keyless ((whoami() || n));
        CREATE MATERIALIZED VIEW v AS SELECT whoami();
        INSERT INTO t VALUES (1);""")
    move.on_old("INSERT INTO t VALUES (2);")
    with pytest.raises(HostError, match="superuser-only"):
        move.on_new(f"ALTER SUBSCRIPTION {move.follower.name} CONNECTION 'host=elsewhere password=x';")
    move.cut_over()
    assert move.on_new("SELECT who FROM t; TABLE v;").split() == [move.name] * 3


@pytest.mark.parametrize(
    "attack",
    ["SELECT 1 \\! touch {}\n;", "COPY (SELECT) TO PROGRAM 'touch {}';", "RESET ROLE; COPY (SELECT) TO '{}';"],
    ids=["meta-command", "program", "file"],
)
def test_a_forged_schema_is_confined(move: Move, monkeypatch: pytest.MonkeyPatch, attack: str) -> None:
    move.on_new("CREATE TABLE kept ();")
    move.prepare()
    evidence, run = move.new.folder / "hacked", move.old.run
    monkeypatch.setattr(move.old, "run", lambda c: attack.format(evidence) if "--schema-only" in c.argv else run(c))
    with pytest.raises(HostError, match=r"syntax error|permission denied"):
        move.follower.follow()
    assert not evidence.exists()
    move.on_new("TABLE kept;")
