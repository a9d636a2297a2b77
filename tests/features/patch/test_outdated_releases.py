"""When a host counts as having an outdated release."""

import pytest

from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Reading, State
from holdfast.core.fleet import mark_outdated_members
from holdfast.features.patch.engine.service.releases import LiveRelease, is_outvoted

OLD, NEW, ROLLED_BACK = LiveRelease("", "one", 10), LiveRelease("", "two", 20), LiveRelease("", "one", 30)


@pytest.mark.parametrize(
    ("own", "others", "serving", "stays_off"),
    [
        pytest.param(OLD, (NEW, NEW), "ab", True, id="reverted"),
        pytest.param(OLD, (NEW,), "a", True, id="reverted, and one host is dead"),
        pytest.param(NEW, (ROLLED_BACK, ROLLED_BACK), "ab", True, id="missed a rollback"),
        pytest.param(OLD, (ROLLED_BACK, ROLLED_BACK), "ab", False, id="missed a release and its rollback"),
        pytest.param(NEW, (OLD, OLD), "ab", False, id="first of a rolling release"),
        pytest.param(OLD, (NEW, OLD), "ab", False, id="one host cannot outvote two"),
        pytest.param(OLD, (NEW, NEW), "", False, id="the new release is broken"),
        pytest.param(OLD, (), "", False, id="alone"),
    ],
)
def test_who_stays_off(own: LiveRelease, others: tuple[LiveRelease, ...], serving: str, stays_off: bool) -> None:
    assert is_outvoted(own, dict(zip("ab", others, strict=False)), set(serving)) == stays_off


@pytest.mark.parametrize(("a_runs_it", "state_of_b"), [(True, State.DEGRADED), (False, State.OK)])
def test_status_names_the_host_that_lags_behind_another(a_runs_it: bool, state_of_b: State) -> None:
    a, b = Member("app", "a"), Member("app", "b")
    readings = mark_outdated_members(
        dict.fromkeys((a, b), Reading(State.OK)), {(a, "two"): a_runs_it, (b, "two"): False}
    )
    assert (readings[a].state, readings[b].state) == (State.OK, state_of_b)
