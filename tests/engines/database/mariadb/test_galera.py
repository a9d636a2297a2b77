"""Who starts a cluster of Galera, who writes, and what applications and people are told."""

import random
from dataclasses import replace
from itertools import combinations, product

import pytest

from holdfast.core.contract.probes import State
from holdfast.engines.database.mariadb.readings import read_member
from holdfast.engines.database.mariadb.service.decision import (
    BUSY,
    READY,
    RESTORING,
    RUNS,
    decide,
    find_newest,
    is_stranded,
    parse_last_view,
)
from holdfast.engines.database.mariadb.service.roles import (
    ServerStatus,
    is_left_out,
    parse_server_status,
    role_of,
    should_claim,
)
from holdfast.engines.database.mariadb.service.state import LastView, MemberState
from holdfast.host import records
from tests.support.effort import tries
from tests.support.galera import CLUSTER, ORDER, ready, starters
from tests.support.probing import http_answer


def test_the_first_member_starts_a_new_cluster() -> None:
    assert starters(dict.fromkeys(ORDER, MemberState(READY))) == ["a"]


def test_the_newest_data_start_the_cluster_whoever_comes_first() -> None:
    for positions in product(range(3), repeat=3):
        answers = {name: ready(position) for name, position in zip(ORDER, positions, strict=True)}
        (first,) = starters(answers)
        assert answers[first].position == max(positions)


def test_no_two_members_ever_start_a_cluster_though_each_hears_something_else() -> None:
    """What does not run does not change: so each hears the same position of another one, or nothing."""
    heard = [set(some) for size in range(3) for some in combinations(ORDER, size + 1)]
    for positions in product((-1, 5, 6), repeat=3):
        truth = {
            name: MemberState(READY) if position < 0 else ready(position)
            for name, position in zip(ORDER, positions, strict=True)
        }
        decided = set()
        for own, others in product(ORDER, heard):
            answers = {name: each for name, each in truth.items() if name in others | {own}}
            if decide(own, ORDER, answers).action == "start":
                decided.add(own)
        assert decided == {find_newest(ORDER, truth)}


class Machines:
    """A small Galera: views, quorum, joiners, notes on disks. Everything that was acknowledged counts."""

    def __init__(self) -> None:
        self.runs = 0
        self.views = 0
        self.cluster: frozenset[str] = frozenset()
        self.stuck: frozenset[str] = frozenset()
        self.names: dict[str, str] = {}
        self.positions = dict.fromkeys(ORDER, 0)
        self.notes: dict[str, LastView | None] = dict.fromkeys(ORDER)
        self.joining: frozenset[str] = frozenset()
        self.synced_in = dict.fromkeys(ORDER, "")
        self.saved = 0

    @property
    def synced(self) -> frozenset[str]:
        return self.cluster - self.joining

    def install(self, members: frozenset[str]) -> None:
        """Form a view; each member notes it before anything else."""
        self.views += 1
        self.cluster = members
        names = frozenset(self.names[each] for each in members)
        self.notes |= {each: (self.names[each], str(self.views), names) for each in members}

    def start(self, member: str) -> None:
        self.runs += 1
        self.names[member] = f"run {self.runs}"
        self.notes[member] = None
        self.stuck -= {member}
        self.joining = self.joining | {member} if self.cluster else frozenset()
        self.install(self.cluster | {member})

    def transfer(self, member: str) -> None:
        if self.synced:
            self.positions[member] = self.saved
            self.joining -= {member}

    def remember(self, member: str) -> None:
        """What the status daemon does, a moment after a change of the view."""
        if member in self.synced:
            self.synced_in[member] = str(self.views)

    def save(self) -> None:
        if self.synced:
            self.saved += 1
            self.positions |= dict.fromkeys(self.synced, self.saved)

    def leave(self, member: str) -> None:
        self.notes[member] = None
        if rest := self.cluster - {member}:
            self.install(rest)
        self.cluster = rest

    def crash(self, member: str) -> None:
        rest = self.cluster - {member}
        if 2 * len(rest) > len(self.cluster):
            self.install(rest)
        else:
            self.cluster, self.stuck = frozenset(), rest

    def power_cut(self, dice: random.Random) -> None:
        """All end at once; the last change may be on the disk of the one only that acknowledged it."""
        if self.synced:
            self.save()
            writer = dice.choice(sorted(self.synced))
            late = [each for each in sorted(self.synced) if each != writer and dice.random() < 0.5]
            self.positions |= dict.fromkeys(late, self.saved - 1)
        self.cluster = self.stuck = frozenset()

    def answer(self, member: str) -> MemberState:
        note = self.notes[member]
        was_synced = note is not None and note[1] == self.synced_in[member]
        return MemberState(
            READY, cluster=CLUSTER, position=self.positions[member], last_view=note, was_synced=was_synced
        )

    def starters(self) -> set[str]:
        """Everybody who starts a cluster, whomever of the others he can hear."""
        truth = {name: self.answer(name) for name in ORDER}
        return {
            own
            for size in range(1, 4)
            for heard in combinations(ORDER, size)
            for own in heard
            if decide(own, ORDER, {name: truth[name] for name in heard}).action == "start"
        }


@pytest.mark.slow
def test_whatever_happened_before_a_power_cut_one_member_starts_with_all_that_was_saved() -> None:
    dice = random.Random(1)
    for _ in range(tries(20_000)):
        machines = Machines()
        for each in ORDER:
            machines.start(each)
            machines.transfer(each)
        live_on(machines, dice)
        # The cluster is started by some of them, goes on, and all lose their power again.
        for _ in range(dice.randrange(3)):
            (first,) = machines.starters()
            machines.start(first)
            live_on(machines, dice)
        (first,) = machines.starters()
        assert machines.positions[first] == machines.saved


def live_on(machines: Machines, dice: random.Random) -> None:
    """Let members save, die, stop and come back, and then all lose their power."""
    for _ in range(dice.randrange(20)):
        inside = sorted(machines.cluster)
        outside = sorted(set(ORDER) - machines.cluster - machines.stuck)
        if not inside:
            break
        event = dice.choice(("save", "crash", "leave", "start", "transfer", "remember"))
        if event == "save":
            machines.save()
        elif event == "start" and outside:
            machines.start(dice.choice(outside))
        elif event != "start":
            getattr(machines, event)(dice.choice(inside))
    machines.power_cut(dice)


@pytest.mark.parametrize("joiner", [MemberState(READY), ready(3)], ids=["empty", "outdated"])
def test_joiners_that_outlived_their_donor_wait_for_it(joiner: MemberState) -> None:
    joiners = {name: replace(joiner, last_view=(name, "9", frozenset("bc"))) for name in "bc"}
    donor = replace(ready(14), last_view=("a", "8", frozenset("abc")), was_synced=True)
    assert starters(joiners) == []
    assert starters(joiners | {"a": donor}) == ["a"]


def test_the_last_members_need_nobody_else_when_one_of_them_was_synced() -> None:
    b, c = ((name, "9", frozenset("bc")) for name in "bc")
    told = {"b": MemberState(READY, last_view=b), "c": replace(ready(14), last_view=c, was_synced=True)}
    assert starters({name: records.parse(MemberState, records.to_json(each)) for name, each in told.items()}) == ["c"]


def test_a_member_without_data_never_starts_what_others_have() -> None:
    assert starters({"a": MemberState(READY), "b": ready(0), "c": MemberState(READY)}) == ["b"]


def test_it_waits_for_who_is_missing_and_says_for_whom() -> None:
    decision = decide("a", ORDER, {"a": ready(9), "b": ready(3)})
    assert (decision.action, decision.reason) == ("wait", "waits for c, which does not answer")
    busy = MemberState(BUSY, reason="runs without a majority")
    assert (
        decide("a", ORDER, {"a": ready(9), "b": ready(3), "c": busy}).reason
        == "waits for c, which runs without a majority"
    )


def test_a_person_can_give_up_who_does_not_answer_and_nobody_else() -> None:
    assert starters({"a": ready(3), "b": ready(9, without=("c",))}) == ["b"]
    assert starters({"a": ready(3), "b": ready(9, without=("c",)), "c": ready(12)}) == ["c"]
    assert starters({"a": ready(3), "b": ready(9, without=("c",)), "c": MemberState(BUSY)}) == []


def test_who_finds_a_running_cluster_joins_it() -> None:
    assert decide("a", ORDER, {"a": ready(9), "b": MemberState(RUNS)}).action == "join"


def test_data_of_two_clusters_are_for_a_person_to_judge() -> None:
    decision = decide(
        "a", ORDER, {"a": ready(9), "b": ready(9), "c": MemberState(READY, cluster="another", position=4)}
    )
    assert decision.action == "wait"
    assert "different clusters" in decision.reason


def test_nobody_starts_or_joins_while_a_member_gets_the_data_of_an_earlier_moment() -> None:
    restoring = MemberState(RESTORING)
    for other in (ready(9), MemberState(RUNS, cluster=CLUSTER, position=9)):
        decision = decide("b", ORDER, {"a": restoring, "b": ready(9), "c": other})
        assert (decision.action, "waits for a" in decision.reason) == ("wait", True)


def test_restored_data_win_over_newer_ones_that_were_left() -> None:
    restored = MemberState(READY, cluster="restored 1", position=3, ended_histories=frozenset({CLUSTER}))
    assert starters({"a": restored, "b": ready(900), "c": ready(901)}) == ["a"]
    # Whoever ran the former cluster last may have a note that would allow it to start alone.
    note = ("run 1", "7", frozenset({"run 1"}))
    last = replace(ready(900), last_view=note, was_synced=True)
    assert starters({"a": restored, "b": last, "c": ready(901)}) == ["a"]
    # A power cut of all before the others had their copy, and the one with these data is away or has lost them.
    gone = MemberState(READY)
    assert (
        starters({"a": gone, "b": replace(ready(900), ended_histories=frozenset({CLUSTER})), "c": ready(901)}) == []
    )
    # The one with these data is away: the others wait for it, also once they have heard of the restore.
    heard = replace(ready(900), ended_histories=frozenset({CLUSTER}))
    assert starters({"b": heard, "c": ready(901)}) == []
    assert decide("b", ORDER, {"b": heard, "c": ready(901)}).reason == "waits for a, which does not answer"


def test_who_still_runs_with_data_that_were_left_is_nobody_to_join() -> None:
    restored = MemberState(READY, cluster="restored 1", position=3, ended_histories=frozenset({CLUSTER}))
    assert (
        decide(
            "a", ORDER, {"a": restored, "b": MemberState(RUNS, cluster=CLUSTER, position=900), "c": ready(9)}
        ).action
        == "wait"
    )
    assert decide("c", ORDER, {"a": replace(restored, phase=RUNS), "c": ready(9)}).action == "join"


def view(writer: str, members: tuple[str, ...] = ORDER, *, primary: bool = True, state: int = 4) -> ServerStatus:
    return ServerStatus(
        primary, is_ready=primary, wsrep_state=state, members=members, cluster=CLUSTER, position=1, writer=writer
    )


def test_the_writer_is_who_all_members_know_as_such() -> None:
    assert [role_of(own, view("b")) for own in ORDER] == ["replica", "writer", "replica"]
    assert role_of("b", view("b", primary=False)) == ""
    assert role_of("b", view("b", state=1)) == ""


def test_a_writer_is_replaced_when_it_has_left_the_cluster_only() -> None:
    assert not should_claim(view("b"))
    assert should_claim(view("b", members=("a", "c")))
    assert should_claim(view(""))
    assert not should_claim(view("b", members=("a",), primary=False))


def test_a_writer_is_gone_when_the_cluster_has_no_such_member() -> None:
    status = {"wsrep_cluster_status": "Primary", "wsrep_ready": "ON", "wsrep_local_state": "4"}
    assert not should_claim(parse_server_status(status, ["c", "a"], "a"))
    assert should_claim(parse_server_status(status, ["c", "b"], "a"))


def test_a_joiner_gives_up_soon_when_a_member_waits_for_it_and_late_when_all_are_silent() -> None:
    assert is_stranded([READY, BUSY], 16.0)
    assert not is_stranded([READY, BUSY], 6.0), "one slow answer of the donor"
    assert not is_stranded([BUSY], 60.0), "the donor may be busy with the transfer"
    assert is_stranded([], 121.0), "only a member that is ready can be forced"


def test_a_member_is_left_out_when_others_serve_and_do_not_count_it() -> None:
    without = MemberState(role="writer", members=("a", "c"))
    assert is_left_out("b", [without, MemberState()])
    assert not is_left_out("b", [without, MemberState(role="replica", members=ORDER)]), "it catches up"
    assert not is_left_out("b", [MemberState(), MemberState()]), "it is cut off"
    assert not is_left_out("b", [MemberState(BUSY), MemberState()]), "nobody has a majority"


@pytest.mark.parametrize(
    ("said", "state", "words"),
    [
        ('{"phase": "ready", "position": 7, "why": "waits for c, which does not answer"}', State.DOWN, "waits for c"),
        ('{"phase": "busy", "why": "starts, and catches up with the other members"}', State.STARTING, "catches up"),
        ('{"phase": "busy", "why": "runs without a majority"}', State.DOWN, "majority"),
    ],
)
def test_status_says_why_a_member_does_not_serve(said: str, state: State, words: str) -> None:
    reading = read_member(http_answer(said), force_command="FORCE")
    assert reading.state is state
    assert words in reading.reason
    assert ("FORCE" in reading.remedy) == ("waits for c" in words)


def test_a_note_that_is_not_whole_is_none() -> None:
    text = "my_uuid: x\n#vwbeg\nview_id: 3 x 12\nbootstrap: 0\nmember: x 0\nmember: y 0\n#vwend\n"
    assert parse_last_view(text) == ("x", "3 x 12", frozenset("xy"))
    assert parse_last_view(text[:40]) is None
    assert parse_last_view("") is None
