"""Two sites in the file, in the design, and in what the operator is told."""

import re
from dataclasses import replace

import pytest

from holdfast.config.errors import SpecError
from holdfast.core.contract.hooks.site_state import Message, Report, SiteView, Term
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File
from holdfast.core.contract.probes import Reading, State
from holdfast.core.contract.task import Task
from holdfast.core.errors import RunError
from holdfast.core.status.output import list_problems
from holdfast.core.status.status import derive_status, summarize_problems
from holdfast.engines.database.postgres.service import standby
from holdfast.engines.edge.haproxy.build import CONFIG, SESSIONS_PROGRAM, build
from holdfast.features.sites.switch import find_term_keepers, list_removal_obstacles, plan_site_switch
from holdfast.host import records
from tests.support.cluster_files import build_design, build_spec
from tests.support.sites import FILE, design


def test_a_member_sees_its_own_site_as_the_cluster() -> None:
    north, south = (design().contexts[Member("etcd", host)] for host in "az")
    assert [host.name for host in north.peers] == ["a", "b", "c"]
    assert [host.name for host in south.peers] == ["z"]
    assert (north.spec.edge.vip, south.spec.edge.vip) == ("10.91.0.100", None)
    assert south.spec.layers["edge"].hosts == ("z",)
    assert south.spec.at("north") == north.spec


def test_checks_of_the_other_site_have_a_second_to_connect_and_local_ones_stay_fast() -> None:
    parts = build(design().contexts[Member("haproxy", "a")])
    files = {each.path: each.content for each in parts if isinstance(each, File)}
    farm = files[CONFIG].partition("\nbackend sql_leader\n")[2].partition("\nfrontend")[0]
    near, _, far = farm.partition("default-server inter 1000ms fastinter 1000ms downinter 1000ms")
    assert [re.findall(r"^ +server (\w) ", each, re.MULTILINE) for each in (near, far)] == [["a", "b", "c"], ["z"]]
    assert "timeout connect 1000ms" in farm
    assert "CONNECT_MS = 1050" in files[SESSIONS_PROGRAM], "no session may still be connecting when all end"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("old", "new", "said"),
    [
        ("standby: true", "", "one of them the standby"),
        ("site: south", "site: sooth", "site sooth of host z is not in `sites`"),
        (", site: south", "", "site south has no host"),
        ("10.92.0.11", "10.91.0.14", "overlap"),
        ("10.91.0.13", "10.92.0.13", "outside the network 10.91.0.0/24"),
        ("standby: true", "standby: true, vip: 10.91.0.9", "outside the network 10.92.0.0/24"),
        ("command: shop", "command: shop, files: [uploads]", "only shared files are copied"),
        ("layers:", "promises: {durability: protection}\nlayers:", "south could never write"),
        ("cache: {}", "cache: {engine: memcached}", "cannot be replicated to a second site"),
    ],
)
def test_what_cannot_be_two_sites_is_refused(old: str, new: str, said: str) -> None:
    with pytest.raises(SpecError, match=said):
        build_spec(FILE.replace(old, new))


def test_elections_never_leave_their_site() -> None:
    between = {flow.port for flow in design().flows if flow.source and "z" in (flow.source, flow.target)}
    assert {5432, 6379, 8008, 8470} <= between
    assert between.isdisjoint({2379, 2380, 26379})


def seen(term: Term, writer: str, hosts: str = "abcz", lag_s: float = 1.0, count: int = 0) -> dict[Member, Reading]:
    """Return the readings of some hosts that hear only each other."""
    reports = {
        each: Report(term.number, each == writer, False, each != writer, [], 100 - lag_s, {}, count) for each in hosts
    }
    messages = {name: Message(term, True, {"database": each, "cache": each}) for name, each in reports.items()}
    view = SiteView(100.0, term, True, messages)
    answer = {"now": 100.0, "view": records.dump(view)}
    asked = (Member("sitekeeper", host) for host in hosts)
    return {each: design().components["sitekeeper"].probes(design().contexts[each])[0].read(answer) for each in asked}


def test_only_a_planned_switch_waits_for_the_cache() -> None:
    (probe,) = design().components["sitekeeper"].probes(design().contexts[Member("sitekeeper", "z")])
    for term, awaited in ((Term(2, "south"), "cache"), (Term(2, "south", lost=True), "")):
        message = Message(term, True, {"database": Report(2, True, False, False, [], 0, {})})
        reading = probe.read({"now": 100.0, "view": records.dump(SiteView(100.0, term, True, {"z": message}))})
        assert reading.facts["layers that do not write"] == awaited


def to_south(readings: dict[Member, Reading], lost: bool = False) -> list[Task]:
    silent = dict.fromkeys(find_term_keepers(design()), Reading(State.DOWN))
    return [
        each for each in plan_site_switch(design(), "south", lost, silent | readings).steps if isinstance(each, Task)
    ]


NORTH, SOUTH = Term(1, "north"), Term(2, "south")


def test_a_switch_that_is_given_again_goes_on_with_its_term() -> None:
    (first,), (again,) = to_south(seen(NORTH, "a")), to_south(seen(SOUTH, ""))
    assert first.argv == again.argv
    assert first.pending(seen(SOUTH, ""))
    assert not first.pending(seen(SOUTH, "z"))


def test_a_planned_switch_needs_everybody_and_a_standby_that_is_up_to_date() -> None:
    with pytest.raises(RunError, match="sitekeeper@c does not answer"):
        to_south(seen(NORTH, "a", "abz"))
    with pytest.raises(RunError, match="database on z is more than 10 s behind"):
        to_south(seen(NORTH, "a", lag_s=11))


def test_a_site_is_removed_only_once_the_other_one_writes() -> None:
    def said(readings: dict[Member, Reading]) -> str:
        return "".join(list_removal_obstacles(design(), "north", readings))

    assert not said(seen(SOUTH, "z", "z"))
    assert "until z can confirm" in said(seen(SOUTH, ""))
    assert "north is in charge" in said(seen(SOUTH, "z", "z") | seen(Term(3, "north"), "a", "abc"))


def test_a_lost_site_that_still_answers_is_stopped_first() -> None:
    fence, promote = to_south(seen(NORTH, "a", "abc") | seen(NORTH, "", "z"), lost=True)
    assert (fence.member.host, promote.member.host) == ("a", "z")
    assert fence.pending(seen(SOUTH, "a", "abc"))
    assert "up to 1970-01-01 00:01:39.000 UTC" in promote.reason


def test_the_loss_is_counted_in_transactions_where_the_lost_site_still_answers() -> None:
    north, south = seen(NORTH, "a", "abc", count=2300), seen(NORTH, "", "z", count=1000)
    assert "north has up to 1,300 more transactions in database" in to_south(north | south, lost=True)[-1].reason
    assert "transactions" not in to_south(south, lost=True)[-1].reason


def test_the_archive_is_the_second_way_for_as_long_as_the_gap_shrinks() -> None:
    writer = Report(2, True, False, False, [2, 9000], 0, {"forks": {"2": ["1", "0/100"]}, "oldest": 5000})
    own, catch_up = replace(writer, accepts_writes=False, position=[2, 1000]), standby.CatchUp()
    nearer, late_s = replace(own, position=[2, 2000]), standby.STALLED_S + 1
    assert catch_up.can_continue(own, writer, 0.0)
    assert catch_up.can_continue(nearer, writer, late_s)
    # It moves on, but the writer has dropped more log meanwhile.
    faster = replace(writer, details={**writer.details, "oldest": 8000})
    assert not catch_up.can_continue(replace(own, position=[2, 3000]), faster, 2 * late_s)
    assert not catch_up.can_continue(replace(own, position=[2, 8000]), faster, 2 * late_s), "it is copied anew"
    assert catch_up.can_continue(own, writer, 3 * late_s), "the next cut begins anew"
    assert not standby.CatchUp().can_continue(replace(own, position=[1, 1000]), writer, 0.0), "it needs a rewind"


@pytest.mark.slow
def test_health_is_that_of_the_site_in_charge() -> None:
    well = dict.fromkeys(design().members, Reading(State.OK)) | {
        Member("keepalived", "a"): Reading(State.OK, "holder")
    }
    burnt = well | dict.fromkeys(design().at("north").members, Reading(State.DOWN))
    assert derive_status(design(), well | seen(NORTH, "a")).health == "healthy"
    assert derive_status(design(), well | seen(NORTH, "a", lag_s=60)).health == "degraded"
    assert derive_status(design(), burnt | seen(NORTH, "", "z")).health == "down"
    assert derive_status(design(), burnt | seen(SOUTH, "z", "z")).serving
    assert derive_status(design(), well | seen(NORTH, "a", "abc") | seen(SOUTH, "z", "z")).health == "unsafe"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("lag_s", "holders", "reason"),
    [
        (60, "az", "database on z is more than 10 s behind"),
        (1, "a", "no host holds its floating address 10.92.0.100"),
    ],
)
def test_the_reason_why_the_standby_site_is_degraded_comes_first(lag_s: float, holders: str, reason: str) -> None:
    both = build_design(FILE.replace("{standby: true}", "{standby: true, vip: 10.92.0.100}"))
    readings = dict.fromkeys(both.members, Reading(State.OK)) | seen(NORTH, "a", lag_s=lag_s)
    status = derive_status(
        both, readings | {Member("keepalived", host): Reading(State.OK, "holder") for host in holders}
    )
    assert status.health == "degraded"
    assert reason in list_problems(status)[0].reason
    assert reason in summarize_problems(status)


def test_histories_are_compared_by_where_timelines_began_and_who_wrote_them() -> None:
    details = {"forks": {"2": ["1", "0/100"], "4": ["2", "1/0"]}, "authors": {"2": "z"}}
    writer = Report(2, True, False, False, [4, 2**33], 0, details)
    assert not standby.find_timeline_collision(writer, writer)
    for other in ({"forks": {"2": ["1", "0/200"]}}, {"authors": {"2": "b"}}):
        assert standby.find_timeline_collision(replace(writer, details=details | other), writer) == "2"
    positions = ([1, 256], [1, 257], [2, 2**32], [3, 0], [4, 0])
    assert [each for each in positions if standby.has_diverged(replace(writer, position=each), writer)] == [
        [1, 257],
        [3, 0],
    ]
