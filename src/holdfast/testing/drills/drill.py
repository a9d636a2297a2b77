"""Run one drill: start clients on a healthy cluster, inject the faults, recover, and read the data back.

To *heal* a fault is to undo it. *Maintenance* is an operation, such as a switchover, that runs during the drill.
*Evidence* is the output of a command which shows that a fault took effect, such as a count of dropped packets.
"""

import asyncio
import random
import time
from functools import cached_property

from holdfast.core.contract.hooks.faults import HYPERVISOR, Injection, Targets
from holdfast.core.errors import RunError
from holdfast.core.status.judgement import HEALTHY
from holdfast.core.status.status import Status, derive_status, summarize_problems
from holdfast.testing.drills.clients.base import LoadError
from holdfast.testing.drills.clients.endpoints import applications
from holdfast.testing.drills.clients.loads import Loads
from holdfast.testing.drills.environment import Environment, find_obstacle
from holdfast.testing.drills.faults.injector import InjectionError, Injector
from holdfast.testing.drills.faults.targets import TargetError, resolve_target
from holdfast.testing.drills.history import History, RequestKind, without_application
from holdfast.testing.drills.maintenance import MaintenanceRun
from holdfast.testing.drills.monitoring.monitor import Monitor
from holdfast.testing.drills.raw_data import DrillRun
from holdfast.testing.drills.record import InjectedFault
from holdfast.testing.drills.scenario import PlannedFault, Scenario
from holdfast.testing.drills.statistics import is_keeping_up, is_steady, success_times
from holdfast.testing.load.crowd import ORDERS_PER_S, Crowd, make_crowd_client, overwhelm

# The types of request (`Request.path`) by which a drill measures an outage. Writes in WRITE_PATHS must never be lost.
WRITE_PATHS, CACHE_PATHS, READ_PATHS = ("write order", "sql write"), ("cache write",), ("read page",)
# The longest normal pause between two successful requests. During the warm-up, it is also the latency limit.
PAUSE_MAX_S = 1.0
# How long the clients run before the first fault, and after the cluster has recovered.
WARMUP_S, COOLDOWN_S = 6.0, 4.0
# How long a cluster may take to become ready for a drill.
READY_TIMEOUT_S = 120.0
# The delay between injecting a fault and collecting its evidence, and the minimum time to wait for that evidence.
EVIDENCE_DELAY_S, EVIDENCE_WAIT_S = 2.0, 3.0
# A timer on the machine undoes a fault this long after its planned end, in case the drill was killed.
UNDO_TIMER_MARGIN_S = 60.0
# How long to wait for interrupted maintenance to stop before undoing it.
MAINTENANCE_TIMEOUT_S = 30.0
POLL_S = 0.25


class DrillError(RunError):
    """A drill cannot start or cannot be judged. No fault remains active."""


async def run_drill(environment: Environment, scenario: Scenario, seed: int, *, shop_only: bool = False) -> DrillRun:
    """Run a scenario. All faults are healed before this returns, even after an error.

    With ``shop_only``, the shop's customers are the only clients. Raises DrillError if the cluster is not ready or
    the scenario cannot run in this environment.
    """
    if reason := find_obstacle(scenario, environment):
        raise DrillError(f"{scenario.name}: {reason}")
    drill = _Drill(environment, scenario, seed, shop_only)
    async with drill.monitor:
        try:
            await drill.prepare()
            await drill.inject()
            await drill.recover()
            return await drill.read_back()
        finally:
            await asyncio.shield(drill.clean_up())


class _Drill:
    """A running drill. All times are seconds since its start."""

    def __init__(self, environment: Environment, scenario: Scenario, seed: int, shop_only: bool) -> None:
        self._begun_s = time.monotonic()
        self.environment, self.scenario, self.seed = environment, scenario, seed
        self.say, self.shop_only = environment.say, shop_only
        self.site = ""  # The site that takes writes, if the cluster has two sites.
        self.monitor = Monitor(
            environment.design,
            environment.connect,
            secret_names=environment.secret_names,
            hypervisor=bool(environment.hypervisor),
            clock=self.clock,
        )
        self.injector = Injector(environment.connect, clock=self.clock)
        operation = environment.maintenance.get(scenario.maintenance)
        self.maintenance = MaintenanceRun(scenario.maintenance, operation, self.monitor.extend_probe_pause)
        self.pick_at_random = random.Random(seed).choice  # noqa: S311
        self.faults: list[InjectedFault] = []
        self.diagnoses: list[str] = []
        self.crowds: list[Crowd] = []
        self.fault_s = self.healed_s = 0.0
        self.had_lasting_fault = False
        self.site_lost_s: float | None = None
        self.recovery_s: float | None = None
        self.stop_event, self.stop_reason = asyncio.Event(), ""

    def clock(self) -> float:
        """Return the seconds since the start of the drill."""
        return time.monotonic() - self._begun_s

    @cached_property
    def loads(self) -> Loads:
        """The clients. Created lazily, because they depend on which site takes writes."""
        environment, scenario = self.environment, self.scenario
        design = environment.design if scenario.uses_both_sites else environment.design.at(self.site)
        return Loads(
            design,
            environment.secrets,
            environment.connect,
            applications(design, environment.ca, self.site),
            environment.ca,
            f"{scenario.name[:24]}-{self.seed}",
            clock=self.clock,
            shop_only=self.shop_only,
            ledgers_only=scenario.loses_site,
            changes_files=scenario.changes_files,
            orders_per_s=ORDERS_PER_S if scenario.crowd_s else None,
        )

    def _is_healthy(self, status: Status, since_s: float) -> bool:
        """Return whether the cluster is healthy enough. ``since_s`` is the time at which the wait began.

        After a long wait, only the services that customers need must be healthy, unless the drill uses both sites.
        """
        if self.scenario.uses_both_sites:
            return status.health == HEALTHY
        return status.is_good_enough_after(self.clock() - since_s)

    async def prepare(self) -> None:
        """Wait for a healthy cluster, start the clients, and wait until they keep up. Raises DrillError."""
        await self.injector.open([HYPERVISOR] if self.environment.hypervisor else [])
        await self._wait_healthy()
        try:
            await self.loads.start()
        except LoadError as error:
            raise DrillError(f"the clients could not start: {error}") from error
        await self._show_progress(WARMUP_S, "warming up")
        await self._wait_until_keeping_up()
        await self.monitor.pause_probes()
        # Check the health again. Fault targets are chosen from the latest status, and its probes may have timed out.
        await self._wait_healthy()
        self.monitor.extend_probe_pause()

    async def _wait_healthy(self) -> None:
        begun_s = self.clock()
        while (status := self.monitor.status) is None or not self._is_healthy(status, begun_s):
            if self.clock() - begun_s > READY_TIMEOUT_S:
                problems = summarize_problems(status)
                raise DrillError(f"the cluster is not healthy, so the drill cannot start: {problems}")
            self.environment.show_status(f"waiting for a healthy cluster ({summarize_problems(status)})")
            await asyncio.sleep(POLL_S)
        self.site = status.term.site if status.term else ""

    async def _wait_until_keeping_up(self) -> None:
        """Wait until clients are served in time, so that gaps caused by overload are not blamed on the fault."""
        begun_s, window_s = self.clock(), WARMUP_S / 2
        while slow_request_types := [
            request_type
            for request_type, history in self._histories(*WRITE_PATHS, *READ_PATHS).items()
            if not is_keeping_up(history, self.clock(), window_s, PAUSE_MAX_S)
        ]:
            if self.clock() - begun_s > READY_TIMEOUT_S:
                reason = f"clients are not served in time even before any fault ({', '.join(slow_request_types)})"
                raise DrillError(f"{reason}: the load is too high. For heavy pages, lower `drills.pages_per_second`")
            await self._show_progress(POLL_S, "waiting until clients are served in time")

    async def inject(self) -> None:
        """Start the maintenance and inject each fault at its time; return when all are undone. Raises DrillError."""
        self.fault_s = self.clock()
        outage_watcher = asyncio.create_task(self._stop_on_outage())
        # If the maintenance is a failover to the other site, `_run_fault` starts it after the fault.
        tasks = [] if self.scenario.loses_site else [self.maintenance.start()]
        for number, planned_fault in enumerate(self.scenario.faults):
            tasks.append(asyncio.create_task(self._inject_planned(number, planned_fault, self.monitor.status)))
        if self.scenario.crowd_s:
            tasks.append(asyncio.create_task(self._send_crowd()))
        try:
            await asyncio.gather(*tasks)
        except (InjectionError, TargetError) as error:
            raise DrillError(str(error)) from error
        finally:
            for task in (outage_watcher, *tasks):
                task.cancel()
        # Use the last fault's end, not the current time, which may include the wait for that fault's evidence.
        last_undone_s = max((fault.to_s for fault in self.faults), default=self.clock())
        self.healed_s = self.clock() if self.scenario.maintenance else last_undone_s

    async def _send_crowd(self) -> None:
        """Overwhelm the first application, and record that as a fault. It ends by itself if the drill is killed."""
        design, from_s = self.environment.design.at(self.site), self.clock()
        application = applications(design, self.environment.ca, self.site)[0]
        client, is_stopped = make_crowd_client(application.client), self.stop_event.is_set
        try:
            self.crowds = await overwhelm(client, application.page, self.scenario.crowd_s, self.say, is_stopped)
        finally:
            await client.close()
        evidence = tuple(crowd.describe() for crowd in self.crowds[-1:])
        hosts = tuple(member.host for member in design.members_of(application.name))
        self.faults.append(InjectedFault("crowd", self.scenario.title, "", hosts, from_s, self.clock(), evidence))
        self.diagnoses.append(f"more requests arrive than {application.name} can serve")

    async def _inject_planned(self, number: int, planned_fault: PlannedFault, status: Status | None) -> None:
        """Wait until a fault is due, inject it, and undo it when its time is over."""
        begun_s = self.fault_s
        if self.scenario.maintenance and not self.scenario.loses_site:
            await self.maintenance.under_way.wait()
            begun_s = self.clock()
        await self._sleep_until(begun_s + planned_fault.at_s)
        if not self.stop_event.is_set():
            if planned_fault.at_s > 0 and not self.scenario.keeps_targets:
                # Roles may have moved since the start, so the target is resolved from the current status.
                status = self.monitor.status
            self.faults.append(await self._run_fault(number, planned_fault, status))

    async def _run_fault(self, number: int, planned_fault: PlannedFault, status: Status | None) -> InjectedFault:
        """Resolve targets, inject, collect evidence, and undo. Raises DrillError, TargetError, InjectionError."""
        design, fault = self.environment.design, self.environment.faults[planned_fault.fault]
        target = planned_fault.target or fault.target
        hosts = await self._resolve_target(target, status)
        host_list, all_hosts = ", ".join(hosts), tuple(host.name for host in design.spec.hosts)
        injections = fault.injections(Targets(hosts, all_hosts), self.environment.hypervisor)
        if not injections:
            raise DrillError(f"{fault.name} is not applicable to {host_list}")
        self.diagnoses.append(fault.diagnosis.format(hosts=host_list))
        hold_s = fault.hold_s if planned_fault.hold_s is None else planned_fault.hold_s
        # ``hold_s`` is how long the fault lasts. It is 0 for an instantaneous fault, such as a kill.
        hold_s = 0.0 if all(injection.is_one_off for injection in injections) else hold_s
        title, requested_s = fault.title.format(hosts=host_list), self.clock()
        self.say(f"{requested_s:6.1f} s  {title}")
        injections_by_id = {
            f"{self.seed}-{number}-{i}-{fault.name}"[:100]: injection for i, injection in enumerate(injections)
        }
        undo_after_s = hold_s + UNDO_TIMER_MARGIN_S
        if self.scenario.loses_site:
            undo_after_s += self.environment.max_outage_s
        injection_durations_s = await asyncio.gather(
            *(self.injector.inject(injection, id, undo_after_s) for id, injection in injections_by_id.items())
        )
        to_s = self.clock()
        # The fault may have started seconds after ``requested_s``, because the undo timer is started first.
        from_s = max(requested_s, to_s - max(injection_durations_s))
        hold_start_s = await self._fail_over_site() if self.scenario.loses_site else from_s
        evidence = await self._collect_evidence(injections, hold_start_s, hold_s)
        undone_by_timer = await asyncio.gather(
            *(self.injector.heal(injection, id) for id, injection in injections_by_id.items())
        )
        if hold_s:
            self.had_lasting_fault, to_s = True, self.clock()
            self.say(f"{to_s:6.1f} s  healed: {title}")
        return InjectedFault(fault.name, title, target, hosts, from_s, to_s, evidence, any(undone_by_timer))

    async def _resolve_target(self, target: str, status: Status | None) -> tuple[str, ...]:
        """Resolve a target to hosts. If that fails and a health probe timed out, retry. Raises TargetError."""
        site_design, begun_s = self.environment.design.at(self.site), self.clock()
        while True:
            assert status is not None
            site_status = derive_status(site_design, dict(status.members))
            try:
                return resolve_target(target, site_design, site_status, self.pick_at_random)
            except TargetError:
                has_probe_timed_out = any(reading.timed_out for _, reading in status.members)
                if not has_probe_timed_out or self.clock() - begun_s > READY_TIMEOUT_S:
                    raise
            await asyncio.sleep(POLL_S)
            status = self.monitor.status

    async def _fail_over_site(self) -> float:
        """Fail over to the other site, and return the time at which the operator's command ended."""
        self.site_lost_s = self.clock()
        await self.maintenance.start()
        self.say(f"{self.clock():6.1f} s  {self.maintenance.result.text}")
        return self.clock()

    async def _collect_evidence(
        self, injections: tuple[Injection, ...], from_s: float, hold_s: float
    ) -> tuple[str, ...]:
        """Wait until the fault has lasted ``hold_s``, and return the evidence that it had an effect."""
        # Wait first, so that the evidence commands take no processor time from the election of a new leader.
        delay_s = min(EVIDENCE_DELAY_S, hold_s / 2) if hold_s else EVIDENCE_DELAY_S
        await self._sleep_until(from_s + delay_s)
        until_s = from_s + max(hold_s, EVIDENCE_DELAY_S + EVIDENCE_WAIT_S)
        evidence = await self.injector.wait_for_evidence(injections, until_s, self.stop_event)
        if hold_s:
            await self._sleep_until(from_s + hold_s)
            # Collect the evidence again at the end, when counters (of dropped packets, for example) are highest.
            final_evidence = await self.injector.wait_for_evidence(injections, until_s=0.0, stop=self.stop_event)
            evidence = final_evidence or evidence
        return evidence

    async def _sleep_until(self, moment_s: float) -> None:
        """Wait until ``moment_s``, or until the drill is stopped."""
        while (remaining_s := moment_s - self.clock()) > 0 and not self.stop_event.is_set():
            await asyncio.sleep(min(POLL_S, remaining_s))

    async def _stop_on_outage(self) -> None:
        """Stop the drill after ``max_outage_s`` without a successful write (or read, if no client writes)."""
        begun_s, timeout_s = self.clock(), self.environment.max_outage_s
        while True:
            await self._show_progress(POLL_S, "fault active")
            # Writes to the cache count only if there are no others: a working cache is no use if orders fail.
            writes = self._histories(*WRITE_PATHS) or self._histories(*CACHE_PATHS)
            histories = writes or self._histories(*READ_PATHS)
            last_success_s = max([begun_s, *map(_last_success_s, histories.values())])
            if histories and self.clock() - last_success_s > timeout_s:
                event = "write was acknowledged" if writes else "page could be read"
                self.stop_reason = f"stopped: no {event} for {timeout_s:g} s"
                self.say(self.stop_reason)
                self.stop_event.set()
                return

    async def recover(self) -> None:
        """Wait until the cluster and the clients have recovered, stop the clients, and undo the maintenance."""
        self.recovery_s = await self._wait_recovered()
        await self._show_progress(COOLDOWN_S, "after recovery")
        await self.loads.stop()
        await self._undo_maintenance()

    async def _wait_recovered(self) -> float | None:
        """Return the seconds from healing until the cluster is healthy and clients are served; None on timeout."""
        timeout_s = self.scenario.settle_s + READY_TIMEOUT_S
        previous, status_updates = self.monitor.status, 0
        while self.clock() - self.healed_s < timeout_s:
            if (status := self.monitor.status) is not previous:
                previous, status_updates = status, status_updates + 1
            # Wait for the second new status: the probes of the first one may have run before the faults were undone.
            if status_updates >= 2 and status and self._is_healthy(status, self.healed_s) and self._is_steady():
                return self.clock() - self.healed_s
            await self._show_progress(POLL_S, f"recovering: {summarize_problems(status)}")
        self.say(f"not recovered after {timeout_s:.0f} s: {summarize_problems(self.monitor.status)}")
        return None

    def _is_steady(self) -> bool:
        """Return whether reads and writes have succeeded for the last 2 s, with no pause above `PAUSE_MAX_S`."""
        reads = self._histories(*READ_PATHS)
        writes = self._histories("sql write") or self._histories("write order")
        return all(
            is_steady(success_times(history, kind), self.clock(), window_s=2.0, max_gap_s=PAUSE_MAX_S)
            for kind, histories in ((RequestKind.READ, reads), (RequestKind.WRITE, writes))
            for history in histories.values()
        )

    async def _undo_maintenance(self) -> None:
        if self.scenario.maintenance:
            self.environment.show_status(f"undoing the {self.scenario.maintenance}")
        await self.maintenance.undo(MAINTENANCE_TIMEOUT_S)
        if self.maintenance.result.undo_error:
            self.say(self.maintenance.result.undo_error)

    async def read_back(self) -> DrillRun:
        """Read the final data, remove the clients' data, and return everything that the drill recorded."""
        self.environment.show_status("reading everything back")
        read_errors = await self.loads.read_back()
        try:
            await self.loads.clear()
        except LoadError as error:
            # The next drill removes the leftover data.
            self.say(f"could not remove the clients' test data: {error}")
        observations = await self.monitor.gather(self.fault_s, self.healed_s if self.had_lasting_fault else None)
        return DrillRun(
            scenario=self.scenario,
            seed=self.seed,
            length_s=self.clock(),
            fault_s=self.fault_s,
            healed_s=self.healed_s,
            faults=tuple(self.faults),
            diagnoses=tuple(self.diagnoses),
            recovery_s=self.recovery_s,
            stop_reason=self.stop_reason,
            maintenance=self.maintenance.result,
            read_errors=read_errors,
            loads=self.loads,
            observations=observations,
            site_lost_s=self.site_lost_s,
            crowds=self.crowds,
        )

    async def clean_up(self) -> None:
        """Undo all active faults and the maintenance, and close the clients."""
        if self.injector.active_injections:
            self.say("healing")
        try:
            await self.injector.heal_all()
            await self._undo_maintenance()
        finally:
            await self.injector.close()
            await self.loads.close()

    def _histories(self, *request_types: str) -> dict[str, History]:
        """Return the histories of the given request types, for every application. Empty histories are omitted."""
        return {
            name: history
            for name, history in self.loads.histories.items()
            if without_application(name) in request_types
        }

    async def _show_progress(self, duration_s: float, activity: str) -> None:
        """Wait for ``duration_s`` while showing ``activity`` and the clients' progress in the status line."""
        begun_s = self.clock()
        while (remaining_s := begun_s + duration_s - self.clock()) > 0:
            now_s, gaps_text = self.clock(), ""
            for request_type, history in self._histories(*WRITE_PATHS, *READ_PATHS).items():
                gap_s = now_s - max(_last_success_s(history), self.loads.begun_s)
                if gap_s > PAUSE_MAX_S:
                    gaps_text += f"; no {request_type} for {gap_s:.0f} s"
            request_count = sum(map(len, self.loads.histories.values()))
            self.environment.show_status(f"{now_s:6.1f} s  {activity} ({request_count} requests{gaps_text})")
            await asyncio.sleep(min(POLL_S, remaining_s))


def _last_success_s(history: History) -> float:
    """Return when the last request was acknowledged, or 0 if none was. Histories are sorted by end time."""
    return next((request.ended_s for request in reversed(history) if request.ok), 0.0)
