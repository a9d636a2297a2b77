"""Hosts change at two sites, and whole sites come and go: the way there, and what is refused."""

import asyncio
import json
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import NoReturn

import pytest

from holdfast.core.context import RunContext
from holdfast.core.contract.hooks.site_state import TERM_FILE
from holdfast.core.design.design import Design
from holdfast.core.design.layout import Layout, layout_of
from holdfast.core.fleet import Fleet
from holdfast.core.host_changes.phases import describe_transition, plan_phases, transition_obstacles
from holdfast.core.host_changes.transfer_plan import layout_during_transfers
from holdfast.core.host_changes.transition import read_layout, write_layout
from holdfast.engines.database.mariadb.sites import site_gtid_domain
from holdfast.features.sites.change_plan import (
    describe_removal,
    layout_during_removal,
    remaining_site_layout,
    removal_phase,
    site_obstacles,
)
from holdfast.features.sites.changes import transition_to
from holdfast.host import records
from holdfast.ssh.known_keys import KnownKeys
from tests.support.cluster_files import build_design, build_spec
from tests.support.fake_machine import Data, Machine

pytestmark = pytest.mark.slow

SITES = "sites: {north: {}, south: {standby: true}}"
SECOND = "site_number: 2"


@cache
def design(hosts: str, top: str = SITES, layers: str = "backup: false") -> Design:
    """Each letter is a host; from u on, at south."""
    named = {each: {"address": f"10.{91 + (each >= 'u')}.0.{ord(each)}"} for each in hosts}
    for name, entry in named.items() if "sites" in top else ():
        entry["site"] = "south" if name >= "u" else "north"
    return build_design(f"name: x\n{top}\nhosts: {json.dumps(named)}\nlayers: {{database: {{}}, {layers}}}")


@pytest.mark.parametrize(
    ("old", "new", "without", "groups"),
    [
        ("abcz", "abcz", "", []),
        ("abcz", "abcxyz", "abc", ["abcxyz"]),
        ("az", "by", "", ["abyz", "by"]),
        ("abcxyz", "abcuvw", "", ["abcuvwxyz", "abcuvwz", "abcuvw"]),
    ],
)
def test_each_site_keeps_its_own_majority(old: str, new: str, without: str, groups: list[str]) -> None:
    phases = plan_phases(layout_of(design(old)), design(new), frozenset(without))
    for name in ("etcd", "postgres"):
        assert ["".join(layout_of(each.after).copies[name]) for each in phases] == groups
    if phases:
        assert transition_obstacles(phases, frozenset(without)) == ()
        assert any("joins etcd" in line for line in describe_transition(phases, frozenset(without)))


def test_the_other_site_does_not_count_as_a_copy() -> None:
    phases = plan_phases(layout_of(design("az")), design("ay"), frozenset("z"))
    assert (
        "is on z only: new members would start empty. Remove their" in transition_obstacles(phases, frozenset("z"))[0]
    )


@pytest.mark.parametrize(
    ("old", "new", "without", "words"),
    [
        (("a", ""), ("az",), "", ""),
        (("az",), ("a", ""), "z", ""),
        (("az",), ("z", SECOND), "", ""),
        (("az",), ("z", ""), "", "Write `site_number: 2`"),
        (("z", SECOND), ("z", ""), "", "Write `site_number: 2`"),
        (("a", ""), ("abcz",), "", "adding a site needs its own apply"),
        (("az",), ("abc", ""), "", "removing a site needs its own apply"),
        (("az",), ("b", ""), "", "the hosts of the site in charge"),
        (("abcz",), ("abc", ""), "cz", "c is excluded"),
        (("az",), ("az", "sites: {south: {}, north: {standby: true}}"), "", "south must keep `standby: true`"),
    ],
)
def test_a_site_comes_or_goes_by_itself(old: tuple[str, ...], new: tuple[str, ...], without: str, words: str) -> None:
    said = "".join(site_obstacles(layout_of(design(*old)), design(*new), frozenset(without)))
    assert words in said if words else not said


def test_a_removal_that_has_cleared_a_site_can_only_be_finished() -> None:
    now, south = layout_of(design("az", SITES, "backup: {}")), design("z", SECOND, "backup: {}")
    assert {each.host for each in removal_phase(now, south).leaving} == {"a"}
    cut = records.parse(Layout, records.to_json(replace(now, removed_site="north")))
    assert not any(site_obstacles(cut, south, frozenset()))
    assert list(describe_removal(removal_phase(cut, south), frozenset())) == ["south becomes a cluster without sites"]
    for other in (design("az", SITES, "backup: {}"), design("a", "", "backup: {}")):
        assert any(site_obstacles(cut, other, frozenset()))


def test_the_second_site_keeps_its_tunnel_addresses_and_its_gtid_domain_alone() -> None:
    rest = "name: x\nwireguard: true\nlayers: {database: {engine: galera}}\n"
    both = build_spec(f"{rest}{SITES}\nhosts: {{a: 198.51.100.1, z: {{public: 203.0.113.1, site: south}}}}")
    for south in (both.at("south"), build_spec(f"{rest}{SECOND}\nhosts: {{z: 203.0.113.1}}")):
        assert (str(south.network), site_gtid_domain(south)) == ("10.214.0.0/16", 101)


def test_history_moves_within_each_site() -> None:
    target = design("by", SITES, "backup: {}")
    first, *_ = phases = plan_phases(layout_of(design("az", SITES, "backup: {}")), target, frozenset())
    assert transition_obstacles(phases, frozenset()) == ()
    end = layout_of(first.after)
    cut = replace(layout_during_transfers(first.start, end, first.transfers), transfers=first.transfers)
    for site, old, new in (("north", "a", "b"), ("south", "z", "y")):
        (transfer,) = first.at(site).transfers
        assert (transfer.source, transfer.target) == (old, new)
        assert cut.at(site).transfers == (transfer,)
        assert [each.at(site).archives[transfer.component] for each in (cut, end)] == [(old,), (new,)]
    assert plan_phases(cut, target, frozenset())[0].transfers == first.transfers


def test_a_half_added_site_is_not_just_forgotten() -> None:
    cut = replace(
        layout_of(design("a", "")),
        standby_site="south",
        unsettled_members=frozenset(design("az").at("south").members),
    )
    assert not any(site_obstacles(cut, design("az"), frozenset()))
    assert "partly added" in next(site_obstacles(cut, design("a", ""), frozenset()))


def nobody(_host: object) -> NoReturn:
    raise AssertionError


def test_only_the_key_of_a_host_that_has_left_is_forgotten(tmp_path: Path) -> None:
    known, before = KnownKeys(tmp_path / "known_hosts.json"), layout_of(design("abcz"))
    for host in before.hosts:
        known.store(host.address, "old")
    for layout in (before, layout_of(design("az"))):
        write_layout(tmp_path, layout)
    assert [host.name for host in before.hosts if known.accepts(host.address, "new")] == ["b", "c"]


def test_a_host_that_missed_a_change_is_outdated_until_an_apply_reaches_it(tmp_path: Path) -> None:
    write_layout(tmp_path, layout_of(design("abcz")))
    end = layout_of(design("az"))
    for without, outdated in (("z", "z"), ("z", "z"), ("", ""), ("z", "")):
        transition_to(design("az"), tmp_path, frozenset(without), nobody).record_layout(end)
        assert read_layout(tmp_path) == replace(end, outdated_hosts=tuple(outdated))


def test_a_host_that_leaves_along_with_the_other_site_forgets_the_term(tmp_path: Path) -> None:
    discarded: list[str] = []

    class Leaving(Machine):
        def _retire(self, request: Data) -> list[Data]:
            discarded.extend(request.get("discard", ()))
            return super()._retire(request)

    first, *_ = plan_phases(layout_of(design("az")), design("by"), frozenset())
    write_layout(tmp_path, replace(layout_of(first.after), unsettled_members=first.joining))
    removal = transition_to(design("y", SECOND), tmp_path, frozenset("ab"), nobody)
    ctx = RunContext(removal.phases[-1].before, Fleet({"z": Leaving("z").wire()}, {}), {}, "", Path, print, 1.0)
    asyncio.run(removal.clear_leaving_host(ctx, "z"))
    assert str(Path(TERM_FILE).parent) in discarded


def test_a_site_that_is_lost_during_a_change_of_hosts_can_be_removed() -> None:
    first, *_ = plan_phases(layout_of(design("az")), design("by"), frozenset())
    now, south, lost = (
        replace(layout_of(first.after), unsettled_members=first.joining),
        design("y", SECOND),
        frozenset("ab"),
    )
    # The second time, the removal itself was cut off.
    for _attempt in range(2):
        assert not any(site_obstacles(now, south, lost))
        removal = removal_phase(now, south)
        grow, shrink = phases = plan_phases(remaining_site_layout(removal), south, lost)
        assert transition_obstacles(phases, lost) == ()
        joining = {each.host for each in grow.joining if each.component != "watcher"}
        assert (joining, [each.name for each in shrink.released]) == ({"y"}, ["z"])
        now = layout_during_removal(removal, remaining_site_layout(removal))
    assert not plan_phases(
        remaining_site_layout(removal_phase(layout_during_removal(removal, layout_of(south)), south)), south, lost
    )
