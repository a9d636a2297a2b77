"""How the leader of the database gives its role away: when its replicas may elect, and how it is stopped."""

import io
import json
import signal
import subprocess
import threading
import time
import urllib.error
from collections.abc import Callable
from email.message import Message
from pathlib import Path
from typing import Any

import pytest

from holdfast.engines.database.postgres.service.facts import MemberFacts
from holdfast.host.errors import HostError, TimedOutError
from tests.support.databases import facts, script


def cluster_of(**standbys: dict[str, Any]) -> dict[str, Any]:
    """What Patroni answers when a leads; every standby streams and is a voter if nothing else is said."""
    well = {"role": "quorum_standby", "state": "streaming", "lag": 0}
    others = [well | {"name": name} | said for name, said in standbys.items()]
    return {"members": [{"name": "a", "role": "leader", "state": "running"}, *others]}


QUORUM = {"synchronous_mode": "quorum", "primary_start_timeout": 0}


@pytest.mark.parametrize(
    ("cluster", "config", "candidate", "words"),
    [
        (cluster_of(b={}, c={}), QUORUM, None, ""),
        (cluster_of(b={}), QUORUM, "b", ""),
        (cluster_of(b={}, c={"role": "replica"}), QUORUM, None, ""),
        (cluster_of(b={"role": "replica"}), QUORUM | {"synchronous_mode": False}, None, ""),
        (cluster_of(b={}, c={}) | {"pause": True}, QUORUM, None, "paused"),
        (cluster_of(b={}, c={}), QUORUM | {"primary_start_timeout": 300}, None, "started again"),
        (cluster_of(b={}, c={"state": "running"}), QUORUM, None, "not all replicas"),
        (cluster_of(b={"role": "replica"}), QUORUM, None, "not all replicas"),
        (cluster_of(), QUORUM, None, "not all replicas"),
        (cluster_of(b={}, c={"lag": 2**30}), QUORUM, None, "far behind"),
        (cluster_of(b={}, c={"lag": "unknown"}), QUORUM, None, "far behind"),
        (cluster_of(b={}, c={}), QUORUM, "b", ""),
        (cluster_of(b={}, c={"role": "replica"}), QUORUM, "c", "c is not eligible"),
    ],
)
def test_replicas_elect_only_when_each_has_all(
    cluster: dict[str, Any], config: dict[str, Any], candidate: str | None, words: str
) -> None:
    why = script("postgres", "switchover")["find_election_obstacle"](cluster, config, "a", candidate)
    assert words in why
    assert bool(why) is bool(words)


def stop_and(rules: list[str]) -> Callable[..., float]:
    """Return the script's `stop`, with packet rules that are noted instead of loaded."""
    stop = script("postgres", "switchover")["stop"]
    stop.__globals__["apply_nft_rules"] = rules.append
    found: Callable[..., float] = stop
    return found


def notes(pid: int, folder: Path) -> str:
    """What a postmaster writes down about itself: its number, its folder, when it started, its port."""
    return f"{pid}\n{folder}\n1795302497\n5433\n"


def test_a_leader_is_stopped_by_its_own_number_only(tmp_path: Path) -> None:
    rules: list[str] = []
    stop = stop_and(rules)
    file = tmp_path / "postmaster.pid"
    with subprocess.Popen(("sleep", "60"), cwd=tmp_path) as postmaster, subprocess.Popen(("sleep", "60")) as other:
        file.write_text(notes(other.pid, tmp_path))
        with pytest.raises(HostError, match="does not belong to the database"):
            stop(tmp_path)
        assert other.poll() is None
        assert rules == []
        other.kill()
        file.write_text(notes(postmaster.pid, tmp_path))
        assert stop(tmp_path) < 5
        assert postmaster.wait(5) == -signal.SIGINT
        assert "{ 5433 timeout 15s }" in rules[0]
        assert rules[1:] == ["delete table inet holdfast_handover"]
    # It is gone, with or without its file.
    assert stop(tmp_path) < 5
    file.unlink()
    assert stop(tmp_path) < 5


def test_a_leader_that_stopped_is_gone_only_when_it_was_collected(tmp_path: Path) -> None:
    with subprocess.Popen(("sleep", "60"), cwd=tmp_path) as postmaster:
        (tmp_path / "postmaster.pid").write_text(notes(postmaster.pid, tmp_path))
        collector = threading.Timer(0.1, postmaster.wait)
        collector.start()
        stop_and([])(tmp_path)
        assert not Path(f"/proc/{postmaster.pid}").exists()
        collector.join()


def test_a_leader_is_stopped_without_packet_rules_too(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    nft = tmp_path / "nft"
    with subprocess.Popen(("sleep", "60"), cwd=tmp_path) as postmaster:
        (tmp_path / "postmaster.pid").write_text(notes(postmaster.pid, tmp_path))
        monkeypatch.setenv("PATH", str(tmp_path))
        assert script("postgres", "switchover")["stop"](tmp_path) < 5
        assert postmaster.wait(5) == -signal.SIGINT
    assert "nft: No such file or directory" in capsys.readouterr().out
    nft.write_text("#!/bin/sh\necho not permitted >&2\nexit 1\n")
    nft.chmod(0o755)
    script("postgres", "switchover")["apply_nft_rules"]("")
    assert "not permitted" in capsys.readouterr().out


def test_other_replicas_are_hung_up_on_when_no_new_connection_is_taken(tmp_path: Path) -> None:
    stop = stop_and([])
    file, ended = tmp_path / "postmaster.pid", tmp_path / "ended"
    # A postmaster that notes 0.2 s after the signal that it stops, and ends when its child has ended.
    child = f"trap 'cp {file} {ended}; exit' TERM; while :; do sleep 0.01; done"
    chief = f"trap 'sleep 0.2; echo stopping >> {file}; wait; exit' INT; (trap '' INT; {child}) & echo $! >&2; wait"
    with subprocess.Popen(("bash", "-c", chief), cwd=tmp_path, stderr=subprocess.PIPE, text=True) as postmaster:
        assert postmaster.stderr
        sender = int(postmaster.stderr.readline())
        file.write_text(notes(postmaster.pid, tmp_path))
        took_s = stop(tmp_path, [sender, 2**22 - 7])
    assert "stopping" in ended.read_text()
    assert 0.2 <= took_s < 8


def test_the_archiver_is_told_to_end_and_what_it_has_begun_is_waited_for(tmp_path: Path) -> None:
    rest = script("postgres", "switchover")["stop_archiver"]
    pushed = tmp_path / "pushed"
    # Like the archiver, it answers the signal by waiting for the command that it has started.
    archiver = f"trap 'wait; exec sleep 60' TERM; (sleep 0.3; touch {pushed}) & echo; wait"
    with subprocess.Popen(("bash", "-c", archiver), cwd=tmp_path, stdout=subprocess.PIPE) as process:
        assert process.stdout
        process.stdout.readline()
        rest.__globals__["try_sql"] = lambda _, text: f"{process.pid}\n{2**22 - 7}\n" if "'archiver'" in text else ""
        rest(facts(data=str(tmp_path)))
        assert pushed.exists()
        process.kill()


class Patroni:
    """Patroni's API where a leads, b and c vote, and `heir` leads from the second PATCH (or the POST) on."""

    def __init__(self, heir: str, **cluster: Any) -> None:
        self.heir, self.extra = heir, cluster
        self.deeds: list[str] = []

    def request(self, path: str, method: str = "GET", body: Any = None, timeout: float = 5) -> Any:
        if method != "GET":
            self.deeds.append(f"{method} {path}")
        answers = {"/patroni": {"patroni": {"name": "a"}}, "/config": QUORUM, "/cluster": self.cluster()}
        return answers.get(path)

    def try_get(self, path: str) -> Any:
        return self.request(path)

    def cluster(self) -> dict[str, Any]:
        found = cluster_of(b={}, c={}) | self.extra
        if "POST /switchover" in self.deeds or self.deeds.count("PATCH /config") == 2:
            a = {"name": "a", "role": "replica", "state": "streaming"}
            found["members"] = [a, {"name": self.heir, "role": "leader", "state": "running"}]
        return found


def switch(patroni: Patroni, candidate: str | None = None) -> list[str]:
    """Run the script's switchover with a database made of words; return what it did, in order."""
    main = script("postgres", "switchover")["switchover"]

    def sql(_: MemberFacts, text: str, **values: str) -> str:
        if "CHECKPOINT" in text:
            patroni.deeds.append("checkpoint")
            return ""
        if "archiver" in text:
            return ""
        # One process sends to each replica.
        return "".join(f"{number}\n" for number, name in ((71, "b"), (72, "c")) if name != values["candidate"])

    def stop(data: Path, others: list[int]) -> float:
        patroni.deeds.append(f"stop {data}" + "".join(f", hang up {pid}" for pid in others))
        return 0.1

    main.__globals__.update(try_sql=sql, stop=stop, LOOP_RUN_S=0.0)
    main(facts(data="/data", poolers={}), patroni, candidate)
    return patroni.deeds


def test_the_leader_is_stopped_between_two_looks_of_its_manager() -> None:
    assert switch(Patroni("b")) == ["checkpoint", "PATCH /config", "stop /data", "PATCH /config"]


def test_a_wanted_heir_alone_gets_the_last_wal() -> None:
    deeds = ["checkpoint", "PATCH /config", "stop /data, hang up 71", "PATCH /config"]
    assert switch(Patroni("c"), "c") == deeds
    with pytest.raises(SystemExit, match="b was elected, not c"):
        switch(Patroni("b"), "c")


def test_nobody_is_stopped_while_nobody_may_be_elected() -> None:
    assert switch(Patroni("b", pause=True)) == ["checkpoint", "POST /switchover"]


def test_a_member_that_does_not_lead_changes_nothing() -> None:
    patroni = Patroni("b")
    patroni.deeds.append("POST /switchover")
    assert switch(patroni) == ["POST /switchover"]


def test_a_leader_that_hangs_is_stopped_immediately_or_the_switchover_fails(tmp_path: Path) -> None:
    rules: list[str] = []
    stop = stop_and(rules)
    stop.__globals__.update(FAST_STOP_TIMEOUT_S=0.05, REAP_TIMEOUT_S=0.0)
    for ignored, immediate_s in (("INT", 30.0), ("INT QUIT", 0.05)):
        stop.__globals__["IMMEDIATE_STOP_TIMEOUT_S"] = immediate_s
        # A shell ignores SIGQUIT in what it starts in the background, and the tests would pass that on.
        argv = ("env", "--default-signal=QUIT", "sh", "-c", f"ulimit -c 0; trap '' {ignored}; echo; exec sleep 60")
        with subprocess.Popen(argv, cwd=tmp_path, stdout=subprocess.PIPE) as postmaster:
            assert postmaster.stdout
            postmaster.stdout.readline()
            (tmp_path / "postmaster.pid").write_text(notes(postmaster.pid, tmp_path))
            if "QUIT" in ignored:
                with pytest.raises(TimedOutError, match="does not stop"):
                    stop(tmp_path)
                postmaster.kill()
            else:
                stop(tmp_path)
                assert postmaster.wait(5) == -signal.SIGQUIT
        assert rules[-1] == "delete table inet holdfast_handover", "connections are let in again"


def test_patroni_is_given_a_synchronous_replica_that_streams() -> None:
    best = script("postgres", "switchover")["choose_candidate"]
    members = cluster_of(b={"role": "replica"}, c={"lag": 9}, d={"state": "stopped"})["members"]
    assert best(Patroni("b", members=members), "a") == "c"
    with pytest.raises(HostError, match="nobody can take over"):
        best(Patroni("b", members=members[-1:]), "a")
    members = cluster_of(b={"lag": "unknown"}, c={"lag": 9})["members"]
    assert best(Patroni("b", members=members), "a") == "c"


def test_a_restart_that_is_no_longer_pending_is_no_failure() -> None:
    class Restarted(Dcs):
        def request(self, path: str, *_: object, **__: object) -> dict[str, Any]:
            raise urllib.error.HTTPError(
                path, 503, "", Message(), io.BytesIO(b"restart conditions are not satisfied")
            )

        def try_get(self, path: str) -> dict[str, Any]:
            asked.append(path)
            return {"state": "running", "members": [{"role": "leader", "state": "running"}]}

    asked: list[str] = []
    script("postgres", "dynamic_config")["restart_member"](None, Restarted())
    assert "/cluster" in asked, "it goes on to wait for the member"


class Dcs:
    """A Patroni whose dcs refuses the first writes with a code."""

    url = "https://10.5.0.1:8008"

    def __init__(self, *codes: int) -> None:
        self.codes = list(codes)
        self.config: dict[str, Any] = {"ttl": 30, "pause": True}

    def request(self, path: str, method: str = "GET", body: dict[str, Any] | None = None) -> dict[str, Any]:
        if path != "/config":
            return self.try_get(path)
        if method == "PUT" and self.codes:
            raise urllib.error.HTTPError(path, self.codes.pop(0), "refused", Message(), io.BytesIO())
        self.config = self.config if body is None else body
        return self.config

    def try_get(self, path: str) -> dict[str, Any]:
        well = {"role": "leader", "state": "running"}
        return {"members": [well]} if path == "/cluster" else well


def test_a_dcs_without_a_leader_is_waited_for_by_who_configures(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "dynamic.json").write_text(json.dumps({"ttl": 20, "postgresql": {"parameters": {"jit": "on"}}}))
    (tmp_path / "restart.json").write_text(json.dumps({"postgresql": {"parameters": {"port": "1"}}}))
    files = [str(tmp_path / name) for name in ("dynamic.json", "restart.json")]
    slept: list[float] = []
    monkeypatch.setattr(time, "sleep", slept.append)
    api = Dcs(502, 503)
    script("postgres", "dynamic_config")["configure"](facts(), api, *files)
    wanted = {"ttl": 20, "postgresql": {"parameters": {"jit": "on", "port": "1"}}}
    kept = {"pause": True, "former": {"ttl": 30}}
    assert api.config == wanted | kept, "an operator's pause stays, and what the members ran with is remembered"
    assert slept == [0.25, 0.25, 3]
    with pytest.raises(urllib.error.HTTPError, match="400"):
        script("postgres", "dynamic_config")["configure"](facts(), Dcs(400), *files)
