"""A whole drill without a lab: two applications in memory, on machines that are this computer."""

import asyncio
from functools import partial
from pathlib import Path
from typing import cast

import pytest

from holdfast.clients.http import HttpClient
from holdfast.common.verdict import Verdict
from holdfast.core.contract.hooks.faults import Evidence, Fault, Injection
from holdfast.core.contract.probes import Reading, State
from holdfast.core.status.status import derive_status
from holdfast.testing.drills import drill
from holdfast.testing.drills.clients.endpoints import Application
from holdfast.testing.drills.environment import Environment
from holdfast.testing.drills.faults.catalogue import scenarios
from holdfast.testing.drills.faults.injector import Injector
from holdfast.testing.drills.judgement import build_record, is_time_promised
from holdfast.testing.drills.monitoring import monitor
from holdfast.testing.drills.record import DrillRecord
from holdfast.testing.drills.report.terminal import drill_summary_lines
from holdfast.testing.drills.scenario import PlannedFault, Scenario
from holdfast.testing.load import crowd
from tests.support.cluster_files import build_design, cluster_file
from tests.support.fake_monitoring import Machines
from tests.support.fake_site import BusySite, Site

OUT_S = 1.5


class Visited(Site):
    """A site whose connections can be closed."""

    async def close(self) -> None:
        pass


def record(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, at_s: float = 0.0, crowded: Site | None = None
) -> DrillRecord:
    """Play a drill that takes the wiki out and leaves the shop alone, or that sends a crowd to a ``crowded`` shop."""
    sites = {"shop": crowded or Visited(), "wiki": Visited(shop=False)}
    visited = tuple(Application(name, cast(HttpClient, site)) for name, site in sites.items())

    async def inject(_self: Injector, _injection: Injection, _id: str, _undo_after_s: float) -> float:
        sites["wiki"].dead = True
        return 0.0

    async def heal(_self: Injector, _injection: Injection, _id: str) -> bool:
        sites["wiki"].dead = False
        return False

    monkeypatch.setattr(Injector, "inject", inject)
    monkeypatch.setattr(Injector, "heal", heal)
    monkeypatch.setattr(drill, "applications", lambda *_: visited)
    monkeypatch.setattr(drill, "Monitor", partial(monitor.Monitor, status_period_s=0.3))
    monkeypatch.setattr(monitor, "PAUSE_S", 0.5)
    for name, value_s in {"WARMUP_S": 1.0, "COOLDOWN_S": 0.1, "EVIDENCE_DELAY_S": 0.1}.items():
        monkeypatch.setattr(drill, name, value_s)
    machines = Machines(tmp_path)
    machines.say("a", "leader 1")
    (tmp_path / "a.probe").write_text("leader")
    shown = Evidence(("true",), lambda output: "" if output.exit_code else "it is gone")
    fault = Fault(
        "wiki-out",
        "take the wiki on {hosts} out",
        "leader",
        "the shop goes on",
        "{hosts} has no wiki",
        lambda targets, _hypervisor: tuple(Injection(host, (), (("true",),), (shown,)) for host in targets.hosts),
        hold_s=OUT_S,
    )
    design = machines.design()
    environment = Environment(
        design, {fault.name: fault}, machines.connect, None, {}, {}, tmp_path, lambda _: None, lambda _: None
    )
    scenario = Scenario("wiki-out", fault.title, (PlannedFault(fault.name, at_s=at_s),))
    scenario = Scenario("crowd", "a crowd", crowd_s=1.0) if crowded else scenario
    return build_record(asyncio.run(drill.run_drill(environment, scenario, seed=1)), design, "", "")


@pytest.mark.slow
def test_a_drill_tells_by_name_which_application_was_out(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    found = record(tmp_path, monkeypatch)
    assert found.verdict is Verdict.KEPT, found.reason
    gaps_s = {each.name: each.longest_gap_s for each in found.paths}
    assert gaps_s["read page of wiki"] >= OUT_S
    assert gaps_s["read page of shop"] < gaps_s["read page of wiki"]
    assert next(each.lost for each in found.paths if each.name == "write order of shop") == 0
    assert [each.hosts for each in found.faults] == [("a",)]


@pytest.mark.slow
@pytest.mark.parametrize("at_s", [0.0, 0.01])
def test_probes_that_time_out_before_a_fault_do_not_end_the_drill(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, at_s: float
) -> None:
    """The first fault is aimed when the monitor pauses, a later one by whatever status there is then."""
    paused, unknown = monitor.Monitor.extend_probe_pause, Reading(State.UNKNOWN, reason="timed out", timed_out=True)
    timeouts = iter(range(2 if at_s else 1))

    def extend_probe_pause(self: monitor.Monitor) -> None:
        paused(self)
        if next(timeouts, None) is not None:
            self.status = derive_status(self._design, dict.fromkeys(self._design.members, unknown))

    monkeypatch.setattr(monitor.Monitor, "extend_probe_pause", extend_probe_pause)
    assert [each.hosts for each in record(tmp_path, monkeypatch, at_s).faults] == [("a",)]


@pytest.mark.slow
@pytest.mark.parametrize(("collapses", "verdict"), [(False, Verdict.KEPT), (True, Verdict.BROKEN)])
def test_a_site_may_turn_a_crowd_away_but_must_not_collapse(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, collapses: bool, verdict: Verdict
) -> None:
    for name, value in {"STEP_S": 1.0, "FIRST_RATE_PER_S": 50.0, "MAX_GENERATOR_SHARE": 9.0}.items():
        monkeypatch.setattr(crowd, name, value)
    monkeypatch.setattr(drill, "make_crowd_client", lambda client: client)
    found = record(tmp_path, monkeypatch, crowded=BusySite(pages_per_s=100, collapses=collapses))
    verdicts = {promise.sentence: promise.verdict for promise in found.promises}
    assert (found.verdict, verdicts["the site goes on serving a crowd"]) == (verdict, verdict), found.reason
    assert collapses or verdicts["buyers place their orders"] is Verdict.KEPT
    assert "were turned away" in " ".join(line.text.plain for line in drill_summary_lines(found).lines)


@pytest.mark.parametrize(("engine", "untimed"), [("postgres", []), ("galera", ["leader-and-standby"])])
def test_no_time_is_promised_where_an_engine_is_right_to_wait(engine: str, untimed: list[str]) -> None:
    design = build_design(cluster_file(f"database: {{engine: {engine}}}"))
    assert [each.name for each in scenarios(design) if not is_time_promised(each, design)] == untimed
