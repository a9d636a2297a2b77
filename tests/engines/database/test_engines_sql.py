"""What the contract cannot express of postgres and haproxy: what they refuse, decide and read.

What holds for every database engine is in `test_database_promises.py`.
"""

import base64
import json
import re
import subprocess
from base64 import b64decode
from pathlib import Path
from typing import Any

import pytest

from holdfast.config.options.promises import Durability
from holdfast.config.spec import Spec
from holdfast.core.contract.component import Component
from holdfast.core.contract.context import Context
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Effect, File, Package, Unit
from holdfast.core.contract.probes import Answer, Reading, State, reading_of
from holdfast.core.design.design import make_design
from holdfast.engines.database import postgres
from holdfast.engines.database.postgres.defaults import LOOP_WAIT_S, RETRY_TIMEOUT_S, TTL_S, dynamic_configuration
from holdfast.engines.database.postgres.readings import read_postgres
from holdfast.engines.database.postgres.spec import PostgresOptions
from holdfast.engines.edge import haproxy
from holdfast.engines.edge.haproxy.build import _quote_for_haproxy
from holdfast.engines.edge.haproxy.readings import read_haproxy
from tests.support.databases import apart, placed, reading, refused, script, spec, weaknesses_of
from tests.support.layouts import probes
from tests.support.probing import http_answer

# postgres: options and promises


def test_more_synchronous_replicas_than_replicas_are_refused() -> None:
    assert refused(postgres.component, spec(apart("abc"), "abc", sync_replicas=2)) == ()
    (problem,) = refused(postgres.component, spec(apart("abc"), "abc", sync_replicas=3))
    assert problem.path == ("layers", "database", "sync_replicas")


@pytest.mark.parametrize("name", ["synchronous_commit", "ssl_cert_file", "SSL", "fsync"])
def test_parameters_that_promises_hang_on_are_refused(name: str) -> None:
    (problem,) = refused(postgres.component, spec(apart("abc"), "abc", parameters={name: "off", "work_mem": "8MB"}))
    assert problem.path == ("layers", "database", "parameters", name)


def test_early_failover_keeps_a_promise_that_the_lease_cannot() -> None:
    (problem,) = refused(postgres.component, spec(apart("abc"), "abc", rto_s=10.0, early_failover=False))
    assert "up to 26 s" in problem.message
    assert "early_failover" in problem.hint
    assert refused(postgres.component, spec(apart("abc"), "abc", rto_s=10.0)) == ()


@pytest.mark.parametrize(
    ("given", "words"),
    [
        (spec(apart("abc"), "abc", durability=Durability.PERFORMANCE), "may lose some"),
        (spec(apart("abc"), "abc", durability=Durability.AVAILABILITY), "acknowledges commits on one disk"),
        (spec(apart("ab"), "ab", durability=Durability.PROTECTION), "any one database host stops all writes"),
    ],
)
def test_a_weakness_is_foreseen(given: Spec, words: str) -> None:
    finding, _no_backup = weaknesses_of(postgres.component, given)
    assert words in finding.message


def test_three_hosts_in_three_zones_lack_only_a_backup() -> None:
    (finding,) = weaknesses_of(postgres.component, spec(apart("abc"), "abc", durability=Durability.PROTECTION))
    assert "has no backup" in finding.message


# postgres: the shared configuration


@pytest.mark.parametrize(
    ("durability", "mode", "strict"),
    [
        (Durability.PERFORMANCE, False, None),
        (Durability.AVAILABILITY, "quorum", False),
        (Durability.PROTECTION, "quorum", True),
    ],
)
def test_durability_decides_what_a_commit_waits_for(durability: Durability, mode: object, strict: object) -> None:
    shared = dynamic_configuration(durability, PostgresOptions(sync_replicas=2), 3)
    assert shared["synchronous_mode"] == mode
    assert shared.get("synchronous_mode_strict") is strict
    assert shared.get("synchronous_node_count") == (2 if mode else None)


def test_timings_obey_patronis_own_rule() -> None:
    assert LOOP_WAIT_S + 2 * RETRY_TIMEOUT_S <= TTL_S
    assert TTL_S >= 20


def test_parameters_of_the_user_are_added_as_text() -> None:
    given = PostgresOptions(parameters={"JIT": False, "work_mem": "8MB", "x.y": 3, "autovacuum": "y"})
    shared = dynamic_configuration(Durability.AVAILABILITY, given, 3)
    parameters = shared["postgresql"]["parameters"]
    assert (parameters["jit"], parameters["work_mem"], parameters["x.y"]) == ("off", "8MB", "3")
    # Patroni knows the whole words only, and drops the rest.
    assert parameters["autovacuum"] == "on"
    assert all(isinstance(each, str) for each in parameters.values())


def test_the_shared_configuration_survives_json_sorted() -> None:
    shared = dynamic_configuration(Durability.PROTECTION, PostgresOptions(), 3)
    assert json.loads(json.dumps(shared, sort_keys=True)) == shared


# postgres: what is built


def context(given: Spec, component: Component, host: str) -> Context:
    return make_design(given).contexts[Member(component.name, host)]


def file(component: Component, of: Context, path: str) -> File:
    return next(part for part in component.build(of) if isinstance(part, File) and part.path == path)


def test_the_own_hosts_dcs_member_is_asked_first_and_load_is_spread() -> None:
    given = spec(apart("abcd"), "abc")
    hosts = {
        name: [
            line.split()[-1]
            for line in file(
                postgres.component,
                context(given, postgres.component, name),
                "/etc/patroni/config.yml",
            ).content.splitlines()
            if line.startswith("  - ") and line.endswith(":2379")
        ]
        for name in "abc"
    }
    assert all(each[0] == "127.0.0.1:2379" and len(each) == 3 for each in hosts.values())
    assert hosts["a"][1:] == ["10.0.0.12:2379", "10.0.0.13:2379"]
    assert hosts["b"][1:] == ["10.0.0.13:2379", "10.0.0.11:2379"]


def test_only_hosts_that_use_sql_may_log_in() -> None:
    of = context(spec(apart("abcde"), "abc", app="d"), postgres.component, "a")
    rules = [line.strip() for line in file(postgres.component, of, "/etc/patroni/config.yml").content.splitlines()]
    logins = [line for line in rules if line.startswith("- hostssl app app")]
    assert logins == [f"- hostssl app app 10.0.0.{number}/32 scram-sha-256" for number in (11, 12, 13, 14)]
    assert not [line for line in rules if line.startswith("- host ") or "trust" in line or "md5" in line]


def test_a_change_of_the_shared_configuration_never_restarts_by_itself() -> None:
    given = spec(apart("abc"), "abc")
    of = context(given, postgres.component, "a")
    assert file(postgres.component, of, "/etc/patroni/dynamic.json").effect is Effect.NONE
    assert file(postgres.component, of, "/etc/patroni/config.yml").effect is Effect.RELOAD


def test_debians_own_cluster_is_never_made() -> None:
    parts = postgres.component.build(context(spec(apart("abc"), "abc"), postgres.component, "a"))
    early = [part for part in parts if isinstance(part, File) and part.early]
    assert [part.path for part in early] == ["/etc/postgresql-common/createcluster.conf"]
    assert Unit("postgresql.service", running=False) in parts
    assert Package("postgresql-17") in parts


def test_passwords_are_names_only() -> None:
    of = context(spec(apart("abc"), "abc"), postgres.component, "a")
    roles = json.loads(file(postgres.component, of, "/etc/patroni/roles.json").content)["roles"]
    assert [each["password"] for each in roles] == [
        "@@database/replicator@@",
        "@@database/rewinder@@",
        "@@database/app@@",
    ]


def test_a_switchover_names_its_target_or_leaves_it_open() -> None:
    of = context(spec(apart("abc"), "abc"), postgres.component, "a")
    assert postgres.component.leading.switchover is not None
    named, open_ = postgres.component.leading.switchover(of, "b"), postgres.component.leading.switchover(of, "")
    of_member = "/etc/patroni/facts.json"
    assert named.argv[-2:] == (of_member, "b")
    assert open_.argv[-1] == of_member


# postgres: passwords as verifiers


def test_a_verifier_is_the_one_of_the_standard() -> None:
    """RFC 7677 has this exchange: user, password "pencil", salt and 4096 rounds; its keys give this verifier."""
    roles = script("postgres", "roles")
    known = (
        "SCRAM-SHA-256$4096:W22ZaJ0SNY7soEsUEjb6gQ==$WG5d8oPm3OtcPnkdi4Uo7BkeZkBFzpcXkuLmtbsT4qY=:"
        "wfPLwcE6nTWhTAmQ7tl2KeoiWGPlZqQxSrmfPwDl2dU="
    )
    salt = base64.b64decode("W22ZaJ0SNY7soEsUEjb6gQ==")
    assert roles["matches_verifier"]("pencil", known)
    assert not roles["matches_verifier"]("Pencil", known)
    assert not roles["matches_verifier"]("pencil", roles["make_verifier"]("pencil", salt, 16)), (
        "drivers refuse so few rounds"
    )
    assert not roles["matches_verifier"]("pencil", "")


def test_a_role_is_right_only_with_its_password_and_database() -> None:
    roles = script("postgres", "roles")
    wanted = [roles["Role"]("app", "secret", "LOGIN", database="app")]
    good = {"app": roles["make_verifier"]("secret", b"salt")}

    def right(found: dict[str, Any]) -> bool:
        return bool(roles["is_up_to_date"](wanted, roles["Catalogue"](**found)))

    found = {"is_replica": False, "verifiers": good, "database_owners": {"app": "app"}, "public_databases": ["other"]}
    assert right(found)
    assert right({"is_replica": True, "verifiers": {}, "database_owners": {}, "public_databases": []})
    assert not right(found | {"database_owners": {"app": "postgres"}})
    assert not right(found | {"verifiers": {}})
    assert not right(found | {"public_databases": ["app"]})


# postgres: after a power cut


def test_a_dead_postmasters_file_is_removed(tmp_path: Path) -> None:
    forget = script("postgres", "postmaster")["remove_stale_pid_file"]
    forget(tmp_path)
    # This process lives, but it is no postmaster: so may any process be that got the number after a boot.
    (tmp_path / "postmaster.pid").write_text("1\n")
    forget(tmp_path)
    assert not (tmp_path / "postmaster.pid").exists()


# postgres: before a promotion


# "Yg==" is "b" in base64: the dcs's JSON has names that way. An empty text is a member that does not answer.
LEADS = '{"header":{},"kvs":[{"key":"L2hvbGRmYXN0","value":"%s"}],"count":"1"}'
NOBODY_LEADS = '{"header":{}}'


@pytest.mark.parametrize(
    ("answers", "promoted"),
    [
        ((LEADS % "Yg==", "", ""), True),
        (("", "", LEADS % "Yg=="), True),
        ((LEADS % "YQ==", LEADS % "Yg==", ""), False),
        ((NOBODY_LEADS, "", ""), False),
        (("", "<html>", ""), False),
    ],
)
def test_only_whom_the_leader_key_names_is_promoted(tmp_path: Path, answers: tuple[str, ...], promoted: bool) -> None:
    of = context(spec(apart("abc"), "abc"), postgres.component, "b")
    asked = tmp_path / "leads"
    asked.write_text(file(postgres.component, of, "/usr/local/lib/holdfast/postgres-leads").content)
    for member, answer in zip(("127.0.0.1", "10.0.0.13", "10.0.0.11"), answers, strict=True):
        (tmp_path / member).write_text(answer)
    curl = tmp_path / "curl"
    curl.write_text(
        f"""#!/bin/sh
for address; do :; done
address=${{address#https://}}
exec grep -h . "{tmp_path}/${{address%%:*}}"
"""
    )
    curl.chmod(0o755)
    done = subprocess.run(
        ("sh", asked), env={"PATH": f"{tmp_path}:/usr/bin:/bin"}, capture_output=True, text=True, check=False
    )
    assert (done.returncode == 0) is promoted, done.stderr
    assert bool(done.stderr) is not promoted
    (wanted,) = re.findall(r"read_key (L2[^)]+)", asked.read_text())
    assert b64decode(wanted) == f"/holdfast/{of.spec.name}/leader".encode()


# Readers of what no sample has


@pytest.mark.parametrize("component", ["etcd", "postgres", "haproxy"])
def test_a_refusal_is_down_and_is_quoted(component: str) -> None:
    reading = reading_of(probes(component)[component], {"error": "refused"})
    assert (reading.state, "refused" in reading.reason) == (State.DOWN, True)


def patroni(**own: Any) -> dict[str, Any]:
    state = {"state": "running", "role": "replica", "replication_state": "streaming", "patroni": {"name": "a"}}
    cluster = {"members": [{"name": "a", "role": "replica", "state": "streaming", "lag": own.pop("lag", 0)}]}
    return {"status": state | own, "cluster": cluster, "details": {}}


@pytest.mark.parametrize(
    ("output", "state", "words"),
    [
        (patroni(), State.OK, ""),
        (patroni(lag=200 * 1048576), State.DEGRADED, "200 MiB behind"),
        (patroni(lag="unknown"), State.DEGRADED, "not known yet"),
        (patroni(state="creating replica"), State.STARTING, "copied from the leader"),
        (patroni(state="start failed"), State.DOWN, "start failed"),
        (patroni(cluster_unlocked=True), State.DEGRADED, "no leader"),
        (patroni(replication_state="in archive recovery"), State.DEGRADED, "does not stream"),
    ],
)
def test_a_members_own_words_are_judged(output: Answer, state: State, words: str) -> None:
    reading = read_postgres(output)
    assert reading.state is state
    assert words in reading.reason


def test_nobody_loses_patience_while_a_new_cluster_is_restored_but_does_when_no_backup_answers() -> None:
    def told(details: dict[str, object]) -> Reading:
        answer = patroni(state="running custom bootstrap script", replication_state=None)
        return read_postgres(answer | {"details": details})

    restored = told({"restored_to": "", "restored_kb": 5 * 1024})
    assert (restored.state, restored.is_full_copy) == (State.STARTING, True)
    assert "from the backups: 5 MiB so far" in restored.reason
    waiting = told({"waits_for_backups": "store: no answer"})
    assert (waiting.state, waiting.is_full_copy) == (State.DOWN, False)
    assert "store: no answer" in waiting.reason


def test_two_leaders_are_a_violation() -> None:
    a, b = Member("postgres", "a"), Member("postgres", "b")
    assert postgres.component.leading.violations({a: reading("leader"), b: reading("replica")}) == ()
    (sentence,) = postgres.component.leading.violations(
        {a: reading("leader", timeline="3"), b: reading("leader", timeline="4")}
    )
    assert sentence == "two database leaders: postgres@a (timeline 3) and postgres@b (timeline 4)"


# haproxy


def test_a_router_sits_where_applications_have_something_to_route_to() -> None:
    assert placed(haproxy.component, spec(apart("abc"), "abc", app="ab")) == ("a", "b")
    assert placed(haproxy.component, spec(apart("abc"), app="ab")) == ()


def test_every_database_host_is_a_leader_a_replica_and_a_last_resort() -> None:
    given = spec(apart("abc"), "abc", app="ab")
    text = file(haproxy.component, context(given, haproxy.component, "a"), "/etc/haproxy/haproxy.cfg").content
    farms = text.split("\nbackend sql_replicas\n")
    assert farms[0].count("check-ssl verify required verifyhost") == 3
    assert farms[1].partition("\nbackend ")[0].count("check-ssl verify required verifyhost") == 3
    assert farms[1].count("track sql_leader/") == 3
    assert "cache" not in farms[1]


def test_a_session_waits_while_not_exactly_one_leads() -> None:
    router = context(spec(apart("abc"), "abc", app="ab"), haproxy.component, "a")
    waiting = file(haproxy.component, router, "/etc/haproxy/sessions.lua").content
    text = file(haproxy.component, router, "/etc/haproxy/haproxy.cfg").content
    patience_s, limit_ms = re.search(r"inspect-delay (\d+)s", text), re.search(r"LIMIT_MS.* = (\d+),", waiting)
    assert patience_s is not None
    assert limit_ms is not None
    # HAProxy cuts an action short that is not over when the delay is.
    assert int(limit_ms[1]) < 1000 * int(patience_s[1])
    assert 'register_action("wait_for_one", { "tcp-req" }' in waiting
    assert "lua.wait_for_one sql_leader unless { nbsrv(sql_leader) eq 1 }" in text


def test_words_of_a_check_cannot_leave_their_quotes() -> None:
    assert _quote_for_haproxy('PING "x" $HOME \\\r\n') == '"PING \\"x\\" \\$HOME \\\\\\r\\n"'


def statistics(**up: str) -> Answer:
    rows = [f"sql_{farm},{name},UP,0" for farm, names in up.items() for name in names]
    rows += [f"sql_{farm},{name},DOWN 1/2,0" for farm, names in up.items() for name in set("abc") - set(names)]
    return http_answer("\n".join(["# pxname,svname,status,bck", *rows, "sql_replicas,a-leader,UP,1"]) + "\n")


@pytest.mark.parametrize(
    ("output", "words"),
    [
        (statistics(leader="a", replicas="bc"), ""),
        (statistics(leader="", replicas="bc"), "no database leader is reachable"),
        (statistics(leader="ab", replicas="c"), "a and b both say they are the database leader"),
        (statistics(leader="a", replicas=""), "no database replica is reachable"),
        (
            http_answer("# pxname,svname,status,bck,check_status\nsql_leader,a,DOWN,0,* L6TOUT\n"),
            "no database leader is reachable in time: this host or a is overloaded or frozen",
        ),
    ],
)
def test_a_router_says_whom_it_would_use(output: Answer, words: str) -> None:
    assert read_haproxy(output).reason == words


def test_several_leaders_are_no_fault_where_all_servers_write() -> None:
    assert read_haproxy(statistics(leader="abc", replicas="bc"), {"sql_leader"}).state is State.OK
    assert read_haproxy(statistics(leader="", replicas="bc"), {"sql_leader"}).state is State.DEGRADED


def test_a_single_database_host_has_no_replica_to_miss() -> None:
    assert (
        read_haproxy(http_answer("# pxname,svname,status,bck\nsql_leader,a,UP,0\nsql_replicas,a,DOWN,0\n")).state
        is State.OK
    )
