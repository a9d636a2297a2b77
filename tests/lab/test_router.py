"""Two networks in one lab: the way between them is long, keeps addresses, and can be cut."""

import dataclasses
import statistics
from collections.abc import Iterator

import pytest

from holdfast.testing.lab import machine, partitions
from holdfast.testing.lab.computer import run, run_unchecked
from holdfast.testing.lab.lab import Lab, MachinePlan
from holdfast.testing.lab.plan import bridge_name
from holdfast.testing.lab.router import ROUND_TRIP_S
from tests.support.lab.bare_machines import LISTENER, VISITOR, plan_of_two
from tests.support.lab.measurements import Measured
from tests.support.lab.traces import traces

pytestmark = [pytest.mark.lab, pytest.mark.long]

NEAR, FAR = "10.93.0.11", "10.94.0.11"


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    plan = dataclasses.replace(
        plan_of_two("router-test", "10.93.0", "ssh-ed25519 unused"),
        machines=(MachinePlan("a", NEAR), MachinePlan("z", FAR)),
        other_networks=("10.94.0.0/24",),
    )
    made = Lab(plan, print)
    try:
        made.up()
        run(made.shell_argv("z", ("systemd-run", "python3", "-c", LISTENER)))
        run(made.shell_argv("z", ("timeout", "20", "sh", "-c", "until ss -tln | grep :7000; do sleep 0.1; done")))
        yield made
    finally:
        made.down()
    assert traces(made) == []
    assert bridge_name(plan.name) not in run(["ip", "rule"])


def visit(lab: Lab) -> list[str]:
    """The seconds that it took to connect to the other site, and the bytes that came; nothing if it is silent."""
    return run_unchecked(lab.shell_argv("a", ("python3", "-c", VISITOR, FAR))).stdout.split()


def test_the_other_site_is_a_round_trip_away_and_sees_who_calls(lab: Lab, measured: Measured) -> None:
    lab.up()
    visits = [visit(lab) for _ in range(5)]
    took_s = statistics.median(float(seconds) for seconds, _ in visits)
    measured("connecting to the other site", f"{took_s * 1000:.0f} ms")
    assert {size for _, size in visits} == {"3000000"}
    assert NEAR in run(lab.shell_argv("z", ("ss", "-tan")))
    assert took_s >= ROUND_TRIP_S
    with measured.in_time():
        assert took_s < 2 * ROUND_TRIP_S


@pytest.mark.parametrize("direction", [("a", "z"), ("z", "a"), ("", "z")])
def test_a_cut_parts_the_sites_but_not_the_operator(lab: Lab, direction: tuple[str, str]) -> None:
    run(partitions.cut_links(lab.plan, (direction,)).inject)
    assert not visit(lab)
    assert all(machine.answers_ssh(address, 5) for address in (NEAR, FAR))
    lab.heal()
    assert visit(lab)
