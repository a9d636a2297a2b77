"""Statistics of an application's requests, and the failures or slowness (*trouble*) that they show.

Requests are counted in buckets by their age. Older buckets cover longer periods, so that a few dozen buckets can date
the start (*onset*) of trouble whether it was seconds or hours ago. `core/status/traffic_analysis.py` evaluates the
buckets.

Servers import this module, so it uses only the standard library.
"""

import re
from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from functools import lru_cache
from typing import Any

# The boundaries of the buckets, in seconds before now: steps of 2 s at first, then of 12 %, up to six hours.
AGES_S = (*range(0, 20, 2), *(round(20 * 1.12**step) for step in range(63)))
# A request counts as abandoned if its client waited this long. An earlier disconnect is probably just a new click.
ABANDONED_AFTER_S = 1.0
# The status that the edge logs if the client has closed the connection before the response.
CLIENT_CLOSED = 499
# The X-Holdfast-Mode of a request that the balancer has turned away. Any other mode means that the site is closed.
BUSY_MODE = "busy"
# The minimum durations for three degrees of slowness.
SLUGGISH_S, SLOW_S, VERY_SLOW_S = 0.2, 0.6, 2.0
# An application is failing if at least this share, and this number, of its present requests get no proper answer.
FAILING_SHARE, FAILING_COUNT = 0.05, 5
# A harm is a `Problem` once it has gone on for the first time, and raises an alert after the second, which is longer
# than any failover.
NOTABLE_S, LASTING_S = 20.0, 60.0
# How much of the access log is sampled for each bucket. A line has about 400 bytes.
STATUS_SAMPLE_BYTES = 12 * 1024
# The servers request the URLs of `checks` under this name, and keep the failures in this file (a `CheckResults`).
CHECK_AGENT, CHECK_RESULTS = "holdfast-check", "/run/prometheus-requests/checks.json"
# `Trouble.describe` mentions the time since the last affected request if it is at least this long.
_NOTABLE_PAUSE_S = 12
# A path segment with a digit, @ or % usually identifies a record or a person. API versions such as /v1/ do not.
_VARIABLE_SEGMENT = re.compile(r"(?<=/)(?!v\d/)[^/]*[\d@%][^/]*")
_ASSET = re.compile(r"\.(css|m?js|map|wasm|woff2?|[ot]tf|eot|png|jpe?g|gif|svg|ico|webp|avif)(\?|$)", re.IGNORECASE)


class Outcome(StrEnum):
    """The ways in which a request can go wrong, the worst first. Each value completes a phrase like "5 % …"."""

    FAILED = "fail"
    ABANDONED = "hang until the client gives up"
    BUSY = "are turned away"
    REFUSED = "are refused"
    REDIRECTED = "are redirected"
    VERY_SLOW = f"take over {VERY_SLOW_S:g} s"
    SLOW = f"take over {SLOW_S:g} s"
    SLUGGISH = f"take over {SLUGGISH_S:g} s"

    @property
    def is_failure(self) -> bool:
        """Whether the customer got no proper answer. The other outcomes are trouble only if they are unusual."""
        return self in (Outcome.FAILED, Outcome.ABANDONED)


class Harm(StrEnum):
    """The ways in which a route can be worse. Each value completes a phrase like "GET /cart …"."""

    FAILS = "fails"
    LOOPS = "redirects in a loop"
    REFUSES = "is refused"
    VANISHED = "has vanished"
    BUSY = "is busy"
    SLOW = "is much slower"
    STOPPED = "gets no more visitors"
    CHECK = "fails its check"
    EXPIRED = "is refused by browsers"


def classify_request(status: int, duration_s: float) -> tuple[Outcome, ...]:
    """Return what went wrong with a request; nothing for a good one."""
    if status == CLIENT_CLOSED:
        return (Outcome.ABANDONED,) if duration_s >= ABANDONED_AFTER_S else ()
    if status >= 400:
        # 501 and 505 do not count as server errors: any client can cause them with an unknown method or HTTP version.
        is_server_error = status >= 500 and status not in (501, 505)
        return (Outcome.FAILED if is_server_error else Outcome.REFUSED,)
    if status in (301, 302, 307, 308):
        return (Outcome.REDIRECTED,)
    limits = ((Outcome.VERY_SLOW, VERY_SLOW_S), (Outcome.SLOW, SLOW_S), (Outcome.SLUGGISH, SLUGGISH_S))
    return tuple(outcome for outcome, limit_s in limits if duration_s >= limit_s)


@lru_cache(maxsize=4096)
def generalize_path(path: str) -> str:
    """Return a path with "*" for each segment that identifies a record, in a form that is safe to print."""
    return _VARIABLE_SEGMENT.sub("*", path).encode("unicode_escape").decode()[:48]


def is_asset(path: str) -> bool:
    """Return whether a path names a script, a style, a font or a picture."""
    return bool(_ASSET.search(path))


@dataclass(frozen=True, slots=True)
class Request:
    """One request in an edge's log. Its texts come from the client.

    - ``at_s``: the Unix time at which it began.
    - ``path``: has no query, and is cut off before a token.
    - ``duration_s``: the time that the application took. A wait in the balancer is not part of it.
    - ``client``: the address and the name of the client's program.
    - ``server``: the host whose application answered; "" if a cache answered, or nobody.
    - ``is_anonymous``: whether it was a GET without query, body, cookie or password.
    - ``is_loop``: whether it was redirected to its own URL.
    - ``is_second_try``: whether a server with another release had answered 404 first.
    - ``weight``: the number of requests that it stands for, if only a sample of the log was read.
    - ``crawler``: the name of the client, if it declares itself a crawler.
    """

    at_s: float
    method: str
    domain: str
    path: str
    status: int
    duration_s: float
    client: tuple[str, str]
    server: str
    is_anonymous: bool = False
    is_loop: bool = False
    is_second_try: bool = False
    weight: float = 1.0
    crawler: str = ""

    @property
    def end_s(self) -> float:
        """The Unix time at which it ended."""
        return self.at_s + self.duration_s


@dataclass(slots=True)
class Bucket:
    """The requests of one application that ended between two neighbouring `AGES_S`.

    ``counts`` has the following keys. The counts are estimates if only a sample of the log was read.

    - "requests", and the name of each `Outcome`, such as "FAILED".
    - "pages": the requests for anything but assets.
    - "closed": the requests that got a maintenance page. They count under no other key.
    - "busy": the requests that were turned away. They count also as "busy.crawler" or "busy.client ADDRESS".
    - "GROUP VALUE", such as "ms 200". The groups are "ms" (the rounded duration) and "client".
    - "OUTCOME.GROUP VALUE", such as "FAILED.status 502". The groups are "status", "path", "server", "client"
      and "ms".
    """

    newest_s: float
    oldest_s: float
    counts: Counter[str] = field(default_factory=Counter)


def merge_buckets(sources: Iterable[Mapping[str, Mapping[str, int]]]) -> list[Bucket]:
    """Return all buckets, the newest first. Each source, such as an edge host, has counts by the bucket's index."""
    buckets = [Bucket(AGES_S[index], AGES_S[index + 1]) for index in range(len(AGES_S) - 1)]
    for source in sources:
        for index, counts in source.items():
            buckets[int(index)].counts.update(counts)
    return buckets


@dataclass(frozen=True, slots=True)
class Trouble:
    """An outcome that is unusually frequent now.

    - ``onset_age_s``: how long ago the first affected request began. ``count`` requests were affected since.
    - ``share``: their share of the present requests. ``usual_share`` is None if no earlier requests are known.
    - ``statuses``, ``paths``, ``servers``: the most frequent ones among the affected requests, at most three.
    - ``quiet_s``: the time since the last affected request. With few requests, the trouble may not be over yet.
    - ``only_client``: the address of the only affected client, such as a scanner, if other clients are served.
    """

    outcome: Outcome
    onset_age_s: float
    count: int
    share: float
    usual_share: float | None
    statuses: tuple[str, ...] = ()
    paths: tuple[str, ...] = ()
    servers: tuple[str, ...] = ()
    quiet_s: float = 0.0
    only_client: str = ""

    @property
    def importance(self) -> float:
        """A number for sorting troubles: the increase of the affected share. Failures count five times."""
        if self.only_client:
            return 0.0
        # If the usual share is unknown, assume that only a tenth of the present share is new.
        increase = self.share / 10 if self.usual_share is None else self.share - self.usual_share
        return increase * (5 if self.outcome.is_failure else 1)

    def describe(self) -> str:
        """Return a phrase such as "40 % fail with 500 (before: 0 %)"."""
        has_status = self.statuses and self.outcome in (Outcome.FAILED, Outcome.REFUSED)
        statuses = f" with {', '.join(self.statuses)}" if has_status else ""
        before = "" if self.usual_share is None else f" (before: {format_share(self.usual_share)})"
        client = f", all from {self.only_client}" if self.only_client else ""
        pause = f", though none in the last {self.quiet_s:.0f} s," if self.quiet_s >= _NOTABLE_PAUSE_S else ""
        return f"{format_share(self.share)} {self.outcome.value}{statuses}{before}{client}{pause}"


@dataclass(frozen=True, slots=True)
class Problem:
    """A harm that customers suffer now, on a route such as "POST /pay", or on the whole site if that is "".

    - ``is_lasting``: whether it has gone on for long enough to wake somebody.
    - ``count`` and ``share``: the affected requests since the onset, and their share of the application's requests.
    - ``example_url``: an affected URL without its query, if that was requested with GET.
    """

    harm: Harm
    route: str
    evidence: str
    onset_age_s: float
    is_lasting: bool
    count: int = 0
    share: float = 0.0
    statuses: tuple[str, ...] = ()
    servers: tuple[str, ...] = ()
    example_url: str = ""

    def describe(self) -> str:
        """Return a phrase such as "POST /pay fails: 100 % of about 50 requests got 500"."""
        return f"{self.route or 'the site'} {self.harm}: {self.evidence}"

    def as_trouble(self) -> Trouble:
        """Return the problem in the terms by which a diagnosis weighs causes."""
        outcomes = classify_request(int(self.statuses[0]), ABANDONED_AFTER_S) if self.statuses else ()
        outcome = {Harm.LOOPS: Outcome.REDIRECTED, Harm.SLOW: Outcome.SLOW, Harm.BUSY: Outcome.BUSY}.get(self.harm)
        outcome = outcome or next(iter(outcomes), Outcome.FAILED)
        return Trouble(
            outcome, self.onset_age_s, self.count, self.share, 0.0, self.statuses, (self.route,), self.servers
        )


@dataclass(frozen=True, slots=True)
class Taker:
    """A "route", "crawler" or "client" (its ``kind``), and the share of an application's time that goes to it."""

    kind: str
    name: str
    share: float

    def describe(self) -> str:
        """Return a phrase such as "the crawler GPTBot takes 60 %"."""
        name = self.name if self.kind == "route" else f"the {self.kind} {self.name}"
        return f"{name} takes {format_share(round(self.share, 1))}"


@dataclass(frozen=True, slots=True)
class Overload:
    """The requests that the balancer has turned away since ``onset_age_s`` ago, because the application was full.

    - ``crawler_count``: how many of the ``count`` came from declared crawlers.
    - ``rate``, ``share``: how many are turned away now, per second and as a share of the requests for pages.
    - ``is_crowd``: whether far more requests arrive than before. If not, each of them has become more work.
    - ``server_capacity``: the pages a second that each server answers, if a crowd shows that now.
    """

    onset_age_s: float
    count: int
    crawler_count: int
    rate: float
    share: float
    is_crowd: bool
    takers: tuple[Taker, ...] = ()
    server_capacity: float | None = None

    def describe(self) -> str:
        """Return a phrase with the number of requests and the takers. Its figures are rough, so it rarely changes."""
        text = f"{format_roughly(self.count)} requests were turned away"
        if self.crawler_count:
            is_all = self.crawler_count >= self.count
            text += f", {'all' if is_all else format_roughly(self.crawler_count)} of them from crawlers"
        return f"{text}; {self.describe_takers()}" if self.takers else text

    def describe_takers(self) -> str:
        """Return a phrase such as "GET /report takes 80 % of the application's time"."""
        return " and ".join(taker.describe() for taker in self.takers) + " of the application's time"

    def as_json(self) -> dict[str, Any]:
        """Return the overload as stable JSON data."""
        return {
            "turned_away": self.count,
            "crawlers_turned_away": self.crawler_count,
            "turned_away_per_s": round(self.rate, 2),
            "share": round(self.share, 3),
            "since_s": round(self.onset_age_s),
            "takers": [{"kind": each.kind, "name": each.name, "share": round(each.share, 2)} for each in self.takers],
        }


@dataclass(frozen=True, slots=True)
class CheckResults:
    """What a monitoring host knew at the Unix time ``at_s``, by application.

    ``problems`` are the named URLs that fail. ``headroom_warnings`` are those of `core/status/headroom.py`.
    """

    at_s: float = 0.0
    problems: Mapping[str, tuple[Problem, ...]] = field(default_factory=dict)
    headroom_warnings: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Traffic:
    """An application's requests now and before. Rates are per second; a value that is not known is None.

    - ``at_s``: the Unix time of the measurement.
    - ``new_client``: the address of a client that has begun to send many requests, and its share of all requests.
    - ``is_unreachable``: whether the requests have stopped, and the operator's computer cannot connect either.
    - ``problems``: what customers suffer, the worst first. ``is_down`` means that they get almost no page.
    - ``overload``: the requests that are turned away. They count in no other figure, and are a problem only if
      visitors are among them.
    - ``headroom_warning``: why the usual peak would not fit after the loss of a server, or "".
    """

    application: str
    at_s: float
    rate: float
    usual_rate: float | None
    median_ms: int | None
    usual_median_ms: int | None
    troubles: tuple[Trouble, ...] = ()
    new_client: tuple[str, float] | None = None
    is_unreachable: bool = False
    problems: tuple[Problem, ...] = ()
    is_down: bool = False
    overload: Overload | None = None
    headroom_warning: str = ""

    @property
    def state(self) -> str:
        """What customers get: "served", "slow", "busy", "failing" or "down". Status, alerts and console use this."""
        if self.is_down:
            return "down"
        harms = {problem.harm for problem in self.problems}
        if self.is_failing or harms - {Harm.SLOW, Harm.BUSY}:
            return "failing"
        if Harm.BUSY in harms:
            return "busy"
        return "slow" if harms else "served"

    @property
    def is_failing(self) -> bool:
        """Whether a significant share of the requests gets no proper answer now."""
        failures = [trouble for trouble in self.troubles if trouble.outcome.is_failure and not trouble.only_client]
        share, count = sum(trouble.share for trouble in failures), sum(trouble.count for trouble in failures)
        return share >= FAILING_SHARE and count >= FAILING_COUNT

    @property
    def shared_troubles(self) -> tuple[Trouble, ...]:
        """The troubles that affect more than a single client, including those that show on one route only."""
        troubles = {trouble.outcome: trouble for trouble in self.troubles if not trouble.only_client}
        for trouble in (problem.as_trouble() for problem in self.problems if problem.count):
            troubles.setdefault(trouble.outcome, trouble)
        return tuple(troubles.values())

    @property
    def is_surging(self) -> bool:
        """Whether there are several times as many requests as usual."""
        return bool(self.usual_rate and self.rate >= max(3 * self.usual_rate, 5))

    @property
    def has_dropped(self) -> bool:
        """Whether a busy application gets only a fraction of its usual requests."""
        return bool(self.usual_rate and self.usual_rate >= 1 and self.rate <= self.usual_rate / 5)

    def describe_load(self) -> str:
        """Return the rate and the median duration, each with its usual value if that is much different."""
        text = f"{_format_rate(self.rate)} requests/s" if self.rate else "no requests"
        if self.troubles and not self.rate:
            text += " in the last seconds"
        if self.usual_rate and not 0.5 < self.rate / self.usual_rate < 2:
            text += f" (before: {_format_rate(self.usual_rate)}/s)"
        if self.overload and self.overload.rate:
            text += f", {_format_rate(self.overload.rate)}/s more turned away"
        if self.median_ms:
            text += f", median {self.median_ms} ms"
            if self.usual_median_ms and self.median_ms > 2 * self.usual_median_ms:
                text += f" (before: {self.usual_median_ms} ms)"
        return text

    def as_json(self) -> dict[str, Any]:
        """Return the traffic as stable JSON data."""
        troubles = [
            {
                "outcome": trouble.outcome.name.lower(),
                "what": trouble.describe(),
                "share": round(trouble.share, 3),
                "since_s": round(trouble.onset_age_s),
                "paths": list(trouble.paths),
                "hosts": list(trouble.servers),
            }
            for trouble in self.troubles
        ]
        problems = [
            {"kind": problem.harm.name.lower(), "what": problem.describe(), "since_s": round(problem.onset_age_s)}
            for problem in self.problems
        ]
        return {
            "name": self.application,
            "state": self.state,
            "problems": problems,
            "load": self.describe_load(),
            "requests_per_s": round(self.rate, 2),
            "median_ms": self.median_ms,
            "failing": self.is_failing,
            "troubles": troubles,
            "overload": self.overload and self.overload.as_json(),
            "headroom_warning": self.headroom_warning or None,
        }


def format_share(share: float) -> str:
    """Format a share between 0 and 1 as a percentage."""
    return f"{share * 100:.1f} %" if 0 < share < 0.01 else f"{share * 100:.0f} %"


def format_roughly(number: float) -> str:
    """Format an estimate with one significant digit. In a metric's label, each new text is a new series."""
    return f"{number:.0f}" if number < 10 else f"about {float(f'{number:.1g}'):.0f}"


def _format_rate(rate: float) -> str:
    return f"{rate:.0f}" if rate >= 10 else f"{rate:.2g}"
