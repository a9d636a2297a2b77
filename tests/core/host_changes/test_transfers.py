"""History goes to new hosts: from where, and how files are copied."""

import asyncio
import getpass
import os
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import cast
from unittest.mock import AsyncMock

import pytest

from holdfast.core.apply import converge
from holdfast.core.context import RunContext
from holdfast.core.contract.hooks.history import History, Transfer
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Effect, Part, Step, key_of
from holdfast.core.contract.probes import Output
from holdfast.core.design.layout import Layout, layout_of
from holdfast.core.errors import RunError
from holdfast.core.fleet import Fleet
from holdfast.core.host_changes import membership
from holdfast.core.host_changes.phases import describe_transition, plan_phases, transition_obstacles
from holdfast.core.host_changes.transfer_plan import layout_during_transfers
from holdfast.core.host_changes.transfers import (
    HistoryStore,
    catch_up,
    copy_missing_files,
    has_lost_copy,
    mirror,
    report_dead_targets,
    seed,
)
from holdfast.core.host_changes.transition import Transition
from holdfast.core.plan.plan import Change
from holdfast.core.service.transfer import abandon_seeding, begin_seeding, receive_files
from holdfast.host import records
from holdfast.host.errors import HostError
from holdfast.ssh.connection import Wire
from holdfast.ssh.local import LocalWire
from tests.support.fake_wire import FakeWire
from tests.support.transitions import DATABASE, design, way

LAYERS = f"{DATABASE}, backup: {{}}, logs: {{}}, metrics: {{}}"
BUCKET = "{s3: {endpoint: store.example.org, bucket: far, access_key: me, secret_key: s3.key}}"
# Only large copies tell of their progress.
UNUSED = cast(RunContext, None)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("old", "new", "dead", "pairs"),
    [
        ("a", "abc", "", "ab ac"),
        ("abc", "acd", "", "bd"),
        ("abc", "acd", "b", "cd"),
        ("def", "abc", "", "eb fc"),
        ("abc", "abC", "", ""),
    ],
)
def test_history_goes_straight_to_its_last_hosts(old: str, new: str, dead: str, pairs: str) -> None:
    first, *later = phases = way(old, new, dead, LAYERS)
    assert transition_obstacles(phases, frozenset(dead)) == ()
    assert [each.source + each.target for each in first.transfers] == pairs.split() * 3
    assert {each.source for each in first.transfers}.isdisjoint(
        each.host for each in first.leaving if each.component == "victorialogs"
    )
    assert all(layout_of(each.after).archives == layout_of(phases[-1].after).archives for each in later)
    # The old metrics servers run until the new ones have caught up.
    assert {host for pair in pairs.split() for host in pair} <= set(layout_of(first.after).archives["prometheus"])


@pytest.mark.slow
@pytest.mark.parametrize("then", ["abc", "def"])
@pytest.mark.parametrize("is_seeded", [False, True])
def test_a_cut_transfer_never_overwrites_the_old_host(then: str, is_seeded: bool) -> None:
    cut = way("abc", "def", layers=LAYERS)[0]
    now = layout_during_transfers(cut.start, layout_of(cut.after), cut.transfers)
    now = replace(now, unsettled_members=cut.joining, transfers=cut.transfers if is_seeded else ())
    phases = plan_phases(records.parse(Layout, records.to_json(now)), design(then, LAYERS), frozenset())
    assert transition_obstacles(phases, frozenset()) == ()
    assert phases[0].transfers == (cut.transfers if is_seeded or then == "def" else ())
    assert not (phases[0].transfers and phases[0].released)


@pytest.mark.slow
@pytest.mark.parametrize(("then", "refusals"), [("d", 0), ("e", 1)])
def test_the_seeded_copy_of_a_dead_host_is_not_given_up(then: str, refusals: int) -> None:
    old, new, last = (f"{DATABASE}, logs: {{hosts: [{host}]}}" for host in ("a", "d", then))
    cut = plan_phases(layout_of(design("abcde", old)), design("abcde", new), frozenset())[0]
    now = replace(layout_during_transfers(cut.start, layout_of(cut.after), cut.transfers), transfers=cut.transfers)
    found = transition_obstacles(plan_phases(now, design("bcde", last), frozenset("a")), frozenset("a"))
    assert ["layer logs is on d," in each for each in found] == [True] * refusals


def store(folder: Path, **contents: str) -> HistoryStore:
    (folder / "repo").mkdir(parents=True, exist_ok=True)
    for name, text in contents.items():
        (folder / "repo" / name).write_text(text)
    history = History(str(folder), getpass.getuser(), ("repo", "repo/*"), ("repo/wal*",), ("repo/key",))
    return HistoryStore(folder.name, LocalWire(), history)


def contents_of(folder: Path) -> dict[str, str]:
    return {each.name: each.read_text() for each in (folder / "repo").iterdir()}


@pytest.mark.slow
def test_a_copy_is_seeded_and_catches_up(tmp_path: Path) -> None:
    old, new = tmp_path / "old", tmp_path / "new"
    source, target = store(old, key="k", info="1", wal1="", wal2="x" * 500_000), store(new, wal0="ancient")
    os.utime(old / "repo/wal2", (5, 5))
    aside = asyncio.run(target.ask("begin", patterns=target.history.files))["moved_to"]
    asyncio.run(mirror(UNUSED, source, target, source.history.files))
    (old / "repo/wal1").unlink()
    assert asyncio.run(target.ask("begin", patterns=target.history.files))["moved_to"] == ""
    asyncio.run(mirror(UNUSED, store(old, info="2"), target, source.history.files))
    assert (contents_of(new), contents_of(Path(aside))) == (contents_of(old), {"wal0": "ancient"})
    assert (new / "repo/wal2").stat().st_mtime == 5
    asyncio.run(copy_missing_files(UNUSED, store(old, wal3="late"), store(new, info="own", wal4="own")))
    assert contents_of(new) == contents_of(old) | {"info": "own", "wal4": "own"}
    assert asyncio.run(copy_missing_files(UNUSED, store(old, key="another", wal5=""), target)) == ("repo/",)
    assert "wal5" not in contents_of(new)


def test_only_an_unfinished_copy_is_abandoned(tmp_path: Path) -> None:
    begin_seeding(tmp_path, ["repo"])
    store(tmp_path, key="partial")
    assert contents_of(Path(abandon_seeding(tmp_path, ["repo"]))) == {"key": "partial"}
    store(tmp_path, wal1="own")
    assert abandon_seeding(tmp_path, ["repo"]) == ""
    assert contents_of(Path(begin_seeding(tmp_path, ["repo"]))) == {"wal1": "own"}


@pytest.mark.slow
@pytest.mark.parametrize(("filled", "lost"), [("b", True), ("bd", False), ("d", False), ("", False)])
def test_a_reinstalled_host_is_seeded_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, filled: str, lost: bool
) -> None:
    for host in filled:
        (tmp_path / host / "archive").mkdir(parents=True)

    def local(host: str, wire: LocalWire, history: History) -> HistoryStore:
        return HistoryStore(host, wire, replace(history, folder=str(tmp_path / host), user=getpass.getuser()))

    monkeypatch.setattr("holdfast.core.host_changes.transfers.HistoryStore", local)
    ctx = SimpleNamespace(design=design("acd", LAYERS), fleet=Fleet(dict.fromkeys("bd", LocalWire()), {}))
    assert asyncio.run(has_lost_copy(cast(RunContext, ctx), Transfer("pgbackrest", "b", "d"))) is lost


@pytest.mark.parametrize(("name", "why"), [("cut", "only a part"), ("../out", "not within"), ("/out", "not within")])
def test_nothing_partial_or_outside_is_written(tmp_path: Path, name: str, why: str) -> None:
    with pytest.raises(HostError, match=why):
        receive_files(tmp_path, iter(({"event": "file", "name": name}, {"event": "chunk", "data": "eA=="})))
    assert not any(tmp_path.iterdir())


def context(told: list[str], hosts: str, layers: str = LAYERS) -> RunContext:
    """Return a run whose hosts cannot be asked anything."""
    fleet = Fleet(dict.fromkeys(hosts, cast(Wire, None)), {})
    return RunContext(design(hosts, layers), fleet, {}, "", Path, lambda event: told.append(event.text), 1)


def test_a_server_stops_before_its_files_are_replaced(monkeypatch: pytest.MonkeyPatch) -> None:
    async def act(_ctx: RunContext, host: str, _wire: Wire, request: dict[str, list[str]]) -> None:
        raise RunError(f"{host} stops {request['stop'][0]}")

    monkeypatch.setattr("holdfast.core.host_changes.transfers.act", act)
    with pytest.raises(RunError, match=r"d stops prometheus\.service"):
        asyncio.run(seed(context([], "acd"), [Transfer("prometheus", "c", "d")]))


@pytest.mark.slow
def test_nothing_is_promised_of_a_host_that_died_during_a_move() -> None:
    old, new = (f"database: {{hosts: [a]}}, backup: {{to: [{{hosts: [{host}]}}]}}" for host in "bc")
    cut = plan_phases(layout_of(design("ab", old)), design("ac", new), frozenset())[0]
    now = replace(layout_during_transfers(cut.start, layout_of(cut.after), cut.transfers), transfers=cut.transfers)
    for dead in (frozenset[str](), frozenset("b")):
        onward = describe_transition(plan_phases(now, design("ac", new), dead), dead)
        assert ("c gets the history of layer backup from b" in onward) == (not dead)
    for dead in (frozenset[str](), frozenset("c")):
        told: list[str] = []
        transfers = plan_phases(now, design("ab", old), dead)[0].transfers
        assert report_dead_targets(context(told, "ab", old), now, transfers) == bool(dead)
        assert any("on b lacks the newest files from c" in each for each in told) == bool(dead)


@pytest.mark.slow
@pytest.mark.parametrize("engine", ["postgres", "galera"])
@pytest.mark.parametrize(("old", "new"), [("{hosts: [a]}", BUCKET), (BUCKET, "{hosts: [a]}")])
def test_the_last_repository_is_not_given_up(engine: str, old: str, new: str) -> None:
    before, after = (design("a", f"database: {{engine: {engine}}}, backup: {{to: [{each}]}}") for each in (old, new))
    (refusal,) = transition_obstacles(plan_phases(layout_of(before), after, frozenset()), frozenset())
    assert "Keep an old location in the cluster file" in refusal


@pytest.mark.slow
@pytest.mark.parametrize("engine", ["postgres", "galera"])
def test_no_repository_is_given_up_while_the_others_cannot_be_listed(engine: str, tmp_path: Path) -> None:
    places = (f"{{hosts: [a]}}, {BUCKET}", BUCKET)
    before, after = (design("a", f"database: {{engine: {engine}}}, backup: {{to: [{each}]}}") for each in places)
    wire = FakeWire("a", lambda *_: Output(1, ""))
    phases = plan_phases(layout_of(before), after, frozenset())
    transition = Transition(tmp_path, phases, frozenset(), lambda _: asyncio.sleep(0, wire))
    with pytest.raises(RunError, match="no remaining repository has a backup of database"):
        asyncio.run(transition.check_and_describe(Fleet({"a": wire}, {}), {}))


def test_a_server_that_catches_up_keeps_its_own_finished_files(tmp_path: Path) -> None:
    source, target = (
        store(tmp_path / "old", wal1="all", block1=""),
        store(tmp_path / "new", wal1="", wal2="", block2=""),
    )
    asyncio.run(mirror(UNUSED, source, target, ("repo/wal*",)))
    assert contents_of(tmp_path / "new") == {"wal1": "all", "block1": "", "block2": ""}


@pytest.mark.slow
@pytest.mark.parametrize(("hosts", "made_on", "lacks"), [("bd", "bd", False), ("bd", "b", True), ("d", "d", True)])
def test_a_move_notices_a_backup_that_stays_behind(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, hosts: str, made_on: str, lacks: bool
) -> None:
    for name in (
        "b/archive/postgres/17-1/2.history",
        *(f"{host}/backup/postgres/F/backup.manifest" for host in made_on),
    ):
        (tmp_path / name).parent.mkdir(parents=True)
        (tmp_path / name).touch()

    def local(host: str, wire: LocalWire, history: History) -> HistoryStore:
        history = replace(history, folder=str(tmp_path / host), user=getpass.getuser(), lock="")
        return HistoryStore(host, wire, history)

    monkeypatch.setattr("holdfast.core.host_changes.transfers.HistoryStore", local)
    ctx = replace(context([], "acd"), fleet=Fleet(dict.fromkeys(hosts, LocalWire()), {}))
    assert asyncio.run(catch_up(ctx, [Transfer("pgbackrest", "b", "d")])) is lacks


@pytest.mark.slow
def test_a_new_host_accepts_backups_of_files_before_its_database_joins(monkeypatch: pytest.MonkeyPatch) -> None:
    layers = "app: {source: shop, command: shop, files: [up]}, up: {kind: files}, database: {}, backup: {}"
    phase, applied = way("abc", "ade", layers=layers)[0], list[tuple[Member, Part]]()

    async def list_changes(ctx: RunContext, members: tuple[Member, ...]) -> dict[Member, list[Change]]:
        return {
            member: [Change(member, key_of(part), "+", Effect.NONE, "") for part in ctx.design.parts[member]]
            for member in phase.joining.intersection(members)
        }

    async def act_on_hosts(_ctx: RunContext, parts: dict[Member, list[Part]]) -> None:
        applied.extend((member, part) for member in parts for part in parts[member])

    monkeypatch.setattr(converge, "fetch_current_changes", list_changes)
    monkeypatch.setattr(converge, "apply_component", AsyncMock())
    monkeypatch.setattr(membership, "act_on_hosts", act_on_hosts)
    monkeypatch.setattr(membership, "wait_for", AsyncMock(side_effect=InterruptedError))
    with pytest.raises(InterruptedError):
        asyncio.run(membership.join(replace(context([], "abcde"), design=phase.after), phase))
    serving = {member.host for member, part in applied if key_of(part) == "unit:restic-door.socket"}
    assert serving == {transfer.target for transfer in phase.transfers} != set()
    # Without the shared folder, they would restore into its empty mount point.
    assert not any(isinstance(part, Step) for _, part in applied)
