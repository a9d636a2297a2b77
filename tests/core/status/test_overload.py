"""What the owner is told while requests are turned away. The balancer is imitated; the collector is the real one."""

import random
from collections.abc import Iterable, Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from holdfast.core.contract.hooks.traffic import Traffic
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Reading, State
from holdfast.core.status.judgement import Judgement
from holdfast.core.status.output import traffic_lines
from holdfast.core.status.status import Status, with_traffic
from holdfast.engines.metrics.prometheus.service.verdict import (
    Finding,
    format_figures,
    format_verdict,
    number_incidents,
)
from tests.support.visitors import Hit, during, judge

ONSET_S, END_S = 300, 430
BOT = "Mozilla/5.0 AppleWebKit/537.36 (KHTML, like Gecko; compatible; GPTBot/1.2; +https://openai.com/gptbot)"


def stream(rate: float, from_s: float = 0, until_s: float = END_S, path: str = "", **fields: object) -> Iterator[Hit]:
    """Requests from many addresses, at a fixed rate. Without a path, they go to the pages of a shop."""
    luck = random.Random(f"{rate} {from_s} {path}")
    for number in range(int((until_s - from_s) * rate)):
        client = f"10.9.{luck.randrange(4)}.{luck.randrange(250)}"
        page = path.format("".join(luck.choices("abcdef", k=8))) or luck.choice(("/", "/cart", "/product/7"))
        yield replace(Hit(from_s + number / rate, client, "GET", page, duration_s=0.05), **fields)


def refused(hits: Iterable[Hit]) -> list[Hit]:
    return [replace(hit, status=503, mode="busy", duration_s=0.001, server="") for hit in hits]


def crowd(until_s: float = END_S) -> list[Hit]:
    """The one server can serve 12 pages a second. 4 are usual, and 40 come."""
    admitted = [*stream(4, until_s=500), *stream(8, ONSET_S, until_s)]
    admitted = during(admitted, ONSET_S, until_s, lambda hit: [replace(hit, waited_s=1.8)])
    return [*admitted, *refused(stream(28, ONSET_S, until_s))]


def metrics(traffic: Traffic) -> str:
    verdict = format_verdict(traffic, number_incidents(traffic.problems, {}), Finding())
    return "".join((*verdict, *format_figures(traffic, [])))


def screen(traffic: Traffic) -> str:
    return "\n".join(line.text.plain for line in traffic_lines([traffic]))


@pytest.mark.slow
def test_a_crowd_makes_a_site_busy_and_wakes_somebody_only_if_it_lasts(tmp_path: Path) -> None:
    early, late, after = judge(tmp_path, crowd(), (ONSET_S + 40, END_S, END_S + 30))
    assert (early.state, late.state, after.state, after.overload) == ("busy", "busy", "served", None)
    assert "_alerting" not in metrics(early)
    assert [line for line in metrics(late).splitlines() if "_alerting" in line] == [
        'holdfast_application_alerting{application="shop",alert="VisitorsTurnedAway",incident="1"} 1'
    ]
    overload = late.as_json()["overload"]
    assert overload["turned_away"] == pytest.approx(28 * (END_S - ONSET_S), rel=0.05)
    assert (overload["turned_away_per_s"], overload["share"]) == pytest.approx((28, 0.7), rel=0.05)
    assert (late.overload.is_crowd, late.overload.server_capacity) == (True, pytest.approx(12, rel=0.1))
    assert screen(late).count("about 4000 requests were turned away") == 1
    judgement = Judgement({Member("shop", "b"): Reading(State.OK)}, {"shop"}, (), False)
    status = with_traffic(Status("shop", "", "healthy", True, "", "", (), (), judgement=judgement), (late,))
    assert status.health == "degraded"
    assert status.judgement.headline == ("warn", "Some visitors of shop are turned away: it is busy")


@pytest.mark.slow
def test_visitors_who_click_on_while_they_wait_are_no_failures(tmp_path: Path) -> None:
    (traffic,) = judge(tmp_path, [*crowd(), *stream(3, ONSET_S, status=499, duration_s=1.5, server="")], [END_S])
    assert traffic.state == "busy"


@pytest.mark.slow
def test_a_page_that_fails_during_a_crowd_is_still_found(tmp_path: Path) -> None:
    hits = during(stream(0.5, path="/pay", method="POST"), ONSET_S, END_S, lambda hit: [replace(hit, status=500)])
    (traffic,) = judge(tmp_path, [*crowd(), *hits], [END_S])
    assert (traffic.state, traffic.problems[0].route) == ("failing", "POST /pay")


def test_an_application_that_hangs_is_down_although_its_refusals_say_busy(tmp_path: Path) -> None:
    (traffic,) = judge(tmp_path, [*stream(4, until_s=ONSET_S), *refused(stream(4, ONSET_S))], [END_S])
    assert traffic.state == "down"
    assert [(problem.is_lasting, problem.describe()) for problem in traffic.problems] == [
        (True, "the site fails: the application answers nothing, so about 500 requests were turned away")
    ]


def test_a_slow_path_is_named_and_long_polls_are_not(tmp_path: Path) -> None:
    polls = stream(1, path="/updates", duration_s=25)
    reports = stream(0.3, ONSET_S, path="/report/12", duration_s=8)
    (traffic,) = judge(tmp_path, [*stream(4), *polls, *reports, *refused(stream(1, ONSET_S))], [END_S])
    assert "GET /report/* takes 90 % of the application's time" in screen(traffic)
    assert (traffic.state, traffic.overload.is_crowd, traffic.overload.server_capacity) == ("busy", False, None)


@pytest.mark.parametrize(
    ("sender", "name"),
    [({"agent": BOT, "crawler": "1"}, "the crawler GPTBot"), ({"client": "10.6.6.6"}, "the client 10.6.6.6")],
)
def test_a_crawler_that_is_turned_away_is_named_and_wakes_nobody(tmp_path: Path, sender: dict, name: str) -> None:
    admitted = stream(2, ONSET_S, path="/filter/{}", duration_s=0.4, **sender)
    hits = [*stream(4), *admitted, *refused(stream(6, ONSET_S, path="/filter/{}", **sender))]
    (traffic,) = judge(tmp_path, hits, [END_S])
    assert (traffic.state, traffic.problems) == ("served", ())
    for text in (screen(traffic), metrics(traffic)):
        assert "about 800 requests were turned away" in text
        assert f"GET /filter/* takes 80 % and {name} takes 80 % of the application's time" in text


@pytest.mark.slow
def test_visitors_are_noticed_beside_a_flood_and_behind_a_proxy(tmp_path: Path) -> None:
    flood = refused([*stream(40, ONSET_S, client="10.6.6.6"), *stream(1.5, ONSET_S)])
    proxied = [replace(hit, client="10.1.1.1") for hit in crowd()]
    for hits in ([*stream(4), *flood], [*proxied, *stream(0.2)]):
        (traffic,) = judge(tmp_path, hits, [END_S])
        assert [problem.is_lasting for problem in traffic.problems] == [True]
        assert traffic.state == "busy"


def test_the_texts_of_visitors_stay_text(tmp_path: Path) -> None:
    sender = {"agent": "\x1b[2J<!channel> [a](b) bot", "crawler": "1", "duration_s": 1}
    hits = [*stream(4), *stream(2, ONSET_S, path="/<!here>\x1b[x](y)", **sender), *refused(stream(2, ONSET_S))]
    (traffic,) = judge(tmp_path, hits, [END_S])
    assert "the crawler bot takes" in metrics(traffic)
    assert not set("<>[]\x1b") & set(metrics(traffic))
    assert "\x1b" not in screen(traffic)


@pytest.mark.parametrize("fields", [{"status": 503, "mode": "maintenance"}, {"status": 200, "mode": "busy"}])
def test_maintenance_pages_and_old_copies_are_no_refusals(tmp_path: Path, fields: dict) -> None:
    (traffic,) = judge(tmp_path, [*stream(4, until_s=ONSET_S), *stream(4, ONSET_S, server="", **fields)], [END_S])
    assert (traffic.state, traffic.overload) == ("served", None)
