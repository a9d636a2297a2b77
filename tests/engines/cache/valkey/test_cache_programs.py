"""The programs beside the cache: whom a server and a sentinel follow at their start, and the switchover."""

import os
import re
import threading
from dataclasses import replace
from pathlib import Path

import pytest

from holdfast.core.contract.probes import Output
from holdfast.engines.cache.valkey.readings import read_server
from holdfast.engines.cache.valkey.service import flush, sentinel, server, switchover
from holdfast.engines.cache.valkey.service.cache import Cache, CacheSettings
from holdfast.host import commands
from holdfast.host.errors import HostError

FACTS = CacheSettings(
    group="cache",
    local_address="10.5.0.1",
    port=6379,
    sentinel_port=26379,
    servers=["10.5.0.1", "10.5.0.2", "10.5.0.3"],
    sentinels=["10.5.0.1", "10.5.0.2", "10.5.0.3"],
    quorum=2,
    tls_folder="/nowhere",
    passwords={"operator": "x", "probe": "y"},
    config_folder="/etc/valkey",
    data_folder="/nowhere",
    server_unit="valkey-server.service",
    sentinel_settings="/nowhere",
    quarantine_program="true",
)


class Tool(Cache):
    """The cache as a host sees it, with its files in a folder and the other servers' answers given."""

    def __init__(self, folder: Path) -> None:
        (folder / "base.conf").write_text("port 0\n")
        super().__init__(replace(FACTS, data_folder=str(folder), sentinel_settings=str(folder / "base.conf")))
        self.folder = folder
        self.manifest = folder / "appendonlydir/appendonly.aof.manifest"
        self.manifest.parent.mkdir(exist_ok=True)
        self.manifest.touch()
        self.sentinels: dict[str, dict[str, str]] = {}
        self.servers: dict[str, dict[str, str]] = {"10.5.0.2": {"role": "slave"}}

    def write_file(self, path: Path, text: str) -> None:
        path.write_text(text)

    def sentinel_fields(self, address: str) -> dict[str, str]:
        return self.sentinels.get(address, {})

    def info(self, address: str, timeout_s: float = 0.7) -> dict[str, str]:
        return self.servers.get(address, {})

    def remember(self, primary: str, epoch: int, *more: str) -> None:
        lines = [f"sentinel monitor cache {primary} 6379 2", f"sentinel config-epoch cache {epoch}", *more]
        (self.folder / "sentinel.conf").write_text("\n".join(lines) + "\n")

    def tell(self, address: str, primary: str, epoch: int, flags: str = "master") -> None:
        self.sentinels[address] = {"ip": primary, "config-epoch": str(epoch), "flags": flags}

    def follows(self) -> str:
        """Return whom the server would follow after a start; "" when it would lead."""
        server.start(self)
        found = re.search(r"^replicaof (\S+) 6379$", (self.folder / "valkey.conf").read_text(), re.MULTILINE)
        return found.group(1) if found else ""

    def sentinel_lines(self) -> list[str]:
        sentinel.start(self)
        return (self.folder / "sentinel.conf").read_text().split("\n")


@pytest.fixture
def tool(tmp_path: Path) -> Tool:
    return Tool(tmp_path)


def test_the_first_host_leads_when_nobody_knows_anything(tool: Tool) -> None:
    assert tool.follows() == ""
    tool.settings = replace(tool.settings, servers=["10.5.0.2", "10.5.0.1"])
    assert tool.follows() == "10.5.0.2"


def test_a_single_server_keeps_the_lead_when_others_join(tool: Tool) -> None:
    tool.settings = replace(tool.settings, servers=["10.5.0.2", "10.5.0.1", "10.5.0.3"])
    tool.servers["10.5.0.3"] = {"role": "master"}
    assert tool.follows() == "10.5.0.3"
    assert " 10.5.0.3 " in tool.sentinel_lines()[0]


def test_the_newest_epoch_decides(tool: Tool) -> None:
    tool.remember("10.5.0.1", 4)
    tool.tell("10.5.0.2", "10.5.0.3", 5)
    tool.tell("10.5.0.3", "10.5.0.1", 4)
    assert tool.follows() == "10.5.0.3", "a returned primary that was replaced follows"
    tool.remember("10.5.0.2", 6)
    assert tool.follows() == "10.5.0.2", "its own memory may be the newest when all were off"


def test_a_primary_that_somebody_replaced_meanwhile_follows(tool: Tool) -> None:
    tool.tell("10.5.0.2", "10.5.0.1", 4)
    tool.servers["10.5.0.3"] = {"role": "master"}
    assert tool.follows() == "10.5.0.3"


def test_a_primary_held_for_dead_waits_for_its_successor(tool: Tool) -> None:
    tool.tell("10.5.0.2", "10.5.0.1", 4, "s_down,o_down,master")
    threading.Timer(0.3, lambda: tool.servers.update({"10.5.0.2": {"role": "master"}})).start()
    assert tool.follows() == "10.5.0.2"


def test_a_primary_that_nobody_can_replace_leads_again(tool: Tool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "ELECTION_TIMEOUT_S", 0.3)
    tool.tell("10.5.0.2", "10.5.0.1", 4, "s_down,master")
    assert tool.follows() == ""


def test_a_server_that_is_no_longer_of_the_cluster_is_not_followed(tool: Tool) -> None:
    tool.tell("10.5.0.2", "10.9.9.9", 9)
    assert tool.follows() == ""


EMPTY_REPLICA = {"role": "slave", "loading": "0"}


@pytest.mark.parametrize(
    "others", [(EMPTY_REPLICA, EMPTY_REPLICA | {"db3": "keys=1"}), (EMPTY_REPLICA, {"loading": "1"}), ({}, {})]
)
def test_an_empty_server_does_not_lead_while_another_may_have_data(
    tool: Tool, monkeypatch: pytest.MonkeyPatch, others: tuple[dict[str, str], ...]
) -> None:
    monkeypatch.setattr(server, "PEERS_TIMEOUT_S", 0.1)
    tool.manifest.unlink()
    tool.servers = dict(zip(FACTS.servers[1:], others, strict=True))
    with pytest.raises(HostError, match="this server is empty"):
        tool.follows()
    tool.servers = {"10.5.0.2": EMPTY_REPLICA}
    assert tool.follows() == ""


def restarted_replica(written_at: int) -> dict[str, str]:
    return {"role": "slave", "master_link_down_since_seconds": "-1", "availability_zone": f"written-at-{written_at}"}


def test_a_reverted_primary_does_not_lead(tool: Tool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "PEERS_TIMEOUT_S", 0.1)
    os.utime(tool.manifest, (1000, 1000))
    tool.servers = {}
    with pytest.raises(HostError, match="may have newer data"):
        tool.follows()
    tool.servers = {"10.5.0.2": restarted_replica(2000)}
    empty = {"role": "slave", "master_link_down_since_seconds": "-1"}
    for third in (restarted_replica(2001), restarted_replica(500), empty, {}):
        tool.servers["10.5.0.3"] = third
        with pytest.raises(HostError, match="older than a replica's"):
            tool.follows()
    tool.servers["10.5.0.3"] = {"role": "master"}
    with pytest.raises(HostError, match="promoted meanwhile"):
        server.require_current_copy(tool)
    tool.servers["10.5.0.3"] = restarted_replica(1001)
    assert tool.follows() == "", "one replica agrees with it"
    tool.servers = {"10.5.0.2": restarted_replica(2000) | {"master_link_down_since_seconds": "1"}}
    assert tool.follows() == "", "the replica's time is from before it last followed a primary"


def test_an_empty_replica_stays_unfit_for_promotion_over_a_restart(tool: Tool) -> None:
    tool.tell("10.5.0.2", "10.5.0.3", 5)
    tool.manifest.unlink()
    tool.follows()
    tool.manifest.touch()
    tool.follows()
    assert "replica-priority 0" in tool.server_file.read_text()


def test_a_sentinel_keeps_its_whole_view(tool: Tool) -> None:
    """Half an old view and a new primary would make that primary its own replica (it happened)."""
    learned = (
        "sentinel myid 0a",
        "sentinel known-replica cache 10.5.0.2 6379",
        "sentinel known-replica cache 10.9.9.9 6379",
    )
    tool.remember("10.5.0.1", 4, *learned, "sentinel down-after-milliseconds cache 1")
    tool.tell("10.5.0.3", "10.5.0.2", 5)
    lines = tool.sentinel_lines()
    assert lines[0] == "sentinel monitor cache 10.5.0.1 6379 2"
    assert "sentinel myid 0a" in lines
    assert "sentinel known-replica cache 10.5.0.2 6379" in lines
    assert not [line for line in lines if "10.9.9.9" in line or "down-after" in line]


def test_a_new_sentinel_asks_the_others(tool: Tool) -> None:
    tool.tell("10.5.0.3", "10.5.0.2", 5)
    lines = tool.sentinel_lines()
    assert lines[0] == "sentinel monitor cache 10.5.0.2 6379 2"
    assert "sentinel config-epoch cache 5" in lines


def test_a_new_sentinel_takes_no_former_primary_with_the_new_epoch(tool: Tool) -> None:
    """The other sentinels would not correct that, because only a higher epoch does."""
    tool.tell("10.5.0.2", "10.5.0.3", 5, "s_down,o_down,master,failover_in_progress")
    tool.sentinels["10.5.0.2"]["failover-state"] = "reconf_slaves"
    tool.tell("10.5.0.3", "10.5.0.2", 5)
    assert tool.sentinel_lines()[0] == "sentinel monitor cache 10.5.0.2 6379 2"


@pytest.mark.parametrize("error", ["LOADING Valkey is loading", "BUSY Valkey is busy", "MISCONF Errors writing"])
def test_no_error_reply_counts_as_success(tool: Tool, monkeypatch: pytest.MonkeyPatch, error: str) -> None:
    def valkey_cli(argv: list[str], *_: object, **__: object) -> commands.Result:
        return commands.Result(argv[0], 1, stderr=error) if "-e" in argv else commands.Result(argv[0], 0, error)

    monkeypatch.setattr(commands, "run", valkey_cli)
    with pytest.raises(HostError, match=error):
        flush.flush(tool)


def test_the_sentinel_is_told_how_often_to_ask(tool: Tool) -> None:
    asked: list[tuple[object, ...]] = []

    def ask(*words: object, **_more: object) -> str:
        asked.append(words)
        return "OK"

    tool.ask = ask  # type: ignore[method-assign]
    sentinel.set_timing(tool)
    assert asked[0][:5] == ("10.5.0.1", 26379, "operator", "SENTINEL", "DEBUG")
    words = asked[0][5:]
    values = dict(zip(words[::2], words[1::2], strict=True))
    # The engine promotes no replica whose last answer is older than five pings; it looks once a second by then.
    assert int(str(values["ping-period"])) * 5 >= 1000 + 300
    assert int(str(values["info-period"])) < 1000
    # Only with these is a short timeout safe.
    assert asked[1][3:7] == ("SENTINEL", "SET", "cache", "down-after-milliseconds")


@pytest.mark.parametrize(("tilted", "acting"), [("", "10.5.0.1"), ("10.5.0.1", "10.5.0.2")])
def test_a_switchover_waits_for_the_one_that_takes_over_and_never_unpauses_a_primary(
    tool: Tool, tilted: str, acting: str
) -> None:
    said: list[str] = []
    lines = (
        "ip=10.5.0.2,port=6379,state=online,offset=90,lag=0",
        "ip=10.5.0.3,port=6379,state=online,offset=80,lag=1",
    )
    tool.servers |= {
        "10.5.0.1": {"role": "master", "master_repl_offset": "100", "slave0": lines[0], "slave1": lines[1]},
        "10.5.0.2": {"role": "slave", "slave_repl_offset": "100"},
        "10.5.0.3": {"role": "slave", "slave_repl_offset": "100"},
    }

    def ask(address: str, _port: int, _user: str, *words: str, timeout_s: float = 0.7) -> str:
        if words == ("INFO", "sentinel"):
            return f"# Sentinel\r\nsentinel_masters:1\r\nsentinel_tilt:{int(address == tilted)}"
        said.append(f"{address} {' '.join(words)}")
        if words[:2] == ("CLIENT", "PAUSE"):
            tool.servers["10.5.0.1"]["master_repl_offset"] = "110"
            threading.Timer(0.2, lambda: tool.servers["10.5.0.2"].update(slave_repl_offset="110")).start()
        if words[:2] == ("SENTINEL", "FAILOVER"):
            assert tool.servers["10.5.0.2"]["slave_repl_offset"] == "110", "it has everything that was accepted"
            tool.servers["10.5.0.2"]["role"] = "master"
        if words[0] == "REPLICAOF":
            tool.servers["10.5.0.1"] = {"role": "slave", "master_link_status": "up"}
            tool.sentinels |= {
                each: {"ip": "10.5.0.2", "config-epoch": "2"} for each in (f"10.5.0.{number}" for number in (1, 2, 3))
            }
        # The other replica still names a former primary.
        return "ip 10.5.0.3 master-host 10.5.0.2 slave-priority 100 ip 10.5.0.2 slave-priority 1".replace(" ", "\n")

    tool.ask = ask  # type: ignore[method-assign, assignment]
    switchover.switch_over(tool)
    assert said[0] == "10.5.0.2 CONFIG SET replica-priority 1", "the one that is ahead takes over"
    assert [each for each in said if "SENTINEL REPLICAS" not in each] == [
        "10.5.0.2 CONFIG SET replica-priority 1",
        "10.5.0.1 SET holdfast:leaving 1 PX 5000",
        "10.5.0.1 CLIENT LIST",
        "10.5.0.1 CLIENT PAUSE 60000 WRITE",
        f"{acting} SENTINEL FAILOVER cache",
        "10.5.0.1 REPLICAOF 10.5.0.2 6379",
        "10.5.0.1 CLIENT UNPAUSE",
        "10.5.0.2 DEL holdfast:leaving",
        "10.5.0.2 CONFIG SET replica-priority 100",
    ]


def test_a_switchover_that_cannot_begin_pauses_nothing_and_says_what_to_do(
    tool: Tool, monkeypatch: pytest.MonkeyPatch
) -> None:
    said: list[str] = []

    def ask(_address: str, _port: int, _user: str, *words: str, timeout_s: float = 0.7) -> str:
        said.append(" ".join(words))
        return "sentinel_tilt:0\nip\n10.5.0.2\nslave-priority\n1"

    monkeypatch.setattr(tool, "ask", ask)
    monkeypatch.setattr("holdfast.host.waiting.polls", lambda *_: [0.0, 0.0])
    tool.servers["10.5.0.1"] = {"role": "master", "slave0": "ip=10.5.0.2,state=online,offset=90"}
    with pytest.raises(HostError, match=r"primary's offset.* Run the same command again"):
        switchover.switch_over(tool)
    assert said.count("CONFIG SET replica-priority 1") == 2
    assert not [each for each in said if " PAUSE " in each or "FAILOVER" in each]


@pytest.mark.parametrize(("seconds", "words"), [("-1", "10.5.0.2 yet"), ("7", "10.5.0.2 for 7 s")])
def test_a_replica_that_was_never_connected_names_no_duration(seconds: str, words: str) -> None:
    info = f"role:slave\nmaster_host:10.5.0.2\nmaster_link_status:down\nmaster_link_down_since_seconds:{seconds}\n"
    assert read_server(Output(0, info)).reason == f"no connection to the primary {words}"
