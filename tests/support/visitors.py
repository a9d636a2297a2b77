"""Seeded traffic of a shop, as lines of the edge's access log, and the judgement of it at any moment."""

import json
import math
import random
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import patch

from holdfast.core.contract.hooks.traffic import STATUS_SAMPLE_BYTES, CheckResults, Traffic
from holdfast.core.status.traffic_analysis import assess_logs
from holdfast.engines.edge.nginx.service import traffic as collector

EPOCH_S = 1_800_000_000
# Method, path, weight, and the usual duration.
PAGES = (
    ("GET", "/", 30, 0.04),
    ("GET", "/product/{}", 35, 0.06),
    ("GET", "/search", 13, 0.1),
    ("GET", "/report", 2, 1.5),
    ("GET", "/account", 5, 0.01),
    ("POST", "/login", 3, 0.25),
    ("POST", "/pay", 4, 0.4),
)


@dataclass(frozen=True)
class Hit:
    at_s: float
    client: str
    method: str
    path: str
    status: int = 200
    duration_s: float = 0.02
    mode: str = ""
    agent: str = "Firefox"
    crawler: str = ""
    server: str = "10.0.0.2:80"
    # The wait in the balancer, which comes on top of ``duration_s``.
    waited_s: float = 0.0

    @property
    def end_s(self) -> float:
        return self.at_s + self.waited_s + self.duration_s

    def line(self) -> str:
        fields = {"at": f"{EPOCH_S + self.end_s:.3f}", "client": self.client, "method": self.method}
        fields |= {"uri": self.path, "status": str(self.status), "server_status": str(self.status)}
        fields |= dict.fromkeys(("seconds", "server_seconds"), f"{self.waited_s + self.duration_s:.3f}")
        fields |= {"waited_ms": f"{self.waited_s * 1000:.0f}", "crawler": self.crawler}
        fields |= {"server": self.server, "host": "shop.example", "agent": self.agent, "padding": "." * 120}
        return json.dumps(fields | {"application": "shop", "mode": self.mode}, separators=(",", ":")) + "\n"


def customers(seed: int, until_s: float, visits_per_s: float, address: str = "") -> Iterator[Hit]:
    """Visitors come in waves, open a few pages with their pictures, and meet the ordinary errors of a site."""
    luck, arrival_s = random.Random(seed), 0.0
    while (arrival_s := arrival_s + luck.expovariate(visits_per_s * (1 + 0.6 * math.sin(arrival_s / 170)))) < until_s:
        client, at_s = address or f"10.9.{luck.randrange(250)}.{luck.randrange(250)}", arrival_s
        for _ in range(luck.randint(1, 7)):
            ((method, path, _, usual_s),) = luck.choices(PAGES, [page[2] for page in PAGES])
            status = 302 if path == "/account" else 401 if path == "/login" and luck.random() < 0.3 else 200
            status = luck.choices((status, 500, 499, 404), (985, 3, 6, 6))[0]
            duration_s = usual_s * luck.lognormvariate(0, 0.7)
            yield Hit(at_s, client, method, path.format(luck.randrange(900)), status, duration_s)
            if method == "GET" and status == 200:
                name = luck.choice(("cat", "dog", "owl", "fox", "bee"))
                yield Hit(at_s + duration_s, client, "GET", f"/uploads/photos/{name}.jpg")
            at_s += duration_s + luck.expovariate(1 / 8)


def scanner(
    seed: int, from_s: float, until_s: float, statuses: tuple[int, ...] = (404, 404, 403, 500)
) -> Iterator[Hit]:
    """It opens the home page, and then tries paths that do not exist, and odd searches."""
    luck = random.Random(seed)
    yield Hit(from_s, "10.6.6.6", "GET", "/")
    for step in range(1, int(3 * (until_s - from_s))):
        path = "/search" if step % 5 == 0 else "/" + "".join(luck.choices("abcdefgh", k=6)) + ".php"
        yield Hit(from_s + step / 3, "10.6.6.6", "GET", path, 500 if path == "/search" else luck.choice(statuses))


def during(hits: Iterable[Hit], from_s: float, until_s: float, fault: Callable[[Hit], Iterable[Hit]]) -> list[Hit]:
    return [each for hit in hits for each in (fault(hit) if from_s <= hit.at_s < until_s else (hit,))]


def answering(prefix: str = "/", share: float = 1, **changes: object) -> Callable[[Hit], list[Hit]]:
    """A fault that changes a share of the answers below a path."""
    luck = random.Random(0)
    return lambda hit: [replace(hit, **changes) if hit.path.startswith(prefix) and luck.random() < share else hit]


def judge(folder: Path, hits: Iterable[Hit], times_s: Iterable[float], certificate: str = "") -> Iterator[Traffic]:
    """Write the log up to each time, and judge it with the collector and the sample size of the servers."""
    waiting, log = sorted(hits, key=lambda hit: hit.end_s, reverse=True), folder / "access.log"
    log.write_text("")
    for now_s in times_s:
        with log.open("a") as file:
            while waiting and waiting[-1].end_s <= now_s:
                file.write(waiting.pop().line())
        with patch.object(collector, "time", SimpleNamespace(time=lambda now_s=now_s: EPOCH_S + now_s)):
            answer = collector.collect(str(log), {"10.0.0.2": "b"}, STATUS_SAMPLE_BYTES, ["shop"], certificate)
        (traffic,) = assess_logs([json.loads(json.dumps(answer))], True, CheckResults())
        yield traffic
