"""The gate's real code decides for imitated applications and visitors, in virtual time."""

from functools import partial
from itertools import product

import pytest

from tests.support.crowd_model import Model

pytestmark = pytest.mark.slow

# The bottleneck, its size on each of three instances, and the work of a page in seconds.
SITES = {"workers": ("workers", 4, 0.2), "processors": ("processors", 2, 0.15), "database": ("database", 4, 0.2)}


class Site(Model):
    def __init__(self, name, **options):
        bottleneck, size, self.page_s = SITES[name]
        super().__init__(bottleneck, size, **options)
        self.capacity = 3 * size / self.page_s

    def pages(self, begin_s, end_s, load, kind="page", url="/product/{}", **fields):
        def send(number):
            self.send(kind, url.format(number), self.vary(self.page_s), **fields)

        self.arrivals(begin_s, end_s, load * self.capacity, send)

    def buyers(self, begin_s, end_s):
        def send(number):
            session = {"pass": {"kind": "session", "holder": f"buyer {number % 50}", "since_s": 0}}
            self.send("buyer", "/checkout", self.vary(self.page_s), is_write=True, **session)

        self.arrivals(begin_s, end_s, self.capacity / 10, send)

    def served(self, kind, begin_s, end_s, within_s=10):
        """Return the share of the visits that were served in time."""
        visits = self.between(kind, begin_s, end_s)
        return sum(visit.outcome == "served" and visit.took_s <= within_s for visit in visits) / len(visits)

    def use(self, begin_s, end_s):
        """Return the share of the capacity that was served within 3 s."""
        visits = [visit for visit in self.visits if begin_s <= visit.began_s < end_s]
        return (
            sum(visit.outcome == "served" and visit.took_s <= 3 for visit in visits)
            / (end_s - begin_s)
            / self.capacity
        )


every_site = pytest.mark.parametrize("name", SITES)


@every_site
@pytest.mark.parametrize(("load", "edges", "calm_s"), [(1.5, 1, 20), (3, 1, 20), (10, 1, 20), (10, 1, 0), (3, 3, 20)])
def test_a_crowd_is_served_at_full_capacity_and_buyers_first(name, load, edges, calm_s):
    site, end_s = Site(name, edges=edges), calm_s + 30
    site.pages(0, calm_s, 0.4)
    site.pages(calm_s, end_s, load)
    site.pages(end_s, end_s + 15, 0.5)
    site.buyers(0, end_s)
    site.run(end_s + 30)
    assert site.use(calm_s + 5, end_s) >= 0.9
    assert site.served("buyer", calm_s + 5, end_s) == 1
    # Several edge hosts each learn by themselves, and overshoot more.
    assert site.served("buyer", calm_s + 5, end_s, 1 + 2 * site.page_s) >= (0.95 if edges == 1 else 0.9)
    assert site.served("page", end_s + 5, end_s + 15, 1.5) == 1


@every_site
def test_the_limit_does_not_creep_up_in_a_long_crowd(name):
    site = Site(name)
    site.pages(0, 20, 0.4)
    site.pages(20, 400, 1.5)
    site.buyers(0, 400)
    site.run(420)
    assert site.use(300, 400) >= 0.9
    assert site.served("buyer", 300, 400, 1 + 2 * site.page_s) >= 0.95


def test_places_are_scarce_before_the_first_response_to_a_crowd():
    site = Site("processors")
    site.pages(0, 20, 0.4)
    site.pages(20, 25, 10)
    site.run(20)
    assert not site.gates.is_contended(site.edge_gates[0], 20_000)
    site.run(20.2)
    assert site.gates.is_contended(site.edge_gates[0], 20_200)


def test_visitors_of_a_page_that_takes_a_second_have_less_time_to_wait():
    site = Site("workers")
    site.page_s, site.capacity = 1, 12
    site.pages(0, 20, 0.4)
    site.pages(20, 120, 10)
    site.run(130)
    assert site.use(25, 120) >= 0.9


@pytest.mark.parametrize(("timeout_s", "buyers_share"), [(0.4, 0.98), (0.15, 0.9)])
def test_an_application_with_a_time_limit_gets_no_more_than_it_can_answer(timeout_s, buyers_share):
    site = Site("database", queue_timeout_s=timeout_s, seed=1)
    for begin_s, end_s, load in ((0, 20, 0.4), (20, 30, 0.9), (30, 60, 1.2), (60, 90, 3), (90, 110, 0.5)):
        site.pages(begin_s, end_s, load)
    site.buyers(0, 90)
    site.run(120)
    assert site.use(65, 90) >= 0.9
    assert site.served("buyer", 65, 90) >= buyers_share
    assert site.served("page", 95, 110) >= 0.99


def test_errors_at_a_cold_start_turn_nobody_away():
    site = Site("workers")
    site.pages(0, 40, 0.75)
    site.arrivals(0.5, 2.5, site.capacity, lambda number: site.send("broken", f"/product/{number}", 0.002))
    site.run(50)
    assert site.served("page", 0, 40) == 1


def test_slow_errors_after_a_reload_turn_nobody_away():
    site = Model(size=20)
    site.arrivals(0, 80, 20, lambda number: site.send("page", f"/product/{number}", 0.2))
    site.arrivals(0, 80, 5, lambda number: site.send("broken", f"/product/{number}", 1.5))
    site.run(90)
    assert Site.served(site, "page", 0, 80) == 1


def test_errors_that_load_does_not_cause_cost_no_places():
    site = Site("workers")
    site.pages(0, 20, 0.4)
    site.pages(20, 60, 1.5)
    site.arrivals(20, 60, site.capacity, lambda number: site.send("broken", f"/product/{number}", 0.002))
    site.run(70)
    assert site.use(25, 60) >= 0.9


@every_site
def test_nobody_is_turned_away_below_capacity(name):
    site = Site(name, paused_until_s=3)
    for begin_s in range(0, 300, 10):
        site.pages(begin_s, begin_s + 10, site.random.choice((0.05, 0.3, 0.6, 0.79, 0.79)))
    site.at(60, lambda: setattr(site, "paused_until_s", 65))
    for step, instances in enumerate(("bc", "abc", "ac", "abc", "ab", "abc")):
        site.at(120 + 10 * step, partial(site.use_instances, *instances))
    site.run(320)
    assert site.served("page", 0, 300) == 1


@pytest.mark.parametrize("name", ["workers", "processors"])
def test_two_servers_work_at_their_capacity_when_the_third_dies(name):
    site = Site(name)
    site.pages(0, 90, 0.85)
    site.at(30, lambda: site.use_instances("a", "b", has_loss=True))
    site.run(100)
    assert site.use(35, 55) >= 0.9 * 2 / 3


def test_the_seconds_after_a_failover_do_not_count_as_a_pause():
    site = Site("workers")
    site.pages(0, 90, 0.85)
    site.at(30, lambda: setattr(site, "paused_until_s", 33.5))
    site.at(30.7, lambda: site.use_instances("a", "b", has_loss=True))
    site.at(30.7, lambda: setattr(site, "is_leader_changing", True))
    site.at(36.5, lambda: setattr(site, "is_leader_changing", False))
    site.run(100)
    assert site.use(42, 60) >= 0.9 * 2 / 3


@pytest.mark.parametrize("seed", range(6))
def test_slow_pages_do_not_take_a_database_before_quick_ones_can_tell(seed):
    site = Model("database", seed=seed)
    site.arrivals(0, 45, 15, lambda number: site.send("page", f"/product/{number}", site.vary(0.4)))
    site.arrivals(10, 45, 2, lambda _: site.send("report", "/report", 8))
    site.run(60)
    assert Site.served(site, "page", 15, 45) >= 0.95


@pytest.mark.parametrize(("rate", "work_s"), [(2, 8), (10, 1.5)])
@pytest.mark.parametrize("name", ["workers", "database"])
def test_a_slow_page_leaves_room_for_the_others(name, rate, work_s):
    site = Site(name)
    site.pages(0, 80, 0.5)
    site.arrivals(15, 80, rate, lambda number: site.send("report", f"/report/{number}", work_s))
    site.run(100)
    assert site.served("page", 20, 80) >= 0.95
    assert site.served("report", 20, 80) > 0.1


@every_site
@pytest.mark.parametrize(
    "crawl", [{"is_crawler": True}, {"url": "/shop?filter={}"}, {}], ids=["declared", "filters", "ids"]
)
def test_a_crawler_gets_what_is_left(name, crawl):
    site = Site(name)
    site.arrivals(0, 60, site.capacity / 2, lambda number: site.send("page", f"/product/{number % 53}", site.page_s))
    site.pages(20, 60, 3, "crawler", **crawl)
    site.run(80)
    assert site.served("page", 25, 60) >= 0.95
    assert site.use(25, 60) >= 0.9


@pytest.mark.parametrize("flood", [{"pass": {"kind": "write", "holder": "one", "since_s": 0}}, {"is_write": True}])
def test_a_pass_or_a_post_gives_no_endless_priority(flood):
    site = Site("workers")
    site.pages(0, 50, 0.2)
    site.buyers(0, 50)
    site.pages(10, 50, 5, "flood", "/search/{}", address="192.0.2.99", **flood)
    site.run(70)
    assert (site.served("page", 15, 50), site.served("buyer", 15, 50, 1.4)) == (1, 1)


def test_those_who_have_waited_longest_get_in_first():
    site = Site("workers")
    site.pages(0, 40, 3)
    for kind, since_s in (("early", 100), ("late", 200)):

        def send(number, kind=kind, since_s=since_s):
            turn = {"pass": {"kind": "turn", "holder": str(number), "since_s": since_s}}
            site.send(kind, f"/product/{number}", site.page_s, **turn)

        site.arrivals(10, 40, 0.7 * site.capacity, send)
    site.run(60)
    early, late, new = (site.served(kind, 15, 40) for kind in ("early", "late", "page"))
    assert early == 1 > late > 0.3 > 0.05 > new


@pytest.mark.parametrize("wait_s", [0.3, 1, 5, 20])
def test_a_thousand_slow_requests_are_served_at_once(wait_s):
    site = Model(size=10**6)
    site.arrivals(0, 40, 10, lambda _: site.send("quick", "/", 0.01))
    for _ in range(1000):
        site.at(20, lambda: site.send("slow", "/slow", 0, idle_s=wait_s))
    if wait_s > 2:
        # The handshakes keep the processors busy.
        site.at(20, lambda: setattr(site, "probe_s", 0.06))
    site.run(60)
    assert {visit.outcome for visit in site.visits} == {"served"}
    assert max(visit.took_s for visit in site.visits) < wait_s + 4


@pytest.mark.parametrize("count", [10, 500])
def test_long_polls_hold_no_place(count):
    site = Site("database")
    site.pages(0, 60, 0.4)
    site.pages(60, 90, 3)
    site.arrivals(0, 90, count / 15, lambda _: site.send("poll", "/poll", 0, idle_s=site.random.uniform(0, 30)))
    site.run(130)
    assert site.served("poll", 0, 90, 40) == 1
    assert site.use(65, 90) >= 0.9


@pytest.mark.parametrize("slowdown_s", [0.3, 1])
def test_a_slow_outside_service_is_no_overload(slowdown_s):
    site = Model(size=10**6)
    site.arrivals(0, 90, 50, lambda _: site.send("page", "/", site.vary(0.2)))
    site.at(30, lambda: setattr(site, "slowdown_s", slowdown_s))
    site.run(110)
    assert {visit.outcome for visit in site.visits} == {"served"}


def test_a_fixed_limit_holds_for_each_instance():
    site = Site("workers", fixed=5)
    site.pages(0, 30, 3)
    site.buyers(0, 30)
    site.run(50)
    assert (site.most_in_flight, site.served("buyer", 0, 30)) == (5, 1)
    assert site.use(5, 30) >= 0.9


def test_writes_that_wait_for_a_new_leader_are_no_slow_page():
    site = Model(size=10**6)
    site.arrivals(0, 50, 20, lambda _: site.send("page", "/", 0.1))

    def write(number):
        pause_s = 29 - site.now if 20 < site.now < 29 else 0
        site.send("order", "/order", 0.1, idle_s=pause_s, is_write=True, address=str(number))

    site.arrivals(0, 50, 10, write)
    site.at(20, lambda: setattr(site, "is_leader_changing", True))
    site.at(32, lambda: setattr(site, "is_leader_changing", False))
    site.run(70)
    assert {visit.outcome for visit in site.visits} == {"served"}
    assert max(visit.took_s for visit in site.between("order", 31, 50)) < 0.5


def test_thousands_of_paths_make_few_lines():
    """Each admission looks at every line, and HAProxy's watchdog ends a process that is busy for seconds."""
    site = Model(size=1)
    for letters in product("abcdefghijkl", repeat=3):
        for _ in range(2):
            site.send("flood", "/" + "".join(letters), 0.001)
    lane = site.edge_gates[0].quick
    assert lane.waiting > 3000
    assert len(list(lane.lines)) < 110
    site.run(20)
    assert (lane.waiting, lane.line_count) == (0, 0)


@pytest.mark.parametrize("fixed", [None, 5])
@pytest.mark.parametrize("pause_s", [5, 18])
def test_the_backlog_of_a_pause_is_worked_off(fixed, pause_s):
    site = Site("workers", fixed=fixed, seed=1)
    site.pages(0, 100, 0.5)
    site.at(30, lambda: setattr(site, "paused_until_s", 30 + pause_s))
    site.run(130)
    assert "refused" not in {visit.outcome for visit in site.visits}
    assert not fixed or site.most_in_flight == fixed


@pytest.mark.parametrize("fixed", [None, 5])
def test_a_pause_lets_no_crowd_in(fixed):
    site = Site("workers", fixed=fixed)
    site.pages(0, 42, 0.4)
    site.pages(42, 70, 3)
    site.at(40, lambda: setattr(site, "paused_until_s", 52))
    site.run(90)
    assert site.use(57, 70) >= 0.9


@pytest.mark.parametrize(("rate", "sigma", "pause_s"), [(0.5, 1, 0), (20, 0.3, 1)])
def test_long_polls_are_not_blamed_for_a_few_late_pages(rate, sigma, pause_s):
    site = Model(size=10**6)
    site.arrivals(0, 300, rate, lambda _: site.send("page", "/", site.vary(0.2, sigma)))
    site.arrivals(0, 300, 2, lambda _: site.send("poll", "/poll", 0, idle_s=site.random.uniform(5, 25)))
    site.at(100, lambda: setattr(site, "paused_until_s", 100 + pause_s))
    site.run(340)
    assert {visit.outcome for visit in site.visits} == {"served"}


@pytest.mark.parametrize("seed", range(6))
def test_every_request_is_decided_and_leaves_nothing_behind(seed):
    site = Model(("workers", "processors", "database")[seed % 3], fixed=(None, 0.3)[seed == 5], seed=seed)
    choose = site.random.choice

    def send(number):
        rare_word = "".join(site.random.choices("abcdefgh", k=6))
        url = "/" + "".join(site.random.choices(("/", "/a", "/b1", "?", "?q=", "%", "é", "x" * 400, rare_word), k=3))
        fields = {"is_write": choose((True, False)), "is_crawler": choose((True, False)), "address": choose("xyz")}
        if kind := choose(("", "", "turn", "session", "write")):
            fields["pass"] = {"kind": kind, "holder": choose("pqrstu"), "since_s": number % 7}
        site.send("any", url, choose((0, 0.01, 0.1, 0.3)), idle_s=choose((0,) * 20 + (3, 80)), **fields)

    for begin_s in range(0, 60, 5):
        site.arrivals(begin_s, begin_s + 5, choose((1, 30, 300)), send)
        site.at(begin_s, partial(site.use_instances, *choose(("a", "ab", "abc"))))
    site.run(400)
    (gate,) = site.edge_gates
    assert not list(gate.places)
    for lane in gate.lanes.values():
        assert (lane.taken, lane.waiting, list(lane.lines), list(lane.present), list(lane.held)) == (0, 0, [], [], [])
        assert 0 < lane.limit < 10**5


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("calm_s", [0, 30], ids=["on a new edge", "after a calm"])
def test_a_busy_neighbour_of_the_last_two_servers_is_no_overload(seed, calm_s):
    site = Model(size=10**6, seed=seed)
    site.use_instances("a", "b", has_loss=True)

    def send(_):
        is_disturbed = calm_s + 2 < site.now < calm_s + 30
        site.send("page", "/", 0.03, idle_s=site.vary(0.3, 0.8) if is_disturbed else 0)

    site.arrivals(0, calm_s + 40, 25, send)
    site.run(calm_s + 60)
    assert {visit.outcome for visit in site.visits} == {"served"}
    assert sorted(visit.took_s for visit in site.visits)[-20] < 1.5
