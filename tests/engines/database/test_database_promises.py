"""What every database engine promises, tried for each. `lab/test_database_*.py` do the same on machines."""

from dataclasses import replace

import pytest

from holdfast.config.errors import SpecError
from holdfast.config.options.promises import Durability
from holdfast.config.spec import Spec
from holdfast.core.contract.hooks.guarantees import Feature
from holdfast.core.contract.outage import UNTIL_REPAIRED, Outage
from holdfast.core.contract.probes import Reading, State, reading_of
from holdfast.core.contract.sql import SqlTerms
from holdfast.core.design.design import Design, make_design
from holdfast.core.registry import registry
from holdfast.features.check.failures import Failure, cost_of
from tests.support.databases import ENGINES, apart, guarantees_of, parsed, placed, refused, spec, weaknesses_of

pytestmark = pytest.mark.parametrize("engine", ENGINES)

APP = "app: {source: shop, command: serve}"
BACKUP = "backup: {}"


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


@pytest.mark.parametrize("durability", [Durability.PERFORMANCE, Durability.PROTECTION])
def test_a_durability_changes_the_servers_or_is_said_to_have_no_effect(engine: str, durability: Durability) -> None:
    usual = parsed(engine, more="promises: {durability: availability}")
    other = parsed(engine, more=f"promises: {{durability: {durability}}}")
    one = make_design(usual).members_of(engine)[0]
    ignored = make_design(usual).parts[one] == make_design(other).parts[one]
    assert ignored == (Feature.DURABILITY_MODES in guarantees_of(engine).missing_features)
    assert ignored == any(f"`durability: {durability}` has no effect" in each for each in weak_spots(engine, other))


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
