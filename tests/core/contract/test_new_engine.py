"""A new engine costs one folder: a database that the core has never heard of, through everything the core does."""

import asyncio
import json
import sqlite3
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from holdfast.clients.sql import Rows, SqlSession
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File
from holdfast.core.contract.probes import Output, Reading, State
from holdfast.core.design.design import make_design, weaknesses
from holdfast.core.registry import registry
from holdfast.core.status.judgement import HEALTHY
from holdfast.core.status.status import Status, derive_status
from holdfast.features.backup.plan import plan_backup
from holdfast.features.check.failures import cost_of, single_failures
from holdfast.features.design_document.output import render_description
from holdfast.features.design_document.subject import Subject
from holdfast.ssh.connection import RefusedError, Wire, WireError
from holdfast.testing.drills.clients import bank, register, writes
from holdfast.testing.drills.clients.bank import Bank
from holdfast.testing.drills.clients.base import LoadPace
from holdfast.testing.drills.clients.endpoints import MemberEndpoint, sql_endpoints
from holdfast.testing.drills.clients.register import Registers
from holdfast.testing.drills.clients.sql import SqlConnector, SqlLoad, create_tables
from holdfast.testing.drills.clients.writes import Ledger
from holdfast.testing.drills.connections import HostConnections
from holdfast.testing.drills.faults.catalogue import faults_of, scenarios
from holdfast.testing.drills.faults.targets import resolve_target
from holdfast.testing.drills.history import Outcome
from tests.support.cluster_files import build_spec
from tests.support.toy_database import DIALECT, DUMPS, component, read_role

KNOWN = {**registry(), "quill": component}
TEXT = """\
name: shop
hosts: {a: 10.5.0.1, b: 10.5.0.2, c: 10.5.0.3}
layers:
  edge: {vip: 10.5.0.100}
  app: {source: shop, command: python3 -m shop}
  database: {engine: quill}
  backup: {}
"""
SPEC = build_spec(TEXT, KNOWN)
DESIGN = make_design(SPEC, KNOWN)
HOSTS = ("a", "b", "c")


def text_of(member: str, path: str) -> str:
    parts = DESIGN.parts[Member(*member.split("@"))]
    return next(part.content for part in parts if isinstance(part, File) and part.path == path)


def status() -> Status:
    said = {"a": "primary", "b": "secondary", "c": "secondary"}
    readings = {member: Reading(State.OK) for member in DESIGN.members}
    readings |= {Member("quill", host): read_role(Output(0, role)) for host, role in said.items()}
    return derive_status(DESIGN, readings | {Member("keepalived", "c"): Reading(State.OK, role="holder")})


def test_it_is_placed_and_nothing_comes_along_that_only_others_need() -> None:
    assert DESIGN.members_of("quill") == tuple(Member("quill", host) for host in HOSTS)
    assert not DESIGN.members_of("watcher")
    assert not any(DESIGN.parts[member] for member in DESIGN.members_of("pgbackrest"))


def test_the_router_asks_it_for_its_role_in_its_own_way() -> None:
    config = text_of("haproxy@a", "/etc/haproxy/haproxy.cfg")
    assert "http-check send meth GET uri /role\n    " in config
    assert 'http-check expect string "primary"' in config
    assert 'http-check expect string "secondary"' in config
    assert "server b 10.5.0.2:3306 check port 3307 " in config
    assert {flow.port for flow in DESIGN.flows if flow.reason == "haproxy uses sql of quill"} == {3306, 3307}


def test_the_application_finds_it_by_the_words_of_the_engine() -> None:
    found = text_of("app@a", "/etc/holdfast/app.env")
    assert "quill://app:@@quill/app@@@127.0.0.1:5000/app?ssl_ca=/etc/holdfast/ca.crt" in found
    assert "DB_PORT=" in found
    assert "sslmode" not in found


def test_it_is_probed_judged_and_described() -> None:
    assert status().health == HEALTHY
    assert "## Failures" in render_description(Subject(DESIGN, weaknesses(SPEC, KNOWN)), "2026-12-25")
    assert all(cost_of(DESIGN, failure) for failure in single_failures(DESIGN))


def test_drills_break_it_and_know_its_roles() -> None:
    assert {"quill-kill", "quill-smear"} <= {fault.name for fault in faults_of(DESIGN)}
    (crash,) = (each for each in scenarios(DESIGN) if each.name == "leader-crash")
    assert [each.fault for each in crash.faults] == ["quill-smear"]
    assert resolve_target("leader+sync_standby", DESIGN, status(), lambda names: names[0]) == ("a", "b")


def test_its_dumps_are_backed_up() -> None:
    kept = json.loads(text_of("restic@b", "/etc/restic/files.json"))
    assert kept["applications"]["database"] == {
        "folders": [DUMPS],
        "user": "quill",
        "shared": [],
        "standby": [],
        "bulk_load": [],
        "has_outsiders": False,
    }
    operation = plan_backup(DESIGN, datetime.now(UTC), frozenset())
    assert [step.member for step in operation.steps if hasattr(step, "member")] == [
        Member("restic", host) for host in HOSTS
    ]


def test_beside_the_default_engine_each_has_backups_of_its_own_kind() -> None:
    text = TEXT.replace(
        "{engine: quill}", "{hosts: [a, b]}\n  news: {kind: database, engine: quill, hosts: [c]}"
    ).replace("m shop}", "m shop, database: news}")
    text += "promises: {durability: availability}\n"
    made = make_design(build_spec(text, KNOWN), KNOWN)
    kept = {
        (each.client.component, each.server.name)
        for each in made.bindings
        if each.offer.kind in ("wal", "kept-files")
    }
    assert kept == {("pgbackrest", "postgres@a"), ("pgbackrest", "postgres@b"), ("restic", "news@c")}


class Session:
    """A session on a real database of another dialect, in a file."""

    def __init__(self, file: Path) -> None:
        self._connection = sqlite3.connect(file, isolation_level=None, timeout=0)

    async def ask(self, statement: str, values: Any = (), *, timeout_s: float) -> Rows:
        try:
            rows = self._connection.execute(statement.replace("%s", "?"), tuple(values)).fetchall()
        except sqlite3.OperationalError as error:
            raise RefusedError("40001", str(error)) from error
        return Rows(tuple(rows), tag=statement)

    def hang_up(self) -> None:
        self._connection.close()

    async def close(self) -> None:
        self._connection.close()


async def no_wire(host: str) -> Wire:
    raise WireError(host)


class Door(SqlConnector):
    """Leads to one file from everywhere."""

    async def open_leader(self, host: str) -> SqlSession:
        return Session(self.ca)

    async def open_replica(self, host: str) -> SqlSession:
        return Session(self.ca)

    async def open_member(self, server: MemberEndpoint) -> SqlSession:
        return Session(self.ca)


@pytest.mark.slow
def test_the_clients_of_drills_speak_its_dialect(tmp_path: Path) -> None:
    places = sql_endpoints(DESIGN)
    assert places is not None
    assert (places.dialect, places.user, places.secret_name) == (DIALECT, "drill", "quill/drill")

    async def play() -> tuple[Ledger, Registers, Bank]:
        pace, door = LoadPace(), Door(places, HostConnections(no_wire), tmp_path / "quill.db", "hush")
        await create_tables(door, (*writes.TABLES, *register.TABLES, *bank.TABLES))
        loads = (Ledger(door, pace, "run"), Registers(door, pace, "run"), Bank(door, pace, "run"))
        for load in loads:
            await played(load)
        return loads

    keys, registers, accounts = asyncio.run(play())
    written = {each.key for each in keys.history.writes if each.outcome is Outcome.OK}
    assert written
    assert {member.name for member in DESIGN.members_of("quill")} <= keys.history.final_keys.keys()
    assert all(written == set(found) for found in keys.history.final_keys.values())
    assert any(each.version for each in registers.history.writes)
    assert accounts.history.transfers_ok
    assert sum(accounts.history.final_balances) == accounts.history.total


async def played(load: SqlLoad) -> None:
    await load.prepare()
    await load.start(asyncio.get_running_loop().time())
    await asyncio.sleep(0.5)
    await load.stop()
    await load.close()
    await load.read_back()
