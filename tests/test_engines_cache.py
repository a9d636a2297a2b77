"""What the contract cannot express of valkey: who watches, who leads after a start, what is remembered."""

import re
import subprocess
import threading
from dataclasses import replace
from pathlib import Path

import pytest

from holdfast.components import valkey
from holdfast.components.valkey.build import USERS
from holdfast.components.valkey.probes import violations
from holdfast.components.valkey.service import sentinel, server, switchover
from holdfast.components.valkey.service.cache import Cache, Facts
from holdfast.components.valkey.spec import min_replicas, quorum, sentinel_hosts
from holdfast.design.design import make_design
from holdfast.design.parse import parse
from holdfast.host.errors import Failed
from holdfast.model.member import Member
from holdfast.model.parts import File
from holdfast.model.probes import Reading, State
from holdfast.model.spec import Spec
from holdfast.model.templates import render
from holdfast.model.terms import CacheTerms
from sqlkit import weaknesses_of

ZONES = {"a": "x", "b": "y", "c": "y", "d": "z", "e": "x"}


def cached(data: str) -> Spec:
    hosts = [f"  {name}: {{address: 10.5.0.{i}, zone: {zone}}}" for i, (name, zone) in enumerate(ZONES.items(), 1)]
    app = "  app: {hosts: [a, b, c, d, e], source: web, command: x}"
    text = "\n".join(["name: test", "hosts:", *hosts, "layers:", app, f"  cache: {{hosts: [{data}]}}"])
    return parse(text, "cluster.yaml", lambda *_: "0" * 64)


@pytest.mark.parametrize(
    ("data", "sentinels", "majority", "replicas"),
    [
        ("a", "", 1, 0),
        ("a, b", "abd", 2, 0),  # d: the first in a third zone
        ("b, c", "abc", 2, 0),
        ("a, b, c", "abc", 2, 1),
        ("a, b, c, d", "abcd", 3, 1),
    ],
)
def test_sentinels_can_form_a_majority(data: str, sentinels: str, majority: int, replicas: int) -> None:
    found = cached(data)
    layer = found.layers["cache"]
    assert "".join(sentinel_hosts(found, layer)) == sentinels
    assert (quorum(found, layer), min_replicas(layer)) == (majority, replicas)


@pytest.mark.parametrize(
    ("data", "what"),
    [
        ("a", "one host keeps the cache"),
        ("a, b", "a primary that is cut off goes on accepting writes"),
        ("a, b, c", "b, c share zone y"),
    ],
)
def test_weak_caches_are_foreseen(data: str, what: str) -> None:
    assert any(what in finding.what for finding in weaknesses_of(valkey.component, cached(data)))


def test_a_cache_over_three_zones_has_no_weakness() -> None:
    assert not weaknesses_of(valkey.component, cached("a, b, d"))


def test_a_host_that_only_watches_keeps_no_data() -> None:
    made = make_design(cached("a, b"))
    declared = {part.path for part in made.parts[Member("valkey", "d")] if isinstance(part, File)}
    assert "/etc/valkey/sentinel.base.conf" in declared
    assert "/etc/valkey/holdfast.conf" not in declared
    assert not [binding for binding in made.bindings if binding.server == Member("valkey", "d")]


def test_the_routers_check_may_do_what_it_asks_and_no_more() -> None:
    made = make_design(cached("a, b, c"))
    terms = made.declarations[Member("valkey", "a")].offers[0].terms
    assert isinstance(terms, CacheTerms)
    (login, welcome), (question, answer) = terms.checks
    assert (login, welcome) == ("AUTH probe @@cache/probe@@", "+OK")
    assert (question, answer) == ("DEL holdfast:check\r\nQUIT", ":0")
    files = [part for part in made.parts[Member("valkey", "a")] if isinstance(part, File)]
    acl = next(part.content for part in files if part.path.endswith("users.acl"))
    rights = next(line.split()[4:] for line in acl.splitlines() if line.startswith("user probe "))
    assert rights == ["resetkeys", "resetchannels", "~holdfast:check", "-@all", "+ping", "+info", "+del"]


def test_nobody_enters_as_the_default_user_who_may_do_everything() -> None:
    # Valkey 8.1 plays transactions of its append-only file back as that user, and drops what that one may not do.
    acl = render("holdfast.components.valkey", "users.acl.j2", accepted=dict.fromkeys(USERS, ">x"), check_key="k")
    assert acl.splitlines()[0] == "user default off ~* &* +@all"


class Warned:
    """The sentinel's helper on host a with three servers, of which each says something when it is asked for its role.

    One whose words begin with "closed" hangs up on the first question, as a server does that is just promoted.
    """

    def __init__(self, folder: Path, **roles: str) -> None:
        (folder / "base.conf").write_text("port 0\nsentinel auth-pass cache word\nsentinel parallel-syncs cache 1\n")
        source = render(
            "holdfast.components.valkey",
            "warned.sh.j2",
            own="a",
            port=6379,
            group="cache",
            settings=folder / "base.conf",
            tls="/nowhere",
            replicas=["a", "b", "c"],
        )
        said = "".join(f'{name}) words="{words}" ;;\n' for name, words in roles.items())
        fake = f"""#!/bin/sh
[ "$REDISCLI_AUTH" = word ] || exit 1
case "$*" in
*--no-auth-warning) while read -r line; do echo "$* $line" >> {folder}/told; done; exit ;;
*KILL*) echo "$*" >> {folder}/told; exit ;;
*"CLIENT LIST TYPE replica"*) printf 'id=7 addr=b:1234 fd=9\\nid=8 addr=c:77 fd=8\\nid=9 addr=bb:1 fd=7\\n'; exit ;;
esac
case $2 in {said}esac
case $words in closed*) [ -e {folder}/hung-up ] || {{ touch {folder}/hung-up; exit 1; }} ;; esac
echo "${{words#closed }}"
"""
        # No question is given up: what takes too long here says something of this computer only.
        patient = '#!/bin/sh\nshift\nexec "$@"\n'
        for name, text in {"warned": source, "valkey-cli": fake, "timeout": patient}.items():
            (folder / name).write_text(text)
            (folder / name).chmod(0o755)
        self.folder = folder

    def told(self, warning: str, of: str) -> list[str]:
        """Return who was told what after a warning of the sentinel."""
        argv = [str(self.folder / "warned"), warning, of]
        subprocess.run(argv, env={"PATH": f"{self.folder}:/usr/bin:/bin"}, check=True, timeout=60)
        told = self.folder / "told"
        lines = told.read_text().splitlines() if told.exists() else []
        return [f"{line.split()[1]}: {line.partition('--no-auth-warning ')[2]}" for line in lines]


B_FOR_A = "slave b:6379 b 6379 @ cache a 6379"


@pytest.mark.parametrize("promoted", ["master\n0", "closed master\n0"])
def test_the_other_replica_is_told_of_a_new_primary(tmp_path: Path, promoted: str) -> None:
    warned = Warned(tmp_path, a="", b=promoted, c="slave\na\n6379")
    assert warned.told("+selected-slave", B_FOR_A) == ["c: REPLICAOF b 6379"]


@pytest.mark.parametrize("role", ["slave\nelsewhere\n6379", "master\n0", ""])
def test_who_follows_somebody_else_is_left_alone(tmp_path: Path, role: str) -> None:
    warned = Warned(tmp_path, a="", b="master\n0", c=role)
    assert warned.told("+selected-slave", B_FOR_A) == []


def test_nobody_follows_a_replica_that_was_not_promoted(tmp_path: Path) -> None:
    warned = Warned(tmp_path, a="", b="slave\na\n6379", c="slave\na\n6379")
    assert warned.told("+selected-slave", B_FOR_A) == []


def test_a_primary_does_not_count_a_silent_replica_any_more(tmp_path: Path) -> None:
    warned = Warned(tmp_path)
    assert warned.told("+sdown", B_FOR_A) == ["a: CLIENT KILL ID 7"]


@pytest.mark.parametrize(
    ("warning", "of"),
    [
        ("+sdown", "slave b:6379 b 6379 @ cache c 6379"),
        ("+sdown", "master cache a 6379"),
        ("+sdown", "sentinel 0123 b 26379 @ cache a 6379"),
        ("-sdown", B_FOR_A),
        ("+odown", "master cache a 6379 #quorum 2/2"),
    ],
)
def test_other_warnings_tell_nobody(tmp_path: Path, warning: str, of: str) -> None:
    warned = Warned(tmp_path, a="", b="master\n0", c="slave\na\n6379")
    assert warned.told(warning, of) == []


def test_only_primaries_that_accept_writes_are_a_violation() -> None:
    def leading(**writes: str) -> dict[Member, Reading]:
        return {
            Member("valkey", host): Reading(State.OK, "primary", facts={"accepts_writes": accepts})
            for host, accepts in writes.items()
        }

    assert not violations(leading(a="yes", b="no"))
    assert violations(leading(a="yes", b="yes")) == ("the caches of a and b accept writes at once",)


FACTS = Facts(
    group="cache",
    own="10.5.0.1",
    port=6379,
    sentinel_port=26379,
    data=["10.5.0.1", "10.5.0.2", "10.5.0.3"],
    sentinels=["10.5.0.1", "10.5.0.2", "10.5.0.3"],
    quorum=2,
    tls="/nowhere",
    passwords={"operator": "x", "probe": "y"},
    folder="/etc/valkey",
    state="/nowhere",
    server="valkey-server.service",
    sentinel_settings="/nowhere",
    put_aside="true",
)


class Tool(Cache):
    """The cache as a host sees it, with its files in a folder and the other servers' answers given."""

    def __init__(self, folder: Path) -> None:
        (folder / "base.conf").write_text("port 0\n")
        super().__init__(replace(FACTS, state=str(folder), sentinel_settings=str(folder / "base.conf")))
        self.folder = folder
        self.manifest = folder / "appendonlydir/appendonly.aof.manifest"
        self.manifest.parent.mkdir(exist_ok=True)
        self.manifest.touch()
        self.sentinels: dict[str, dict[str, str]] = {}
        self.servers: dict[str, dict[str, str]] = {}

    def put(self, path: Path, text: str) -> None:
        path.write_text(text)

    def sentinel_fields(self, address: str) -> dict[str, str]:
        return self.sentinels.get(address, {})

    def info(self, address: str) -> dict[str, str]:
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
    tool.facts = replace(tool.facts, data=["10.5.0.2", "10.5.0.1"])
    assert tool.follows() == "10.5.0.2"


def test_a_single_server_keeps_the_lead_when_others_join(tool: Tool) -> None:
    tool.facts = replace(tool.facts, data=["10.5.0.2", "10.5.0.1", "10.5.0.3"])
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
    tool.servers = dict(zip(FACTS.data[1:], others, strict=True))
    with pytest.raises(Failed, match="this server is empty"):
        tool.follows()
    tool.servers = {"10.5.0.2": EMPTY_REPLICA}
    assert tool.follows() == ""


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


def test_the_sentinel_is_told_how_often_to_ask(tool: Tool) -> None:
    asked: list[tuple[object, ...]] = []

    def ask(*words: object, **_more: object) -> str:
        asked.append(words)
        return "OK"

    tool.ask = ask  # type: ignore[method-assign]
    sentinel.timing(tool)
    assert asked[0][:5] == ("10.5.0.1", 26379, "operator", "SENTINEL", "DEBUG")
    words = asked[0][5:]
    values = dict(zip(words[::2], words[1::2], strict=True))
    # The engine promotes no replica whose last answer is older than five pings; it looks once a second by then.
    assert int(str(values["ping-period"])) * 5 >= 1000 + 300
    assert int(str(values["info-period"])) < 1000
    # Only with these is a short timeout safe.
    assert asked[1][3:7] == ("SENTINEL", "SET", "cache", "down-after-milliseconds")


def test_a_switchover_waits_for_the_one_that_takes_over_and_never_unpauses_a_primary(tool: Tool) -> None:
    said: list[str] = []
    lines = (
        "ip=10.5.0.2,port=6379,state=online,offset=90,lag=0",
        "ip=10.5.0.3,port=6379,state=online,offset=80,lag=1",
    )
    tool.servers |= {
        "10.5.0.1": {"role": "master", "master_repl_offset": "100", "slave0": lines[0], "slave1": lines[1]},
        "10.5.0.2": {"role": "slave", "slave_repl_offset": "95"},
        "10.5.0.3": {"role": "slave", "slave_repl_offset": "100"},
    }

    def ask(address: str, _port: int, _user: str, *words: str, timeout_s: float = 0.7) -> str:
        said.append(f"{address} {' '.join(words)}")
        if words[:2] == ("CLIENT", "PAUSE"):
            threading.Timer(0.2, lambda: tool.servers["10.5.0.2"].update(slave_repl_offset="100")).start()
        if words[:2] == ("SENTINEL", "FAILOVER"):
            assert tool.servers["10.5.0.2"]["slave_repl_offset"] == "100", "it has everything that was accepted"
            tool.servers["10.5.0.2"]["role"] = "master"
        if words[0] == "REPLICAOF":
            tool.servers["10.5.0.1"] = {"role": "slave", "master_link_status": "up"}
            tool.sentinels |= {
                each: {"ip": "10.5.0.2", "config-epoch": "2"} for each in (f"10.5.0.{number}" for number in (1, 2, 3))
            }
        return "10.5.0.2 slave-priority 1".replace(" ", "\n")

    tool.ask = ask  # type: ignore[method-assign, assignment]
    switchover.switch_over(tool)
    assert said[0] == "10.5.0.2 CONFIG SET replica-priority 1", "the one that is ahead takes over"
    assert [each for each in said if "SENTINEL REPLICAS" not in each] == [
        "10.5.0.2 CONFIG SET replica-priority 1",
        "10.5.0.1 CLIENT PAUSE 5000 WRITE",
        "10.5.0.1 SENTINEL FAILOVER cache",
        "10.5.0.1 REPLICAOF 10.5.0.2 6379",
        "10.5.0.1 CLIENT UNPAUSE",
        "10.5.0.2 CONFIG SET replica-priority 100",
    ]
