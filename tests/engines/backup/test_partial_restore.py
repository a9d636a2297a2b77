"""A partial restore never overwrites, and leaves nothing that passes for complete. Its SQL runs in the lab tests."""

from functools import partial
from pathlib import Path

import pytest

from holdfast.engines.database.mariadb.service import partial_restore as mariadb
from holdfast.engines.database.mariadb.service.binlog_files import LOADING_TABLE
from holdfast.engines.database.postgres.service import partial_restore as postgres
from holdfast.engines.database.postgres.service.counters import READ_SCRIPT
from holdfast.host.errors import HostError

COPY, LIVE = Path("/copy"), mariadb.LIVE_SOCKET


def fail(*_: object) -> None:
    raise HostError("the disk is full")


@pytest.fixture
def sent() -> list[str]:
    """The statements that production got, and "load" where the data went in."""
    return []


# PostgreSQL


def postgres_has(monkeypatch: pytest.MonkeyPatch, sent: list[str], *names: str) -> None:
    """Production has these databases and tables. The copy has the database app, with the table public.orders."""

    def sql(data: Path, _database: str, text: str, *_: str, **values: str) -> str:
        if "to_regclass" in text:
            return "t" if values["name"] in names else "f"
        if text.endswith(postgres.TABLES_SQL):
            return "public,orders,public.orders"
        if data == LIVE and text and not text.startswith("\\pset"):
            sent.append(text)
        return ""

    monkeypatch.setattr(postgres, "sql", sql)
    monkeypatch.setattr(postgres, "list_databases", lambda data: ["app"] if data == COPY else list(names))
    monkeypatch.setattr(postgres, "query_database_owner", lambda *_: "app")
    monkeypatch.setattr(postgres, "build_dump_command", lambda _copy, *words: words)
    monkeypatch.setattr(postgres, "load", lambda *words: sent.append(f"load {words[-1][-1][-1]}"))


@pytest.mark.parametrize(
    ("there", "loaded"), [((), "public.orders"), (("public.orders",), "restored.orders")], ids=["gone", "taken"]
)
def test_postgres_loads_a_table_under_a_free_name(
    monkeypatch: pytest.MonkeyPatch, sent: list[str], there: tuple[str, ...], loaded: str
) -> None:
    postgres_has(monkeypatch, sent, "app", *there)
    postgres.restore_table(COPY, LIVE, "app", "Orders")
    assert f"load --table-and-children={loaded}" in sent
    assert not [each for each in sent if each.startswith(("DROP", "ALTER"))]


@pytest.mark.parametrize(
    ("there", "database", "table", "why"),
    [
        ((), "app", "orders", "app no longer exists"),
        (("app",), "app", "others", "no table others"),
        (("app", "public.orders", "restored.orders"), "app", "orders", "restored.orders exists already"),
        (("app", "app_restored"), "app", "", "app_restored exists already"),
        ((), "shop", "", "no database shop; it has: app"),
    ],
)
def test_postgres_refuses_before_it_changes_anything(
    monkeypatch: pytest.MonkeyPatch, sent: list[str], there: tuple[str, ...], database: str, table: str, why: str
) -> None:
    postgres_has(monkeypatch, sent, *there)
    restore = partial(postgres.restore_table, table=table) if table else postgres.restore_database
    with pytest.raises(HostError, match=why):
        restore(COPY, LIVE, database)
    assert sent == []


def test_a_postgres_database_gets_its_name_last_and_is_dropped_if_it_fails(
    monkeypatch: pytest.MonkeyPatch, sent: list[str]
) -> None:
    postgres_has(monkeypatch, sent, "app")
    assert "as app_restored" in postgres.restore_database(COPY, LIVE, "app")
    assert sent[-2:] == ["load app", 'ALTER DATABASE :"loading" RENAME TO :"target"']
    sent.clear()
    monkeypatch.setattr(postgres, "load", fail)
    with pytest.raises(HostError, match="full"):
        postgres.restore_database(COPY, LIVE, "app")
    assert sent[-1] == 'DROP DATABASE :"loading"'
    assert not [each for each in sent if "RENAME" in each]


@pytest.mark.parametrize("table", ["orders", ""])
def test_postgres_reads_live_sequences_as_the_owner_who_could_put_code_in_their_place(
    monkeypatch: pytest.MonkeyPatch, table: str
) -> None:
    postgres_has(monkeypatch, [], "app", "public.orders")
    answer, roles = postgres.sql, set[str]()

    def sql(data: Path, database: str, text: str, role: str = "postgres", **values: str) -> str:
        if data == LIVE and text == READ_SCRIPT:
            roles.add(role)
        return answer(data, database, text, **values)

    monkeypatch.setattr(postgres, "sql", sql)
    restore = partial(postgres.restore_table, table=table) if table else postgres.restore_database
    restore(COPY, LIVE, "app")
    assert roles == {"app"}


def test_postgres_names_the_tables_of_extensions_that_stay_behind(monkeypatch: pytest.MonkeyPatch) -> None:
    postgres_has(monkeypatch, [])
    monkeypatch.setattr(
        postgres, "sql", lambda *words, **_: "cron.job" if postgres.EXCLUDED_TABLES_SQL in words else ""
    )
    assert "cron.job, they are only in the backup" in postgres.restore_database(COPY, LIVE, "app")


def test_postgres_does_not_guess_the_database_of_a_table(monkeypatch: pytest.MonkeyPatch, sent: list[str]) -> None:
    postgres_has(monkeypatch, sent)
    assert postgres.find_database_with_table(COPY, "orders") == "app"
    with pytest.raises(HostError, match="in any database"):
        postgres.find_database_with_table(COPY, "others")
    monkeypatch.setattr(postgres, "list_databases", lambda _: ["app", "shop"])
    with pytest.raises(HostError, match="app and shop each have"):
        postgres.find_database_with_table(COPY, "orders")


# MariaDB


def mariadb_has(monkeypatch: pytest.MonkeyPatch, sent: list[str], *tables: str) -> None:
    """Production has these tables. That of the copy has a foreign key; dropping it is noted as "no key"."""

    def sql(socket: Path, text: str) -> str:
        if socket == LIVE or "DROP FOREIGN KEY `customer`" in text:
            sent.append(text if socket == LIVE else "no key")
        return "customer" if "REFERENTIAL_CONSTRAINTS" in text else ""

    monkeypatch.setattr(mariadb, "run_sql", sql)
    monkeypatch.setattr(mariadb, "has_tables", lambda _, table="": table in tables if table else bool(tables))
    monkeypatch.setattr(mariadb, "load", lambda *_: sent.append("load"))


@pytest.mark.parametrize(("there", "name"), [((), "orders"), (("orders",), "restored_orders")], ids=["gone", "taken"])
def test_a_mariadb_table_gets_a_free_name_when_it_is_complete(
    monkeypatch: pytest.MonkeyPatch, sent: list[str], there: tuple[str, ...], name: str
) -> None:
    mariadb_has(monkeypatch, sent, LOADING_TABLE, *there)
    mariadb.restore_table(COPY, "app", "orders")
    before, after = sent[sent.index("load") - 1], sent[sent.index("load") + 1]
    assert [before] == [each for each in sent if "DROP" in each] == [f"DROP TABLE `app`.`{LOADING_TABLE}`"]
    assert after.endswith(f" TO `app`.`{name}`")
    assert ("no key" in sent) is bool(there)


@pytest.mark.parametrize(
    ("there", "table", "why"),
    [
        (("orders", "restored_orders"), "orders", "restored_orders already"),
        (("orders",), "", "has tables: nothing was changed"),
        (("orders", mariadb.INCOMPLETE_MARKER), "", "a restore was interrupted"),
    ],
)
def test_mariadb_refuses_before_it_changes_anything(
    monkeypatch: pytest.MonkeyPatch, sent: list[str], there: tuple[str, ...], table: str, why: str
) -> None:
    mariadb_has(monkeypatch, sent, *there)
    restore = partial(mariadb.restore_table, table=table) if table else mariadb.restore_database
    with pytest.raises(HostError, match=why):
        restore(COPY, "app")
    assert sent == []


def test_a_mariadb_database_is_marked_until_it_is_complete(monkeypatch: pytest.MonkeyPatch, sent: list[str]) -> None:
    mariadb_has(monkeypatch, sent)
    mariadb.restore_database(COPY, "app")
    assert sent[-2:] == ["load", f"DROP TABLE `app`.`{mariadb.INCOMPLETE_MARKER}`"]
    monkeypatch.setattr(mariadb, "load", fail)
    with pytest.raises(HostError, match="full"):
        mariadb.restore_database(COPY, "app")
    assert sent[-1].startswith(f"CREATE TABLE `app`.`{mariadb.INCOMPLETE_MARKER}`")


def test_mariadb_looks_for_a_table_in_the_users_databases_only(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mariadb, "run_sql", lambda *_: "mysql\tuser\napp\tuser\nshop\tuser\nshop\torders")
    assert mariadb.find_matching_databases(COPY, "", "user") == ["app", "shop"]
    assert (
        mariadb.find_matching_databases(COPY, "", "orders")
        == mariadb.find_matching_databases(COPY, "shop", "")
        == ["shop"]
    )
    assert mariadb.find_matching_databases(COPY, "app", "orders") == []
