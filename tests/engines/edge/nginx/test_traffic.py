"""From an access log to an application's symptoms."""

import json
import random
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from holdfast.core.contract.hooks.traffic import Outcome, Traffic, merge_buckets
from holdfast.core.status.traffic_analysis import assess_traffic
from holdfast.engines.edge.nginx.service import traffic as collector

# The status and the duration of a request, given its age and a random number between 0 and 1.
Behaviour = Callable[[float, float], tuple[int, float]]
GOOD = 200, 0.02


def assess(folder: Path, behave: Behaviour, rate: float = 4, period_s: int = 600, quiet_s: int = 0) -> Traffic:
    """Write an access log that ends ``quiet_s`` ago, and assess it with the sample size of `status`."""
    now_s, numbers, lines = time.time(), random.Random(1), ['{"at":"torn\n']
    for index in range(int(period_s * rate), int(quiet_s * rate), -1):
        status, duration_s = behave(index / rate, numbers.random())
        fields = {
            "at": f"{now_s - index / rate:.3f}",
            "client": "192.0.2.1",
            "method": "GET",
            "uri": f"/order/{index}",
        }
        fields |= {"status": str(status), "seconds": str(duration_s), "server": "10.0.0.2:80", "application": "shop"}
        lines.append(json.dumps(fields, separators=(",", ":")) + "\n")
    (folder / "access.log").write_text("".join(lines[len(lines) // 2 :]))
    (folder / "access.log.1").write_text("".join(lines[: len(lines) // 2]))
    answer = collector.collect(str(folder / "access.log"), {"10.0.0.2": "b"}, 12 * 1024, ["shop"], "")
    return assess_traffic("shop", answer["now_s"], merge_buckets([json.loads(json.dumps(answer["counts"]["shop"]))]))


@pytest.mark.parametrize(("onset_s", "rate"), [(12, 4), (40, 1), (400, 2), (7200, 0.2)])
def test_the_onset_is_found_at_every_scale(tmp_path: Path, onset_s: int, rate: float) -> None:
    traffic = assess(
        tmp_path, lambda age_s, luck: (500, 0.01) if age_s < onset_s and luck < 0.5 else GOOD, rate, onset_s * 2 + 60
    )
    (trouble,) = traffic.troubles
    assert traffic.is_failing
    assert trouble.onset_age_s == pytest.approx(onset_s, rel=0.2, abs=3)
    assert (trouble.statuses, trouble.paths, trouble.servers) == (("500",), ("GET /order/*",), ("b",))


def test_an_incident_of_a_minute_ago_is_neither_the_onset_nor_the_usual_state(tmp_path: Path) -> None:
    traffic = assess(tmp_path, lambda age_s, luck: (500, 0.01) if age_s % 90 < 30 and luck < 0.4 else GOOD)
    assert traffic.troubles[0].onset_age_s == pytest.approx(30, abs=6)
    assert traffic.troubles[0].usual_share == 0


@pytest.mark.parametrize(("ended_s", "quiet_s"), [(10, 0), (20, 20)])
def test_a_finished_failover_is_no_trouble(tmp_path: Path, ended_s: int, quiet_s: int) -> None:
    traffic = assess(tmp_path, lambda age_s, _: (503, 1) if ended_s <= age_s < ended_s + 8 else GOOD, quiet_s=quiet_s)
    assert not traffic.troubles


def test_usual_errors_are_no_trouble(tmp_path: Path) -> None:
    def behave(_age_s: float, luck: float) -> tuple[int, float]:
        return (500, 0.1) if luck < 0.002 else (404, 0.01) if luck < 0.2 else (499, 0.1) if luck < 0.3 else GOOD

    assert not assess(tmp_path, behave).troubles


@pytest.mark.parametrize(
    ("status", "duration_s", "outcome"),
    [(499, 8, Outcome.ABANDONED), (403, 0, Outcome.REFUSED), (200, 3, Outcome.VERY_SLOW)],
)
def test_other_symptoms_count_from_the_start_of_their_requests(
    tmp_path: Path, status: int, duration_s: float, outcome: Outcome
) -> None:
    traffic = assess(tmp_path, lambda age_s, _: (status, duration_s) if age_s < 20 else GOOD)
    (trouble,) = traffic.troubles
    assert (trouble.outcome, traffic.is_failing) == (outcome, outcome is Outcome.ABANDONED)
    assert trouble.onset_age_s == pytest.approx(20 + duration_s, abs=3)


def test_a_flood_is_counted_from_samples(tmp_path: Path) -> None:
    assert assess(tmp_path, lambda *_: GOOD, rate=500, period_s=14).rate == pytest.approx(500, rel=0.2)


@pytest.mark.parametrize("quiet_s", [12, 27, 100])
def test_a_busy_application_that_has_fallen_silent_has_no_rate(tmp_path: Path, quiet_s: int) -> None:
    traffic = assess(tmp_path, lambda _age_s, _luck: GOOD, quiet_s=quiet_s)
    assert (traffic.rate, traffic.has_dropped) == (0, True)


def test_a_new_client_is_named_although_a_regular_one_sends_more() -> None:
    counts = {str(index): {"requests": 10, "client 192.0.2.1": 10} for index in range(30)}
    crawler_counts = {str(index): {"requests": 6, "client 192.0.2.77": 6} for index in range(6)}
    assert assess_traffic("shop", 0, merge_buckets([counts])).new_client is None
    assert assess_traffic("shop", 0, merge_buckets([counts, crawler_counts])).new_client == ("192.0.2.77", 0.375)
