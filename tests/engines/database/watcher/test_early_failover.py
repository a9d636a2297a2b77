"""Early failover is on wherever it can work, and follows a cluster as it changes."""

import pytest

from holdfast.config.errors import SpecError
from holdfast.core.contract.parts import File
from holdfast.core.design.design import Design
from holdfast.core.design.layout import layout_of
from holdfast.core.host_changes.phases import plan_phases
from holdfast.engines.database.postgres.spec import new_defaults
from tests.support.cluster_files import build_design

WANTED, OFF = "early_failover: true", "early_failover: false"


def design(hosts: str, options: str = "", promises: str = "", standby: str = "") -> Design:
    text = f"name: shop\nlayers: {{database: {{{options}}}, backup: false}}\npromises: {{{promises}}}\nhosts:\n"
    text += "".join(f"  {it}: {{address: 10.5.0.{ord(it)}{', site: north' if standby else ''}}}\n" for it in hosts)
    text += "".join(f"  {it}: {{address: 10.6.0.{ord(it)}, site: south}}\n" for it in standby)
    text += "sites: {north: {}, south: {standby: true}}" if standby else ""
    return build_design(text)


def watched(made: Design) -> str:
    return "".join(member.host for member in made.members_of("watcher"))


@pytest.mark.parametrize(
    ("hosts", "promises", "lacks"), [("a", "", "3 database hosts"), ("abc", "durability: performance", "durability")]
)
def test_where_it_cannot_work_it_is_off_and_cannot_be_demanded(hosts: str, promises: str, lacks: str) -> None:
    assert watched(design(hosts, "", promises)) == watched(design(hosts, OFF, promises)) == ""
    with pytest.raises(SpecError, match=f"`early_failover` needs `?{lacks}"):
        design(hosts, WANTED, promises)


def test_two_hosts_are_watched_but_promised_no_early_failover() -> None:
    two_hosts, availability = "hosts: [a, b]", "durability: availability"
    assert watched(design("abc", two_hosts, availability)) == "ab"
    assert watched(design("abc", f"{two_hosts}, {OFF}", availability)) == ""
    with pytest.raises(SpecError, match="up to 26 s"):
        design("abc", two_hosts, f"{availability}, rto: 10s")


@pytest.mark.parametrize(
    ("options", "is_new"), [("hosts: [a, b]", True), (f"hosts: [a, b], {OFF}", False), ("", False)]
)
def test_an_older_cluster_is_told_that_two_hosts_are_watched(options: str, is_new: bool) -> None:
    spec = design("abc", options, "durability: availability").spec
    old_lines = [default.old_line for default in new_defaults(spec, spec.layers["database"])]
    assert [line for line in old_lines if "early_failover" in line] == ([f"layers.database.{OFF}"] if is_new else [])


def test_its_time_is_not_promised_without_it() -> None:
    with pytest.raises(SpecError, match="up to 26 s"):
        design("abc", promises="durability: performance, rto: 10s")


@pytest.mark.parametrize("options", ["", WANTED])
def test_each_site_has_it_by_its_own_size(options: str) -> None:
    assert watched(design("abc", options, standby="z")) == "abc"
    assert watched(design("abc", options, standby="xyz")) == "abcxyz"


@pytest.mark.parametrize("options", ["", WANTED])
def test_it_comes_and_goes_with_the_hosts(options: str) -> None:
    one, three = design("a"), design("abc", options)
    (growing,) = plan_phases(layout_of(one), three, frozenset())
    (shrinking,) = plan_phases(layout_of(three), one, frozenset())
    assert {each.host for each in growing.joining & shrinking.leaving if each.component == "watcher"} == set("abc")


def test_an_upgrade_that_brings_it_moves_nothing_and_leaves_the_engines_alone() -> None:
    before, after = design("abc", OFF, standby="z"), design("abc", standby="z")
    assert not plan_phases(layout_of(before), after, frozenset())
    members = (*after.members_of("postgres"), *after.members_of("etcd"))
    pairs = (pair for member in members for pair in zip(before.parts[member], after.parts[member], strict=True))
    changed = {(new.path, new.unit) if isinstance(new, File) else new for old, new in pairs if old != new}
    # The facts tell the guard to leave a hung postmaster to the watcher. Only Holdfast's own site daemon restarts.
    site = "patroni-site.service"
    assert changed == {("/etc/patroni/facts.json", ""), (f"/usr/local/lib/holdfast/digests/{site}", site)}
