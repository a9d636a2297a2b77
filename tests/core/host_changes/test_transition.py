"""Hosts join and leave: the way there, what is refused, and an apply that is cut off anywhere."""

import asyncio
import json
from dataclasses import replace
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from holdfast.common.event import Event
from holdfast.config.spec import Host, Spec
from holdfast.core.contract.component import Membership
from holdfast.core.contract.context import Declaration, Need, Offer
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Effect, Unit, key_of
from holdfast.core.contract.services import ServiceProxyTerms
from holdfast.core.design.layout import layout_of
from holdfast.core.errors import RunError, UnreachableError
from holdfast.core.host_changes.membership import list_forget_commands, non_interrupting_parts
from holdfast.core.host_changes.phases import describe_transition, plan_phases, transition_obstacles
from holdfast.core.host_changes.transition import Transition, read_layout, write_layout
from holdfast.core.plan.plan import Change, parse_saved_plan
from holdfast.engines.database.watcher.service.protocol import decide
from holdfast.engines.database.watcher.service.values import HostIdentity, Observations, Snapshot, WatcherKey
from holdfast.ssh.connection import LoginError, SilenceError, WireError
from tests.support.cluster_files import build_design
from tests.support.fake_cluster import Lab
from tests.support.fake_machine import Machine
from tests.support.toy_engines import STORE, TOYS, WEB, spec
from tests.support.transitions import DATABASE, design, way

FILES = "app: {source: shop, command: shop, files: [uploads]}, uploads: {kind: files}"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("old", "new", "dead", "groups"),
    [
        ("abc", "abc", "", []),
        ("a", "abc", "", ["abc"]),
        ("abcde", "cde", "", ["cde"]),
        ("abc", "cde", "", ["abcde", "cde"]),
        ("abc", "def", "", ["abcdef", "cdef", "def"]),
        ("abc", "bcd", "a", ["bcd"]),
        ("a", "b", "", ["ab", "b"]),
    ],
)
def test_a_group_grows_first_and_shrinks_by_minorities(old: str, new: str, dead: str, groups: list[str]) -> None:
    phases = way(old, new, dead)
    for name in ("etcd", "postgres"):
        assert ["".join(layout_of(each.after).copies[name]) for each in phases] == groups
    assert not phases or transition_obstacles(phases, frozenset(dead)) == ()


@pytest.mark.slow
@pytest.mark.parametrize("engine", ["postgres", "galera"])
def test_one_server_becomes_three_in_one_step(engine: str) -> None:
    layers = f"database: {{engine: {engine}}}, cache: {{}}, backup: {{to: [{{hosts: [c]}}]}}, {FILES}"
    (phase,) = way("c", "abc", layers=layers)
    assert transition_obstacles((phase,), frozenset()) == ()
    assert {engine, "uploads", "valkey"} <= set(phase.regrouped_components)
    assert not phase.leaving


@pytest.mark.slow
@pytest.mark.parametrize("grows", [True, False])
def test_a_single_cache_starts_its_sentinel_before_others_join(grows: bool) -> None:
    member, sentinel = Member("valkey", "c"), Unit("valkey-sentinel.service")
    changes = [Change(member, key_of(sentinel), "+", Effect.NONE, "new")]
    assert (sentinel in non_interrupting_parts(design("abc", "cache: {}"), member, changes, grows)) is grows


@pytest.mark.slow
def test_a_shared_folder_has_a_fourth_copy_while_it_moves() -> None:
    phases = way("abc", "bcd", layers=FILES)
    assert ["".join(layout_of(each.after).copies["uploads"]) for each in phases] == ["abcd", "bcd"]
    assert transition_obstacles(phases, frozenset()) == ()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("old", "new", "without", "layers", "words"),
    [
        ("abc", "ABc", "", DATABASE, "one host with each apply"),
        ("a", "A", "", DATABASE, "is on a only: new members would start empty. Give its layer more hosts"),
        ("abc", "def", "abc", DATABASE, "restore a backup"),
        ("abc", "bcd", "b", DATABASE, "b is left out, but this change needs it"),
        ("a", "Axy", "", f"{DATABASE}, backup: {{}}", "history of layer backup is on a only"),
    ],
)
def test_an_unsafe_edit_is_refused_with_the_safe_way(
    old: str, new: str, without: str, layers: str, words: str
) -> None:
    assert words in "\n".join(transition_obstacles(way(old, new, without, layers), frozenset(without)))


@pytest.mark.slow
def test_a_machine_that_turns_us_away_has_not_left_its_old_address(tmp_path: Path) -> None:
    text = "name: shop\nhosts: {a: 10.0.0.1, b: 10.0.0.2, c: 10.0.0.3}\nlayers: {cache: {}}\n"
    old, new = build_design(text), build_design(text.replace("10.0.0.3", "10.0.0.4"))
    phases = plan_phases(layout_of(old), new, frozenset())

    async def find_former_wires(error: WireError) -> list:
        transition = Transition(tmp_path, phases, frozenset(), AsyncMock(side_effect=error))
        async with transition._connect_former_hosts(Mock(wires={"c": "the new address"})) as wires:
            return list(wires.values())

    assert asyncio.run(find_former_wires(SilenceError("no answer"))) == ["the new address"]
    with pytest.raises(UnreachableError, match=r"c may still be running at 10\.0\.0\.3"):
        asyncio.run(find_former_wires(LoginError("closed")))


def test_a_renamed_host_leaves_before_it_joins() -> None:
    leaves, becomes, joins = describe_transition(way("abc", "Abc"), frozenset())
    assert leaves.endswith("Its data stays in /var/lib/postgresql/17/x")
    assert becomes.startswith("a (10.0.0.97) becomes new-a (10.0.0.97)")
    assert joins == "new-a joins etcd, patcher, postgres, watcher. It gets the data of etcd, postgres from the others"


@pytest.mark.slow
def test_a_host_that_keeps_only_a_sentinel_gives_its_copy_up() -> None:
    now = layout_of(design("abc", f"{DATABASE}, cache: {{}}"))
    (phase,) = plan_phases(now, design("abc", f"{DATABASE}, cache: {{hosts: [a, b]}}"), frozenset())
    assert phase.leaving == {Member("valkey", "c")}


@pytest.mark.slow
def test_a_new_layer_moves_nothing() -> None:
    assert plan_phases(layout_of(design("abc")), design("abc", f"{DATABASE}, cache: {{}}"), frozenset()) == ()


@pytest.mark.slow
@pytest.mark.parametrize(("options", "expected"), [("", ["cab", "cde"]), (", arbitrator: c", ["ab", "de"])])
def test_the_lead_goes_to_a_known_member_that_can_serve(options: str, expected: list[str]) -> None:
    phases = way("abc", "cde", layers=f"database: {{engine: galera{options}}}")
    assert ["".join(each.successors(phases[-1].after)["galera"]) for each in phases] == expected


def on(hosts: str) -> Spec:
    machines = tuple(Host(name, f"10.9.0.{ord(name)}", name) for name in hosts)
    return replace(spec(hosts=tuple(hosts), edge=("c",)), hosts=machines)


def running_lab(folder: Path) -> Lab:
    lab = Lab(folder)
    lab.machines |= {name: Machine(name) for name in "de"}
    group = Membership(lambda _: ("/store",), replicated=True, expel=lambda _, host: ("expel", host.name))
    lab.toys = TOYS | {"store": replace(STORE, membership=group)}
    lab.roles(c="leader")
    lab.apply(on("abc"))
    return lab


@pytest.mark.slow
def test_a_new_proxy_of_a_service_runs_before_any_router_learns_of_it(tmp_path: Path) -> None:
    lab = Lab(tmp_path)
    lab.machines["d"] = Machine("d")
    lab.toys = {
        "store": replace(STORE, declare=lambda *_: Declaration(offers=(Offer(ServiceProxyTerms(), 61100),))),
        "web": replace(WEB, declare=lambda *_: Declaration(needs=(Need(ServiceProxyTerms.kind),))),
    }
    lab.apply(on("abc"))
    running_proxies = []

    def tell(event: Event) -> None:
        if "introducing" in event.text:
            running_proxies.append(stores(lab))

    asyncio.run(replace(lab.cluster(on("abcd")), on_event=tell).apply(lab.plan(on("abcd"))))
    assert running_proxies == ["abcd"]


def stores(lab: Lab) -> str:
    return "".join(name for name, machine in lab.machines.items() if "store.service" in machine.running)


@pytest.mark.slow
@pytest.mark.parametrize("then", ["cde", "abc"])
@pytest.mark.parametrize("cut", ["introducing", "store@e joins", "store@b leaves", "clearing b", "changing web@c"])
def test_a_cut_apply_goes_on_or_back(tmp_path: Path, cut: str, then: str) -> None:
    lab = running_lab(tmp_path)

    def tell(event: Event) -> None:
        assert len(stores(lab)) >= 3
        if cut in event.text:
            raise InterruptedError

    plan = parse_saved_plan(lab.plan(on("cde")).as_json())
    with pytest.raises(InterruptedError):
        asyncio.run(replace(lab.cluster(on("cde")), on_event=tell).apply(plan))
    lab.apply(on(then))
    assert stores(lab) == "".join(name for name, machine in lab.machines.items() if machine.files) == then
    expelled = {each[-1] for machine in lab.machines.values() for each in machine.done if each.startswith("expel")}
    assert expelled >= set("abcde") - set(then)
    assert lab.plan(on(then)).is_empty


@pytest.mark.slow
def test_a_silent_host_is_dead_only_when_the_operator_says_so(tmp_path: Path) -> None:
    lab = running_lab(tmp_path)
    lab.down = {"a"}
    with pytest.raises(UnreachableError, match="--without a"):
        lab.plan(on("bcd"))
    cluster = replace(lab.cluster(on("bcd")), excluded_hosts=frozenset("a"))
    asyncio.run(cluster.apply(asyncio.run(cluster.plan())))
    assert "expel a" in lab.machines["b"].done
    lab.down = set()
    with pytest.raises(RunError, match="a is new, but still has members"):
        lab.plan(on("abcd"))


def test_nobody_leaves_while_one_that_stays_is_sick(tmp_path: Path) -> None:
    lab = running_lab(tmp_path)
    lab.machines["b"].probes["store@b/role"] = {"exit_code": 1, "stdout": "", "stderr": "no disk"}
    with pytest.raises(RunError, match=r"store@b must be healthy .* no disk"):
        lab.plan(on("bc"))


def test_a_cluster_is_removed_clients_first_and_the_leader_last(tmp_path: Path) -> None:
    lab = running_lab(tmp_path)
    lab.roles(a="leader", c="")
    asyncio.run(lab.cluster(on("abc")).remove())
    stopped = [each.removeprefix("stopping ") for each in lab.told if each.startswith("stopping")]
    assert stopped == ["web@c", "store@b", "store@c", "store@a, which has the newest data"]
    assert (stores(lab), read_layout(tmp_path / ".holdfast")) == ("", None)


def test_a_layout_may_lack_only_the_key_that_version_1_0_did_not_write(tmp_path: Path) -> None:
    layout, path = layout_of(design("abc", DATABASE)), tmp_path / "layout.json"
    write_layout(tmp_path, layout)
    data = json.loads(path.read_text())
    del data["survivor"], data["debian"]
    path.write_text(json.dumps(data))
    assert read_layout(tmp_path) == layout
    for missing_key in data:
        path.write_text(json.dumps({key: value for key, value in data.items() if key != missing_key}))
        with pytest.raises(RunError, match="cannot be read"):
            read_layout(tmp_path)


def test_the_last_watchers_lift_their_fences_against_the_host_that_has_left() -> None:
    two, one = design("abcd", "database: {hosts: [a, b]}"), design("bcd", "database: {hosts: [b]}")
    phases = plan_phases(layout_of(two), one, frozenset("a"))
    assert [(host, *argv[-2:]) for phase in phases for host, argv in list_forget_commands(phase)] == [
        (host, "holdfast_fence", "10.0.0.97") for host in "ab"
    ]


def test_a_promise_to_fence_a_host_that_has_left_is_taken_back() -> None:
    view = Snapshot(promises={"b": WatcherKey(leader_name="a", leader_revision=7, revision=8)})
    assert decide(HostIdentity("b", ("a", "b", "c"), True), view, None, Observations()).action == "fence"
    assert decide(HostIdentity("b", ("b", "c", "d"), True), view, None, Observations()).action == "retract"


def test_a_resumed_removal_does_not_set_the_host_up_again() -> None:
    layers = "database: {hosts: [a, b, c]}, backup: {to: [{hosts: [c]}]}"
    (phase,) = way("abcd", "abc", layers=layers)
    resumed = plan_phases(replace(phase.start, unsettled_members=phase.leaving), phase.after, frozenset())
    assert [(each.leaving, each.joining) for each in resumed] == [(phase.leaving, frozenset())]
