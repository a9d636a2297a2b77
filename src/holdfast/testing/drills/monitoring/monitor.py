"""Monitor the roles, health and journals of all machines during a drill.

A *member* is one service on one host. A *watch* is a command that repeatedly asks a member for its role, such as
database leader. A *milestone* is a journal message that marks a phase of a failover.
"""

import asyncio
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from math import inf
from typing import Self

from holdfast.common.grouping import group_by_key
from holdfast.config.spec import Spec
from holdfast.core.agent import Data
from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.faults import HYPERVISOR
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Reading, State, Watch
from holdfast.core.design.design import Design
from holdfast.core.fleet import Connect, probes_to_run, readings_of
from holdfast.core.status.status import Status, derive_status, unreachable_readings
from holdfast.ssh.connection import WireError
from holdfast.testing.drills.monitoring import journals
from holdfast.testing.drills.monitoring.alarms import StatusSample, alarm_moments, sample_status
from holdfast.testing.drills.monitoring.host_monitor import MAX_SILENCE_S, HostMonitor, StreamLog
from holdfast.testing.drills.monitoring.invariants import Role, Sample, find_violations, role_moments
from holdfast.testing.drills.monitoring.journals import JournalEntry
from holdfast.testing.drills.monitoring.samples import ADDRESS_ROLE, extract_samples, max_clock_error_s
from holdfast.testing.drills.record import Moment
from holdfast.testing.drills.service.watch import WatchRequest

ROLE_POLL_INTERVAL_S = 0.25
# One round of health probes costs a machine about 0.2 s of processor time, at the lowest priority.
HEALTH_PROBE_INTERVAL_S = 3.0
# How long to suspend the health probes when a fault is injected, because they would slow the failover. The polled
# roles and the journals still show which host takes over and when.
PAUSE_S = 4.0
# How long to wait for a machine's first answers.
READY_TIMEOUT_S = 20.0
# The time limit for one round of probes. The slowest probe may take 3 s, and longer on an overloaded machine.
ROUND_TIMEOUT_S = 8.0
# How long two hosts may hold the floating address. A holder that is cut off from the other edge hosts (the load
# balancers) needs time to notice its isolation. With only two edge hosts there is no limit, because neither host can
# tell which one is isolated.
ISOLATION_GRACE_S = 4.0
# The name of the hypervisor in reports.
HYPERVISOR_LABEL = "this computer"


@dataclass(frozen=True, slots=True)
class Observations:
    """Everything observed during a drill. Times are seconds of the drill's clock.

    - ``moments``: the changes of roles, the alarms and the milestones, sorted by time.
    - ``violations``: the periods in which an exclusive role had two holders for longer than its grace period.
    - ``overlaps``: the periods with two holders that stayed within the grace period. These are also in ``moments``.
    - ``phases_s``: the seconds from the fault to each phase of the database's failover; see `journals.PHASES`.
    - ``journals``: maps each member's name to the journal text of its units, with secrets masked.
    """

    moments: tuple[Moment, ...]
    violations: tuple[Moment, ...]
    overlaps: tuple[Moment, ...]
    phases_s: Mapping[str, float]
    journals: Mapping[str, str]


class Monitor:
    """A context manager that polls a cluster's roles several times a second, and its health every few seconds.

    - ``connect``: opens a connection to a host or to the hypervisor.
    - ``secret_names``: maps secret values to the names that replace them in the journals.
    - ``hypervisor``: whether the network is also observed from the hypervisor, the computer that runs a lab.
    - ``clock``: the drill's clock.

    The attribute ``status`` is the latest cluster status, or None before the ``async with`` block is entered.
    """

    def __init__(
        self,
        design: Design,
        connect: Connect,
        *,
        secret_names: Mapping[str, str] | None = None,
        hypervisor: bool = False,
        clock: Callable[[], float] = time.monotonic,
        period_s: float = ROLE_POLL_INTERVAL_S,
        status_period_s: float = HEALTH_PROBE_INTERVAL_S,
    ) -> None:
        self._design = design
        self._secret_names = secret_names or {}
        self._clock = clock
        self._poll_interval_s = period_s
        self._probe_interval_s = status_period_s
        self._round_number = 0
        # The readings of each host that has answered the current round of health probes.
        self._readings: dict[str, Mapping[Member, Reading]] = {}
        self._status_samples: list[StatusSample] = []
        self._begun_s = self._paused_until_s = 0.0
        self._round_lock = asyncio.Lock()
        self._tasks: list[asyncio.Task[None]] = []
        self.status: Status | None = None
        self._watches = {host.name: _watches_on(design, host.name) for host in design.spec.hosts}
        machine_names = [host.name for host in design.spec.hosts]
        if hypervisor:
            machine_names.append(HYPERVISOR)
        self._host_monitors = {
            machine_name: HostMonitor(
                machine_name, connect, self._watch_request(machine_name), clock, self._handle_event
            )
            for machine_name in machine_names
        }

    async def __aenter__(self) -> Self:
        """Open an event stream to each machine, and wait for the first answers of all reachable hosts."""
        self._tasks = [asyncio.create_task(host_monitor.run()) for host_monitor in self._host_monitors.values()]
        await asyncio.gather(*(self._wait_until_ready(host_monitor) for host_monitor in self._host_monitors.values()))
        self._begun_s = self._clock()
        await self._run_round()
        self._tasks.append(asyncio.create_task(self._run_rounds()))
        return self

    async def __aexit__(self, *_: object) -> None:
        """Close all event streams."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        await asyncio.gather(
            *(host_monitor.close() for host_monitor in self._host_monitors.values()), return_exceptions=True
        )

    async def pause_probes(self) -> None:
        """Wait for the current round of health probes to finish, then suspend the probes for `PAUSE_S`."""
        async with self._round_lock:
            self.extend_probe_pause()

    def extend_probe_pause(self) -> None:
        """Suspend the health probes for `PAUSE_S` from now. Call this just before a fault or a change."""
        self._paused_until_s = self._clock() + PAUSE_S

    async def gather(self, fault_s: float | None = None, healed_s: float | None = None) -> Observations:
        """Stop monitoring and return the observations. Call this once, inside the ``async with`` block.

        ``fault_s`` is when the first fault was injected, or None without a fault. ``healed_s`` is when the last fault
        was undone, or None if the fault was instantaneous. Milestones after ``healed_s`` were not caused by the
        fault, so they do not count for the phases of the failover.
        """
        design, begun_s, end_s = self._design, self._begun_s, self._clock()
        entries_by_host = await self._read_journals()
        await asyncio.gather(*(host_monitor.end() for host_monitor in self._host_monitors.values()))

        entries = [entry for host_entries in entries_by_host.values() for entry in host_entries]
        milestones = [
            milestone for name in design.components for milestone in journals.component_milestones(design, name)
        ]
        failover_window = (begun_s, end_s if healed_s is None else healed_s)
        failover_matches = journals.find_milestones(entries, journals.failover_milestones(design), failover_window)

        roles, samples = self._roles(), self._samples()
        clock_errors_s = {machine_name: max_clock_error_s(logs) for machine_name, logs in self._stream_logs().items()}
        overlap_moments = find_violations(roles, samples, clock_errors_s, self._poll_interval_s)
        overlaps = tuple(moment for moment in overlap_moments if moment.kind != "violation")
        moments = (
            *role_moments(roles, samples, begun_s, end_s),
            *overlaps,
            *alarm_moments(self._status_samples),
            *journals.milestone_moments(journals.find_milestones(entries, milestones, (begun_s, end_s))),
        )
        return Observations(
            moments=tuple(sorted(moments, key=lambda moment: moment.at_s)),
            violations=tuple(moment for moment in overlap_moments if moment.kind == "violation"),
            overlaps=overlaps,
            phases_s={} if fault_s is None else journals.measure_phases(failover_matches, fault_s),
            journals=self._format_journals(entries_by_host),
        )

    def _watch_request(self, machine_name: str) -> WatchRequest:
        watches = self._watches.get(machine_name, {})
        spec = self._design.spec
        site_spec = spec if machine_name == HYPERVISOR else spec.at(spec.host(machine_name).site)
        return {
            "period_s": self._poll_interval_s,
            "address": site_spec.edge.vip or "",
            # If the hosting provider routes the floating address, its holders are not looked up with ARP. The
            # provider's router may answer ARP for the address, and would count as a second holder.
            "routed": spec.edge.moved_by_provider,
            "watches": [
                {"key": key, "argv": list(watch.argv), "question": watch.question} for key, watch in watches.items()
            ],
            "probes": probes_to_run(self._design, self._design.members_on(machine_name)),
        }

    def _handle_event(self, host: str, event: Data) -> None:
        # "n" is the number of the round that requested the probes. Late answers to earlier rounds are ignored.
        if event["event"] == "probed" and int(event["n"]) == self._round_number:
            self._readings[host] = readings_of(self._design, self._design.members_on(host), event["outputs"])

    async def _wait_until_ready(self, host_monitor: HostMonitor) -> None:
        begun_s = self._clock()
        while (
            self._clock() - begun_s < READY_TIMEOUT_S and not host_monitor.ready.is_set() and not host_monitor.error
        ):
            await asyncio.sleep(0.02)

    async def _run_rounds(self) -> None:
        while True:
            while (remaining_s := self._paused_until_s - self._clock()) > 0:
                await asyncio.sleep(remaining_s)
            begun_s = self._clock()
            async with self._round_lock:
                await self._run_round()
            # Sleep for at least a quarter of the interval, even after a slow round.
            await asyncio.sleep(max(begun_s + self._probe_interval_s - self._clock(), self._probe_interval_s / 4))

    async def _run_round(self) -> None:
        """Probe all hosts at once, as ``holdfast status`` does, and record the resulting cluster status."""
        self._round_number += 1
        self._readings.clear()
        begun_s = self._clock()
        hosts = list(self._watches)
        for host in hosts:
            self._host_monitors[host].probe(self._round_number)
        while any(self._is_pending(host) for host in hosts) and self._clock() - begun_s < ROUND_TIMEOUT_S:
            await asyncio.sleep(0.05)
        readings: dict[Member, Reading] = {}
        for host in hosts:
            readings |= self._readings[host] if host in self._readings else self._missing_readings(host)
        self.status = derive_status(self._design, readings)
        self._status_samples.append(sample_status(self.status, self._clock()))

    def _is_pending(self, host: str) -> bool:
        """Return whether a host has not answered the current round of probes, but still sends other events."""
        return host not in self._readings and self._host_monitors[host].silent_s < MAX_SILENCE_S

    def _missing_readings(self, host: str) -> Mapping[Member, Reading]:
        if self._is_pending(host):
            timed_out = Reading(State.UNKNOWN, reason="its probes timed out", timed_out=True)
            return dict.fromkeys(self._design.members_on(host), timed_out)
        return unreachable_readings(self._design.members_on(host), self._host_monitors[host].error or "no answer")

    async def _read_journals(self) -> dict[str, tuple[JournalEntry, ...]]:
        """Return the journals of all hosts that answer."""
        results = await asyncio.gather(*map(self._read_journal, self._watches))
        return {host: entries for host, entries in zip(self._watches, results, strict=True) if entries is not None}

    async def _read_journal(self, host: str) -> tuple[JournalEntry, ...] | None:
        host_monitor, design = self._host_monitors[host], self._design
        clock = host_monitor.logs[-1].clock if host_monitor.logs else None
        if host_monitor.wire is None or clock is None or host_monitor.silent_s > MAX_SILENCE_S:
            return None
        units = {unit for member in design.members_on(host) for unit in journals.journal_units(design, member)}
        with suppress(WireError, TimeoutError):
            async with asyncio.timeout(journals.TIMEOUT_S):
                return await journals.read_journal(host_monitor.wire, host, sorted(units), clock, self._begun_s)
        return None

    def _stream_logs(self) -> dict[str, list[StreamLog]]:
        # The hypervisor's machine name is "".
        return {
            machine_name or HYPERVISOR_LABEL: host_monitor.logs
            for machine_name, host_monitor in self._host_monitors.items()
        }

    def _roles(self) -> tuple[Role, ...]:
        hosts_by_role = group_by_key(
            ((watch.role, watch.activity), host)
            for host, watches in self._watches.items()
            for watch in watches.values()
        )
        roles = {
            name: Role(name, activity, observers=frozenset(hosts))
            for (name, activity), hosts in hosts_by_role.items()
        }
        return (*roles.values(), *address_roles(self._design.spec))

    def _samples(self) -> tuple[Sample, ...]:
        logs = self._stream_logs()
        machines_by_mac = {
            log.mac: machine_name for machine_name, machine_logs in logs.items() for log in machine_logs if log.mac
        }
        samples: list[Sample] = []
        for machine_name, machine_logs in logs.items():
            watches = self._watches.get(machine_name, {})
            for log in machine_logs:
                samples += extract_samples(log, machine_name, watches, machines_by_mac)
        return tuple(samples)

    def _format_journals(self, entries: Mapping[str, tuple[JournalEntry, ...]]) -> dict[str, str]:
        return {
            member.name: journals.mask_secrets(
                journals.format_journal(entries[member.host], journals.journal_units(self._design, member)),
                self._secret_names,
            )
            for member in self._design.members
            if member.host in entries
        }


def address_roles(spec: Spec) -> tuple[Role, ...]:
    """Return the role of the floating address's holder, or no role if the cluster has no floating address."""
    edge_host_counts = [len(site_spec.hosts_of("edge")) for site_spec in spec.by_site if site_spec.edge.vip]
    if not edge_host_counts:
        return ()
    activity = f"holds the {ADDRESS_ROLE}"
    if spec.edge.moved_by_provider:
        # The hosting provider routes the address to only one host, so two holders are never a violation. Each host
        # reports only on itself. With two sites, these reports are not compared, because each site has a holder.
        return (Role(ADDRESS_ROLE, activity, self_reported=not spec.sites, grace_s=inf),)
    grace_s = ISOLATION_GRACE_S if min(edge_host_counts) > 2 else inf
    return (Role(ADDRESS_ROLE, activity, self_reported=False, grace_s=grace_s),)


def _watches_on(design: Design, host: str) -> dict[str, Watch]:
    """Return the watches of a host's members, keyed by ``MEMBER/ROLE``."""
    return {
        f"{member.name}/{watch.role}": _scope_to_site(watch, design.contexts[member])
        for member in design.members_on(host)
        for watch in design.components[member.component].drills.watches(design.contexts[member])
    }


def _scope_to_site(watch: Watch, context: Context) -> Watch:
    """Add the site to a watch's role name, except for a database, which has one leader for both sites."""
    if not context.host.site or context.layer.kind == "database":
        return watch
    return replace(watch, role=f"{watch.role} at {context.host.site}")
