"""What MariaDB's programs on servers decide and do, also when a step fails: with a scripted server and peers."""

import socket
import time
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from http.client import HTTPResponse
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from holdfast.engines.database.mariadb.service import certification, facts, force, guard, reload, status, switchover
from holdfast.engines.database.mariadb.service.decision import BUSY, READY, RUNS
from holdfast.engines.database.mariadb.service.session import DisconnectedError, NotRunningError, Session, SqlError
from holdfast.engines.database.mariadb.service.state import MemberState, Restore, SeedingProgress, dump_without_none
from holdfast.host import peers, records
from holdfast.host.activity import Activity
from holdfast.host.errors import HostError, TimedOutError
from tests.support.galera import REPLICA, WRITER, Scripted, member_a, server
from tests.support.tls import certified, one_call


@pytest.fixture
def own(tmp_path: Path) -> facts.GaleraFacts:
    return member_a(tmp_path)


# The session, and the reload


@pytest.fixture
def hanging(tmp_path: Path) -> Iterator[Session]:
    """A session on a server that takes connections and says nothing."""
    with socket.socket(socket.AF_UNIX) as server:
        server.bind(str(tmp_path / "s"))
        server.listen()
        yield Session(str(tmp_path / "s"))


def test_a_server_that_hangs_is_told_from_one_that_does_not_run(hanging: Session, tmp_path: Path) -> None:
    with pytest.raises(TimedOutError, match=r"within 0\.05 s"):
        hanging.query("SELECT 1", timeout_s=0.05)
    with pytest.raises(NotRunningError):
        Session(str(tmp_path / "nothing")).query("SELECT 1")


def test_a_reload_that_times_out_fails(hanging: Session, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reload, "TIMEOUT_S", 0.05)
    with pytest.raises(SystemExit, match="the reload failed: no answer"):
        reload.main(hanging, tmp_path / "parameters", {})


def test_a_reload_fails_if_it_is_refused_but_not_if_the_server_will_read_its_files_anyway(tmp_path: Path) -> None:
    (path := tmp_path / "parameters").write_text("max_connections = 5\n")
    with pytest.raises(SystemExit, match="ERROR 1231"):
        reload.main(Scripted({"max_connections": SqlError(1231, "wrong value")}), path, {})
    reload.main(Session(str(tmp_path / "nothing")), path, {})
    reload.main(Scripted({"FLUSH": DisconnectedError("shutdown in progress")}), path, {})


# What members tell each other


def test_a_state_has_no_key_for_what_is_not_there() -> None:
    """Readers, and members of an older version, ask whether these keys exist."""
    assert not {"seed", "restore", "handed_over", "joiner_pid"} & dump_without_none(MemberState(READY)).keys()
    told = dump_without_none(MemberState(READY, seed=SeedingProgress(), restore=Restore(planned_at="7")))
    assert told["seed"] == {}
    assert not {"host", "former", "until", "past"} & told["restore"].keys()


def test_the_state_of_an_older_member_is_understood() -> None:
    journal = {"wanted": "latest", "since": "7.0", "at": 0, "goal": {"history": "one"}, "phase": "done", "past": {}}
    told = {"phase": "ready", "position": 9, "note": ["x", "3 y 5", ["x", "y"]], "restore": journal, "seed": {}}
    state = records.load(MemberState, told)
    assert state.last_view == ("x", "3 y 5", frozenset("xy"))
    assert state.restore
    assert state.restore.target.history == "one"


# Fencing and the choice of the writer


@pytest.fixture
def killed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Why servers were killed. Every round asks the peers, and the data are in the test's folder."""
    found: list[str] = []
    monkeypatch.setattr(status, "kill_server", lambda pid, why: found.append(f"{pid}: {why}"))
    monkeypatch.setattr(status, "QUORUM_WAIT_S", -1.0)
    monkeypatch.setattr(status, "DATA", tmp_path)
    monkeypatch.setattr(guard, "PID_FILE", tmp_path / "PID_FILE")
    for name in ("SST_RECEIVED_FILE", "ARCHIVED_BINLOG_FILE"):
        monkeypatch.setattr(status, name, tmp_path / name)
    return found


@pytest.mark.usefixtures("killed")
@pytest.mark.parametrize(("writer", "claims"), [("a", False), ("b", False), ("c", True)])
def test_only_a_writer_that_has_left_is_replaced(own: facts.GaleraFacts, writer: str, claims: bool) -> None:
    session = server(writer=writer)
    status.MemberMonitor(own, session).reconcile()
    assert session.ran("UPDATE") == ["UPDATE holdfast.writer SET name = 'a' WHERE name = 'c'"] * claims


@pytest.mark.usefixtures("killed")
@pytest.mark.parametrize(
    ("error", "why"), [(TimedOutError("late"), "hangs: it does not answer"), (NotRunningError(), "does not run")]
)
def test_a_writer_that_stops_answering_has_no_role(own: facts.GaleraFacts, error: HostError, why: str) -> None:
    member = status.MemberMonitor(own, session := server())
    member.reconcile()
    assert member.role() == "writer"
    session.script = {"": error}
    member.reconcile()
    assert (member.role(), member.state().reason) == ("", why)


@pytest.mark.usefixtures("killed")
@pytest.mark.parametrize(
    ("cores", "limit_s", "role"), [(1, 300, "writer"), (0, 300, ""), (1, 0, "")], ids=["works", "deadlock", "spins"]
)
def test_a_writer_keeps_its_role_while_it_certifies_a_large_transaction(
    own: facts.GaleraFacts, monkeypatch: pytest.MonkeyPatch, cores: int, limit_s: float, role: str
) -> None:
    monkeypatch.setattr(certification, "measure_activity", lambda _: Activity(processor_s=cores * time.monotonic()))
    monkeypatch.setattr(certification, "MAX_CERTIFICATION_S", limit_s)
    member = status.MemberMonitor(own, session := server())
    member.reconcile()
    session.script["OBJECTAGG"] = TimedOutError("late")
    for _ in range(3):
        member.reconcile()
    assert member.role() == role


@pytest.mark.parametrize(
    ("others", "kills"),
    [
        ({}, [0, 0, 0]),
        ({"b": MemberState(READY)}, [1]),
        ({"b": replace(WRITER, members=("b", "c"))}, [0, 0, 1]),
        ({"b": WRITER, "c": MemberState(READY)}, [0, 0, 0]),
    ],
    ids=["cut off", "awaited", "left out", "catching up"],
)
def test_a_member_without_a_quorum_serves_nobody_and_is_restarted_only_if_that_helps(
    own: facts.GaleraFacts, killed: list[str], monkeypatch: pytest.MonkeyPatch, others: object, kills: list[int]
) -> None:
    monkeypatch.setattr(status, "fetch_states", lambda *_: others)
    member = status.MemberMonitor(own, session := server("non-Primary", writer="c"))
    for expected in kills:
        member.reconcile()
        assert (member.role(), len(killed)) == ("", expected)
    assert not session.ran("UPDATE")


@pytest.mark.parametrize(
    ("other", "present", "is_killed"),
    [
        (READY, (), True),
        (READY, (".sst",), True),
        (READY, (".sst", "SST_RECEIVED_FILE"), False),
        (READY, ("SST_RECEIVED_FILE",), True),
        (READY, ("PID_FILE",), False),
        (RUNS, (".sst",), False),
        (BUSY, (".sst",), False),
    ],
    ids=["waits", "half an SST", "SST has arrived", "SST is in place", "has joined", "donor runs", "donor is busy"],
)
def test_a_joiner_without_a_donor_is_restarted_unless_its_transfer_has_arrived(
    tmp_path: Path,
    killed: list[str],
    monkeypatch: pytest.MonkeyPatch,
    other: str,
    present: tuple[str],
    is_killed: bool,
) -> None:
    monkeypatch.setattr(status, "fetch_states", lambda *_: {"b": MemberState(other)})
    own, now_s = member_a(tmp_path), time.monotonic()
    records.write(own.starting_file, MemberState(BUSY, started_s=now_s, joiner_pid=77))
    for name in present:
        (tmp_path / name).write_text("77")
    member = status.MemberMonitor(own, Scripted({"": NotRunningError()}))
    member.reconcile()
    assert not killed
    monkeypatch.setattr(status, "time", SimpleNamespace(monotonic=lambda: now_s + 20.0))
    member.reconcile()
    assert killed == ["77: waits for a state transfer, and no donor is left"] * is_killed


@pytest.mark.usefixtures("killed")
def test_routers_and_peers_are_answered_over_https(own: facts.GaleraFacts, tmp_path: Path) -> None:
    member = status.MemberMonitor(own, server())
    member.reconcile()
    listener = peers.TlsServer(certified(tmp_path), partial(status.StatusHandler, member), 5.0, mutual=False)

    def get(path: str) -> tuple[int, bytes]:
        with (
            one_call(listener) as address,
            peers.open_tls_socket(address, "a", peers.anonymous_tls_context(tmp_path), 5.0) as link,
        ):
            link.sendall(f"GET {path} HTTP/1.0\r\n\r\n".encode())
            with HTTPResponse(link) as response:
                response.begin()
                return response.status, response.read()

    assert [get(path)[0] for path in ("/writer", "/serves", "/replica")] == [200, 200, 503]
    assert records.parse(MemberState, get("/state")[1]) == member.state()
    records.write(own.drain_file, facts.DrainMarker(time.monotonic() + 60.0))
    assert get("/writer")[0] == 404


# Switchover


def test_the_next_writer_is_synced_and_the_most_advanced() -> None:
    others = {
        "b": replace(REPLICA, position=8),
        "c": replace(REPLICA, position=9),
        "d": replace(REPLICA, wsrep_state=2),
    }
    assert (switchover.choose_successor(others, ""), switchover.choose_successor(others, "b")) == ("c", "b")
    with pytest.raises(HostError, match="d cannot take over"):
        switchover.choose_successor(others, "d")
    with pytest.raises(HostError, match="none can take over"):
        switchover.choose_successor({"d": others["d"]}, "")


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch) -> dict[str, MemberState]:
    """What the members say during a switchover from a to b, which waits for nothing."""
    found = {"a": WRITER, "b": WRITER}
    monkeypatch.setattr(switchover, "fetch_state", lambda _, name: found[name])
    monkeypatch.setattr(switchover, "fetch_states", lambda *_: {"b": REPLICA})
    for name in ("ROUTER_NOTICE_S", "DRAIN_S", "TIMEOUT_S"):
        monkeypatch.setattr(switchover, name, 0.0)
    return found


@pytest.mark.usefixtures("cluster")
def test_a_switchover_kills_idle_sessions_only_and_then_changes_the_writer(own: facts.GaleraFacts) -> None:
    session = Scripted({"PROCESSLIST": ["5 0", "6 1"], "KILL": SqlError(1094, "Unknown thread id")})
    assert switchover.switch_over(own, session, "") == "b is the writer now; 1 busy sessions were cut off"
    assert session.ran("KILL", "UPDATE") == ["KILL 5", "UPDATE holdfast.writer SET name = 'b' WHERE name = 'a'"]


@pytest.mark.usefixtures("cluster")
def test_a_writer_takes_sessions_again_when_its_switchover_fails(own: facts.GaleraFacts) -> None:
    with pytest.raises(SqlError):
        switchover.switch_over(own, Scripted({"UPDATE": SqlError(1213, "Deadlock")}), "")
    assert not own.drain_file.exists()


@pytest.mark.parametrize(("busy_for_s", "waited_s"), [(0, 2.5), (7, 7), (99, 20)])
def test_a_switchover_waits_for_a_long_transaction_but_not_for_ever(
    monkeypatch: pytest.MonkeyPatch, busy_for_s: int, waited_s: float
) -> None:
    session, times_s = Scripted({}), []

    def polls(timeout_s: float, _interval_s: float):
        for now_s in (step / 2 for step in range(int(2 * timeout_s) + 1)):
            # Beside the persistent session, each poll finds another short request.
            session.script["PROCESSLIST"] = [f"5 {int(now_s < busy_for_s)}", f"{100 + len(times_s)} 1"]
            times_s.append(now_s)
            yield now_s

    monkeypatch.setattr(switchover, "polls", polls)
    assert (switchover.wait_for_quiet_moment(session), times_s[-1]) == ({"5"}, waited_s)


@pytest.mark.usefixtures("cluster")
def test_a_member_that_fails_during_the_wait_does_not_become_the_writer(
    own: facts.GaleraFacts, monkeypatch: pytest.MonkeyPatch
) -> None:
    others = {"b": REPLICA}
    monkeypatch.setattr(switchover, "fetch_states", lambda *_: others)
    monkeypatch.setattr(switchover, "wait_for_quiet_moment", lambda _: others.clear() or set())
    with pytest.raises(HostError, match="b cannot take over"):
        switchover.switch_over(own, Scripted({}), "b")
    assert not own.drain_file.exists()


def test_a_switchover_needs_a_writer_before_and_after(
    own: facts.GaleraFacts, cluster: dict[str, MemberState]
) -> None:
    cluster["b"] = REPLICA
    with pytest.raises(TimedOutError, match="b to become the writer"):
        switchover.switch_over(own, Scripted({}), "")
    cluster["a"], session = REPLICA, Scripted({})
    assert "not the writer" in switchover.switch_over(own, session, "")
    assert not session.statements


# Forcing a start


@pytest.mark.parametrize(("cluster", "words"), [("", "ALL DATA"), ("one", "it has no later commits")])
def test_forcing_says_when_only_the_missing_member_has_data(
    cluster: str, words: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """What a member has noted of the others outlives its own data."""
    own: Any = SimpleNamespace(host="b", members=dict.fromkeys("abc"), membership_file=tmp_path / "seen.json")
    records.write(own.membership_file, facts.MembershipRecord(last_seen={"a": 1.0, "b": 2.0, "c": 2.0}))
    monkeypatch.setattr(force, "fetch_states", lambda *_: dict.fromkeys("bc", MemberState(READY, cluster=cluster)))
    with pytest.raises(SystemExit, match="nothing was done"):
        force.main(own, [])
    assert words in capsys.readouterr().out
