"""MariaDB's parameters as a person writes them, how a running server takes them, and what its figures bring about."""

import json
from datetime import UTC, datetime
from itertools import chain

import pytest
from ruamel.yaml import YAML

from holdfast.config.errors import SpecError
from holdfast.config.options.parameters import Scalar
from holdfast.config.parse import parse
from holdfast.core.contract.hooks.activity import Activity
from holdfast.core.contract.hooks.logs import LogLine
from holdfast.core.contract.parts import File
from holdfast.core.contract.probes import Output
from holdfast.core.contract.task import Task
from holdfast.core.design.design import make_design
from holdfast.engines.database.mariadb.activity import read_activity
from holdfast.engines.database.mariadb.alerts import ALERTS
from holdfast.engines.database.mariadb.archive import back_up, inventory
from holdfast.engines.database.mariadb.names import STANDARD
from holdfast.engines.database.mariadb.parameters import format_value, validate_parameter
from holdfast.engines.database.mariadb.service.arbitrate import explain_missing_vote, has_ended
from holdfast.engines.database.mariadb.service.archive import describe_repository
from holdfast.engines.database.mariadb.service.metrics import render_metrics
from holdfast.engines.database.mariadb.service.reload import reload_statements
from holdfast.engines.database.mariadb.service.run import count_failed_starts, describe_start, extract_error
from holdfast.engines.database.mariadb.service.state import MemberState
from holdfast.engines.database.mariadb.settings import DEFAULTS, copy_options, split_parameters
from holdfast.engines.database.mariadb.spec import GaleraOptions
from holdfast.engines.database.mariadb.symptoms import SYMPTOMS
from holdfast.features.backup.plan import plan_backup
from holdfast.features.diagnose.outage import diagnose
from tests.support import project
from tests.support.cluster_files import build_spec


@pytest.mark.parametrize(
    ("name", "value", "text"),
    [
        ("max_connections", 300, "300"),
        ("max-connections", "1k", "1024"),
        ("Long_Query_Time", 0.5, "0.5"),
        ("slow_query_log", True, "'ON'"),
        ("slow_query_log", "off", "'OFF'"),
        ("event_scheduler", "on", "'ON'"),
        ("transaction_isolation", "read-committed", "'READ-COMMITTED'"),
        ("sql_mode", "ANSI, strict_all_tables", "'ANSI, strict_all_tables'"),
        ("sql_mode", "", "''"),
        ("optimizer_switch", "mrr=on,mrr_cost_based=off", "'mrr=on,mrr_cost_based=off'"),
        ("init_connect", 'SET NAMES "latin1"', "'SET NAMES \"latin1\"'"),
        ("wsrep_sync_wait", 1, "1"),
    ],
)
def test_what_mariadb_takes_is_taken(name: str, value: Scalar, text: str) -> None:
    assert validate_parameter(name, value) is None
    assert format_value(name, value) == text


@pytest.mark.parametrize(
    ("name", "value", "message", "hint"),
    [
        ("max_conections", 300, "no configurable variable 'max_conections'", "did you mean 'max_connections'?"),
        ("x = 1\nport", 1, "no configurable variable", ""),
        ("max_connections", "many", "a number from 10 to 100000", ""),
        ("max_connections", 5, "a number from 10 to 100000, not '5'", ""),
        ("max_connections", True, "a number", ""),
        ("tmp_table_size", "16MB", "a number", "units are K, M, G and T"),
        ("long_query_time", "1s", "a number", ""),
        ("slow_query_log", "yes", "must be ON or OFF", ""),
        ("event_scheduler", "of", "must be OFF, ON", "did you mean 'OFF'?"),
        ("sql_mode", "ANSI,STRICT_TABLES", "does not accept 'STRICT_TABLES'", "did you mean"),
        ("init_connect", "SET NAMES 'latin1'", "one line", "use double quotes"),
        ("init_connect", "a\nb", "one line", ""),
        ("binlog_format", "MIXED", "replication depends on it", "remove it"),
        ("wsrep_on", False, "replication depends on it", "remove it"),
        ("port", 3307, "find each other", "remove it"),
        ("ssl_ca", "/etc/ca", "certificates", "remove it"),
        ("innodb_flush_log_at_trx_commit", 2, "lose their power", "remove it"),
        ("sync_binlog", 0, "lose their power", "remove it"),
        ("binlog_checksum", "NONE", "point-in-time recovery", "remove it"),
        ("log_slave_updates", False, "point-in-time recovery", "remove it"),
        ("innodb_buffer_pool_size", "2G", "an option of its own", "as `buffer_pool`"),
    ],
)
def test_what_it_refuses_or_the_cluster_suffers_from_is_told(
    name: str, value: Scalar, message: str, hint: str
) -> None:
    wrong = validate_parameter(name, value)
    assert wrong is not None
    assert message in wrong.message
    assert hint in wrong.hint


def test_a_wrong_parameter_is_named_with_its_line() -> None:
    text = "name: shop\nhosts: {a: 10.5.0.1}\nlayers:\n  database: {engine: galera, parameters: {port: 1, Port: 2}}\n"
    with pytest.raises(SpecError) as refused:
        build_spec(text)
    assert "port is set by Holdfast" in str(refused.value)
    assert "Port is given twice" in str(refused.value)


def test_every_default_is_right_and_a_running_server_takes_it() -> None:
    assert not {name: wrong for name, value in DEFAULTS.items() if (wrong := validate_parameter(name, value))}
    assert split_parameters(GaleraOptions())[0] == {}


def test_only_several_writers_wait_for_each_other_unless_the_file_says_otherwise() -> None:
    hasty = GaleraOptions(writers="all", parameters={"wsrep_sync_wait": 0})
    files = (GaleraOptions(), GaleraOptions(writers="all"), hasty)
    assert [split_parameters(each)[1]["wsrep_sync_wait"] for each in files] == ["0", "7", "0"]


def test_a_copy_shares_what_shapes_data_and_nothing_that_refuses_or_ends_a_statement() -> None:
    shapes: dict[str, Scalar] = {"innodb-ft-min-token-size": 2, "innodb_default_row_format": "compact"}
    given = shapes | {"innodb_strict_mode": True, "max_statement_time": 5, "general_log": True}
    shared = ("--innodb_ft_min_token_size=2", "--innodb_default_row_format=compact")
    assert copy_options(GaleraOptions(parameters=given)) == shared


def test_only_what_a_start_reads_waits_for_one() -> None:
    given: dict[str, Scalar] = {"performance_schema": True, "max-connections": 900, "init_connect": "SET @a = 1 @@ 2"}
    at_start, at_once = split_parameters(GaleraOptions(buffer_pool="1gb", parameters=given))
    assert at_start == {"performance_schema": "'ON'"}
    assert (at_once["max_connections"], at_once["innodb_buffer_pool_size"]) == ("900", "1073741824")


def test_a_reload_sets_what_the_file_has_and_nothing_else_stays() -> None:
    text = "# Written\n[mariadbd]\nmax_connections = 500\nsql_mode = 'ANSI'\n"
    assert reload_statements(text, ["sql_mode", "sync_binlog", "slow_query_log"], {"sync_binlog": "1"}) == (
        "SET GLOBAL sync_binlog = 1",
        "SET GLOBAL slow_query_log = DEFAULT",
        "SET GLOBAL max_connections = 500",
        "SET GLOBAL sql_mode = 'ANSI'",
    )


def test_a_server_that_does_not_answer_has_no_old_figures() -> None:
    assert render_metrics([], serves=False, writes=False) == "galera_serves 0\ngalera_writer 0"
    assert render_metrics(["x 1"], serves=True, writes=True) == "galera_serves 1\ngalera_writer 1\nx 1"


def test_every_alert_has_figures_that_bring_it_about() -> None:
    """`tests/lab/test_alerts.py` puts them through the engine."""
    cases = YAML(typ="safe").load(project.ROOT / "tests/data/galera-alerts.yml")["tests"]
    shown = {each["alertname"] for case in cases for each in case["alert_rule_test"] if "exp_alerts" in each}
    assert shown == {alert.name for alert in ALERTS}


OWNER = "2026-12-24 20:46:47 0 [ERROR] InnoDB: The data file './ibdata1' must be writable"
ARIA = (
    """2026-12-24 20:46:54 0 [ERROR] mariadbd: File '/var/lib/mysql/aria_log_control' not found (Errcode: 13 "...")"""
)
FULL = """2026-12-24 20:47:31 0 [ERROR] mariadbd: Error writing file (Errcode: 28 "No space left on device")"""
TAKEN = "2026-12-24 20:48:08 0 [ERROR] Can't start server: Bind on TCP/IP port. Got error: 98: Address already in use"
EXPIRED = (
    """2026-12-24 20:50:49 0 [Warning] WSREP: read_handler(): ssl/tls alert certificate expired (167773205: '...')"""
)
ALONE = (
    "2026-12-24 20:51:08 0 [ERROR] WSREP: failed to open gcomm backend connection: 110: failed to reach primary view"
)


@pytest.mark.parametrize(
    ("line", "what", "remedy"),
    [
        (FULL, "the disk of b is full", "holdfast host exec b -- du"),
        (ALONE, "MariaDB on b reached no other member", "firewall"),
        ("wait: waits for a, which does not answer", "MariaDB on b does not start without a", "bring a back"),
    ],
)
def test_a_line_that_was_recorded_is_explained(line: str, what: str, remedy: str) -> None:
    at = datetime(2026, 12, 24, tzinfo=UTC)
    found = diagnose([LogLine(at, "b", "mariadb.service", 3, line)], SYMPTOMS, at).cause
    assert found
    assert found.summary.startswith(what)
    assert remedy in found.next_command


@pytest.mark.parametrize(
    ("line", "expected"),
    [(OWNER, "must be writable"), (ARIA, "Errcode: 13"), (TAKEN, "already in use"), (EXPIRED, "certificate expired")],
)
def test_an_error_that_explains_itself_is_quoted_without_a_rule(line: str, expected: str) -> None:
    at = datetime(2026, 12, 24, tzinfo=UTC)
    (error,) = diagnose([LogLine(at, "b", "mariadb.service", 3, line)], SYMPTOMS, at).of_kind("log")
    assert expected in error.summary


def test_a_server_that_cannot_start_says_why_in_its_own_words() -> None:
    text = f"2026-12-24 20:46:43 0 [Warning] no MAC\n{OWNER}\n2026-12-24 20:46:47 0 [ERROR] Aborting\n"
    assert extract_error(text) == "InnoDB: The data file './ibdata1' must be writable"
    assert extract_error("killed\n") == "killed"
    assert extract_error("")


def test_a_server_that_ends_again_and_again_is_no_longer_said_to_start() -> None:
    failed = 0
    for _ in range(4):
        failed = count_failed_starts(MemberState(failed_starts=failed, started_s=100.0), now_s=110.0)
    assert "4 times" in describe_start(failed)
    assert describe_start(
        count_failed_starts(MemberState(failed_starts=4, started_s=100.0), now_s=5000.0)
    ).startswith("starts")
    assert count_failed_starts(MemberState(), now_s=10.0) == 0


def test_statements_are_shown_without_their_values() -> None:
    statement = r"""UPDATE t1 SET a = 'it''s', b = "se""cret", c = 0xFF WHERE d = 'cut of"""
    found = read_activity(Output(0, json.dumps([statement, "Updating LOCK WAIT"])), sample_count=2)
    assert found == (Activity("UPDATE t1 SET a = ?, b = ?, c = ? WHERE d = ?", "another session's lock", 0.5),)


def test_an_arbitrator_stays_only_while_its_cluster_may_run() -> None:
    runs, waits = MemberState("runs", cluster="one"), MemberState("ready", cluster="one")
    assert not has_ended({"one"}, {"a": runs, "b": waits})
    assert not has_ended({"one"}, {})
    assert has_ended({"one"}, {"b": waits})
    assert has_ended({"before a restore"}, {"a": runs})
    assert explain_missing_vote("c", {"a": runs})
    assert not explain_missing_vote("c", {"a": MemberState("runs", cluster="one", arbitrators=("c",))})


WITH_ARBITRATOR = """
name: shop
hosts: {a: 10.0.0.1, b: 10.0.0.2, c: 10.0.0.3}
layers: {sitedb: {kind: database, engine: galera, arbitrator: c}, backup: {}}
"""


def test_an_arbitrator_is_one_of_the_hosts() -> None:
    with pytest.raises(SpecError, match="d is not a host of sitedb"):
        parse(WITH_ARBITRATOR.replace("arbitrator: c", "arbitrator: d"), "cluster.yaml", lambda *_: "")


@pytest.mark.slow
def test_backups_belong_to_the_layer_by_its_own_name_and_no_arbitrator_makes_them() -> None:
    design = make_design(parse(WITH_ARBITRATOR, "cluster.yaml", lambda *_: ""))
    contexts = tuple(design.contexts[each] for each in design.members_of("sitedb"))
    (found,) = inventory(contexts[0], False).read(Output(0, json.dumps([describe_repository("b", [], "")])))
    assert found.database == "sitedb"
    assert [task.member.host for task in back_up(contexts, datetime.now(UTC))] == ["b"]
    steps = plan_backup(
        design, datetime.now(UTC), frozenset(), leaders=frozenset(design.members_of("sitedb")[1:2])
    ).steps
    assert [each.member for each in steps if isinstance(each, Task)] == [contexts[0].member], "not on the writer"


def test_backups_come_and_go_without_a_change_to_the_binlog() -> None:
    """Switched on member by member, it hid a gap and used the wrong GTID domain."""
    plain = "name: shop\nhosts: {a: 10.0.0.1, b: 10.0.0.2, c: 10.0.0.3}\nlayers:\n  database: {engine: galera}\n"

    def settings(text: str) -> list[File]:
        parts = chain(*make_design(parse(text, "cluster.yaml", lambda *_: "")).parts.values())
        return [each for each in parts if isinstance(each, File) and each.path == STANDARD.settings_file]

    assert settings(plain) == settings(plain + "  backup: {}\n") != []
