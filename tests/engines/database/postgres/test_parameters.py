"""PostgreSQL's parameters as a person writes them: what it takes is taken, all else is named with its remedy."""

from difflib import unified_diff

import pytest

from holdfast.config.errors import SpecError
from holdfast.config.options.parameters import Scalar
from holdfast.config.options.promises import Durability
from holdfast.config.parse import parse
from holdfast.config.spec import Problem
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Effect, File
from holdfast.core.contract.probes import Reading, State
from holdfast.core.design.design import make_design
from holdfast.core.plan.plan import Change, Plan, with_roles
from holdfast.engines.database import postgres
from holdfast.engines.database.postgres.defaults import _PARAMETERS, dynamic_configuration
from holdfast.engines.database.postgres.parameters import catalogue, check_parameter, needs_restart, numeric_value
from holdfast.engines.database.postgres.spec import PostgresOptions
from holdfast.engines.database.postgres.versions import VERSIONS
from tests.support.databases import apart, refused, spec


def problems(parameters: dict[str, Scalar], hosts: str = "abc") -> tuple[Problem, ...]:
    return refused(postgres.component, spec(apart(hosts), hosts, parameters=parameters))


@pytest.mark.parametrize(
    ("name", "value"),
    [
        *(("autovacuum", each) for each in (True, "on", "YES", "1", 0, "of", "f")),
        ("work_mem", 4096),
        ("work_mem", "0x1000"),
        ("work_mem", "010000"),
        ("work_mem", " 1.5 GB "),
        ("work_mem", "1e3"),
        ("WORK_MEM", "64kB"),
        ("statement_timeout", "0.5min"),
        ("random_page_cost", ".5"),
        ("checkpoint_completion_target", 0.9),
        ("vacuum_cost_delay", "500us"),
        ("huge_pages", "yes"),
        ("wal_compression", "LZ4"),
        ("default_transaction_isolation", "repeatable read"),
        ("log_min_duration_statement", -1),
        ("log_line_prefix", "%m\t%q"),
        ("search_path", '"$user", public'),
        ("ssl_ciphers", ""),
        ("pg_stat_statements.max", 10000),
        ("auto_explain.log_analyze", True),
        ("shared_preload_libraries", "pg_stat_statements"),
        ("TimeZone", "Europe/Vienna"),
    ],
)
def test_what_postgresql_takes_is_taken(name: str, value: Scalar) -> None:
    assert check_parameter(name, value, 17) is None


@pytest.mark.parametrize(
    ("name", "value", "message", "hint"),
    [
        ("shared_bufers", "1GB", "no parameter 'shared_bufers'", "did you mean 'shared_buffers'?"),
        ("timezon", "UTC", "no parameter", "did you mean 'TimeZone'?"),
        ("x", 1, "no parameter 'x'", "extension.name"),
        ("x.y = 1\nfsync", "off", "is not a valid", "letters"),
        ("a.b.c", 1, "is not a valid", "one dot"),
        ("", 1, "is not a valid", ""),
        ("search_path", "a\nb", "must be one line", ""),
        ("x.y", "a\rb", "must be one line", ""),
        ("work_mem", "16m", "whole number, not '16m'", "units are B, kB, MB, GB, TB"),
        ("work_mem", "", "must be a whole number", "units"),
        ("work_mem", "09", "must be a whole number", "units"),
        ("statement_timeout", "5sec", "must be a whole number", "units are us, ms, s, min, h, d"),
        ("max_connections", "many", "must be a whole number", "no unit"),
        ("max_connections", True, "must be a whole number, not true", ""),
        ("max_connections", "100MB", "must be a whole number", "no unit"),
        ("max_connections", 10, "must be 25 to 262143", ""),
        ("work_mem", "1kB", "must be 64 to 2147483647 kB", ""),
        ("seq_page_cost", "inf", "must be a number", ""),
        ("random_page_cost", -1, "must be 0 to", ""),
        ("autovacuum", "o", "must be on or off", ""),
        ("wal_compression", "lz5", "pglz, lz4", "did you mean 'lz4'?"),
        ("archive_command", True, "text in quotes, not true", ""),
        ("server_version", "18", "cannot be set", "remove it"),
        ("transaction_read_only", "on", "cannot be set", "remove it"),
    ],
)
def test_what_it_refuses_is_told_with_the_remedy(name: str, value: Scalar, message: str, hint: str) -> None:
    wrong = check_parameter(name, value, 17)
    assert wrong is not None
    assert message in wrong.message
    assert hint in wrong.hint


@pytest.mark.parametrize(
    ("parameters", "words"),
    [
        ({"restore_command": "cp"}, "restored from a backup"),
        ({"port": 5433}, "use it to connect"),
        ({"synchronous_standby_names": "*"}, "Patroni manages"),
        ({"default_transaction_isolation": "SERIALIZABLE"}, "replicas would reject"),
        ({"default_transaction_read_only": "yes"}, "writes would fail"),
        ({"work_mem": "8MB", "Work_Mem": "9MB"}, "given twice"),
    ],
)
def test_what_would_break_the_cluster_is_refused_with_the_reason(parameters: dict[str, Scalar], words: str) -> None:
    (problem,) = problems(parameters)
    assert words in problem.message
    assert problem.hint


@pytest.mark.parametrize("version", VERSIONS.values())
def test_every_default_of_ours_is_in_the_catalogue_and_right(version: int) -> None:
    assert not {
        name: wrong for name, value in _PARAMETERS.items() if (wrong := check_parameter(name, value, version))
    }


def test_there_is_a_log_stream_for_every_replica() -> None:
    hosts = "abcdefghijklmnopqrst"
    for name in ("max_wal_senders", "max_replication_slots"):
        assert (
            dynamic_configuration(Durability.AVAILABILITY, PostgresOptions(), 3)["postgresql"]["parameters"][name]
            == "16"
        )
        shared = dynamic_configuration(Durability.AVAILABILITY, PostgresOptions(), len(hosts))
        assert int(shared["postgresql"]["parameters"][name]) > len(hosts)
        (problem,) = problems({name: 16}, hosts)
        assert "20 or more for 20 hosts" in problem.message
        assert not problems({name: 20}, hosts)


def test_the_catalogue_knows_what_needs_a_restart() -> None:
    assert needs_restart("Shared_Buffers", 17)
    assert not needs_restart("work_mem", 17)
    assert not needs_restart("pg_stat_statements.track", 17)
    assert numeric_value("shared_buffers", "1GB", 17) == 131072
    assert len(catalogue(17)) > 350


def test_a_fault_is_told_where_it_stands_all_at_once() -> None:
    text = """
name: shop
hosts: {a: 10.77.0.11, b: 10.77.0.12, c: 10.77.0.13}
layers:
  database:
    hosts: [a, b, c]
    version: "17"
    parameters:
      shared_bufers: 1GB
      work_mem: 16m
      "x.y = 1\\nfsync": off
      fsync: off
"""
    with pytest.raises(SpecError) as caught:
        parse(text, "cluster.yaml", lambda *_: "")
    found = [(each.line, each.column) for each in caught.value.problems]
    assert found == [(7, 14), (9, 7), (10, 17), (11, 7), (12, 14)]
    assert "write 17 without quotes" in caught.value.problems[0].message


@pytest.mark.parametrize(
    ("name", "value", "in_place"),
    [("max_connections", 99, True), ("max_connections", 1000, False), ("max_worker_processes", 4, True)],
)
def test_the_plan_says_when_the_leader_restarts_without_a_switchover(name: str, value: int, in_place: bool) -> None:
    leader = Member("postgres", "a")
    designs = [make_design(spec(apart("abc"), "abc", parameters=each)) for each in ({}, {name: value})]
    old, new = ("".join(part.content for part in each.parts[leader] if isinstance(part, File)) for each in designs)
    file = Change(leader, "file:", "~", Effect.NONE, "", "\n".join(unified_diff(old.splitlines(), new.splitlines())))
    plan = Plan("shop", "", (file, Change(leader, "step:", "~", Effect.RESTART, "")))
    step = with_roles(plan, designs[1], {leader: Reading(State.OK, "leader")}).changes[1]
    assert (name in step.description, step.effect) == (in_place, Effect.RESTART if in_place else Effect.FAILOVER)


def test_the_plan_promises_no_switchover_of_a_single_server() -> None:
    only = Member("postgres", "a")
    plan = Plan("shop", "", (Change(only, "step:", "~", Effect.RESTART, ""),))
    (step,) = with_roles(plan, make_design(spec(apart("a"), "a")), {only: Reading(State.OK, "leader")}).changes
    assert (step.effect, "no other member" in step.description) == (Effect.RESTART, True)


@pytest.mark.parametrize("wal_level", ["replica", "logical"])
def test_only_a_cluster_with_logical_wal_admits_an_import_and_keeps_its_slot(wal_level: str) -> None:
    parts = make_design(spec(apart("a"), "a", parameters={"wal_level": wal_level})).parts[Member("postgres", "a")]
    files = {part.path: part.content for part in parts if isinstance(part, File)}
    assert f'"wal_level": "{wal_level}"' in files["/etc/patroni/restart.json"]
    assert ("ignore_slots" in files["/etc/patroni/dynamic.json"]) == (wal_level == "logical")
    assert ("hostssl all /^holdfast_import_ " in files["/etc/patroni/config.yml"]) == (wal_level == "logical")
