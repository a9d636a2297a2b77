"""The comparison of requests, on simulated traffic with seeded chance."""

import random
from collections.abc import Callable
from dataclasses import replace
from fractions import Fraction
from itertools import combinations

import pytest

from holdfast.core.contract.hooks.traffic import Harm, Request
from holdfast.core.status.comparison import find_outdated_routes, find_regressions, fisher_test

PATHS = ("GET /", "GET /search", "GET /cart", "GET /about", "GET /product/7", "POST /save")
WATCH_S, STRANGER = 45, ("203.0.113.9", "browser")
# Changes a good request, given the source of chance. The new release is on "a", from the time 0 on.
Fault = Callable[[Request, random.Random], Request]


def simulate(seed: int, fault: Fault, servers: str = "abc", clients: int = 8, rate: int = 4) -> list[Request]:
    luck, requests = random.Random(seed), []
    for tick in range(-60 * rate, WATCH_S * rate):
        method, path = luck.choice(PATHS).split()
        client, duration_s = (f"192.0.2.{luck.randrange(clients)}", "browser"), luck.lognormvariate(-3.5, 0.7)
        request = Request(tick / rate, method, "shop.test", path, 200, duration_s, client, luck.choice(servers))
        requests.append(fault(request, luck))
    return requests


def is_new(request: Request) -> bool:
    return request.server == "a" and request.at_s >= 0


def judge(requests: list[Request], step_s: int = 5) -> set[tuple[str, Harm]]:
    """Look again and again, as a release does, and return the first certain findings."""
    earlier = [each for each in requests if each.at_s < 0]
    has_control = any(each.server != "a" for each in requests)
    for now_s in range(step_s, WATCH_S + 1, step_s):
        seen = [each for each in requests if 0 <= each.at_s < now_s]
        control = [each for each in seen if not is_new(each)] if has_control else None
        found = find_regressions(list(filter(is_new, seen)), control, earlier, is_final=now_s == WATCH_S)
        if certain := {(each.route, each.harm) for each in found if each.is_certain}:
            return certain
    return set()


def when(condition: Callable[[Request], bool], share: float = 1.0, **changes) -> Fault:
    return lambda request, luck: (
        replace(request, **changes) if condition(request) and luck.random() < share else request
    )


def on_new(path: str, share: float = 1.0, **changes) -> Fault:
    return when(lambda request: is_new(request) and request.path == path, share, **changes)


def test_the_exact_test_equals_counting():
    luck = random.Random(0)
    for _ in range(40):
        total, other_total = luck.randint(1, 5), luck.randint(0, 6)
        count, other_count = luck.randint(0, total), luck.randint(0, other_total)
        deals = list(combinations(range(total + other_total), count + other_count))
        exact = Fraction(sum(sum(place < total for place in deal) >= count for deal in deals), len(deals))
        assert fisher_test(count, total, other_count, other_total) == pytest.approx(exact)


@pytest.mark.parametrize(("servers", "clients"), [("abc", 8), ("abc", 1), ("a", 8), ("a", 1)])
@pytest.mark.parametrize(
    ("fault", "finding"),
    [
        (on_new("/save", status=500), ("POST /save", Harm.FAILS)),
        (on_new("/save", status=403), ("POST /save", Harm.REFUSES)),
        (on_new("/product/7", status=302, is_loop=True), ("GET /product/*", Harm.LOOPS)),
        (on_new("/search", duration_s=0.6), ("GET /search", Harm.SLOW)),
        (when(is_new, status=404), ("GET /", Harm.VANISHED)),
    ],
)
def test_harm_is_found_and_named(fault, finding, servers, clients):
    found = [judge(simulate(seed, fault, servers, clients, rate=8), step_s=15) for seed in range(6)]
    assert sum(finding in each for each in found) >= 5


HARMLESS = {
    "a page that is always broken": when(lambda request: request.path == "/search", status=500),
    "a page that often is": when(lambda request: request.path == "/search", 0.4, status=500),
    "rare errors anywhere": when(lambda _: True, 0.02, status=503),
    "a removed page": on_new("/about", status=404),
    "a moved page": on_new("/about", status=301),
    "a cold cache": when(lambda request: is_new(request) and request.at_s < 20, duration_s=2.0),
    "a hiccup at the start": when(lambda request: is_new(request) and request.at_s < 2, status=500),
    "a server that is always slow": when(lambda request: request.server == "a", duration_s=0.5),
    "a stranger": when(
        lambda request: request.at_s >= 0 and request.path == "/search", 0.7, status=500, client=STRANGER
    ),
    "a stranger who hits only the new release": on_new("/search", 0.8, status=500, client=STRANGER),
    "a stranger who asks for slow things": on_new("/search", 0.9, duration_s=3.0, client=STRANGER),
}


@pytest.mark.parametrize("servers", ["abc", "a"])
@pytest.mark.parametrize("name", HARMLESS)
def test_a_good_release_is_not_refused(name, servers):
    assert [seed for seed in range(8) if judge(simulate(seed, HARMLESS[name], servers))] == []


@pytest.mark.parametrize("share", [0.1, 0.3, 0.6, 1.0])
def test_an_outage_that_hits_both_releases_blocks_nothing(share):
    outage = when(lambda request: request.at_s >= 0, share, status=503)
    assert [seed for seed in range(10) if judge(simulate(seed, outage))] == []


def test_a_slowdown_that_hits_both_releases_late_blocks_nothing():
    overload = when(lambda request: request.at_s >= 28, duration_s=1.0)
    assert [seed for seed in range(4) if judge(simulate(seed, overload, rate=8), step_s=15)] == []


def test_a_scanner_with_many_addresses_is_known_by_its_misses():
    requests = simulate(0, when(lambda request: request.path == "/search" and request.at_s >= 0, path="/"), "a")
    search = next(each for each in requests if each.path == "/search")
    errors = [replace(search, at_s=n, status=500, client=(f"203.0.113.{n % 4}", "x")) for n in range(40)]
    misses = [replace(each, path=f"/{each.at_s}.php", status=404) for each in errors]
    assert judge(requests + errors, step_s=15)
    assert not judge(requests + errors + misses, step_s=15)


STEERED = {
    "errors": {"status": 500},
    "refusals": {"status": 400},
    "loops": {"status": 302, "is_loop": True},
    "slowness": {"duration_s": 2.0},
    "missing pages": {"status": 404},
}


@pytest.mark.parametrize("servers", ["abc", "a"])
@pytest.mark.parametrize("addresses", ["1.2.3.4", "2a00:1:2:3::{}"])
@pytest.mark.parametrize("has_others", [True, False])
@pytest.mark.parametrize("signal", STEERED)
def test_one_address_cannot_stop_a_release_even_if_it_was_served_before(signal, has_others, addresses, servers):
    luck = random.Random(signal)

    def steer(request, _):
        client = (addresses.format(luck.randrange(9)), luck.choice(("browser", "phone")))
        own = replace(request, method="POST", path=f"/own/{luck.choice('abcdefghijkl')}", client=client)
        return replace(own, **STEERED[signal]) if is_new(own) else own

    others = simulate(1, lambda request, _: request, servers, rate=1) if has_others else []
    assert judge(simulate(0, steer, servers, rate=6) + others, step_s=WATCH_S) == set()


def test_one_address_cannot_make_the_old_release_look_better():
    requests = simulate(0, when(lambda request: request.path == "/search", 0.6, status=500), rate=8)
    searches = [each for each in requests if each.path == "/search" and not is_new(each)]
    assert judge(requests + 9 * [replace(each, status=200, client=STRANGER) for each in searches], WATCH_S) == set()


def test_errors_on_many_rare_paths_add_up():
    def fault(request, luck):
        path = "/" + "".join(luck.choices("abcdefgh", k=8))
        return replace(request, path=path, status=500 if is_new(request) else 200)

    assert ("GET (many paths)", Harm.FAILS) in judge(simulate(0, fault))


@pytest.mark.parametrize(
    ("new_fails", "old_since_s", "expected"), [(False, 0, ["POST /save"]), (True, 0, []), (False, -99, [])]
)
def test_old_code_is_outdated_only_if_it_worked_before_and_the_new_code_works(new_fails, old_since_s, expected):
    def fails(request):
        return request.path == "/save" and (new_fails if is_new(request) else request.at_s >= old_since_s)

    requests = simulate(0, when(fails, status=500))
    old = [each for each in requests if each.at_s >= 0 and not is_new(each)]
    found = find_outdated_routes(old, list(filter(is_new, requests)), [each for each in requests if each.at_s < 0])
    assert [each.route for each in found] == expected
