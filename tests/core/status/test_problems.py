"""What wakes somebody, and what does not: simulated traffic goes through the edge's collector and the judgement."""

import random
from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path

import pytest
from cryptography import x509

from holdfast.core.contract.hooks.traffic import Harm, Traffic
from holdfast.core.status.status import Status, with_traffic
from tests.support.lab.alert_receivers import self_signed
from tests.support.visitors import EPOCH_S, Hit, answering, customers, during, judge, scanner

ONSET_S, FOREVER = 900, 1e9
# Of the three minutes, the judge's interval, the scrape and Alertmanager's wait need the rest.
JUDGED_WITHIN_S = 140
PROXY = "10.1.1.1"


def alerts(judgements: Iterable[Traffic]) -> list[str]:
    return [problem.describe() for traffic in judgements for problem in traffic.problems if problem.is_lasting]


def loop(hit: Hit) -> list[Hit]:
    """The application redirects to HTTP, and the edge back. Pictures are not asked for any more."""
    hops = [replace(hit, at_s=hit.at_s + 0.06 * hop, status=301, duration_s=0.02) for hop in range(10)]
    return [] if hit.path.endswith(".jpg") else hops


FAULTS = {
    "payments": (lambda: answering("/pay", status=500), Harm.FAILS, "POST /pay", "failing"),
    "payments hang": (lambda: answering("/pay", status=499, duration_s=15), Harm.FAILS, "POST /pay", "failing"),
    "forms refused": (lambda: answering("/pay", status=403), Harm.REFUSES, "POST /pay", "failing"),
    "a third of searches": (lambda: answering("/search", 0.35, status=500), Harm.FAILS, "GET /search", "failing"),
    "a tenth of all": (lambda: answering("/", 0.1, status=502), Harm.FAILS, "GET /product/*", "failing"),
    "pictures closed": (lambda: answering("/upl", status=403), Harm.REFUSES, "GET /uploads/photos/*", "failing"),
    "pictures gone": (lambda: answering("/upl", status=404), Harm.VANISHED, "GET /uploads/photos/*", "failing"),
    "lost index": (lambda: answering("/search", duration_s=1.5), Harm.SLOW, "GET /search", "slow"),
    "loop": (lambda: loop, Harm.LOOPS, "GET (many paths)", "down"),
    "all hangs": (lambda: answering(status=504, duration_s=60), Harm.FAILS, "GET (many paths)", "down"),
}


@pytest.mark.parametrize("address", ["", PROXY])
@pytest.mark.parametrize("name", FAULTS)
def test_a_fault_raises_an_alert_in_time_which_ends_with_it(tmp_path: Path, name: str, address: str) -> None:
    make_fault, harm, route, state = FAULTS[name]
    hits = during(customers(1, 900, 0.7, address), 400, 550, make_fault())
    sick, mended = judge(tmp_path, hits, (400 + JUDGED_WITHIN_S, 900))
    (problem,) = (each for each in sick.problems if (each.harm, each.route) == (harm, route))
    assert problem.is_lasting
    assert problem.onset_age_s == pytest.approx(JUDGED_WITHIN_S, abs=45)
    assert sick.state == state
    assert sick.shared_troubles, "a diagnosis needs the onset"
    assert mended.state == "served"
    healthy = Status("shop", "", "healthy", True, "", "", (), ())
    assert with_traffic(healthy, (sick,)).health == ("down" if state == "down" else "degraded")


def test_rare_payments_are_found_on_a_site_whose_log_is_only_sampled(tmp_path: Path) -> None:
    pages = [Hit(step / 100, f"10.9.{step % 200}.1", "GET", "/") for step in range(40_000)]
    payments = [Hit(at_s, f"10.8.{at_s % 250}.1", "POST", "/pay") for at_s in range(0, 400, 6)]
    hits = during([*pages, *payments], 300, FOREVER, answering("/pay", status=500))
    (alert,) = alerts(judge(tmp_path, hits, [400]))
    assert alert.startswith("POST /pay fails: 100 % of")


@pytest.mark.parametrize("address", ["", PROXY])
def test_an_alert_goes_on_for_as_long_as_its_fault(tmp_path: Path, address: str) -> None:
    hits = during(customers(2, 8000, 0.3, address), ONSET_S, FOREVER, answering("/pay", status=500))
    assert all(alerts([traffic]) for traffic in judge(tmp_path, hits, (1300, 2500, 7900)))


def test_a_site_that_has_never_worked_is_down(tmp_path: Path) -> None:
    (traffic,) = judge(tmp_path, during(customers(1, 100, 1, PROXY), 0, FOREVER, answering(status=500)), [100])
    assert alerts([traffic])
    assert traffic.state == "down"


def uneven_hour(seed: int, visits_per_s: float, address: str = "") -> list[Hit]:
    hits = [*customers(seed, 3600, visits_per_s, address), *scanner(seed, 500, 900)]
    hits += scanner(seed, 3000, 3200, statuses=(500,))
    # A release with cold caches, which removes a page; then a switchover, and soon after it a slow failover.
    hits = during(hits, 1500, 1545, answering(duration_s=1.2))
    hits = during(hits, 1500, FOREVER, answering("/report", status=404))
    hits = during(hits, 2200, 2204, answering(status=500))
    return during(hits, 2260, 2295, answering(status=503, duration_s=3))


@pytest.mark.parametrize(("visits_per_s", "address"), [(0.5, ""), (0.5, PROXY), (0.05, "")])
def test_an_uneven_hour_wakes_nobody(tmp_path: Path, visits_per_s: float, address: str) -> None:
    times_s = sorted({*range(100, 3600, 200), 1550, 1590, 2290, 2320, 3190})
    assert alerts(judge(tmp_path, uneven_hour(3, visits_per_s, address), times_s)) == []


@pytest.mark.parametrize("seed", range(3))
def test_ten_visitors_an_hour_wake_nobody(tmp_path: Path, seed: int) -> None:
    reloads = [Hit(1000 + 15 * step, "10.7.7.7", "GET", "/search", 500 if step else 200) for step in range(9)]
    hits = [*uneven_hour(seed, 10 / 3600), *reloads]
    assert alerts(judge(tmp_path, hits, (700, 900, 1125, 1600, 2300, 2400, 3100, 3200, 3600, 9000))) == []


def test_a_scanner_does_not_make_a_quiet_site_look_failing(tmp_path: Path) -> None:
    (traffic,) = judge(tmp_path, scanner(1, 0, 100), [100])
    assert traffic.state == "served"


def test_a_scanner_does_not_prolong_a_failover(tmp_path: Path) -> None:
    hits = during([*customers(1, 200, 0.2), *scanner(1, 0, 200)], 100, 125, answering(status=503))
    (traffic,) = judge(tmp_path, hits, [200])
    assert traffic.state == "served"


def test_a_botnet_that_guesses_passwords_wakes_nobody(tmp_path: Path) -> None:
    luck = random.Random(1)
    guesses = [Hit(900 + step / 10, f"10.5.{luck.randrange(250)}.1", "POST", "/login", 403) for step in range(3000)]
    for visits_per_s in (1, 0.003):
        assert alerts(judge(tmp_path, [*customers(1, 1200, visits_per_s), *guesses], (1000, 1100, 1200))) == []


def test_pictures_that_a_release_has_moved_wake_nobody(tmp_path: Path) -> None:
    def move(hit: Hit) -> list[Hit]:
        is_old_tab = int(hit.at_s * 1000) % 15 == 0
        moved = replace(hit, status=404) if is_old_tab else replace(hit, path="/media/logo.jpg")
        return [moved if hit.path.endswith(".jpg") else hit]

    assert alerts(judge(tmp_path, during(customers(1, 1200, 1), ONSET_S, FOREVER, move), (1000, 1200))) == []


def test_traffic_that_stops_raises_an_alert_until_it_is_back(tmp_path: Path) -> None:
    hits = during(customers(1, 3100, 0.7), ONSET_S, 3000, lambda _: [])
    soon, later, back = judge(tmp_path, hits, (ONSET_S + JUDGED_WITHIN_S, 2900, 3060))
    assert [problem.harm for problem in (*soon.problems, *later.problems)] == [Harm.STOPPED] * 2
    assert not back.problems


def test_maintenance_and_a_crawler_that_leaves_are_no_stop(tmp_path: Path) -> None:
    closed = during(customers(1, 1200, 0.7), ONSET_S, FOREVER, answering(status=503, mode="maintenance"))
    crawled = [*customers(1, ONSET_S, 1, PROXY), *customers(1, 1200, 10 / 3600)]
    for hits in (closed, crawled):
        assert alerts(judge(tmp_path, hits, (1050, 1200))) == []


def test_the_servers_own_checks_are_no_visitors(tmp_path: Path) -> None:
    checks = [Hit(at_s, "10.0.0.1", "GET", "/", 500, agent="holdfast-check") for at_s in range(100)]
    (traffic,) = judge(tmp_path, checks, [100])
    assert (traffic.rate, traffic.state) == (0, "served")


def test_a_few_customers_who_wait_for_a_hung_site_raise_an_alert(tmp_path: Path) -> None:
    """Each sends the next request only after giving up, so far fewer are logged than before."""
    hits = [Hit(step / 10, PROXY, "GET", "/") for step in range(2000)]
    hits += [Hit(200 + 16 * turn + each / 10, PROXY, "GET", "/", 499, 15) for turn in range(9) for each in range(13)]
    (traffic,) = judge(tmp_path, hits, [200 + JUDGED_WITHIN_S])
    assert alerts([traffic]) == ["GET / fails: 100 % of about 100 requests got no answer"]
    assert traffic.state == "down"


def test_an_expired_certificate_is_a_total_outage(tmp_path: Path) -> None:
    certificate, _ = self_signed("10.0.0.1", tmp_path)
    ends_s = x509.load_pem_x509_certificate(certificate.read_bytes()).not_valid_after_utc.timestamp() - EPOCH_S
    before, after = judge(tmp_path, [], (ends_s - 5, ends_s + 5), str(certificate))
    assert (before.state, after.state) == ("served", "down")
    assert alerts([after]) == ["the site is refused by browsers: its certificate has expired"]


def test_pictures_behind_a_redirecting_script_are_no_loop(tmp_path: Path) -> None:
    pages = [Hit(2 * visit, f"10.9.0.{visit}", "GET", "/") for visit in range(100)]
    thumbnails = [
        replace(page, at_s=page.at_s + 0.1 + number / 1000, path="/thumb.php", status=302)
        for page in pages[50:]
        for number in range(8)
    ]
    assert alerts(judge(tmp_path, [*pages, *thumbnails], [200])) == []


def test_a_bot_whose_forms_are_redirected_is_no_loop(tmp_path: Path) -> None:
    guesses = [Hit(step / 3, "10.6.6.6", "POST", "/login", 302) for step in range(360)]
    assert alerts(judge(tmp_path, guesses, [120])) == []


def test_an_attack_on_one_page_of_a_site_without_visitors_wakes_nobody(tmp_path: Path) -> None:
    attack = [Hit(step, "10.6.6.6", "GET", "/search", 500 if step else 200) for step in range(120)]
    assert alerts(judge(tmp_path, attack, [120])) == []
