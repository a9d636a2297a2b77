"""Who holds a floating address for which nobody can be asked by ARP."""

from typing import Any

import pytest

from holdfast.testing.drills.monitoring.clocks import make_clock_reading
from holdfast.testing.drills.monitoring.host_monitor import StreamLog
from holdfast.testing.drills.monitoring.invariants import Sample, find_violations, role_moments
from holdfast.testing.drills.monitoring.monitor import address_roles
from holdfast.testing.drills.monitoring.samples import extract_samples
from holdfast.testing.drills.service import watch
from holdfast.testing.lab.plan import Topology
from tests.support.cluster_files import build_spec
from tests.support.lab.providers import spec_on_page


def said(host: str, from_s: float, to_s: float) -> tuple[Sample, ...]:
    """Return what a host says for 10 s, of which it holds the address for some."""
    log = StreamLog(clock_readings=[make_clock_reading(0.0, 0.002, 0.001, 0.0)])
    moments = (number / 4 for number in range(41))
    log.watch_events += ({"answers": [], "arp": None, "holds": [at, at, from_s <= at <= to_s]} for at in moments)
    return extract_samples(log, host, {}, {})


@pytest.mark.parametrize(("address", "here"), [("127.0.0.1", True), ("198.51.100.100", False)])
def test_a_host_speaks_for_itself(address: str, here: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    told: dict[str, Any] = {}
    monkeypatch.setattr(watch, "emit_event", told.update)
    watch.WatchSession({"period_s": 1, "watches": [], "address": address, "routed": True})._report_round()
    assert (told["arp"], told["holds"][2]) == (None, here)


def test_holders_are_named_and_two_at_once_are_shown_but_break_nothing() -> None:
    roles = address_roles(build_spec(spec_on_page(Topology.ROUTED)))
    samples = (*said("a", 0, 8), *said("b", 2, 10))
    assert [each.text for each in role_moments(roles, samples, 0, 10)] == [
        f"{host} holds the floating address" for host in "ab"
    ]
    (both,) = find_violations(roles, samples, {}, 0.25)
    assert both.kind == "role"
    assert "a and b at once for 6.00 s" in both.text
