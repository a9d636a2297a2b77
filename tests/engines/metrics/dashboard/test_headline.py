"""The console and `holdfast status` say the same of the same readings."""

import json
import re
import time
from functools import cache
from types import SimpleNamespace

import pytest

from holdfast.core.contract.hooks.traffic import Traffic
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File
from holdfast.core.contract.probes import Reading, State
from holdfast.core.contract.programs import program_sources
from holdfast.core.fleet import probes_of
from holdfast.core.status.output import StatusView
from holdfast.core.status.status import derive_status, unreachable_readings, with_traffic
from holdfast.engines.metrics.dashboard.service import overview
from holdfast.engines.metrics.dashboard.service.__main__ import read_settings
from holdfast.engines.metrics.dashboard.service.answers import charts
from holdfast.engines.metrics.dashboard.service.sources import SourceUnavailableError
from holdfast.engines.metrics.prometheus.service.members import format_metrics
from holdfast.engines.metrics.prometheus.service.verdict import Finding, format_verdict, number_incidents
from tests.support import sites
from tests.support.cluster_files import build_design, cluster_file
from tests.support.views import shown

LAYERS = (
    "edge: {vip: 10.5.0.100}, app: {source: shop, command: shop, database: database}, database: {}, cache: {}, "
    "maria: {kind: database, engine: galera, hosts: [a, b, c]}, metrics: {}"
)
HOLDER, SERVED = Reading(State.OK, "holder"), Traffic("app", 0, 5, 5, 20, 20)


@cache
def design():
    return build_design(cluster_file(LAYERS))


@cache
def settings():
    return settings_of(design(), Member("dashboard", "a"))


def settings_of(design, member):
    files = {part.path: part.content for part in design.parts[member] if isinstance(part, File)}
    general, site = (json.loads(files[f"/etc/dashboard/{name}.json"]) for name in ("settings", "site"))
    return general | {"site": site}


def parse(lines, host):
    for line in lines:
        name, labels, value = re.fullmatch(r"(\w+)\{(.*)\} (\S+)\n", line).groups()
        yield {"__name__": name, "host": host, **dict(re.findall(r'(\w+)="([^"]*)"', labels))}, float(value)


def ask_console(readings, dead, traffic):
    """Answer as Prometheus does if nothing has changed for minutes."""
    samples = list(parse(format_verdict(traffic, number_incidents(traffic.problems, {}), Finding()), "a"))
    samples += parse([f"holdfast_judged_time_seconds{{}} {time.time()}\n"], "a")
    samples += parse([f'holdfast_application_requests_per_second{{application="app"}} {traffic.rate}\n'], "a")
    for host in sorted(set("abc") - set(dead)):
        probed = (member for member in readings if member.host == host and probes_of(design(), member))
        own = {member.component: readings[member] for member in probed}
        lines = ("up{} 1\n", f"node_textfile_mtime_seconds{{}} {time.time()}\n")
        samples += parse((*lines, *format_metrics(own, dict.fromkeys(own, True))), host)
    answers = {
        overview.SNAPSHOT_QUERY: samples,
        overview.WATCHED_QUERY: samples,
        overview.CLAIMS_QUERY: [each for each in samples if each[0]["__name__"] == "holdfast_member_claim"],
        overview.HOLDERS_QUERY: [each for each in samples if each[0].get("role") == "holder"],
    }
    return overview.overview(SimpleNamespace(settings=settings(), samples=answers.get, pending_alerts=list), {})


def both(component, role, facts_of_a=None, facts_of_b=None):
    facts = {"a": facts_of_a or {}, "b": facts_of_b or facts_of_a or {}}
    return {Member(component, host): Reading(State.OK, role, facts=facts[host]) for host in "ab"}


def app_states(*states):
    return {Member("app", host): Reading(state) for host, state in zip("abc", states, strict=True)}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("changes", "dead", "traffic", "title"),
    [
        ({}, "", SERVED, "Customers are served"),
        ({}, "", Traffic("app", 0, 0, None, None, None), "No problem was found"),
        ({}, "c", SERVED, "Customers are served, but host c does not answer"),
        ({}, "bc", Traffic("app", 0, 5, 5, 20, 20, is_down=True), "app is down, and hosts b and c do not answer"),
        ({Member("etcd", "b"): Reading(State.DOWN)}, "", SERVED, "Customers are served, but host b needs attention"),
        ({Member("keepalived", "a"): Reading(State.OK)}, "", SERVED, "No host that answers holds the floating"),
        ({Member("keepalived", "a"): Reading(State.OK)}, "c", SERVED, "Customers are served, but host c"),
        (app_states(State.UNKNOWN, State.UNKNOWN, State.UNKNOWN), "", SERVED, "Customers are served, but"),
        (app_states(State.DOWN, State.UNKNOWN, State.UNKNOWN), "", SERVED, "It is not known whether"),
        (both("keepalived", "holder"), "", SERVED, "unsafe: the floating address is held by a and b"),
        (
            both("postgres", "leader", {"timeline": "4"}),
            "",
            SERVED,
            "leaders: postgres@a (timeline 4) and postgres@b",
        ),
        (both("etcd", "leader", {"raft_term": "7"}), "", SERVED, "unsafe: two leaders in Raft term 7"),
        (both("etcd", "leader", {"raft_term": "7"}, {"raft_term": "8"}), "", SERVED, "Customers are served"),
        (both("valkey", "primary", {"accepts_writes": "yes"}), "", SERVED, "unsafe: the caches on a and b"),
        (both("maria", "writer", {"members": "a"}, {"members": "b, c"}), "", SERVED, "unsafe: a and b are in two"),
        (both("maria", "writer", {"members": "a, b, c"}), "", SERVED, "Customers are served"),
    ],
)
def test_both_have_one_headline(changes, dead, traffic, title):
    readings = dict.fromkeys(design().members, Reading(State.OK)) | {Member("keepalived", "a"): HOLDER} | changes
    readings |= unreachable_readings((member for member in readings if member.host in dead), "timed out")
    status = with_traffic(derive_status(design(), readings), (traffic,))
    headline = ask_console(readings, dead, traffic)["headline"]
    assert headline == status.judgement.headline._asdict()
    assert title in headline["title"]
    assert (headline["tone"] == "good") == (status.health == "healthy")
    assert (title in " ".join(shown(StatusView(status)).split())) or status.health == "healthy"


@pytest.mark.slow
@pytest.mark.parametrize(("dead", "command"), [("c", "host replace c"), ("bc", "restore --survivor a")])
def test_the_remedy_for_lost_hosts_fits_their_number(dead, command):
    assert command in ask_console({}, dead, SERVED)["host_remedy"]


@pytest.mark.slow
def test_a_console_expects_only_the_members_of_its_own_site():
    two_sites = build_design(f"{sites.FILE}  metrics: {{}}\n")
    for host, expected in (("a", {"a", "b", "c"}), ("z", {"z"})):
        own = settings_of(two_sites, Member("dashboard", host))
        assert {name for _, name in own["site"]["members"]} == expected == own["hosts"].keys()


def test_with_the_settings_of_the_former_version_the_console_starts_and_claims_nothing(tmp_path):
    former = {"cluster": "shop", "hosts": {"a": "a"}, "figures": ["a:9090"], "logs": {}, "charts": []}
    (tmp_path / "settings.json").write_text(json.dumps(former))
    sources = SimpleNamespace(settings=read_settings(tmp_path))
    with pytest.raises(SourceUnavailableError, match="holdfast apply"):
        overview.overview(sources, {})
    assert charts(sources, {})["charts"] == []
    (tmp_path / "site.json").write_text('{"has_vip": true}')
    assert read_settings(tmp_path)["site"] == {"has_vip": True}


@pytest.mark.slow
def test_servers_have_the_rules_against_two_leaders():
    modules = [call["function"].partition(":")[0] for call in settings()["site"]["violations"].values()]
    assert len(modules) == 5
    assert {f"{module.replace('.', '/')}.py" for module in modules} <= program_sources().keys()
