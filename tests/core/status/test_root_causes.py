"""Why something is not well now: from what servers tell about it to the sentence that a person reads."""

import os
import socket
from datetime import datetime
from pathlib import Path
from typing import Any

import pytest

from holdfast.config.load import load
from holdfast.core.contract.hooks.diagnosis import DECISIVE, Lead
from holdfast.core.contract.hooks.inspection import Stage
from holdfast.core.contract.hooks.log_templates import mask_values
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Directory, File, Package, Unit, User, key_of
from holdfast.core.contract.probes import Reading, State
from holdfast.core.design.design import make_design
from holdfast.core.registry import registry
from holdfast.core.service import evidence, users
from holdfast.core.status.log_excerpts import JournalLine, failure_reason, was_stopped
from holdfast.core.status.root_causes import (
    BlockedConnection,
    causes_of,
    describe_blocked_connections,
    find_connection_causes,
    find_logged_reason,
    prepend_causes,
    unit_cause,
    units_of,
)
from tests.support import project
from tests.support.layouts import home

NOW_S = 1_800_000_000.0


def said(*texts: str, by: str = "engine") -> tuple[JournalLine, ...]:
    """Lines of a journal, a second apart; one that begins with ``systemd:`` is its."""
    return tuple(
        JournalLine(NOW_S + index, "systemd" if text.startswith("systemd:") else by, text.removeprefix("systemd:"))
        for index, text in enumerate(texts)
    )


# What b told on 24 December 2026, when haproxy.cfg held the word "garbage".
LOOP = [
    "systemd:Starting haproxy.service - HAProxy Load Balancer...",
    "[NOTICE]   (1629) : path to executable is /usr/sbin/haproxy",
    "[ALERT]    (1629) : config : parsing [/etc/haproxy/haproxy.cfg:1]: unknown keyword 'garbage' out of section.",
    "[ALERT]    (1629) : config : Error(s) found in configuration file : /etc/haproxy/haproxy.cfg",
    "[ALERT]    (1629) : config : Fatal errors found in configuration.",
    "systemd:haproxy.service: Main process exited, code=exited, status=1/FAILURE",
    "systemd:haproxy.service: Failed with result 'exit-code'.",
    "systemd:Failed to start haproxy.service - HAProxy Load Balancer.",
    "systemd:haproxy.service: Scheduled restart job, restart counter is at 10.",
    "systemd:haproxy.service: Failed to read pids.max for control group /system.slice/haproxy.service, ignoring: x",
]


# As the engines write them; the reason is never the last line.
@pytest.mark.parametrize(
    ("lines", "words"),
    [
        (
            (
                '2026-12-24 13:00:01.123 UTC [812] FATAL:  data directory "/var/lib/x/main" has wrong ownership',
                "2026-12-24 13:00:01.123 UTC [812] HINT:  The server must be started by the user that owns it.",
                "2026-12-24 13:00:02 UTC [813] FATAL:  the database system is starting up",
                "INFO: no action. I am (b), a secondary",
            ),
            'data directory "/var/lib/x/main" has wrong ownership',
        ),
        (
            (
                '{"level":"info","ts":"2026-12-24T13:00:01Z","msg":"starting"}',
                '{"level":"fatal","ts":"2026-12-24T13:00:01Z","msg":"failed to verify flags","error":"expected IP"}',
                "systemd:x.service: Main process exited, code=exited, status=1/FAILURE",
                "systemd:x.service: Failed with result 'exit-code'.",
            ),
            "failed to verify flags: expected IP",
        ),
        (
            (
                'time=2026-12-24T13:00:01Z level=ERROR source=x.go:1 msg="Fatal error" err="read TOC: invalid size"',
                "systemd:x.service: Scheduled restart job, restart counter is at 7.",
            ),
            "Fatal error: read TOC: invalid size",
        ),
        (
            (
                "812:M 24 Dec 2026 13:00:01.123 # Bad file format reading the append only file x.aof",
                "812:M 24 Dec 2026 13:00:01.124 # Fatal error loading the DB, check server logs. Exiting.",
            ),
            "812:M 24 Dec 2026 13:00:01.123 # Bad file format reading the append only file x.aof",
        ),
        (
            ('2026/12/24 13:00:01 [emerg] 812#812: unknown directive "sever" in /etc/x.conf:3',),
            'unknown directive "sever" in /etc/x.conf:3',
        ),
        (
            ("systemd:x.service: Failed at step EXEC spawning /usr/bin/x: No such file or directory",),
            "x.service: Failed at step EXEC spawning /usr/bin/x: No such file or directory",
        ),
        (LOOP, "config : parsing [/etc/haproxy/haproxy.cfg:1]: unknown keyword 'garbage' out of section."),
        (("all is well", "systemd:Started x.service - X."), ""),
    ],
)
def test_an_engines_own_words_are_those_that_say_why(lines: tuple[str, ...], words: str) -> None:
    assert failure_reason(said(*lines)) == words


@pytest.mark.parametrize(
    "cause",
    [
        "error while starting up: DATABASE_URL is not set",
        "cannot bind port 8000, shutting down",
        "the licence is invalid; see /srv/README for details",
        "migration 7 failed, check the logs",
        "received unexpected signal 11, exiting now",
        "2 errors found in settings.yml: no such key",
        "terminating connection to the broker: wrong password",
        "cannot fetch the keys: SSLEOFError(8)",
    ],
)
@pytest.mark.parametrize("prefix", ["", "FATAL: ", "2026-12-24 13:00:01 [error] "])
def test_a_cause_is_kept_although_it_has_the_words_of_a_routine_message(prefix: str, cause: str) -> None:
    routine = "[9] FATAL:  terminating connection due to administrator command"
    assert failure_reason(said(prefix + cause, routine)).endswith(cause.removeprefix("error "))


@pytest.mark.parametrize("cause", ["cannot open /etc/shop.conf: error 13", "SECRET is not set: fatal, exiting"])
def test_a_cause_is_not_trimmed_as_a_prefix(cause: str) -> None:
    assert failure_reason(said(cause)) == cause


def test_words_of_another_time_explain_nothing() -> None:
    old = JournalLine(NOW_S - 3600, "engine", "FATAL: disk on fire")
    assert failure_reason([old, *said("I follow the leader")]) == ""


STOPPED = said(
    "systemd:Started x.service - X.", "systemd:Stopping x.service - X...", "systemd:Stopped x.service - X."
)
ENDED = said("systemd:Started x.service - X.", "systemd:x.service: Deactivated successfully.")


@pytest.mark.parametrize(
    ("facts", "words", "what"),
    [
        ({"ActiveState": "active"}, ENDED, None),
        ({"ActiveState": "inactive"}, STOPPED, "x.service was stopped by hand at {at}"),
        ({"ActiveState": "inactive"}, ENDED, "x.service exited by itself at {at}"),
        ({"ActiveState": "inactive", "Type": "oneshot"}, ENDED, None),
        ({"ActiveState": "inactive", "Type": "exec", "UnitFileState": "static"}, (), None),
        (
            {"ActiveState": "inactive", "UnitFileState": "masked"},
            STOPPED,
            "x.service is masked, so nothing starts it",
        ),
        (
            {"ActiveState": "inactive", "UnitFileState": "masked-runtime"},
            (),
            "x.service is masked, so nothing starts it",
        ),
        ({"ActiveState": "failed", "Result": "oom-kill"}, (), "x.service was killed by the OOM killer"),
        ({"ActiveState": "failed", "ExecMainStatus": "1", "NRestarts": "0"}, (), "x.service exits with code 1"),
        ({"ActiveState": "activating", "NRestarts": "9"}, (), "x.service keeps crashing: 9 restarts so far"),
        ({"ActiveState": "activating", "NRestarts": "0"}, (), None),
        (
            {"ActiveState": "active", "is_suspended": True, "MainPID": "7"},
            (),
            "x.service is suspended: its process 7 received SIGSTOP",
        ),
    ],
)
def test_a_unit_that_does_not_run_says_why(
    facts: dict[str, Any], words: tuple[JournalLine, ...], what: str | None
) -> None:
    found = unit_cause("b", "x.service", {"InactiveEnterTimestamp": f"@{NOW_S:.0f}"} | facts, words)
    at = f"{datetime.fromtimestamp(NOW_S).astimezone():%H:%M:%S}"
    assert (found and found.summary) == (what and what.format(at=at))


def test_a_unit_that_was_started_again_was_not_stopped() -> None:
    assert was_stopped(STOPPED)
    assert not was_stopped([*STOPPED, *said("systemd:Started x.service - X.")])


def test_closed_ports_are_told_in_one_sentence() -> None:
    closed = [BlockedConnection(source, "b", port) for source in "ac" for port in (2379, 2380)]
    assert describe_blocked_connections(closed) == ("b cannot be reached at port 2379 and 2380 by a and c",)
    assert describe_blocked_connections(BlockedConnection("a", target, 5432) for target in "bc") == (
        "a cannot reach b and c at port 5432",
    )
    assert describe_blocked_connections([]) == ()


def test_the_cause_comes_first_and_what_was_noticed_after_it() -> None:
    noticed = Reading(State.DOWN, reason="does not answer", remedy="read the journal")
    found = prepend_causes(
        noticed,
        (Lead(DECISIVE, "member", Stage.HOST, (), "the disk is full", (), "make room"),),
        "could not write: No space left",
    )
    assert found.reason == "the disk is full; its log says: could not write: No space left (does not answer)"
    assert found.remedy == "make room"
    assert prepend_causes(noticed, (), "") == noticed
    assert prepend_causes(noticed, (), "no such user").reason == "does not answer; its log says: no such user"


def test_a_server_tells_closed_ports_from_open_ones() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_server(("127.0.0.1", 0)) as gone:
        here, there = server.getsockname(), gone.getsockname()
        gone.close()
        assert evidence.find_closed_ports([here, there]) == [[*there, "refused"]]


def test_a_server_tells_what_belongs_to_somebody_else(tmp_path: Path) -> None:
    me = users.user_name(os.getuid())
    (tmp_path / "deep").mkdir()
    (tmp_path / "deep" / "file").touch()
    assert evidence.find_wrong_owner(tmp_path, me) == []
    assert evidence.find_wrong_owner(tmp_path, "daemon") == [str(tmp_path), me, "daemon"]
    assert evidence.find_folder_problems(tmp_path / "gone", me) == {"missing": "No such file or directory"}


SHOP = make_design(load(project.ROOT / "cluster.yaml"))


def test_a_closed_port_explains_who_listens_there_and_who_lives_by_it() -> None:
    well = dict.fromkeys(SHOP.members, Reading(State.OK))
    dcs = next(each for each in SHOP.members_of("etcd") if each.host == "b")
    (port, *_) = sorted(SHOP.declarations[dcs].listening_ports)
    closed = frozenset(BlockedConnection(source, "b", port) for source in "ac")
    (found,) = find_connection_causes(SHOP, dcs, closed, well)
    assert found.summary == f"b cannot be reached at port {port} by a and c"
    assert "nft list ruleset on b" in found.next_command
    others = [each for each in SHOP.members_of("etcd") if each.host == "a"]
    assert [find_connection_causes(SHOP, each, closed, well)[0].summary for each in others] == [
        f"b cannot be reached at port {port} by a"
    ]
    stranger = next(each for each in SHOP.members_of("valkey") if each.host == "b")
    assert find_connection_causes(SHOP, stranger, closed, well) == ()


def test_the_fence_against_a_former_leader_is_not_blamed_on_the_network() -> None:
    well = dict.fromkeys(SHOP.members, Reading(State.OK))
    fencing = well | {Member("watcher", "a"): Reading(State.DEGRADED, facts={"fenced": "b"})}
    database, dcs = Member("postgres", "b"), Member("etcd", "b")
    closed = [BlockedConnection("a", "b", min(SHOP.declarations[each].listening_ports)) for each in (database, dcs)]
    assert find_connection_causes(SHOP, database, closed[:1], well)
    assert find_connection_causes(SHOP, database, closed[:1], fencing) == ()
    assert find_connection_causes(SHOP, dcs, closed, fencing)


def test_a_port_that_refuses_is_closed_only_while_its_service_runs() -> None:
    well = dict.fromkeys(SHOP.members, Reading(State.OK))
    cache = next(each for each in SHOP.members_of("valkey") if each.host == "b")
    (port, *_) = sorted(SHOP.declarations[cache].listening_ports)
    closed = [BlockedConnection("a", "b", port, refused=True)]
    assert find_connection_causes(SHOP, cache, closed, well)
    assert find_connection_causes(SHOP, cache, closed, well | {cache: Reading(State.DOWN)}) == ()


def told(member: Member, **more: Any) -> dict[str, Any]:
    """What a host tells when all is well on it."""
    units = {name: {"ActiveState": "active", "is_suspended": False} for name in units_of(SHOP, member)}
    return {
        "now_s": NOW_S,
        "units": units,
        "journals": {},
        "data_folders": {},
        "folders": {},
        "closed_ports": [],
    } | more


def test_disks_and_owners_are_told() -> None:
    member = next(each for each in SHOP.members_of("valkey") if each.host == "b")
    unit, data = units_of(SHOP, member)[0], "/var/lib/data"
    homes, strange = {unit: [data]}, {data: {"wrong_owner": [f"{data}/dump", "root", "cache"]}}
    assert causes_of(SHOP, member, {}, told(member, folders=strange, data_folders=homes)) == ()
    denied = {unit: [{"at_s": NOW_S, "program": "engine", "text": "dump: Permission denied"}]}
    (found,) = causes_of(SHOP, member, {}, told(member, folders=strange, data_folders=homes, journals=denied))
    assert found.summary == f"{data}/dump belongs to root, not to cache"
    (full,) = causes_of(SHOP, member, {}, told(member, folders={data: {"full": 4096}}, data_folders=homes))
    assert full.summary == f"the disk of {data} is full"


def test_what_somebody_changed_is_told_and_what_is_only_planned_is_not() -> None:
    member = next(each for each in SHOP.members_of("valkey") if each.host == "b")
    own = [part for part in SHOP.parts[member] if isinstance(part, (Directory, File, Package, User))]
    file = next(part for part in own if isinstance(part, File))
    same: dict[str, dict[str, str]] = {key_of(part): {"state": "same"} for part in own}
    other = same | {key_of(file): {"state": "differs", "reason": "content", "sha256": "b"}}

    def seen(written: str) -> tuple[Lead, ...]:
        ledger = {"design": SHOP.digest, "files": {file.path: {"sha256": written}}}
        return causes_of(SHOP, member, {"ledger": ledger, "states": other}, told(member))

    assert [each.summary for each in seen("a")] == [f"{file.path} was changed by hand"]
    assert seen("b") == ()


@pytest.mark.parametrize("component", list(registry()))
def test_a_probe_names_only_units_that_its_host_has(component: str) -> None:
    """`status` would give a missing one as the cause of whatever is wrong."""
    made = home(component)
    for member in made.members_of(component):
        parts = [part for each in made.members_on(member.host) for part in made.parts[each]]
        there = {part.name for part in parts if isinstance(part, Unit)}
        there |= {Path(part.path).name for part in parts if isinstance(part, File)}
        asked = registry()[component].probes(made.contexts[member])
        assert {unit for probe in asked for unit in probe.units} <= there


ERROR_LINES = [
    {"at_s": 990, "program": "python3", "text": "KeyError: 'order'"},
    {"at_s": 991, "program": "python3", "text": "    with self.db.wrap_database_errors:"},
]


@pytest.mark.parametrize(
    ("properties", "state", "now_s", "expected"),
    [
        ({"ActiveState": "failed", "Result": "exit-code"}, State.DOWN, 5000, "KeyError: 'order'"),
        ({"ActiveState": "active"}, State.DOWN, 1000, "KeyError: 'order'"),
        ({"ActiveState": "active"}, State.DOWN, 1200, ""),
        ({"ActiveState": "active"}, State.UNKNOWN, 1000, ""),
        ({"ActiveState": "failed", "Result": "oom-kill"}, State.DOWN, 1000, ""),
        ({"ActiveState": "active", "is_suspended": True}, State.DOWN, 1000, ""),
        ({"ActiveState": "inactive", "LoadState": "not-found"}, State.DOWN, 1000, ""),
    ],
)
def test_a_log_is_quoted_only_if_it_can_explain_the_problem(properties, state, now_s, expected):
    member = Member("postgres", "a")
    unit, *others = units_of(SHOP, member)
    units = {name: {"ActiveState": "active"} for name in others} | {unit: properties}
    evidence = {"now_s": now_s, "units": units, "journals": {unit: ERROR_LINES}}
    assert find_logged_reason(SHOP, member, evidence, Reading(state, units=(unit,))) == expected
    # The errors of a member's other units are unrelated.
    evidence["journals"] = {others[0]: ERROR_LINES}
    assert find_logged_reason(SHOP, member, evidence, Reading(state, units=(unit,))) == ""


def test_a_refused_account_is_not_masked():
    line = "Access denied for user 'app_album'@'10.0.0.1' (using password: YES)"
    assert mask_values(line) == "Access denied for user 'app_album'@'*' (using password: YES)"
    assert mask_values("login failed for user 'ann', password: YESterday") == "login failed for user '*', password:*"
