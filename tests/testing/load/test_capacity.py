"""The search for the highest rate that is served in time, and what was at its limit then."""

import asyncio
import json
import random
from dataclasses import replace
from typing import cast

import pytest

from holdfast.clients.http import HttpRequester, HttpResponse
from holdfast.core.contract.hooks.activity import Activity
from holdfast.core.contract.probes import Output
from holdfast.engines.database.postgres.activity import read_activity
from holdfast.testing.drills.clients import shop
from holdfast.testing.drills.clients.base import LoadError
from holdfast.testing.drills.history import Outcome
from holdfast.testing.load import crowd
from holdfast.testing.load.bottleneck import find_bottleneck
from holdfast.testing.load.fixed_rate import Tally, Visit, tally_visits
from holdfast.testing.load.measure import Capacity
from holdfast.testing.load.output import capacity_lines
from holdfast.testing.load.ramp import RateStep, highest_served_rate, next_rate
from holdfast.testing.load.service import usage
from holdfast.testing.load.usage import HostUsage, average_activities, usage_between
from holdfast.testing.load.visitors import Visitors, judge_step
from tests.support.fake_site import BusySite

IDLE = HostUsage("a", processors=4, busy_share=0.2, stolen_share=0.0, cpu_wait_share=0.1, disk_wait_share=0.05)
LATE = RateStep(400, was_served=False, p95_s=2.0)


@pytest.mark.parametrize("limit_per_s", [3, 17, 150, 420, 9000])
@pytest.mark.parametrize("noise", [0.0, 0.2])
def test_the_limit_is_found_though_single_moments_are_bad(limit_per_s: float, noise: float) -> None:
    dice, steps = random.Random(limit_per_s), list[RateStep]()
    while (rate := next_rate(steps, 20)) is not None:
        steps.append(RateStep(rate, was_served=rate <= limit_per_s and dice.random() >= noise))
        assert len(steps) < 60
    assert limit_per_s * 0.85 <= highest_served_rate(steps) <= limit_per_s


def test_a_cluster_that_serves_nobody_has_no_capacity() -> None:
    steps = list[RateStep]()
    while (rate := next_rate(steps, 20)) is not None:
        steps.append(RateStep(rate, was_served=False))
    assert highest_served_rate(steps) == 0


@pytest.mark.parametrize(
    ("took_s", "kept"),
    [([0.1] * 100, True), ([0.1] * 95 + [0.6] * 5, True), ([0.1] * 94 + [0.6] * 6, False), ([None] * 100, False)],
)
def test_95_of_100_visitors_must_be_served_in_time(took_s: list[float | None], kept: bool) -> None:
    visits = [Visit(10 + index / 100, each) for index, each in enumerate(took_s)]
    assert judge_step(100, visits, started_s=5, limit_s=0.5, generator_cpu_share=0.1).was_served is kept


def test_visitors_at_one_rate_count_every_failure_and_every_wait() -> None:
    visits = [Visit(0, 0.1), Visit(1, 0.1), Visit(2, 4.0), Visit(3, None, "HTTP 502"), Visit(4, None, "HTTP 502")]
    assert tally_visits(visits, limit_s=0.5) == Tally(
        5, 2, {"HTTP 502": 2}, late_count=1, median_s=0.1, slowest_s=4.0
    )


def test_a_refusal_is_neither_capacity_nor_a_failure() -> None:
    visits = [*(Visit(10, 0.1) for _ in range(98)), *(Visit(10, None, shop.TURNED_AWAY) for _ in range(2))]
    step = judge_step(100, visits, started_s=5, limit_s=0.5, generator_cpu_share=0.1)
    assert (step.was_served, step.failed_count, step.turned_away_count) == (False, 0, 2)


@pytest.mark.parametrize(("mode", "outcome"), [("busy", Outcome.FAIL), ("", Outcome.INDETERMINATE)])
def test_only_the_balancers_refusal_proves_that_nothing_was_ordered(mode: str, outcome: Outcome) -> None:
    attempt = shop.judge_order(HttpResponse(503, {"x-holdfast-mode": mode}, b""))
    assert (attempt.outcome, attempt.should_retry) == (outcome, True)


@pytest.mark.slow
def test_a_crowd_is_reported_by_what_visitors_and_buyers_got() -> None:
    site = BusySite(pages_per_s=50)
    found = asyncio.run(crowd.send_crowd(site, ("/",), 150, 1.2, buyers=site))
    assert 0 < found.served_per_s < 70
    assert (found.visitors.turned_away_count > 60, found.visitors.failed_count) == (True, 0)
    capacity = Capacity("", 50, (), find_bottleneck(LATE, [IDLE]), 1.0)
    text = "\n".join(line.text.plain for line in capacity_lines([capacity], "GET /", 0.5, found).lines)
    assert "a crowd of 3 times as many: of 150 requests a second" in text
    assert f"buyers: {len(site.orders)} of {len(site.orders)} orders were placed" in text


def test_the_first_seconds_do_not_count() -> None:
    visits = [*(Visit(index / 100, None) for index in range(100)), *(Visit(3, 0.1) for _ in range(100))]
    assert judge_step(100, visits, started_s=0, limit_s=0.5, generator_cpu_share=0.1).was_served


SLOW = Activity("SELECT * FROM orders", "another session's lock", 5.0)


@pytest.mark.parametrize(
    ("step", "changes", "what"),
    [
        (replace(LATE, generator_cpu_share=0.98), {}, "this computer, which generates the load"),
        (LATE, {"disk_wait_share": 0.8}, "the disk of a"),
        (LATE, {"busy_share": 0.97, "activities": (SLOW,)}, "the processors of a"),
        (
            LATE,
            {"busy_share": 0.97, "activities": (replace(SLOW, waits_for=""),)},
            "a slow statement in the database",
        ),
        (LATE, {"cpu_wait_share": 0.9}, "the processors of a"),
        (LATE, {"activities": (SLOW, Activity("COMMIT", "", 0.5))}, "a slow statement in the database: SELECT"),
        (
            LATE,
            {"busiest_process": ("python3", "app.service", 0.99)},
            "app.service on a: one process uses a whole processor",
        ),
        (LATE, {}, "nothing on the servers is at its limit"),
    ],
)
def test_what_is_at_its_limit_is_named(step: RateStep, changes: dict[str, object], what: str) -> None:
    found = find_bottleneck(step, [replace(IDLE, **changes), replace(IDLE, host="b")])  # type: ignore[arg-type]
    assert found.description.startswith(what)
    assert found.remedy


def test_usage_is_what_two_looks_differ_by() -> None:
    before = {"at_s": 10.0, "processors": 2, "busy_s": 100.0, "steal_s": 5.0, "waited_s": 1.0, "disk_waited_s": 2.0}
    old = {"unit": "app.service", "name": "python3", "spent_s": 50.0}
    after = {"at_s": 12.0, "processors": 2, "busy_s": 103.0, "steal_s": 5.4, "waited_s": 2.0, "disk_waited_s": 2.2}
    # The process with number 8 is another one now: all that it has used is new.
    now = {"7": old | {"spent_s": 51.0}, "8": {"unit": "nginx.service", "name": "nginx", "spent_s": 0.5}}
    found = usage_between("a", before | {"processes": {"7": old, "8": old}}, after | {"processes": now}, ())
    assert (found.busy_share, found.stolen_share, found.cpu_wait_share, found.disk_wait_share) == pytest.approx(
        (0.75, 0.1, 0.5, 0.1)
    )
    assert found.used_processors == pytest.approx(0.75)
    assert found.processors_by_unit == pytest.approx({"app.service": 0.5, "nginx.service": 0.25})
    assert found.busiest_process == ("python3", "app.service", 0.5)


def test_sessions_are_counted_without_the_values_of_their_statements() -> None:
    statement = "SELECT *\n FROM t WHERE key = 'it''s 1' AND n = 42"
    line = json.dumps({"type": "Timeout", "event": "PgSleep", "statement": statement})
    other = '{"type": null, "event": null, "statement": "SELECT $1"}'
    found = read_activity(Output(0, f"{line}\n{line}\n\n{other}\n"), sample_count=4)
    assert found == (
        Activity("SELECT * FROM t WHERE key = ? AND n = ?", "a sleep that it requested", 0.5),
        Activity("SELECT $1", "", 0.25),
    )
    assert average_activities([found, ()])[0].sessions == 0.25


def test_counters_of_a_server_are_read_from_its_kernel() -> None:
    stat = "cpu 9 9 9 9 9 9 9 9\ncpu0 100 0 50 800 5 0 0 10 0 0\ncpu1 1 1 1 1 1 1 1 1 0 0\nintr 5\n"
    assert usage.parse_cpu_times(stat, {"cpu0"}) == (150 / usage.TICKS_PER_S, 10 / usage.TICKS_PER_S)
    here = usage.answer({})
    assert here["processors"] >= 1
    assert any(each["name"] == "pytest" or "python" in each["name"] for each in here["processes"].values())


@pytest.mark.parametrize(
    ("status", "headers", "reason"),
    [
        (200, {}, ""),
        (404, {}, "HTTP 404"),
        (429, {}, "HTTP 429"),
        (302, {"location": "/login"}, "/ redirects to /login"),
        (503, {}, "HTTP 503"),
    ],
)
def test_only_a_page_counts_as_served(status: int, headers: dict[str, str], reason: str) -> None:
    judged = shop.judge_capacity_page("/", HttpResponse(status, headers, b"text"))
    assert (judged.outcome is Outcome.OK, judged.reason) == (not reason, reason)


def test_a_page_that_is_not_there_is_refused_before_the_test() -> None:
    class Lost:
        async def ask(self, *_words: object, **_options: object) -> HttpResponse:
            return HttpResponse(404, {}, b"not found")

    with pytest.raises(LoadError, match=r"GET /serch returns no page.*HTTP 404"):
        asyncio.run(Visitors(cast("HttpRequester", Lost()), ("/serch",), 0.5).detect_workload())
