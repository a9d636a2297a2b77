"""PostgreSQL's extensions: what a name in the file becomes. Their SQL runs in the lab tests."""

import json
from typing import Any

import pytest

from holdfast.core.contract.parts import File, Package, Part, Step
from holdfast.core.contract.warnings import Code
from holdfast.core.design.design import make_design
from holdfast.engines.database import postgres
from holdfast.engines.database.postgres import dump_loading
from holdfast.engines.database.postgres.dump_extensions import (
    CONFIG_TABLES_QUERY,
    EXTENSION_SCHEMAS_QUERY,
    extension_advice,
)
from holdfast.engines.database.postgres.extensions import (
    _PRELOADED,
    PRELOAD,
    catalogue,
    parameters_for,
    resolve_dependencies,
)
from holdfast.engines.database.postgres.readings import read_postgres
from holdfast.engines.database.postgres.service.extensions import (
    ExtensionStatus,
    RequiredExtension,
    ServerState,
    plan_changes,
    plan_next_change,
)
from holdfast.engines.database.postgres.versions import VERSIONS
from tests.support.databases import apart, facts, parsed, refused, spec

DONE = b"-- PostgreSQL database dump complete\n"


def members(options: str) -> list[tuple[Part, ...]]:
    design = make_design(parsed(f"postgres, {options}"))
    return [design.parts[each] for each in design.members_of("postgres")]


def content(parts: tuple[Part, ...], name: str) -> Any:
    return next(json.loads(each.content) for each in parts if isinstance(each, File) and each.path.endswith(name))


@pytest.mark.parametrize("version", VERSIONS.values())
def test_the_catalogue_has_all_that_is_required_or_preloaded(version: int) -> None:
    extensions = catalogue(version)
    assert {name for each in extensions.values() for name in each.dependencies} <= extensions.keys()
    assert _PRELOADED.issubset(name for any_version in VERSIONS.values() for name in catalogue(any_version))


def test_what_is_required_comes_first_and_once() -> None:
    found = resolve_dependencies(["pgrouting", "earthdistance", "postgis", "postgis_tiger_geocoder"], 17)
    assert [each.name for each in found][:4] == ["postgis", "pgrouting", "cube", "earthdistance"]
    assert [each.name for each in found if each.owner_can_create] == ["cube", "fuzzystrmatch"]


def test_every_member_has_the_packages_and_creates_extensions_after_its_databases() -> None:
    for parts in members("extensions: [vector, pg_trgm, pg_cron], parameters: {cron.database_name: jobs}"):
        packages = [each.name for each in parts if isinstance(each, Package)]
        assert {"postgresql-17-pgvector", "postgresql-17-cron"} < set(packages)
        assert packages.count("postgresql-17") == 1
        assert [each.name for each in parts if isinstance(each, Step)][-3:] == [
            "roles and database",
            "undo manual settings and privileges",
            "extensions",
        ]
        places = {each["name"]: each["databases"] for each in content(parts, "/extensions.json")}
        assert places == {"vector": ["app"], "pg_trgm": ["app"], "pg_cron": ["jobs"]}
        assert content(parts, "/restart.json")["postgresql"]["parameters"][PRELOAD] == "pg_cron,pg_stat_statements"


@pytest.mark.parametrize(
    ("names", "given", "libraries"),
    [
        (["vector"], "", None),
        (["pg_stat_kcache"], "auto_explain", "auto_explain,pg_stat_statements,pg_stat_kcache"),
        # Written otherwise, the same libraries would cost a restart.
        (["pg_stat_statements"], "pg_stat_statements, auto_explain", None),
    ],
)
def test_libraries_are_added_to_those_of_the_user(names: list[str], given: str, libraries: str | None) -> None:
    assert parameters_for(names, {PRELOAD: given}, 17).get(PRELOAD) == libraries


@pytest.mark.parametrize(
    ("name", "hint"), [("pgvector", "'vector'"), ("x; --", "docs/"), ("pg_cron", "database_name")]
)
def test_what_cannot_be_created_is_refused_with_a_hint(name: str, hint: str) -> None:
    (problem,) = refused(postgres.component, spec(apart("abc"), "abc", extensions=("citext", name)))
    assert problem.path[-2:] == ("extensions", 1)
    assert hint in problem.hint


@pytest.mark.parametrize(
    ("found", "begins", "role"),
    [
        (ExtensionStatus("0.8.0"), "CREATE EXTENSION", "postgres"),
        (ExtensionStatus("0.10.0", "0.8.0", "app"), "ALTER EXTENSION", "app"),
        (
            ExtensionStatus("0.8.0", "0.8.0", "postgres", ("USAGE ON SCHEMA x",)),
            'GRANT USAGE ON SCHEMA x TO "app"',
            "postgres",
        ),
    ],
)
def test_an_extension_is_created_updated_and_granted(found: ExtensionStatus, begins: str, role: str) -> None:
    change = plan_next_change(RequiredExtension("vector", ("app",)), found, "app")
    assert change
    assert begins in change.sql
    assert change.role == role
    assert ("CREATE SCHEMA public" in change.sql) == (role == "postgres" and not found.missing_privileges)


def test_a_leader_with_an_older_package_downgrades_nothing() -> None:
    assert (
        plan_next_change(RequiredExtension("vector", ("app",)), ExtensionStatus("0.8.0", "0.10.0", "postgres"), "app")
        is None
    )


@pytest.mark.parametrize(
    "server", [ServerState(True, False, {}), ServerState(False, True, {})], ids=["replica", "restart"]
)
def test_nothing_is_due_on_a_replica_or_before_the_library_is_loaded(server: ServerState) -> None:
    assert not list(plan_changes(facts(), server, [RequiredExtension("pg_cron", ("app",), is_preloaded=True)]))


def test_a_host_without_the_package_is_named() -> None:
    status = {"state": "running", "role": "primary"}
    reading = read_postgres({"status": status, "cluster": {}, "details": {"unavailable": ["vector"]}})
    assert "uses vector" in reading.warnings[Code.EXTENSION_MISSING]


@pytest.mark.parametrize(
    ("statement", "words"),
    [
        (b"CREATE EXTENSION IF NOT EXISTS postgis WITH SCHEMA public", "add postgis to the database layer"),
        (b'CREATE EXTENSION "pg_graphql"', "Debian has no extension pg_graphql"),
        (b"CREATE EXTENSION IF NOT EXISTS vector WITH SCHEMA extensions", "expects it in extensions"),
    ],
)
def test_an_import_says_what_an_extension_lacks(statement: bytes, words: str) -> None:
    assert words in extension_advice(statement, {"vector": "public"})


def test_a_dump_names_the_extensions_that_its_application_cannot_create() -> None:
    text = b'CREATE EXTENSION "uuid-ossp";\nCREATE EXTENSION vector;\nCREATE EXTENSION plperl;\n' + DONE
    assert {"vector": None, "plperl": None} in dump_loading.read_contents([text]).changes.values()


def test_rows_for_a_closed_table_of_an_extension_are_neither_loaded_nor_counted() -> None:
    text = b"COPY cron.job (a) FROM stdin;\n1\n\\.\nINSERT INTO cron.job VALUES (2);\nINSERT INTO own VALUES (3);\n"
    asked: list[str] = []
    answers = {
        EXTENSION_SCHEMAS_QUERY: (("pg_cron", "pg_catalog"),),
        CONFIG_TABLES_QUERY: (("cron.job", "", False, True),),
    }

    def end_of(talk: Any) -> Any:
        answer = None
        try:
            while True:
                asked.append(talk.send(answer).text.decode())
                answer = answers.get(asked[-1], ())
        except StopIteration as end:
            return end.value

    end_of(end_of(dump_loading.load_dump([text + DONE], "app", replace=False)))
    (filling,) = (each for each in asked if "COPY" in each or "INSERT" in each)
    assert "$INSERT INTO own VALUES (3)\n$" in filling
    assert end_of(dump_loading.count_rows("app", ["cron.job"])) == {}
