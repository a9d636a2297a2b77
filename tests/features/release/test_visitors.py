"""Which release a request counts for, and how long visitors are watched."""

from dataclasses import replace

import pytest

from holdfast.core.contract.hooks.traffic import Request
from holdfast.features.release.visitors import RequestLog, needs_more_requests, split_by_release

VISIT = Request(100, "GET", "shop.test", "/", 200, 0.02, ("192.0.2.1", "browser"), "a")


def test_a_request_without_a_server_counts_for_the_new_release_only_if_that_is_new():
    crash, old_crash = (replace(VISIT, path=path, status=502, server="") for path in ("/new", "/old"))
    second_try = replace(VISIT, server="b", is_second_try=True)
    log = RequestLog("app", since_s=10)
    log.earlier = [replace(old_crash, at_s=1)]
    # The restart of an only server makes requests fail too, before the watch begins.
    log.later = [replace(each, at_s=20) for each in (VISIT, crash)]
    log.later += [replace(VISIT, server=""), old_crash, crash, VISIT, second_try]
    new, old = split_by_release(log, {"a"}, {"b"}, since_s=50)
    assert ([each.status for each in new], old) == ([502, 200, 404], [second_try])


@pytest.mark.parametrize(
    ("per_minute", "last_s", "new_count", "watched_s", "has_suspicion", "expected"),
    [
        (0, 100, 0, 0, False, False),
        (12, 100, 0, 0, False, False),
        (600, 90, 0, 0, False, False),
        (600, 100, 50, 3, False, True),
        (600, 100, 50, 9, False, False),
        (60, 100, 1, 20, False, True),
        (60, 100, 1, 31, False, False),
        (60, 100, 9, 31, True, True),
        (60, 100, 9, 46, True, False),
    ],
)
def test_how_long_to_watch(per_minute, last_s, new_count, watched_s, has_suspicion, expected):
    everything = [replace(VISIT, at_s=last_s - number * 60 / per_minute) for number in range(per_minute)]
    assert needs_more_requests([VISIT] * new_count, everything, 100, watched_s, has_suspicion) is expected


@pytest.mark.parametrize(
    ("turned_away", "expected"),
    [([], False), ([(199, 120)], False), ([(199, 400)], True), ([(90, 5), (199, 120)], True), ([(90, 5)], False)],
)
def test_a_release_that_is_too_slow_for_the_usual_visitors_has_no_crowd_to_blame(turned_away, expected):
    """Ten requests a second were served before the release, and two are now."""
    log = RequestLog("app", since_s=100)
    log.earlier = [replace(VISIT, at_s=number / 10) for number in range(1000)]
    log.later, log.turned_away = [replace(VISIT, at_s=100 + number / 2) for number in range(200)], turned_away
    assert log.is_crowded(200) is expected
