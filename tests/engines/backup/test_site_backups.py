"""Off-site backups with two sites: who writes where, and which timeline a restore follows."""

import json
import re
from contextlib import nullcontext
from functools import partial
from pathlib import Path

import pytest

from holdfast.config.options.storage import repositories
from holdfast.core.contract.hooks.backups import Backup, BackupListing, from_unix_time
from holdfast.core.contract.parts import File
from holdfast.core.design.design import Design
from holdfast.core.design.layout import layout_of
from holdfast.core.errors import RunError
from holdfast.core.host_changes.phases import plan_phases
from holdfast.core.host_changes.transition import forget_layout, read_layout, write_layout
from holdfast.engines.backup.pgbackrest.service.backups import BackupState, LastRun, states_since_switch
from holdfast.engines.database.postgres.service.lineage import Heartbeat, check_lineage, lineage_options
from holdfast.engines.database.postgres.service.recovery_target import find_other_site_timelines, find_timeline_at
from holdfast.features.sites.change_plan import remaining_site_layout, removal_phase, site_obstacles
from holdfast.features.sites.changes import transition_to
from holdfast.features.sites.switch import build_backup_start_commands
from holdfast.host.errors import HostError
from holdfast.host.restored_copies import OutdatedError, refuse_outdated
from scripts.soak.steps import find_missing_backups
from tests.support.cluster_files import build_design

BOTH = "sites: {north: {}, south: {standby: true}}\nhosts: {a: 10.0.0.1, z: {address: 10.1.0.1, site: south}}"
SOUTH = "site_number: 2\nhosts: {z: 10.1.0.1}"


def design(hosts: str, engine: str = "postgres", more: str = "") -> Design:
    to = ", ".join(f"{{sftp: {{server: {each}, user: u, path: /box, key: {each}, known_hosts: h}}}}" for each in "pq")
    text = f"name: shop\n{hosts}\nlayers: {{database: {{engine: {engine}}}, backup: {{to: [{to}{more}]}}}}\n"
    return build_design(text)


def folders(made: Design, host: str) -> set[str]:
    files = (part for member in made.members_on(host) for part in made.parts[member] if isinstance(part, File))
    return {name for each in files for name in re.findall(r"/box/([\w.]+)", each.content)}


@pytest.mark.parametrize("engine", ["postgres", "galera"])
def test_a_site_has_a_folder_of_its_own_and_keeps_it_when_the_other_one_is_removed(engine: str) -> None:
    both = design(BOTH, engine)
    assert folders(both, "a") == {"shop"}
    assert folders(both, "z") == folders(design(SOUTH, engine), "z") == {"shop.site2"}
    assert sum("shop.site2" in "".join(each.files.values()) for each in both.state_copies()) == 2


def test_the_hosts_of_a_standby_keep_their_numbers_and_no_storage_gets_another_ones_key() -> None:
    north, south = (repositories(site, site.layers["backup"]) for site in design(BOTH).spec.by_site)
    assert [each.location for each in south] == ["z", "sftp:p", "sftp:q"]
    assert not {each.secret_prefix for each in north} & {each.secret_prefix for each in south}


@pytest.mark.parametrize(("at_s", "timeline"), [(500, 1), (990, 2), (1500, 2), (2500, 5), (2990, 5), (3001, 0)])
def test_a_time_just_before_a_failover_is_on_the_next_timeline(at_s: float, timeline: int) -> None:
    assert find_timeline_at(at_s, {1: 1000, 2: 2000, 5: 3000}) == timeline


def test_a_site_starts_from_its_backups_only_if_they_are_known_to_be_the_newest() -> None:
    refuse_outdated(20, 10, "shop.site2", ())
    with pytest.raises(OutdatedError, match="has newer backups"):
        refuse_outdated(20, 30, "shop.site2", ())
    with pytest.raises(OutdatedError, match=r"cannot read .* \(no answer"):
        refuse_outdated(20, 0, "shop.site2", ["no answer"])


def test_a_removed_host_does_not_count_as_the_other_site() -> None:
    beats = [(1, "a", 10.0), (2, "z", 20.0), (3, "removed", 30.0)]
    assert find_other_site_timelines(beats, ["z"], archived_timelines={1, 2}) == {1: 10.0}


@pytest.mark.parametrize("engine", ["postgres", "galera"])
@pytest.mark.parametrize("number", [2, 3])
def test_the_survivor_cannot_get_the_folder_of_the_removed_site(engine: str, number: int) -> None:
    both = design(f"standby_number: {number}\n{BOTH}", engine)
    wrong, right = (
        design(f"site_number: {n}\nhosts: {{z: 10.1.0.1}}", engine, ", {hosts: [z]}") for n in (1, number)
    )
    now = layout_of(both)
    assert f"`site_number: {number}`" in next(site_obstacles(now, wrong, frozenset()))
    assert not any(site_obstacles(now, right, frozenset()))
    removal = removal_phase(now, right)
    assert not plan_phases(remaining_site_layout(removal), right, frozenset())
    assert folders(both, "z") == folders(removal.before, "z") == folders(right, "z") == {f"shop.site{number}"}
    before, after = (repositories(each, each.layers["backup"]) for each in (both.spec.at("south"), right.spec))
    assert before == after


def test_a_new_standby_cannot_get_the_folder_of_a_removed_one(tmp_path: Path) -> None:
    second, third = design(BOTH), design(f"standby_number: 3\n{BOTH}")
    for each in (second, design("hosts: {a: 10.0.0.1}")):
        write_layout(tmp_path, layout_of(each))
    alone = read_layout(tmp_path)
    assert alone
    for now in (alone, layout_of(third)):
        assert "`standby_number: 3`" in next(site_obstacles(now, second, frozenset()))
        assert not any(site_obstacles(now, third, frozenset()))


def test_the_numbers_of_removed_sites_outlast_the_loss_of_all_servers(tmp_path: Path) -> None:
    both, alone = design(BOTH), design("hosts: {a: 10.0.0.1}")
    plan = partial(
        transition_to,
        folder=tmp_path,
        excluded_hosts=frozenset(),
        connect_former_host=lambda _: pytest.fail("no host is asked"),
    )
    write_layout(tmp_path, layout_of(both))
    forget_layout(tmp_path)
    plan(both)
    write_layout(tmp_path, layout_of(alone))
    for _ in ("added after a rebuild", "part of a rebuild"):
        with pytest.raises(RunError, match="`standby_number: 3`"):
            plan(both)
        plan(design(f"standby_number: 3\n{BOTH}"))
        forget_layout(tmp_path)
    write_layout(tmp_path, layout_of(design("site_number: 2\nhosts: {z: 10.1.0.1}")))
    forget_layout(tmp_path)
    with pytest.raises(RunError, match="`site_number: 2`"):
        plan(alone)


@pytest.mark.parametrize(
    ("restored", "is_abandoned"),
    [
        ([(1, "a", 10.5)], False),
        ([(1, "a", 10.5), (2, "z", 14.0)], False),
        ([(1, "a", 14.0)], True),
        ([(1, "a", 10.5), (2, "b", 14.0)], True),
    ],
    ids=["during the switch", "the real history", "the lost site wrote on", "the lost site used the same number"],
)
def test_a_recovery_along_abandoned_wal_is_refused(restored: list[Heartbeat], is_abandoned: bool) -> None:
    _, lineage = lineage_options([(1, "a", 10.5), (2, "z", 20.0), (3, "a", 30.0)], 15.0)
    with pytest.raises(HostError, match="the data that host z had") if is_abandoned else nullcontext():
        check_lineage(lineage, lambda _: json.dumps(restored))


@pytest.mark.parametrize("engine", ["postgres", "galera"])
def test_a_switch_starts_a_unit_that_the_new_site_has(engine: str) -> None:
    south = design(BOTH, engine).at("south")
    ((member, argv),) = build_backup_start_commands(south).items()
    assert f"/etc/systemd/system/{argv[-1]}" in [each.path for each in south.parts[member] if isinstance(each, File)]


def test_a_failure_of_an_earlier_term_does_not_delay_the_first_backup() -> None:
    last = LastRun(10, {"shop 1": BackupState("cut off", newest_end=5, retry_at=70)})
    assert (states_since_switch(last, 9), states_since_switch(last, 11)) == (
        last.states,
        {"shop 1": BackupState(newest_end=5)},
    )


def test_the_soak_waits_for_a_new_backup_in_every_repository() -> None:
    old, new = (Backup("", "full", from_unix_time(at), from_unix_time(at), 1, 1) for at in (10, 30))
    kept = (
        BackupListing("db", "a", (old, new)),
        BackupListing("db", "b", (old,)),
        BackupListing("db", "c"),
        BackupListing("files", "a"),
    )
    listing = json.dumps({"backups": [each.as_json() for each in kept]})
    assert find_missing_backups(listing, {"db"}, 20) == ["db on b", "db on c"]
    assert find_missing_backups("", {"db"}, 20) == ["db"]
