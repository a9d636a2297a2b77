"""The switch between sites as a state machine, explored in every order of events with the rules that servers use.

Assumed, not checked: within a site Patroni has one leader, which has all that this site acknowledged; it promotes
only without a fence and through an open gate; and that check and the promotion are one step.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from typing import NamedTuple

import pytest

from holdfast.core.contract.hooks.site_state import Message, Report, Term
from holdfast.engines.database.postgres.service import standby
from holdfast.features.sites.engine.service import gate

pytestmark = pytest.mark.slow

FIRST = Term(1, "north")
OTHER = {"north": "south", "south": "north"}


class Host(NamedTuple):
    """``log``: how many commits it has. ``told``: term, fenced and log as it last reported them, however long ago."""

    site: str
    term: Term = FIRST
    open: bool = False
    writes: bool = False
    log: int = 0
    told: tuple[int, bool, int] | None = None
    order: Term | None = None


class World(NamedTuple):
    """``commits``: the site that acknowledged each one."""

    hosts: tuple[Host, ...]
    fenced: frozenset[str] = frozenset({"south"})
    commits: tuple[str, ...] = ()

    def but(self, index: int, host: Host) -> "World":
        return World((*self.hosts[:index], host, *self.hosts[index + 1 :]), self.fenced, self.commits)

    def at(self, site: str) -> list[str]:
        return [str(index) for index, each in enumerate(self.hosts) if each.site == site]

    @property
    def term(self) -> Term:
        return max(each.term for each in self.hosts)


def gossip(world: World, index: int) -> Iterator[World]:
    """A host hears of a greater term; or it hears only those that agree with it, and decides on its gate."""
    host = world.hosts[index]
    for term in {each.term for each in world.hosts if each.term > host.term}:
        yield world.but(index, host._replace(term=term, open=host.open and term.site == host.site))
    if host.open:
        return
    heard = {str(number): Message(each.term, each.open, {}) for number, each in enumerate(world.hosts)}
    if gate.may_serve(host.term, host.site, world.at(host.site), world.at(OTHER[host.site]), heard, host.order):
        yield world.but(index, host._replace(open=True))


def database(world: World, index: int) -> Iterator[World]:
    """What PostgreSQL and Patroni do: commit, stop, stream, promote."""
    host = world.hosts[index]
    if host.writes:
        yield world.but(index, host._replace(writes=False))
        if not world.commits:
            yield world.but(index, host._replace(log=1))._replace(commits=(host.site,))
        return
    yield world.but(index, host._replace(log=len(world.commits)))
    led = any(each.writes for each in world.hosts if each.site == host.site)
    if host.open and host.site not in world.fenced and not led and host.site not in world.commits[host.log :]:
        yield world.but(index, host._replace(writes=True))


def follower(world: World, index: int) -> Iterator[World]:
    """What `site.reconcile_step` does: fence, report, lift the fence."""
    host = world.hosts[index]
    ours = host.term.site == host.site
    fenced = not ours and host.site in world.fenced and not host.writes
    yield world.but(index, host._replace(told=(host.term.number, fenced, host.log)))
    if not ours:
        yield world._replace(fenced=world.fenced | {host.site})
    elif host.open and host.site in world.fenced:
        told = {str(number): each.told for number, each in enumerate(world.hosts) if each.told}
        reports = {name: Report(term, False, shut, False, [log], 0, {}) for name, (term, shut, log) in told.items()}
        if standby.may_write(host.term, world.at(host.site), world.at(OTHER[host.site]), reports):
            yield world._replace(fenced=world.fenced - {host.site})


def planned(world: World) -> Iterator[World]:
    """An operator switches there and back, without waiting for anything. Hosts lose power at any time."""
    for index, host in enumerate(world.hosts):
        if world.term.number < 3 and host.site != world.term.site:
            yield world.but(index, host._replace(term=Term(world.term.number + 1, host.site)))
        yield world.but(index, host._replace(open=False, writes=False))
        for events in (gossip, database, follower):
            yield from events(world, index)


def lost(world: World) -> Iterator[World]:
    """North is given up, and stays dark until south serves. Then it comes back, and hears whom it likes."""
    for index, host in enumerate(world.hosts):
        if host.site == "south":
            order = Term(2, "south", lost=True)
            yield world.but(index, host._replace(term=order, order=order))
            if host.open:
                yield world._replace(commits=("south",))
        yield world.but(index, host._replace(open=False, order=None))
        if host.site == "south" or world.commits:
            yield from gossip(world, index)


@dataclass(frozen=True)
class Model:
    """What can happen, what must always hold, and what must always stay within reach."""

    events: Callable[[World], Iterator[World]]
    safe: Callable[[World], bool]
    done: Callable[[World], bool]

    def check(self, north: int, south: int) -> None:
        start = World((Host("north"),) * north + (Host("south"),) * south)
        sources: dict[World, list[World]] = defaultdict(list, {start: []})
        for world in (queue := [start]):
            assert self.safe(world), f"unsafe: {world}"
            for after in self.events(world):
                if after == world:
                    continue
                if not (predecessors := sources[after]) and after != start:
                    queue.append(after)
                predecessors.append(world)
        ends = [each for each in queue if self.done(each)]
        while ends:
            ends += sources.pop(ends.pop(), [])
        assert not sources, f"stuck: {next(iter(sources))}"


PLANNED = Model(
    planned,
    safe=lambda world: [each.log for each in world.hosts if each.writes] in ([], [len(world.commits)]),
    done=lambda world: any(each.writes and each.term == Term(3, each.site) for each in world.hosts),
)
LOST = Model(
    lost,
    safe=lambda world: not any(each.open for each in world.hosts if each.site == "north"),
    done=lambda world: all(each.open for each in world.hosts if each.site == "south"),
)


def test_a_planned_switch_has_one_writer_with_every_commit_and_can_always_end() -> None:
    PLANNED.check(north=1, south=2)


@pytest.mark.parametrize(("north", "south"), [(3, 1), (3, 3)])
def test_a_site_that_was_given_up_never_serves_again_by_itself(north: int, south: int) -> None:
    LOST.check(north, south)


@pytest.mark.parametrize(
    "blind",
    [
        lambda report, _term: replace(report, fenced=True),
        lambda report, _term: replace(report, position=[0]),
        lambda report, term: replace(report, term=term.number),
    ],
    ids=["fence", "position", "term"],
)
def test_the_model_fails_without_each_condition_of_a_promotion(
    monkeypatch: pytest.MonkeyPatch, blind: Callable[[Report, Term], Report]
) -> None:
    rule = standby.may_write

    def careless(term: Term, near: list[str], far: list[str], reports: dict[str, Report]) -> bool:
        return rule(term, near, far, {host: blind(each, term) for host, each in reports.items()})

    monkeypatch.setattr(standby, "may_write", careless)
    with pytest.raises(AssertionError, match="unsafe"):
        PLANNED.check(1, 1)


def test_the_model_fails_when_one_host_of_the_other_site_is_believed(monkeypatch: pytest.MonkeyPatch) -> None:
    rule = gate.may_serve
    monkeypatch.setattr(
        gate, "may_serve", lambda term, site, near, far, *rest: rule(term, site, near, far[:1], *rest)
    )
    with pytest.raises(AssertionError, match="unsafe"):
        LOST.check(1, 3)
