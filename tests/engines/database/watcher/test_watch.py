"""holdfast-watch: single decisions and their sentences, the gateway's JSON, the rules of a fence, where it runs."""

import json
import ssl
from base64 import b64decode, b64encode
from dataclasses import replace
from typing import Any

import pytest

from holdfast.config.load import load
from holdfast.core.contract.member import Member
from holdfast.core.design.design import make_design
from holdfast.core.registry import registry
from holdfast.engines.database import watcher
from holdfast.engines.database.watcher.build import watcher_settings
from holdfast.engines.database.watcher.service import fencing, heartbeats
from holdfast.engines.database.watcher.service.dcs import Dcs
from holdfast.engines.database.watcher.service.dcs_json import (
    format_metrics,
    parse_snapshot,
    snapshot_request,
    txn_request,
)
from holdfast.engines.database.watcher.service.protocol import decide
from holdfast.engines.database.watcher.service.settings import WatcherSettings
from holdfast.engines.database.watcher.service.values import (
    Compare,
    Fence,
    HostIdentity,
    LeaderKey,
    MemberKey,
    Observations,
    Snapshot,
    SyncKey,
    Txn,
    WatcherKey,
)
from holdfast.host import records
from tests.support.databases import placed
from tests.support.project import ROOT
from tests.support.watcher import settings_of

ME = HostIdentity("b", ("a", "b", "c"))
LEAD = LeaderKey("a", 40)
SYNC = SyncKey("a", ("b", "c"), 1, 50, '{"leader":"a","quorum":1,"sync_standby":"b,c"}')
DOUBTS = {name: WatcherKey("a", 40, 60) for name in ("b", "c")}
VIEW = Snapshot(LEAD, SYNC, {}, DOUBTS)
GONE = Observations(frozenset("a"), frozenset("a"), is_answer_overdue=True)
FENCE = Fence("a", 40)


def test_a_leader_that_is_heard_is_left_alone() -> None:
    assert decide(ME, replace(VIEW, doubts={}), None, Observations()).action == "rest"


def test_a_silent_leader_is_doubted_first_and_only_under_its_present_revision() -> None:
    decision = decide(ME, replace(VIEW, doubts={"b": WatcherKey("a", 39, 9)}), None, GONE)
    assert decision.action == "doubt"
    assert decision.txn
    assert decision.txn.uses_lease, "the doubt of a host that falls silent itself must end"
    assert decision.txn.guards == (Compare("db:leader", 40),)


@pytest.mark.parametrize(
    ("me", "view", "why"),
    [
        (replace(ME, is_synchronous=False), VIEW, "commits wait for no replica"),
        (ME, replace(VIEW, is_paused=True), "paused"),
        (ME, replace(VIEW, sync=replace(SYNC, voters=())), "no synchronous replica"),
        (ME, replace(VIEW, sync=replace(SYNC, leader="c")), "has not yet published"),
        (ME, replace(VIEW, sync=None), "no synchronous replica"),
        (ME, replace(VIEW, doubts={"b": DOUBTS["b"]}), "not a majority"),
        (ME, replace(VIEW, doubts={"b": DOUBTS["b"], "z": DOUBTS["c"]}), "not a majority"),
        (ME, replace(VIEW, answers={"a": WatcherKey("a", 40, 61)}), "answers through the dcs"),
    ],
)
def test_it_stays_out_and_says_why(me: HostIdentity, view: Snapshot, why: str) -> None:
    decision = decide(me, view, None, GONE)
    assert decision.action == "rest"
    assert why in decision.reason


def test_a_doubted_leader_that_is_alive_answers_once() -> None:
    accused = replace(ME, name="a")
    decision = decide(accused, VIEW, None, Observations())
    assert decision.action == "answer"
    assert (
        decide(accused, replace(VIEW, answers={"a": WatcherKey("a", 40, 61)}), None, Observations()).action == "rest"
    )


ANSWERED = replace(VIEW, answers={"a": WatcherKey("a", 40, 61)})
FIVE = replace(ME, hosts=tuple("abcde"))


def five(quorum: int) -> Snapshot:
    """Five hosts, of which all but the leader vote, and three doubt it."""
    sync = replace(SYNC, voters=tuple("bcde"), quorum=quorum)
    return replace(ANSWERED, sync=sync, doubts={name: WatcherKey("a", 40, 60) for name in "bce"})


@pytest.mark.parametrize(
    ("me", "view", "act"),
    [
        (ME, ANSWERED, "resign"),
        # It has, and waits for being deposed.
        (ME, VIEW, "rest"),
        (ME, replace(ANSWERED, doubts={}), "rest"),
        # The others are enough for commits, or it is paused, or no replica has everything.
        (ME, replace(ANSWERED, doubts={"b": DOUBTS["b"]}), "rest"),
        (ME, replace(ANSWERED, doubts={"b": DOUBTS["b"], "z": DOUBTS["c"]}), "rest"),
        (ME, replace(ANSWERED, is_paused=True), "rest"),
        (ME, replace(ANSWERED, sync=replace(SYNC, voters=())), "rest"),
        (replace(ME, is_synchronous=False), ANSWERED, "rest"),
        # Of four voters three doubt: a commit that waits for two cannot end, one that waits for one can.
        (FIVE, five(quorum=2), "resign"),
        (FIVE, five(quorum=3), "rest"),
    ],
)
def test_a_leader_that_only_the_dcs_reaches_gives_the_lead_up_when_commits_are_stuck(
    me: HostIdentity, view: Snapshot, act: str
) -> None:
    accused = replace(me, name="a")
    assert decide(accused, view, None, Observations(is_isolated=True)).action == act
    assert decide(accused, view, None, Observations()).action in ("rest", "answer"), "not at once"


def test_an_answer_that_was_taken_back_keeps_nobody_from_deposing() -> None:
    accused = replace(ME, name="a")
    given_up = decide(accused, ANSWERED, None, Observations(is_isolated=True)).txn
    assert given_up == Txn((Compare("our:answer/a", 61),), (), ("our:answer/a",))
    assert decide(ME, ANSWERED, None, GONE).action == "rest"
    assert decide(ME, replace(ANSWERED, answers={}), None, GONE).action == "fence"


def test_it_fences_then_promises_then_deposes() -> None:
    assert decide(ME, VIEW, None, GONE).action == "fence"
    assert decide(ME, VIEW, FENCE, GONE).action == "fence", "the rules are not seen in force yet"
    asked = decide(ME, VIEW, FENCE, replace(GONE, is_fence_verified=True))
    assert asked.action == "promise"
    alone = replace(VIEW, promises={"b": WatcherKey("a", 40, 70)})
    assert decide(ME, alone, FENCE, GONE).reason == "1 of 2 needed voters have fenced a"
    both = replace(VIEW, promises={"b": WatcherKey("a", 40, 70), "c": WatcherKey("a", 40, 71)})
    decision = decide(ME, both, FENCE, GONE)
    assert decision.action == "depose"
    assert decision.txn
    assert decision.txn.deletes == ("db:leader",)
    assert set(decision.txn.guards) == {
        Compare("db:leader", 40),
        Compare("db:sync", 50),
        Compare("our:promise/b", 70),
        Compare("our:promise/c", 71),
    }
    assert dict(decision.txn.puts)["db:sync"] == SYNC.text, "all voters promised: the text stays, its revision not"


def test_a_promise_of_another_revision_does_not_count() -> None:
    old = replace(VIEW, promises={"b": WatcherKey("a", 40, 70), "c": WatcherKey("a", 39, 71)})
    assert decide(ME, old, FENCE, GONE).action == "rest"


def test_the_promise_goes_before_the_fence() -> None:
    heard = Observations()
    promised = replace(VIEW, promises={"b": WatcherKey("a", 40, 70)})
    taken = decide(ME, promised, FENCE, heard)
    assert taken.action == "retract"
    assert taken.txn
    assert Compare("db:leader", 40) in taken.txn.guards, "not after it helped to depose"
    assert decide(ME, VIEW, replace(FENCE, promise_revision=0), heard).action == "retract", (
        "a request may be under way"
    )
    written = replace(VIEW, promises={"b": WatcherKey("", 0, 72)})
    assert decide(ME, written, replace(FENCE, promise_revision=0), heard).action == "unfence"
    assert decide(ME, written, replace(FENCE, promise_revision=900_000), heard).action == "unfence", (
        "the dcs was emptied"
    )


def test_an_unused_fence_ends_in_time() -> None:
    assert decide(ME, VIEW, FENCE, replace(GONE, is_fence_expired=True)).action == "unfence"


@pytest.mark.parametrize(
    ("there", "act"),
    [
        (MemberKey("replica", "streaming", 2, 90), "unfence"),
        (MemberKey("replica", "running", 2, 90), "unfence"),
        (MemberKey("replica", "running", 1, 90), "rest"),
        (MemberKey("replica", "running", 2, 79), "rest"),
        (MemberKey("replica", "stopped", 2, 90), "rest"),
        (MemberKey("primary", "running", 1, 90), "rest"),
        (None, "rest"),
    ],
)
def test_a_fence_that_deposed_stands_until_the_old_host_is_a_replica(there: MemberKey | None, act: str) -> None:
    standings = {"b": MemberKey("replica", "streaming", 2, 85), "c": MemberKey("primary", "running", 2, 85)}
    view = Snapshot(LeaderKey("c", 80), replace(SYNC, leader="c"), standings | ({"a": there} if there else {}))
    assert decide(ME, view, FENCE, Observations()).action == act


@pytest.mark.parametrize(("own", "act"), [(1, "unfence"), (2, "rest")])
def test_a_leader_that_took_its_key_again_is_believed_unless_a_later_timeline_is_known(own: int, act: str) -> None:
    standings = {"b": MemberKey("replica", "streaming", own, 85), "a": MemberKey("primary", "running", 1, 85)}
    assert decide(ME, Snapshot(LeaderKey("a", 80), SYNC, standings), FENCE, Observations()).action == act


def test_a_promise_without_a_fence_is_kept() -> None:
    view = replace(VIEW, promises={"b": WatcherKey("a", 40, 70)})
    assert decide(ME, view, None, Observations()).action == "fence"


# The gateway's JSON


def pair(key: str, value: str, revision: int) -> dict[str, str]:
    return {"key": text(key), "value": text(value), "mod_revision": str(revision)}


def text(plain: str) -> str:
    return b64encode(plain.encode()).decode()


def answer(*pairs: dict[str, str]) -> dict[str, Any]:
    return {"response_range": {"kvs": list(pairs)} if pairs else {}}


def test_a_look_is_read() -> None:
    member = '{"role":"replica","state":"streaming","timeline":3,"xlog_location":1}'
    found = parse_snapshot(
        {
            "responses": [
                answer(pair("/db/leader", "a", 40)),
                answer(pair("/db/sync", SYNC.text, 50)),
                answer(pair("/db/config", '{"pause":true}', 3)),
                answer(pair("/db/members/b", member, 77)),
                answer(pair("/our/doubt/b", '{"about":"a","under":40}', 60), pair("/our/verdict", "{}", 1)),
            ]
        },
        "/our/",
    )
    standing = {"b": MemberKey("replica", "streaming", 3, 77)}
    assert found == Snapshot(LEAD, SYNC, standing, {"b": WatcherKey("a", 40, 60)}, {}, {}, is_paused=True)


def test_an_empty_store_shows_nobody() -> None:
    assert parse_snapshot({"responses": [answer()] * 5}, "/our/") == Snapshot()


def test_a_look_is_one_transaction_over_all_keys() -> None:
    wanted = [each["request_range"] for each in snapshot_request("/db/", "/our/")["success"]]
    assert [b64decode(each["key"]).decode() for each in wanted] == [
        *("/db/leader", "/db/sync", "/db/config", "/db/members/", "/our/")
    ]
    assert b64decode(wanted[-1]["range_end"]) == b"/our0"


def test_a_transaction_compares_revisions_and_hangs_on_its_lease() -> None:
    txn = Txn((Compare("db:leader", 40),), (("our:doubt/b", "{}"),), ("db:leader",), uses_lease=True)
    asked = txn_request(txn, "/db/", "/our/", "77")
    assert asked["compare"] == [{"key": text("/db/leader"), "target": "MOD", "result": "EQUAL", "mod_revision": "40"}]
    assert asked["success"] == [
        {"request_put": {"key": text("/our/doubt/b"), "value": text("{}"), "lease": "77"}},
        {"request_delete_range": {"key": text("/db/leader")}},
    ]


def test_metrics_are_what_prometheus_reads() -> None:
    assert format_metrics([("fence", "A fence.", 1.0)]) == (
        "# HELP holdfast_watch_fence A fence.\n# TYPE holdfast_watch_fence gauge\nholdfast_watch_fence 1\n"
    )


# The host


def test_the_fence_cuts_one_direction_only() -> None:
    rules = fencing.fence_rules("10.0.0.1", 5432, 8008)
    assert "ip daddr 10.0.0.1 tcp dport { 5432, 8008 } counter reject with tcp reset" in rules
    assert "ip saddr 10.0.0.1 tcp sport 5432 counter drop" in rules
    assert "saddr 10.0.0.1 tcp dport" not in rules, "what the old host opens stays possible: it must come back"


def test_a_stop_of_this_host_is_not_held_against_the_others() -> None:
    found = heartbeats.Heartbeats(settings_of("b"))
    found.alive_at["a"] -= 5.0
    assert found.silent_peers(4.0) == {"a"}
    found.discount_pause(4.5)
    assert not found.silent_peers(1.0)
    assert found.pause_count == 1
    found.alive_at["a"] -= 5.0
    found.last_loop_at -= 1.0
    assert not found.silent_peers(4.0), "it has not even sent its own beats"


def test_a_refused_connection_is_a_sign_of_life() -> None:
    assert heartbeats._is_alive("127.0.0.1", 1)


# The design


def test_it_runs_where_it_is_wanted() -> None:
    spec = load(ROOT / "cluster.yaml")
    assert placed(watcher.component, spec) == ("a", "b", "c")
    layer = spec.layers["database"]
    off = replace(layer, options=layer.options.model_copy(update={"early_failover": False}))
    assert placed(watcher.component, replace(spec, layers={**spec.layers, "database": off})) == ()
    two = replace(layer, hosts=("a", "b"))
    assert placed(watcher.component, replace(spec, layers={**spec.layers, "database": two})) == ("a", "b")


def test_the_service_knows_its_own_dcs_member_and_the_others() -> None:
    design = make_design(load(ROOT / "cluster.yaml"), registry())
    found = json.loads(json.dumps(watcher_settings(design.contexts[Member("watcher", "b")])))
    assert found["store"]["near"] == "https://127.0.0.1:2379"
    assert found["store"]["endpoints"][0] == found["store"]["near"]
    assert sorted(found["store"]["far"]) == ["https://10.77.0.11:2379", "https://10.77.0.13:2379"]
    assert found["synchronous"] is True
    assert found["database"]["prefix"] == "/holdfast/shop/"
    assert records.dump(records.load(WatcherSettings, found)) == found


def test_after_a_sleep_another_member_of_the_dcs_is_asked_than_the_one_that_slept_too() -> None:
    store = Dcs(settings_of(), ssl.create_default_context())
    for _ in range(2):
        store.avoid_local_member()
        assert store.endpoints == ["b", "c", "a"]
