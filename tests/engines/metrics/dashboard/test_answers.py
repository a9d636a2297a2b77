"""What the console makes of its sources' answers."""

import json
import re
import threading
import time
from datetime import UTC, datetime
from types import SimpleNamespace
from urllib.parse import parse_qs

import pytest

from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File
from holdfast.engines.metrics.dashboard.service.answers import API_HANDLERS, backups, charts
from holdfast.engines.metrics.dashboard.service.history import (
    UNOBSERVED,
    Event,
    deduplicate_actions,
    find_host_outages,
    find_leader_changes,
)
from holdfast.engines.metrics.dashboard.service.overview import overview
from holdfast.engines.metrics.dashboard.service.searches import ENTRIES_PER_PAGE, VARIABLE_SEGMENT, logs
from holdfast.engines.metrics.dashboard.service.sources import Sources, SourceUnavailableError
from tests.support.cluster_files import build_design, cluster_file

SETTINGS = {
    "cluster": "acme",
    "hosts": {"a": "a", "b": "b"},
    "logs": {},
    "site": {
        "members": [["postgres", "a"]],
        "vital": ["postgres"],
        "violations": {},
        "has_vip": False,
        "has_sites": False,
    },
    "applications": {"shop": {"database": "app_shop", "units": "^app-shop"}},
    "figures": ["a:9090", "b:9090"],
    "charts": [["Memory", "%", "memory"]],
}


class MetricsServers(Sources):
    """Answers each query with the points that a server has; one that is not in ``points`` is down."""

    def __init__(self, points):
        self.settings, self.points, self._unreachable, self._views = SETTINGS, points, {}, {}
        self._views_lock, self.queries = threading.Lock(), []

    def _request(self, servers, _method, _path, body, _headers):
        self.queries.append(parse_qs(body)["query"][0])
        if (host := servers[0][0]) not in self.points:
            raise SourceUnavailableError(f"{host}: no answer")
        return json.dumps({"data": {"result": [{"metric": {"host": "a"}, "values": self.points[host]}]}})


def sample(name, value, host="a", **labels):
    return {"__name__": name, "host": host, **labels}, value


def overview_of(*samples):
    return overview(SimpleNamespace(settings=SETTINGS, samples=lambda _: samples, pending_alerts=list), {})


def verdict(host, age_s, state):
    yield sample("holdfast_judged_time_seconds", time.time() - age_s, host, examined="requests")
    yield sample("holdfast_application_state", 1, host, application="shop", state=state)


@pytest.mark.parametrize(
    ("age_of_a_s", "age_of_b_s", "state"),
    [(5, 20, "served"), (20, 5, "down"), (600, 80, "down"), (95, 600, "unknown")],
)
def test_only_the_newest_judgement_counts_and_only_while_it_is_current(age_of_a_s, age_of_b_s, state):
    (shop,) = overview_of(*verdict("a", age_of_a_s, "served"), *verdict("b", age_of_b_s, "down"))["applications"]
    assert shop["state"] == state


@pytest.mark.parametrize(("age_s", "states"), [(70, ["ok"]), (900, [])])
def test_an_old_health_check_is_not_shown_as_current(age_s, states):
    found = overview_of(
        sample("up", 1),
        sample("node_textfile_mtime_seconds", time.time() - age_s),
        sample("holdfast_member_state", 0, member="postgres", vital="true"),
    )
    assert [member["state"] for member in found["members"]] == states
    assert [(host["answers"], host["checked"]) for host in found["hosts"]] == [(True, bool(states)), (False, False)]


def test_a_warning_keeps_the_remedy_of_its_member():
    labels = {"member": "postgres", "vital": "true"}
    found = overview_of(
        sample("up", 1),
        sample("node_textfile_mtime_seconds", time.time()),
        sample("holdfast_member_state", 4, **labels),
        sample("holdfast_member_reason", 1, reason="stopped", remedy="start it on that host", **labels),
        sample("holdfast_member_warning", 1, code="LIMIT_NEAR", warning="few ids", **labels),
    )
    assert found["members"][0]["remedy"] == "start it on a"
    assert found["headline"]["title"] == "postgres is down on all hosts"


def test_without_metrics_no_host_is_called_dead():
    found = overview(MetricsServers({}), {})
    assert (found["headline"]["tone"], found["hosts"], found["applications"][0]["state"]) == ("grey", [], "unknown")
    assert "a: no answer" in found["detail"]


def test_one_server_fills_the_gaps_of_the_other_and_no_gap_is_bridged():
    servers = MetricsServers({"a": [[1005, "1"], [1020, "NaN"]], "b": [[1005, "0.2"], [1020, "2"], [1050, "0"]]})
    for begin_s in ("991", "1004"):
        answer = charts(servers, {"from": begin_s, "to": "1060"})
        assert answer["times"] == [1005, 1020, 1035, 1050]
        assert answer["charts"][0]["curves"] == {"a": [1, 2, None, 0]}


def test_the_history_of_a_dead_server_is_kept_or_missed(monkeypatch):
    servers = MetricsServers({"a": [[10, "1"]]})
    assert servers.views("up")[1] == ["b"]
    servers.points["b"] = [[20, "0"]]
    servers.views("up")
    del servers.points["b"]
    monkeypatch.setattr(time, "time", lambda later_s=time.time() + 60: later_s)
    curves, missing = servers.views("up")
    assert ([{value for _, value in points} for _, points in curves], missing) == ([{1}, {0, UNOBSERVED}], [])


def test_the_history_is_read_only_once():
    servers = MetricsServers({"a": [], "b": []})
    for _ in range(3):
        servers.views("up")
    lengths_s = [int(re.search(r"\[(\d+)s:15s\]", query)[1]) for query in servers.queries]
    assert (max(lengths_s), sum(lengths_s) / 2) == (86400, pytest.approx(7 * 86400, abs=60))


@pytest.mark.parametrize("path", ["/api/charts", "/api/logs", "/api/paths", "/api/background"])
@pytest.mark.parametrize(
    "parameters", [{"last": "-5"}, {"last": "nan"}, {"last": "x"}, {"from": "9", "to": "8"}, {"to": "inf"}]
)
def test_a_period_that_is_none_is_refused(path, parameters):
    with pytest.raises(ValueError, match="choose a period"):
        API_HANDLERS[path](MetricsServers({}), parameters)


@pytest.mark.parametrize("path", ["/api/charts", "/api/logs", "/api/paths", "/api/background"])
def test_only_a_known_application_goes_into_a_query(path):
    with pytest.raises(ValueError, match="there is no application"):
        API_HANDLERS[path](MetricsServers({}), {"application": 'shop"}'})


def log_line(at_s, text, unit="app-shop.service"):
    return {"_time": datetime.fromtimestamp(at_s, UTC).isoformat(), "host": "a", "unit": unit, "_msg": text}


def log_page(oldest_first, order):
    lines = [dict(line) for line in (oldest_first if order == "oldest" else reversed(oldest_first))]
    return logs(SimpleNamespace(settings=SETTINGS, log_lines=lambda _: lines), {"order": order})


@pytest.mark.parametrize("order", ["oldest", "newest"])
def test_a_stack_trace_is_one_entry_that_reads_from_the_top(order):
    trace = ["Traceback (most recent call last):", '  File "till.py", line 9', "    pay()", "KeyError: 'card'"]
    lines = [log_line(1 + number / 100, text) for number, text in enumerate(trace)]
    lines.insert(2, log_line(1.015, "  indented, but of another program", "nginx.service"))
    lines.append(log_line(5, "  much later"))
    texts = [entry["_msg"] for entry in log_page(lines, order)["entries"]]
    expected = ["\n".join(trace), "  indented, but of another program", "  much later"]
    assert texts == (expected if order == "oldest" else expected[::-1])


@pytest.mark.parametrize("order", ["oldest", "newest"])
def test_a_page_has_room_for_whole_stack_traces(order):
    trace = ["error: no card", *["    at pay (till.js:9)"] * 5]
    page = log_page([log_line(at_s, text) for at_s in range(ENTRIES_PER_PAGE + 1) for text in trace], order)
    assert [entry["_msg"] for entry in page["entries"]] == ["\n".join(trace)] * ENTRIES_PER_PAGE
    assert (page["count"], page["more"]) == (ENTRIES_PER_PAGE * len(trace), True)


@pytest.mark.parametrize("count", [ENTRIES_PER_PAGE, ENTRIES_PER_PAGE + 1])
def test_a_search_says_when_there_is_more_and_keeps_words_as_text(count):
    queries, lines = [], [log_line(at_s, "paid") for at_s in range(count)]
    sources = SimpleNamespace(settings=SETTINGS, log_lines=lambda query: queries.append(query) or lines)
    answer = logs(sources, {"words": 'a.b "two words" |"'})
    assert (len(answer["entries"]), answer["more"]) == (ENTRIES_PER_PAGE, count > ENTRIES_PER_PAGE)
    patterns = map(json.loads, re.findall(r'\(_msg:~("(?:[^"\\]|\\.)*") or unit', queries[0]))
    assert list(patterns) == [r"(?i)a\.b", r"(?i)two\ words", r'(?i)\|"']


def test_the_paths_of_records_count_as_one():
    assert re.sub(VARIABLE_SEGMENT, "/*", "/api/v1/orders/17/vase2/a@b.c/edit") == "/api/v1/orders/*/*/*/edit"


def test_backups_are_named_by_what_they_hold():
    facts = [({"member": "restic", "fact": "newest_backup"}, 9.0), ({"member": "restic", "fact": "proven"}, 5.0)]
    found = backups(SimpleNamespace(samples=lambda _: facts), {})
    assert found == [{"what": "Files", "newest_backup": 9.0, "proven": 5.0}]


def outages(*views):
    return [(event.at, event.what) for event in find_host_outages(({"host": "b"}, view) for view in views)]


def test_each_outage_is_told_once_with_its_own_time():
    seen_by_a = [(0, 1), (300, 0), (360, 1), (420, 0), (720, 1)]
    seen_by_b = [(0, 1), (300, UNOBSERVED), (375, 1), (420, UNOBSERVED), (735, 1)]
    expected = [(300, "b did not answer for 60 s"), (420, "b did not answer for 5 min")]
    assert outages(seen_by_a, seen_by_b) == outages(seen_by_a) == expected
    assert outages(seen_by_a[:2], seen_by_b[:2]) == [(300, "b stopped answering")]


def test_a_running_host_has_no_outage():
    assert outages([(0, 1), (300, 0), (360, 1)], [(0, 1)]) == [], "one server was cut off"
    assert outages([(0, 1), (300, UNOBSERVED), (360, 1)]) == [], "the only server restarted"
    assert outages([(0, 0), (60, 1)]) == [], "the host was being set up"


def test_the_old_role_of_a_restarted_host_is_no_failover():
    role = {"member": "postgres", "role": "leader"}
    on_a, on_b = [(0, 1), (300, UNOBSERVED), (600, 1), (630, UNOBSERVED)], [(345, 1)]
    curves = [(role | {"host": "a"}, on_a), (role | {"host": "b"}, on_b), (role | {"host": "b"}, [(360, 1)])]
    assert list(find_leader_changes(curves)) == [Event(345, "the leader of postgres moved from a to b", "failover")]


def test_a_command_is_told_once_and_a_release_is_marked():
    release, rehearsal = "anna runs 'holdfast release'", "anna runs 'holdfast release --rehearse'"
    events = deduplicate_actions([(10, release), (11, release), (500, release), (600, rehearsal)])
    assert [(event.at, event.mark) for event in events] == [(10, "release"), (500, "release"), (600, "")]


def test_the_logs_of_an_application_are_those_of_its_own_units():
    work = "source: s, command: run, workers: {mail: {command: w}}, schedule: {clean: {command: c, at: daily}}"
    names = ("app", "shop", "shop-two")
    layers = ", ".join(f"{name}: {{kind: app, domains: [{name}.example.org], {work}}}" for name in names)
    design = build_design(cluster_file(f"edge: {{vip: 10.5.0.100}}, {layers}, database: {{}}, metrics: {{}}"))

    def files(component):
        return {part.path: part.content for part in design.parts[Member(component, "a")] if isinstance(part, File)}

    settings = json.loads(files("dashboard")["/etc/dashboard/settings.json"])
    for name in names:
        units = [path.split("/")[-1] for path in files(name) if path.endswith(".service")]
        own_units = [unit for unit in units if unit.startswith("app") and "stray-data" not in unit]
        assert len(own_units) >= 3
        for other, application in settings["applications"].items():
            matching = [unit for unit in own_units if re.search(application["units"], unit)]
            assert matching == (own_units if other == name else [])
