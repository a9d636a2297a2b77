"""The command `release` with its judgement, before servers made of dicts that answer replays and have a log."""

import asyncio
import json
import time
from contextlib import nullcontext
from dataclasses import asdict, astuple, dataclass, field
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from holdfast.common.errors import Exit
from holdfast.config.load import load
from holdfast.core.apply import gate
from holdfast.core.contract.hooks.traffic import Request
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Output, Reading, State
from holdfast.core.design.design import make_design
from holdfast.core.errors import RejectedError
from holdfast.features.release import replayer, trial
from holdfast.features.release.service.replay import Answer
from holdfast.state.release_log import record_old_code_failure
from holdfast.state.releases import Releases, Rollout
from tests.support.cli import Desk, Settled
from tests.support.fake_machine import Data

pytestmark = pytest.mark.slow

FILE = """name: bakery
hosts: {HOSTS}
layers:
  edge: {hosts: [a]}
  backup: false
  app: {source: site, command: serve, domains: [shop.test], before_release: migrate}
"""
PAGE = "shop.test/cart"
LOGGED = (
    "ValueError: no such column",
    "The above exception was the direct cause of the following exception:",
    "DETAIL:  Failing row contains (a customer's address).",
)


@dataclass
class World:
    """``broken`` has the pages that fail after the migration, each with "old" or "new" for the release."""

    old: str = ""
    broken: set[tuple[str, str]] = field(default_factory=set)
    has_visitors: bool = False
    # How long the new release takes for a page, and how many requests a second are turned away since it runs.
    new_s: float = 0.01
    turned_away: int = 0
    absent: str = "staging.json"
    servers: dict[str, "Server"] = field(default_factory=dict)

    def status(self, server: "Server", page: str) -> int:
        age = "old" if server.live.endswith(self.old[:12]) else "new"
        is_migrated = any("migrate" in each for other in self.servers.values() for each in other.done)
        return 500 if (age, page) in self.broken and is_migrated else 200

    def duration_s(self, server: "Server") -> float:
        return 0.01 if server.live.endswith(self.old[:12]) else self.new_s

    def drained(self) -> set[str]:
        commands = (each.split() for each in self.servers["a"].done if "edge-drain " in each)
        return {name[-1] for name, action in {words[2]: words[1] for words in commands}.items() if action == "out"}


@dataclass
class Server(Settled):
    world: World = field(default_factory=World)

    def answer(self, argv: tuple[str, ...], stdin: bytes) -> Output:
        if argv[0] == "journalctl":
            return Output(0, "\n".join(json.dumps({"__REALTIME_TIMESTAMP": "1", "MESSAGE": text}) for text in LOGGED))
        return super().answer(argv, stdin)

    def _state(self, part: Data) -> Data:
        if part["kind"] == "once" and self.world.old:
            is_done = any(part["key"][-12:] in each for other in self.world.servers.values() for each in other.done)
            return {"state": "same" if is_done or part["key"].endswith(self.world.old[:12]) else "absent"}
        if part["key"].endswith(self.world.absent) and part["key"] not in self.done:
            return {"state": "absent"}
        return super()._state(part)

    def _task(self, request: Data) -> list[Data]:
        self.done.append(" ".join(request["argv"]))
        return [{"event": "answer", "answer": self.task_ends}]

    def _observe(self, request: Data) -> list[Data]:
        (event,) = super()._observe(request)
        for probe in request["probes"]:
            options = probe["collect"]["options"]
            if probe["key"] == "replay":
                duration_s = self.world.duration_s(self)
                answers = {
                    page: asdict(Answer(self.world.status(self, page), duration_s)) for page in options["pages"]
                }
                event["answer"]["replay"] = {"answers": answers}
            elif probe["key"] == "requests":
                requests = list(map(astuple, self._visits(is_first=not options["position"])))
                event["answer"]["requests"] = {"now_s": time.time(), "position": [1, 1], "requests": requests}
                if options["position"]:
                    event["answer"]["requests"]["turned_away"] = [(time.time(), self.world.turned_away)]
            elif probe["key"].endswith("/made"):
                made = str(time.time() if "fill" in str(self.done) else "")
                event["answer"][probe["key"]] = {"exit_code": 0, "stdout": made, "stderr": ""}
        return [event]

    def _visits(self, is_first: bool):
        """Yield the past at first. Later calls get the saves of the next seconds, so that nobody has to wait."""
        now_s, client = time.time(), ("192.0.2.1", "browser")
        if is_first:
            yield Request(now_s - 100, "GET", "shop.test", "/cart", 200, 0.01, client, "a", is_anonymous=True)
        for name, server in self.world.servers.items() if self.world.has_visitors else ():
            for second in range(1, 11):
                at_s, status = (
                    (now_s - 50 - second, 200) if is_first else (now_s + second, self.world.status(server, "save"))
                )
                yield Request(at_s, "POST", "shop.test", "/save", status, 0.01, client, name)


@pytest.fixture
def shop(request, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]):
    """A desk with a live release and a newer source, and the world of its servers."""
    names, world = getattr(request, "param", "ab"), World()
    hosts = ", ".join(f"{name}: 10.77.0.1{number}" for number, name in enumerate(names))
    (tmp_path / "cluster.yaml").write_text(FILE.replace("HOSTS", hosts))
    (tmp_path / "site").mkdir()
    (tmp_path / "site/page").write_text("old")
    world.servers = {name: Server(name, world=world) for name in names}
    desk = Desk(tmp_path, monkeypatch, capsys, dict(world.servers))
    assert desk.holdfast("release", "-y")[0] == Exit.OK
    (world.old,) = desk.line()
    (tmp_path / "site/page").write_text("new")
    monkeypatch.setattr(replayer, "ROUND_PAUSE_S", 0)
    monkeypatch.setattr(trial, "POLL_S", 0)
    monkeypatch.setattr("holdfast.features.release.visitors.MIN_WATCH_S", 0)
    return desk, world


def is_old_everywhere(desk: Desk, world: World) -> bool:
    is_over = not Releases.beside(desk.folder / "cluster.yaml").unfinished_rollout("app")
    folders = {server.live[-12:] for server in world.servers.values()}
    return (folders, desk.line(), world.drained(), is_over) == ({world.old[:12]}, (world.old,), set(), True)


def test_a_release_that_fails_the_replay_gets_no_visitor(shop):
    desk, world = shop
    world.broken = {("new", PAGE)}
    code, _, said = desk.holdfast("release", "-y")
    assert (code, is_old_everywhere(desk, world), "changing app@b" in said) == (Exit.ERROR, True, False)
    assert "GET /cart fails: it answers 500, against 200" in said
    assert ("app@a logged: ValueError: no such column" in said, said.count(" logged: ")) == (True, 1)
    drains = [each.split()[1] for each in world.servers["a"].done if "edge-drain " in each]
    assert drains == ["out", "out", "back"]
    assert "rolled back: GET /cart fails" in " ".join(desk.holdfast("release", "list", "-o", "json")[1].split())
    assert desk.holdfast("release", "-y", "--skip-judgement")[0] == Exit.OK


@pytest.mark.parametrize("shop", ["ab", "a"], indirect=True)
def test_a_broken_form_is_found_by_visitors(shop):
    desk, world = shop
    world.broken, world.has_visitors = {("new", "save")}, True
    code, _, said = desk.holdfast("release", "-y")
    assert (code, is_old_everywhere(desk, world), "changing app@b" in said) == (Exit.ERROR, True, False)
    assert "POST /save fails" in said


@pytest.mark.parametrize(
    ("shop", "turned_away", "broken", "code"),
    [
        ("a", 500, set(), Exit.OK),
        ("a", 0, set(), Exit.ERROR),
        ("ab", 500, set(), Exit.ERROR),
        ("a", 500, {("new", PAGE)}, Exit.ERROR),
    ],
    indirect=["shop"],
)
def test_a_crowd_excuses_only_slowness_that_no_old_server_can_be_compared_with(
    shop, monkeypatch, turned_away, broken, code
):
    desk, world = shop
    monkeypatch.setattr(replayer, "WARM_UP_S", 0)
    world.new_s, world.turned_away, world.broken = 1.0, turned_away, broken
    assert desk.holdfast("release", "-y")[0] == code


def test_what_fails_in_both_releases_blocks_nothing(shop):
    desk, world = shop
    world.broken, world.has_visitors = {("new", PAGE), ("old", PAGE)}, True
    code, _, said = desk.holdfast("release", "-y")
    assert (code, "both releases fail on GET /cart" in said) == (Exit.OK, True)


@pytest.mark.parametrize("page", [PAGE, "save"])
def test_visitors_leave_old_code_that_the_migration_broke(shop, page):
    desk, world = shop
    world.broken, world.has_visitors = {("old", page)}, True
    code, _, said = desk.holdfast("release", "-y")
    assert (code, world.drained()) == (Exit.OK, set())
    assert said.index("moving all visitors") < said.index("draining app@b") < said.index("changing app@b")
    assert "older code failed after the migration" in desk.holdfast("release", "rollback", answer="no")[2]


@pytest.mark.parametrize("shop", ["ab", "a"], indirect=True)
def test_a_faulty_release_stays_if_the_old_code_fails_too(shop):
    desk, world = shop
    world.broken = {("old", PAGE), ("new", "shop.test/")}
    code, _, said = desk.holdfast("release", "-y")
    assert (code, len(desk.line()), "it is live all the same" in said) == (Exit.ERROR, 2, True)


def interrupt(desk: Desk, at: str, after: int = 0) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(
            f"holdfast.{at}", (AsyncMock if after else Mock)(side_effect=[None] * after + [KeyboardInterrupt])
        )
        assert desk.holdfast("release", "-y")[0] == Exit.INTERRUPTED


@pytest.mark.parametrize(
    ("shop", "at"),
    [
        ("ab", "core.apply.converge.run_once"),
        ("ab", "core.apply.gate.needs_steps"),
        ("ab", "features.release.steps._undo_failed_rollout"),
        ("a", "features.release.trial.ReleaseTrial.in_use"),
    ],
    indirect=["shop"],
)
def test_a_bad_release_is_undone_after_an_interruption(shop, at):
    desk, world = shop
    world.broken = {("new", PAGE)}
    interrupt(desk, at)
    assert (desk.holdfast("release", "-y")[0], is_old_everywhere(desk, world)) == (Exit.ERROR, True)


@pytest.mark.parametrize("shop", ["a"], indirect=True)
def test_an_interrupted_undo_does_not_leave_the_bad_release(shop):
    desk, world = shop
    world.broken = {("new", PAGE)}
    interrupt(desk, "features.release.steps.print_error")
    Releases.beside(desk.folder / "cluster.yaml").set_history("app", (world.old,), is_undo=True)
    assert (desk.holdfast("release", "-y")[0], is_old_everywhere(desk, world)) == (Exit.ERROR, True)


def test_an_interrupted_release_is_no_measure_for_the_next_one(shop):
    desk, world = shop
    world.broken = {("new", PAGE)}
    interrupt(desk, "features.release.trial.ReleaseTrial.before_use")
    (desk.folder / "site/page").write_text("as bad")
    assert (desk.holdfast("release", "-y")[0], is_old_everywhere(desk, world)) == (Exit.ERROR, True)


@pytest.mark.parametrize("words", [("release", "rollback"), ("release",)])
def test_going_back_leaves_no_server_drained_that_was_never_changed(shop, words):
    desk, world = shop
    world.broken = {("old", PAGE)}
    interrupt(desk, "core.apply.converge.switch_over", after=1)
    assert world.drained() == {"b"}
    (desk.folder / "site/page").write_text("old")
    assert (desk.holdfast(*words, "-y")[0], is_old_everywhere(desk, world)) == (Exit.OK, True)
    assert [each.split()[1] for each in world.servers["a"].done if "edge-drain " in each][-3:] == [
        "back",
        "out",
        "back",
    ]


@pytest.mark.parametrize(("words", "code"), [(("release", "rollback"), Exit.OK), (("release",), Exit.ERROR)])
def test_an_interrupted_undo_ends_at_the_release_that_it_was_going_back_to(shop, words, code):
    desk, world = shop
    world.broken = {("new", PAGE)}
    interrupt(desk, "features.release.steps.print_error")
    record_old_code_failure(desk.folder / "cluster.yaml", "app", "it has a fault too")
    Releases.beside(desk.folder / "cluster.yaml").set_history("app", (world.old,), is_undo=True)
    assert (desk.holdfast(*words, "-y")[0], is_old_everywhere(desk, world)) == (code, True)


def test_a_good_release_is_finished_after_an_interruption(shop):
    desk, world = shop
    interrupt(desk, "features.release.trial.ReleaseTrial.before_use")
    assert world.drained() == {"a"}
    assert (desk.holdfast("release", "-y")[0], world.drained(), len(desk.line())) == (Exit.OK, set(), 2)


@pytest.mark.parametrize("status", [200, 500])
def test_a_single_instance_is_judged_where_it_has_started(status, monkeypatch):
    members, asked = [Member("app", name) for name in "abc"], []
    holder = {"host": "a", "is_new": False, "is_up": True}

    async def observe(_ctx, watched):
        role_by_host = {holder["host"]: "instance"} if holder["is_up"] else {}
        return {each: Reading(State.OK, role=role_by_host.get(each.host, "standby")) for each in watched}

    async def wait_for(ctx, watched):
        holder["is_up"] = True
        return await observe(ctx, watched)

    async def replay(_self, _ctx, host, pages, *_, **__):
        asked.append(host)
        is_listening = holder["is_up"] and host == holder["host"]
        return dict.fromkeys(pages, Answer((status if holder["is_new"] else 200) if is_listening else 0, 0.01))

    async def roll_out():
        await judge.begin(ctx)
        for member in reversed(members):
            await judge.before_change(ctx, member)
            if member.host == "a":
                holder.update(host="c", is_new=True, is_up=False)
            await judge.before_use(ctx, member)
            await judge.in_use(ctx, member)

    for name, stand_in in (("observe_members", observe), ("wait_for", wait_for), ("describe_findings", AsyncMock())):
        monkeypatch.setattr(trial, name, stand_in)
    monkeypatch.setattr(trial.RequestLog, "read", AsyncMock())
    monkeypatch.setattr(replayer.Replayer, "replay", replay)
    monkeypatch.setattr(replayer, "ROUND_PAUSE_S", 0)
    ctx = Mock(reachable_members=lambda _: members)
    ctx.design.parts = dict.fromkeys(members, ())
    ctx.design.components = {"app": Mock(leading=Mock(roles=("instance",)))}
    judge = trial.ReleaseTrial("app", Mock(), replayer.Replayer(PAGE, {}), Rollout("new", 0), Mock())
    with pytest.raises(RejectedError, match="GET /cart fails") if status == 500 else nullcontext():
        asyncio.run(roll_out())
    assert (asked[0], set(asked[1:])) == ("a", {"c"})


@pytest.mark.parametrize("shop", ["a"], indirect=True)
def test_a_rehearsal_leaves_production_and_removes_its_copy(shop, monkeypatch):
    desk, world = shop
    monkeypatch.setattr(gate, "NON_VITAL_WAIT_S", 0.1)
    # These servers needed no change for the first release, so only this one saves the cluster's state.
    assert desk.holdfast("release", "-y")[0] == Exit.OK
    line, world.old = desk.line(), desk.line()[-1]
    world.servers["a"].done.clear()
    (desk.folder / "site/page").write_text("rehearsed")
    before = make_design(load(desk.folder / "cluster.yaml"))
    world.absent = "nginx.conf"
    assert "other changes to make first" in desk.holdfast("release", "--rehearse", "-y")[2]
    assert world.servers["a"].done == []
    world.absent = "staging.json"
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("holdfast.features.staging.rehearsal.choose_pages", Mock(side_effect=KeyboardInterrupt))
        assert "run holdfast release --rehearse again" in desk.holdfast("release", "--rehearse", "-y")[2]
    spec = load(desk.folder / "cluster.yaml")
    assert (spec.stagings["app"].host, spec.domains) == ("a", ("shop.test",))
    with_copy = make_design(spec)
    changed = {member.component for member, parts in with_copy.parts.items() if parts != before.parts.get(member)}
    assert changed.isdisjoint({"nginx", "haproxy", "tlsproxy"}), changed
    world.broken = {("old", PAGE)}
    code, shown, said = desk.holdfast("release", "--rehearse", "-y")
    assert (code, "the live release with the new schema is worse" in shown) == (Exit.ERROR, True), said
    verbs = [each.split()[2] for each in world.servers["a"].done if "staging.json " in each]
    assert verbs == ["fill", "fill", "code", "migrate", "restart"]
    assert (desk.line(), world.servers["a"].live[-12:]) == (line, world.old[:12])
    assert load(desk.folder / "cluster.yaml").stagings == {}
