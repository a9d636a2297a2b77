"""What every database engine promises, tried for each. `lab/test_database_*.py` do the same on machines."""

from dataclasses import replace
from pathlib import Path

import pytest

from holdfast.config.errors import SpecError
from holdfast.config.spec import Spec
from holdfast.config.validation.refusals import refuse_unsafe_applications
from holdfast.core.contract.hooks.guarantees import Feature
from holdfast.core.contract.outage import UNTIL_REPAIRED, Outage
from holdfast.core.contract.probes import Reading, State, reading_of
from holdfast.core.contract.sql import SqlTerms
from holdfast.core.design.design import Design, make_design
from holdfast.core.registry import registry
from holdfast.features.check.failures import Failure, cost_of
from tests.support.cluster_files import build_design, cluster_file
from tests.support.databases import ENGINES, apart, guarantees_of, parsed, placed, refused, spec, weaknesses_of

pytestmark = pytest.mark.parametrize("engine", ENGINES)

APP = "app: {source: shop, command: serve}"
BACKUP = "backup: {}"
TWO_COPIES = {"postgres": "hosts: [a, b]", "galera": "arbitrator: c"}


def weak_spots(engine: str, given: Spec) -> list[str]:
    return [each.message for each in weaknesses_of(registry()[engine], given)]


def outage(design: Design, engine: str, *hosts: str) -> Outage:
    return cost_of(design, Failure("some", frozenset(hosts))).outages[engine]


def test_a_file_without_the_engine_is_none_of_its_business(engine: str) -> None:
    component, empty = registry()[engine], spec(apart("abc"))
    assert (placed(component, empty), refused(component, empty), weaknesses_of(component, empty)) == ((), (), ())


def test_a_promise_that_no_failover_keeps_is_refused(engine: str) -> None:
    takes_s = guarantees_of(engine).failover_s
    kept = parsed(engine, more=f"promises: {{rto: {takes_s:g}s}}")
    (problem,) = refused(registry()[engine], replace(kept, promises=replace(kept.promises, rto_s=takes_s - 1)))
    assert problem.path == ("promises", "rto")
    assert f"up to {takes_s:g} s" in problem.message
    with pytest.raises(SpecError, match=f"promise {takes_s:g}s or more"):
        parsed(engine, more=f"promises: {{rto: {takes_s - 1:g}s}}")
    assert parsed(engine, "a", f"promises: {{rto: {takes_s - 1:g}s}}"), "one host has no failover"


def test_three_hosts_in_three_zones_with_backups_have_no_weakness(engine: str) -> None:
    assert weak_spots(engine, parsed(engine, layers=BACKUP)) == []


def test_copies_that_one_failure_takes_are_a_weakness(engine: str) -> None:
    (alone,) = weak_spots(engine, parsed(engine, "a", layers=BACKUP))
    assert "runs on a only" in alone
    three = parsed(engine, layers=BACKUP)
    (together,) = weak_spots(engine, replace(three, hosts=tuple(replace(each, zone="x") for each in three.hosts)))
    assert "all copies of the database are in zone x" in together


def test_a_commit_on_one_disk_needs_a_line_that_accepts_it(engine: str) -> None:
    """`lab/test_database_durability.py` has what the servers do."""
    lines = (f"promises: {{durability: {name}}}" for name in ("protection", "availability", "performance"))
    default, strict, *lenient = (parsed(engine, more=more, layers=BACKUP) for more in ("", *lines))
    one = make_design(default).members_of(engine)[0]
    assert make_design(default).parts[one] == make_design(strict).parts[one]
    assert not weak_spots(engine, strict)
    for given in lenient:
        assert make_design(given).parts[one] != make_design(strict).parts[one]
        (warning,) = weak_spots(engine, given)
        assert f"`durability: {given.promises.durability}`" in warning


def test_with_two_copies_the_file_chooses_between_a_stop_and_one_disk(engine: str, tmp_path: Path) -> None:
    def checked(more: str) -> Design:
        file = tmp_path / "cluster.yaml"
        file.write_text(cluster_file(f"database: {{engine: {engine}, {TWO_COPIES[engine]}}}", extra=more))
        refuse_unsafe_applications(file, design := build_design(file.read_text()))
        return design

    with pytest.raises(
        SpecError, match=r"no spare replica on a, b.*durability: protection.*durability: availability"
    ):
        checked("")
    strict, lenient = (checked(f"promises: {{durability: {name}}}") for name in ("protection", "availability"))
    assert outage(strict, engine, "b").seconds == UNTIL_REPAIRED
    assert any("stops all writes" in each for each in weak_spots(engine, strict.spec))
    assert outage(lenient, engine, "b").seconds < UNTIL_REPAIRED


def test_only_a_database_that_shrinks_to_one_host_stops_requiring_a_second_copy(engine: str) -> None:
    def command(hosts: str) -> tuple[str, ...]:
        design = make_design(parsed(engine, hosts))
        return registry()[engine].membership.prepare_to_shrink(design.context_of(engine))

    assert command("a")
    assert not command("abc")


def test_one_dead_host_costs_the_guaranteed_time_and_no_data_and_two_stop_the_writes(engine: str) -> None:
    design = make_design(parsed(engine))
    for host in "abc":
        cost = outage(design, engine, host)
        assert (cost.seconds, cost.data_loss) == (guarantees_of(engine).failover_s, "")
    assert outage(design, engine, "a", "b").seconds == UNTIL_REPAIRED


def test_what_it_says_of_migrations_is_what_it_offers(engine: str) -> None:
    design = make_design(parsed(engine, layers=APP))
    (terms,) = {
        each.offer.terms.migrations for each in design.contexts[design.members_of("app")[0]].bindings_of(SqlTerms)
    }
    lacks = guarantees_of(engine).missing_features
    assert terms
    assert terms.watches_locks == (Feature.MIGRATION_GUARD not in lacks)


def test_it_can_be_switched_over_restored_drilled_and_kept_at_two_sites(engine: str) -> None:
    component = registry()[engine]
    assert component.leading.switchover
    assert component.recovery
    assert component.drills.milestones
    assert component.two_sites


def test_a_member_is_not_replaced_while_it_may_have_the_newest_data(engine: str) -> None:
    leading, (one, other, _) = registry()[engine].leading, make_design(parsed(engine)).members_of(engine)
    down = Reading(State.DOWN)
    assert "newest data" in leading.irreplaceable_reason({one: down, other: down})
    assert leading.irreplaceable_reason({one: down, other: Reading(State.OK, leading.roles[0])}) == ""


@pytest.mark.parametrize("stdout", ["", "not json\n", "[]\n", "null\n", "{}\n", '{"state": null'])
def test_nonsense_is_never_taken_for_health(engine: str, stdout: str) -> None:
    design = make_design(parsed(engine, layers=BACKUP))
    for probe in registry()[engine].probes(design.contexts[design.members_of(engine)[0]]):
        for answer in ({"exit_code": 7, "stdout": stdout}, {"status": 200, "body": stdout}, {"error": "no"}):
            reading = reading_of(probe, answer)
            assert reading.state is not State.OK
            assert reading.reason
