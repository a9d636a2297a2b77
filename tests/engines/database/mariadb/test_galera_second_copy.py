"""When a member refuses writes for lack of a second copy, with a scripted server; see `test_real_durability.py`."""

import json
import subprocess
import time
from dataclasses import replace
from pathlib import Path

import pytest

from holdfast.core.contract.hooks.site_state import Report, SiteView, Term
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File
from holdfast.core.contract.probes import State
from holdfast.core.design.design import find_new_defaults
from holdfast.core.status.judgement import is_sick
from holdfast.engines.database.mariadb.names import STANDARD
from holdfast.engines.database.mariadb.readings import read_member
from holdfast.engines.database.mariadb.service import second_copy, site, status
from holdfast.engines.database.mariadb.service.roles import ServerStatus, is_in_step
from holdfast.engines.database.mariadb.service.second_copy import SecondCopyGuard
from holdfast.engines.database.mariadb.service.session import SqlError
from holdfast.engines.database.mariadb.service.standby import Heartbeat
from holdfast.engines.database.mariadb.service.state import MemberState, dump_without_none
from holdfast.features.survivor.cluster_file import rewrite_for_survivor
from holdfast.host import records, sites
from tests.support.cluster_files import build_design, build_spec, cluster_file
from tests.support.galera import CLUSTER, REPLICA, WRITER, Scripted, member_a

SYNCED_PEER = replace(REPLICA, cluster=CLUSTER)
REFUSAL = [
    "SET GLOBAL wsrep_reject_queries = ALL",
    "KILL 8",
    "SET STATEMENT lock_wait_timeout = 1 FOR SET GLOBAL read_only = 1",
    "SET GLOBAL wsrep_reject_queries = NONE",
]
RELEASE = ["SET GLOBAL read_only = 0"]
THREE_HOSTS = cluster_file("database: {engine: galera}")


@pytest.fixture(autouse=True)
def peers(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> dict[str, MemberState]:
    """The answers of the other members. The durability is `protection`."""
    states = dict[str, MemberState]()
    monkeypatch.setattr(second_copy, "fetch_states", lambda _facts, _names: dict(states))
    monkeypatch.setattr(second_copy, "PARTNERS_FILE", tmp_path / "partners")
    monkeypatch.setattr(second_copy, "DURABILITY_FILE", tmp_path / "durability")
    second_copy.DURABILITY_FILE.write_text("protection\n")
    return states


def poll(folder: Path, *nodes: str, read_only: bool = False, rejects_queries: bool = False, **facts) -> list[str]:
    """Return the changes that a newly started guard makes. A node such as "b2" is the second start of b."""
    session = Scripted({"PROCESSLIST": ["7 0", "8 1"]})
    server = ServerStatus(True, True, 4, (), CLUSTER, 1, read_only=read_only, rejects_queries=rejects_queries)
    guard = SecondCopyGuard(replace(member_a(folder), **facts), session)
    guard.reconcile(replace(server, nodes=tuple((node, node[0]) for node in ("a1", *nodes))))
    return session.ran("SET", "KILL")


def test_a_partner_counts_until_it_leaves_even_if_it_stops_answering(tmp_path, peers):
    assert poll(tmp_path, "b1", read_only=True) == []
    peers["b"] = SYNCED_PEER
    assert poll(tmp_path, "b1", read_only=True) == RELEASE
    peers.clear()
    assert poll(tmp_path, "b1") == []
    assert poll(tmp_path, "b2") == REFUSAL


def test_an_arbitrator_is_no_partner(tmp_path, peers):
    peers["z"] = SYNCED_PEER
    assert poll(tmp_path, "z1") == REFUSAL


@pytest.mark.parametrize(
    ("changes", "counts"),
    [
        ({"wsrep_state": 2}, True),
        ({"members": ("b",), "arbitrators": ("a",)}, True),
        ({"wsrep_state": 3}, False),
        ({"phase": "busy"}, False),
        ({"cluster": "another"}, False),
        ({"members": ("b", "c")}, False),
    ],
)
def test_only_a_synced_member_of_the_same_cluster_is_in_step(changes, counts):
    assert is_in_step(replace(SYNCED_PEER, **changes), "a", CLUSTER) == counts


def test_after_the_notification_an_outdated_list_of_members_allows_no_write(tmp_path, peers):
    peers["b"] = SYNCED_PEER
    assert poll(tmp_path, "b1", rejects_queries=True) == REFUSAL


def test_queries_stay_rejected_until_the_server_is_read_only(tmp_path):
    session = Scripted({"read_only = 1": SqlError(1205, "Lock wait timeout exceeded")})
    SecondCopyGuard(member_a(tmp_path), session).reconcile(ServerStatus(True, True, 4, ("a",), CLUSTER, 1))
    assert session.ran("SET GLOBAL") == REFUSAL[:1]


def test_an_idle_session_that_locks_tables_cannot_keep_all_queries_rejected(tmp_path):
    session = Scripted({"read_only = 1": SqlError(1205, "Lock wait timeout exceeded"), "PROCESSLIST": ["7 0"]})
    SecondCopyGuard(member_a(tmp_path), session).reconcile(ServerStatus(True, True, 4, ("a",), CLUSTER, 1))
    assert session.ran("KILL") == ["KILL 7"]


def test_a_server_without_a_quorum_is_not_paused(tmp_path):
    session = Scripted({})
    SecondCopyGuard(member_a(tmp_path), session).reconcile(ServerStatus(False, False, 0, (), CLUSTER, 1))
    assert session.ran("SET") == REFUSAL[:1]


def test_a_member_writes_alone_if_that_is_accepted_or_it_has_no_peers_yet(tmp_path):
    assert poll(tmp_path, members={"a": ""}) == []
    second_copy.DURABILITY_FILE.write_text("availability\n")
    assert poll(tmp_path, read_only=True) == RELEASE
    second_copy.DURABILITY_FILE.unlink()
    assert poll(tmp_path, read_only=True) == RELEASE


def test_with_two_sites_writes_need_the_term_and_a_partner(tmp_path, peers, monkeypatch):
    def site_changes() -> list[str]:
        heartbeat = records.to_json(Heartbeat(7, "north", 1))
        answers = {"@@read_only": ["1"], "JSON_ARRAY(": ['["a", "one", ["a"]]'], site.HEARTBEAT_TABLE: [heartbeat]}
        session = Scripted({**answers})
        member = site.SiteMember(member_a(tmp_path), session, "database", "north", ["a"], {}, 101, "")
        assert site.reconcile(member).accepts_writes, "the standby site goes on following"
        return session.ran("SET GLOBAL")

    monkeypatch.setattr(sites, "read_view", lambda: SiteView(time.time(), Term(1, "north"), True, {}))
    assert site_changes() == []
    peers["b"] = SYNCED_PEER
    assert poll(tmp_path, "b1", read_only=True, site_report_file="report") == []
    assert site_changes() == RELEASE


@pytest.mark.parametrize(("in_charge", "role"), [(True, "writer"), (False, "replica")])
def test_a_lone_member_keeps_its_clients_only_at_the_site_in_charge(tmp_path, monkeypatch, in_charge, role):
    monkeypatch.setattr(sites, "read_view", lambda: SiteView(time.time(), Term(1, "north"), in_charge, {}))
    monkeypatch.setattr(sites, "read_fresh_report", lambda _layer: Report(1, True, False, False, [7], 0.0, {}))
    variables = {"wsrep_cluster_status": "Primary", "wsrep_ready": "ON", "wsrep_local_state": "4", "read_only": "ON"}
    session = Scripted({"OBJECTAGG": [json.dumps(variables)], "SELECT name": ["a"], "node_name": ["1/a"]})
    monitor = status.MemberMonitor(replace(member_a(tmp_path), site_report_file="report"), session)
    monkeypatch.setattr(monitor, "_record_membership", lambda *_: None)
    monitor.reconcile()
    assert (monitor.role(), monitor.state().is_alone) == (role, in_charge)
    assert "galera_writer 0" in monitor.metrics()


def test_status_says_why_and_what_to_do_but_no_gate_waits():
    reading = read_member({"body": json.dumps(dump_without_none(replace(WRITER, is_alone=True)))})
    (warning,) = reading.warnings.values()
    assert "no other member has the current data" in warning
    assert "durability: availability" in warning
    assert reading.state is State.OK
    assert is_sick(reading)


def file_of(text: str, path: str) -> File:
    parts = build_design(text).parts[Member("galera", "a")]
    return next(part for part in parts if isinstance(part, File) and part.path == path)


@pytest.mark.parametrize(
    ("text", "durability"),
    [
        (THREE_HOSTS, "protection"),
        (THREE_HOSTS + "promises: {durability: performance}", "availability"),
        (cluster_file("database: {engine: galera}", "a", extra="promises: {durability: protection}"), "availability"),
        (cluster_file("database: {engine: galera, arbitrator: c}"), "availability"),
        (rewrite_for_survivor(THREE_HOSTS, build_spec(THREE_HOSTS), "a", 2), "availability"),
    ],
    ids=["default", "performance", "one host", "a file of 2.0 with an arbitrator", "survivor"],
)
def test_the_durability_of_the_servers(text, durability):
    file = file_of(text, STANDARD.durability_file)
    assert (file.content, file.unit) == (f"{durability}\n", "")
    new_defaults = [each for each in find_new_defaults(build_design(text)) if "durability" in each.old_line]
    assert [each.since for each in new_defaults] == [(2, 1)] * (durability == "protection")


@pytest.mark.parametrize(
    ("partners", "view", "interrupts"),
    [
        ("b1\nc1\n", "--primary yes --index 0 --members a1/a/x,c1/c/x", False),
        ("b1\n", "--primary yes --index 0 --members a1/a/x,c1/c/x", True),
        ("b1\n", "--primary no --index 0 --members a1/a/x", False),
        ("b1\n", "", False),
        ("", "--primary yes --index 0 --members a1/a/x", False),
    ],
)
def test_the_notification_acts_only_when_the_last_partner_leaves(tmp_path, partners, view, interrupts):
    (tmp_path / "partners").write_text(partners)
    script = file_of(THREE_HOSTS, STANDARD.notify_script).content
    script = script.replace(STANDARD.partners_file, str(tmp_path / "partners")).replace("\nexec ", "\necho ")
    argv = ("sh", "-c", script, "notify", "--status", "synced", *view.split())
    assert ("second_copy" in subprocess.run(argv, capture_output=True, text=True, check=True).stdout) == interrupts
