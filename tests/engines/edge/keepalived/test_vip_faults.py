"""Edge hosts, their lines and their gateway, on a clock of their own: who holds the floating address in each fault.

keepalived is played as it is set up here (adverts, patience, points); `vip_watch` judges as on a server.
"""

import heapq
import random
from collections.abc import Callable
from functools import partial
from itertools import count, groupby

import pytest

from holdfast.engines.edge.keepalived.build import (
    ADVERT_INTERVAL_S,
    HOLDER_BONUS,
    PEER_MEMORY_S,
    SILENT_ADVERTS,
    STEP_ADVERTS,
    arp_interval_s,
    priority,
)
from holdfast.engines.edge.keepalived.service.gateway import UPLINK_SETTLE_S, Gateway, RoutedGateway, Uplink
from holdfast.engines.edge.keepalived.service.peers import ADVERT_POLL_S, HOLDER_QUERY_S, Peers, Situation

GATEWAY, VIP = "g", "vip"
STEP_S, LAN_S = 0.005, 0.001
# From one to another, and what: "advert", "ask", "ping" or "garp"; how long that takes, None when it is lost.
Line = Callable[[str, str, str], float | None]


class Host:
    """keepalived and vip-watch on one host."""

    def __init__(self, world: "World", name: str) -> None:
        self.world, self.name, self.place = world, name, world.names.index(name)
        self.on = True
        self.taken_s: float | None = None
        self.yields = False
        self.due_s = self.patience_s
        self.advert_s = self.garp_s = self.look_s = self.asked_s = 0.0
        others = [each for each in world.names if each != name]
        self.gateway = Gateway(name, VIP, PEER_MEMORY_S)
        if world.provider_s:
            self.gateway = RoutedGateway(
                name, VIP, world.provider_s + 3, Uplink(0.0), lambda: self.taken_s is not None
            )
        self.peers = Peers(name, others, self.held_s, PEER_MEMORY_S, self.gateway)
        self.peers.situation_since_s = 0.0

    @property
    def patience_s(self) -> float:
        return self.world.now_s + (SILENT_ADVERTS + STEP_ADVERTS * self.place) * ADVERT_INTERVAL_S + 0.01

    @property
    def points(self) -> int:
        return priority(self.place, len(self.world.names)) + (HOLDER_BONUS if self.taken_s is not None else 0)

    def held_s(self) -> float | None:
        return None if self.taken_s is None else self.world.now_s - self.taken_s

    def live(self) -> None:
        now_s = self.world.now_s
        if self.taken_s is None and not self.yields and now_s >= self.due_s:
            self.taken_s, self.advert_s, self.garp_s = now_s, now_s, now_s
        if self.taken_s is not None and now_s >= self.advert_s:
            self.advert_s += ADVERT_INTERVAL_S
            self.tell(self.points)
        if self.taken_s is not None and now_s >= self.garp_s:
            self.garp_s += arp_interval_s(self.place)
            self.world.send(self.name, GATEWAY, "garp", lambda: setattr(self.world, "believed", self.name))
        if now_s >= self.look_s:
            self.watch(now_s)

    def tell(self, points: int) -> None:
        for other in self.peers.peer_names:
            self.world.send(self.name, other, "advert", partial(self.world.hosts[other].hear, self.name, points))

    def hear(self, sender: str, points: int) -> None:
        """As keepalived does: more points win, and a farewell is answered at once."""
        self.peers.record_advert(sender, points, self.world.now_s)
        if points == 0:
            self.due_s = min(self.due_s, self.world.now_s + 0.01 + 0.01 * self.place)
        elif points > self.points:
            self.taken_s, self.due_s = None, self.patience_s

    def watch(self, now_s: float) -> None:
        """As `poll_peers_forever` does."""
        found = self.peers.find_reason_to_yield(now_s)
        if found is not None and bool(found) != self.yields:
            self.yields, self.due_s = bool(found), self.patience_s
            if self.yields and self.taken_s is not None:
                self.taken_s = None
                self.tell(0)
        if now_s - self.asked_s >= self.peers.query_interval_s(now_s):
            self.asked_s = now_s
            self.ask()
        self.look_s = now_s + min(
            ADVERT_POLL_S if self.peers.situation is Situation.GETS_ADVERTS else HOLDER_QUERY_S,
            self.peers.query_interval_s(now_s),
        )

    def ask(self) -> None:
        for other in self.peers.peer_names:
            self.world.send(self.name, other, "ask", partial(self.world.hosts[other].answer, self))
        silent = self.peers.situation is Situation.MISSES_ADVERTS
        for name, (_, target) in self.gateway.pings_to_send(GATEWAY, self.taken_s is not None, silent).items():
            self.gateway.pings_sent[name] += 1
            arrive = partial(self.world.answer, name) if target == GATEWAY else partial(self.world.visit, self)
            self.world.send(self.name, GATEWAY, "ping", arrive)

    def answer(self, asker: "Host") -> None:
        text = self.peers.make_answer(self.world.now_s)
        self.world.send(
            self.name, asker.name, "ask", lambda: asker.peers.record_answer(self.name, text, self.world.now_s)
        )


class World:
    """All hosts, and what is under way between them.

    ``provider_s``: how long a provider takes to move the address; the gateway is then on a network of its own.
    """

    def __init__(self, names: str = "abc", provider_s: float = 0.0) -> None:
        self.names, self.now_s, self.believed, self.provider_s = names, 0.0, "", provider_s
        self.line: Line = lambda _source, _target, _what: LAN_S
        self.under_way: list[tuple[float, int, str, Callable[[], None]]] = []
        self.number = count()
        self.hosts: dict[str, Host] = {}
        self.hosts |= {name: Host(self, name) for name in names}
        self.run(8.0)

    def send(self, source: str, target: str, what: str, arrive: Callable[[], None]) -> None:
        if (takes_s := self.line(source, target, what)) is not None:
            takes_s += self.provider_s if what == "garp" else 0.0
            heapq.heappush(self.under_way, (self.now_s + takes_s, next(self.number), target, arrive))

    def answer(self, source: str) -> None:
        """The gateway answers to whoever it believes to have an address."""
        if target := self.believed if source == VIP else source:
            gateway = self.hosts[target].gateway
            self.send(GATEWAY, target, "ping", lambda: gateway.record_reply(source, self.now_s))

    def visit(self, visitor: Host) -> None:
        """A ping to the floating address is answered if it leads to a host that has it."""
        if (host := self.hosts.get(self.believed)) and host.on and host.taken_s is not None:
            self.send(GATEWAY, visitor.name, "ping", lambda: visitor.gateway.record_reply(VIP, self.now_s))

    def run(self, for_s: float) -> list[str]:
        """Let time pass; who held the address at each moment."""
        seen, until_s = [], self.now_s + for_s
        while self.now_s < until_s:
            self.now_s += STEP_S
            while self.under_way and self.under_way[0][0] <= self.now_s:
                _, _, target, arrive = heapq.heappop(self.under_way)
                if target == GATEWAY or self.hosts[target].on:
                    arrive()
            for host in self.hosts.values():
                if host.on:
                    host.live()
            seen.append("".join(name for name, host in self.hosts.items() if host.on and host.taken_s is not None))
        return seen


def longest_s(seen: list[str], holders: Callable[[str], bool]) -> float:
    """How long without a break it was so."""
    longest = run = 0
    for each in seen:
        run = run + 1 if holders(each) else 0
        longest = max(longest, run)
    return longest * STEP_S


def cut(*pairs: str, only: str = "") -> Line:
    """Nothing passes from the first of each pair to the second (``*``: everybody)."""

    def line(source: str, target: str, what: str) -> float | None:
        lost = {source + target, f"*{target}", f"{source}*"} & set(pairs) and only in ("", what)
        return None if lost else LAN_S

    return line


def slow(name: str, delay_s: float, spread_s: float) -> Line:
    dice = random.Random(1)
    return lambda source, target, _what: (
        delay_s + dice.uniform(-spread_s, spread_s) if name in (source, target) else LAN_S
    )


def lossy(name: str, share: float) -> Line:
    dice = random.Random(1)
    return lambda source, target, _what: None if name in (source, target) and dice.random() < share else LAN_S


# Fault, its line, how long two may hold the address and how long nobody may.
FAULTS = {
    "the line between holder and first standby": (cut("ab", "ba"), 0.0, 0.0),
    "half of that line": (cut("ab"), 0.0, 0.0),
    "only adverts": (cut("ab", "ac", "ba", "ca", only="advert"), 0.0, 0.0),
    "the holder hears nobody": (cut("*a"), 0.0, 1.5),
    "nobody hears the holder": (cut("a*"), 1.2, 0.4),
    "the holder is cut off, but not from customers": (cut("ab", "ba", "ac", "ca"), 1.2, 0.4),
    "a standby is cut off, but not from customers": (cut("ab", "ba", "cb", "bc"), 4.0, 0.0),
    "a standby hears nobody": (cut("*b"), 0.0, 0.0),
    "the holder is slow": (slow("a", 0.2, 0.04), 0.5, 0.4),
    "a standby is slow": (slow("b", 0.2, 0.04), 0.0, 0.0),
    "the holder loses packets": (lossy("a", 0.3), 0.0, 0.0),
    "a standby loses packets": (lossy("b", 0.3), 0.0, 0.0),
}


@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.slow
def test_one_host_holds_the_address(fault: str) -> None:
    world = World()
    assert world.run(1.0)[-1] == "a"
    world.line, two_s, none_s = FAULTS[fault]
    seen = world.run(40.0)
    world.line = cut()
    after = world.run(5.0)
    assert longest_s(seen, lambda each: len(each) > 1) <= two_s
    assert longest_s(seen, lambda each: not each) <= none_s
    assert len(after[-1]) == 1
    assert longest_s(after, lambda each: len(each) != 1) <= 0.4


def test_of_two_edge_hosts_the_gateway_knows_the_holder() -> None:
    world = World("ab")
    world.line = cut("ab", "ba")
    seen = world.run(40.0)
    assert longest_s(seen, lambda each: len(each) > 1) <= 1.2
    assert longest_s(seen, lambda each: not each) == 0
    world.line = lambda source, target, _what: None if GATEWAY in (source, target) or source != target else LAN_S
    assert world.run(100.0)[-1] == "ab", "without it neither can know"


@pytest.mark.parametrize("dead", ["a", "ab", "ac", "bc"])
def test_whoever_is_left_serves_at_once(dead: str) -> None:
    world = World()
    for name in dead:
        world.hosts[name].on = False
    seen = world.run(20.0)
    assert longest_s(seen, lambda each: not each) <= 0.45
    assert len(seen[-1]) == 1


PROVIDER_S = 5.0


@pytest.mark.slow
@pytest.mark.parametrize(
    ("names", "line", "holders"),
    [
        pytest.param("abc", cut("ab", "ba", "ac", "ca"), ["a", "ab", "b"], id="the holder's private card"),
        pytest.param("abc", cut("ab", "ba", "cb", "bc"), ["a"], id="a standby's private card"),
        pytest.param("ab", cut("ab", "ba"), ["a"], id="the private network of two"),
        pytest.param("abc", cut("ag", "ga"), ["a", "b"], id="the holder's public card"),
        pytest.param("abc", cut("ag", "ga", "bg", "gb"), ["a", "c"], id="two public cards"),
        pytest.param("abc", cut("g*"), ["a"], id="the gateway answers nobody"),
    ],
)
def test_a_providers_address_moves_once_at_most(names: str, line: Line, holders: list[str]) -> None:
    world = World(names, PROVIDER_S)
    world.line = line
    seen = world.run(PEER_MEMORY_S + 10)
    world.line = cut()
    seen += world.run(2 * UPLINK_SETTLE_S)
    assert [each for each, _ in groupby(filter(None, seen))] == holders
    assert longest_s(seen, lambda each: not each) <= 0.4


@pytest.mark.parametrize(("dead", "none_s"), [("a", 0.45), ("ab", 0.45), ("bc", PROVIDER_S + 3)])
def test_whoever_is_left_gets_a_providers_address(dead: str, none_s: float) -> None:
    world = World(provider_s=PROVIDER_S)
    for name in dead:
        world.hosts[name].on = False
    seen = world.run(20.0)
    assert longest_s(seen, lambda each: not each) <= none_s
    assert len(seen[-1]) == 1
