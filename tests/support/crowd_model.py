"""The balancer's real gate, in virtual time, between imitated visitors and imitated application servers."""

import heapq
import random
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from itertools import count

from lupa.lua54 import LuaRuntime

from holdfast.core.contract.templates import render

PATIENCE_S, TICK_S = 10, 0.05
INSTANCES = ("a", "b", "c")


class Workers:
    """A number of workers, or of connections to a database, with a queue before them."""

    def __init__(self, model: "Model", size: float) -> None:
        self.model, self.size, self.busy, self.queue = model, size, 0, deque()

    def work(self, duration_s: float, done: Callable[[], None]) -> None:
        job = (duration_s, done, next(self.model.numbers))
        self.queue.append(job)
        if self.model.queue_timeout_s:
            self.model.at(self.model.now + self.model.queue_timeout_s, partial(self._give_up, job))
        self._start()

    def _give_up(self, job: tuple) -> None:
        if job in self.queue:
            self.queue.remove(job)
            job[1](has_failed=True)

    def _start(self) -> None:
        while self.queue and self.busy < self.size:
            duration_s, done, _ = self.queue.popleft()
            self.busy += 1
            self.model.at(self.model.now + duration_s, partial(self._end, done))

    def _end(self, done: Callable[[], None]) -> None:
        if self.model.now < self.model.paused_until_s:
            self.model.at(self.model.paused_until_s, partial(self._end, done))
            return
        self.busy -= 1
        done()
        self._start()


class Processors:
    """Cores that any number of processes share evenly."""

    def __init__(self, model: "Model", size: float) -> None:
        self.model, self.size, self.jobs, self.progress_s, self.updated_s, self.version = model, size, [], 0.0, 0.0, 0

    def _advance(self) -> None:
        self.progress_s += (self.model.now - self.updated_s) * min(1, self.size / max(len(self.jobs), 1))
        self.updated_s = self.model.now

    def work(self, duration_s: float, done: Callable[[], None]) -> None:
        self._advance()
        heapq.heappush(self.jobs, (self.progress_s + duration_s, next(self.model.numbers), done))
        self._plan()

    def _plan(self) -> None:
        self.version += 1
        if self.jobs:
            left_s = (self.jobs[0][0] - self.progress_s) / min(1, self.size / len(self.jobs))
            self.model.at(self.model.now + max(left_s, 0), partial(self._end, self.version))

    def _end(self, version: int) -> None:
        if version == self.version:
            self._advance()
            done = heapq.heappop(self.jobs)[2]
            self._plan()
            done()


@dataclass
class Visit:
    kind: str
    began_s: float
    outcome: str = "left"
    took_s: float = PATIENCE_S


@dataclass
class Model:
    """``bottleneck`` is "workers", "processors" or "database": ``size`` for each instance; a database is shared."""

    bottleneck: str = "workers"
    size: float = 4
    edges: int = 1
    fixed: int | None = None
    seed: int = 0
    now: float = 0.0
    paused_until_s: float = 0.0
    slowdown_s: float = 0.0
    # A request that has waited this long for a worker gets an error, as do all visits of the kind "broken".
    queue_timeout_s: float = 0.0
    is_leader_changing: bool = False
    probe_s: float = 0.002
    visits: list[Visit] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.random, self.numbers, self._events = random.Random(self.seed), count(), []
        self.lua = LuaRuntime()
        names = ("routes", "limits", "gates")
        parts = (render("holdfast.engines.edge.haproxy", f"{name}.lua.j2", web_connections=16384) for name in names)
        self.gates = self.lua.execute("\n".join((*parts, "return gates")))
        self.edge_gates = [self.gates.new(self.fixed, 0) for _ in range(self.edges)]
        make = Processors if self.bottleneck == "processors" else Workers
        shared = Workers(self, self.size * len(INSTANCES)) if self.bottleneck == "database" else None
        self._servers = {name: shared or make(self, self.size) for name in INSTANCES}
        self.in_flight, self.most_in_flight = dict.fromkeys(INSTANCES, 0), 0
        self.use_instances(*INSTANCES)
        self.at(0, self._tick)

    @property
    def _now_ms(self) -> int:
        return round(self.now * 1000)

    def at(self, time_s: float, action: Callable[[], None]) -> None:
        heapq.heappush(self._events, (time_s, next(self.numbers), action))

    def run(self, until_s: float) -> None:
        while self._events[0][0] <= until_s:
            self.now, _, action = heapq.heappop(self._events)
            action()

    def use_instances(self, *names: str, has_loss: bool = False) -> None:
        self._in_use = names
        for gate in self.edge_gates:
            self.gates.use_instances(gate, self.lua.table(*names), has_loss)

    def _tick(self) -> None:
        self.at(self.now + TICK_S, self._tick)
        for gate in self.edge_gates:
            self.gates.tick(gate, self.is_leader_changing, self._now_ms)
            if self.gates.begin_probe(gate, self._now_ms):
                self._probe(gate, self._in_use, 0)

    def _probe(self, gate: object, names: tuple[str, ...], slowest_s: float) -> None:
        if not names:
            self.gates.end_probe(gate, slowest_s * 1000, self._now_ms)
            return
        began_s = self.now

        def go_on(**_: bool) -> None:
            self._probe(gate, names[1:], max(slowest_s, self.now - began_s))

        if self.bottleneck == "database":
            self.at(self.now + self.probe_s, go_on)
        else:
            self._servers[names[0]].work(self.probe_s, go_on)

    def send(self, kind: str, url: str, work_s: float, *, idle_s: float = 0, **fields: object) -> None:
        """Send a request that needs the bottleneck for ``work_s``, and then only waits for ``idle_s``."""
        visit, gate = Visit(kind, self.now), self.random.choice(self.edge_gates)
        self.visits.append(visit)

        def decide(request: object, is_admitted: bool) -> None:
            # Not from inside the gate, as in HAProxy.
            self.at(self.now, partial(self._begin, visit, gate, request, is_admitted, work_s, idle_s))

        fields = {"url": url, "address": "192.0.2.1", "deadline_ms": self._now_ms + 70_000, **fields}
        self.gates.arrive(gate, self.lua.table_from({**fields, "decide": decide}, recursive=True), self._now_ms)

    def _begin(self, visit: Visit, gate: object, request, is_admitted: bool, work_s: float, idle_s: float) -> None:
        if not is_admitted or self.now - visit.began_s > PATIENCE_S:
            visit.outcome, visit.took_s = "left" if is_admitted else "refused", self.now - visit.began_s
            self.gates.leave(gate, request, False, self._now_ms)
            return
        name = request.instance or min(self.random.choices(self._in_use, k=2), key=self.in_flight.get)
        self.in_flight[name] += 1
        self.most_in_flight = max(self.most_in_flight, self.in_flight[name])

        def answer(has_failed: bool) -> None:
            self.in_flight[name] -= 1
            if self.now - visit.began_s <= PATIENCE_S + idle_s:
                visit.outcome, visit.took_s = "failed" if has_failed else "served", self.now - visit.began_s
            self.gates.leave(gate, request, not has_failed, self._now_ms)

        def done(has_failed: bool = False) -> None:
            self.at(self.now + idle_s + self.slowdown_s, partial(answer, has_failed or visit.kind == "broken"))

        self._servers[name].work(work_s, done)

    def arrivals(self, begin_s: float, end_s: float, rate: float, send: Callable[[int], None]) -> None:
        """Call ``send`` with a new number at random moments, ``rate`` times a second on average."""
        time_s = begin_s
        while (time_s := time_s + self.random.expovariate(rate)) < end_s:
            self.at(time_s, partial(send, next(self.numbers)))

    def vary(self, mean_s: float, sigma: float = 0.5) -> float:
        return mean_s * self.random.lognormvariate(-(sigma**2) / 2, sigma)

    def between(self, kind: str, begin_s: float, end_s: float) -> list[Visit]:
        return [visit for visit in self.visits if visit.kind == kind and begin_s <= visit.began_s < end_s]
