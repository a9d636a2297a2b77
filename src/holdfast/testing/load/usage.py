"""The resource usage of a host while a capacity test holds one request rate.

The usage is the difference between two samples of the host's counters.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple

from holdfast.core.contract.hooks.activity import Activity


class ProcessUsage(NamedTuple):
    """A process, its systemd unit, and the number of processors that it used on average."""

    name: str = ""
    unit: str = ""
    used_processors: float = 0.0


@dataclass(frozen=True, slots=True)
class HostUsage:
    """The resource usage of a host. Shares range from 0 to 1.

    - ``busy_share``: the share of the processors' time that was spent on any work.
    - ``stolen_share``: the share of the processors' time that the hypervisor took away.
    - ``cpu_wait_share``: the share of the time in which some process waited for a processor.
    - ``disk_wait_share``: the share of the time in which some process waited for the disk.
    - ``used_processors``: how many processors the host's own processes used, on average.
    - ``processors_by_unit``: how many processors each of the five busiest systemd units used.
    - ``busiest_process``: the process that used the most processor time.
    - ``activities``: the statements that the sessions of the host's databases were running.
    """

    host: str
    processors: int
    busy_share: float
    stolen_share: float
    cpu_wait_share: float
    disk_wait_share: float
    used_processors: float = 0.0
    processors_by_unit: Mapping[str, float] = field(default_factory=dict)
    busiest_process: ProcessUsage = field(default_factory=ProcessUsage)
    activities: tuple[Activity, ...] = ()


def usage_between(
    host: str, before: Mapping[str, Any], after: Mapping[str, Any], activities: tuple[Activity, ...]
) -> HostUsage:
    """Return the usage of a host between two samples from `testing.load.service.usage`."""
    interval_s = max(after["at_s"] - before["at_s"], 1e-3)
    available_cpu_s = interval_s * after["processors"]
    processors_by_unit: Counter[str] = Counter()
    process_usages = []
    for pid, process in after["processes"].items():
        used_processors = (process["spent_s"] - _previous_cpu_s(before, pid, process)) / interval_s
        processors_by_unit[process["unit"] or process["name"]] += used_processors
        process_usages.append(ProcessUsage(process["name"], process["unit"], used_processors))
    return HostUsage(
        host=host,
        processors=after["processors"],
        busy_share=(after["busy_s"] - before["busy_s"]) / available_cpu_s,
        stolen_share=(after["steal_s"] - before["steal_s"]) / available_cpu_s,
        cpu_wait_share=(after["waited_s"] - before["waited_s"]) / interval_s,
        disk_wait_share=(after["disk_waited_s"] - before["disk_waited_s"]) / interval_s,
        processors_by_unit=dict(processors_by_unit.most_common(5)),
        busiest_process=max(process_usages, key=lambda usage: usage.used_processors, default=ProcessUsage()),
        used_processors=processors_by_unit.total(),
        activities=activities,
    )


def average_activities(samples: Sequence[tuple[Activity, ...]]) -> tuple[Activity, ...]:
    """Return each activity with its mean number of sessions in ``samples``, the highest number first."""
    totals = sum_activities(activity for sample in samples for activity in sample)
    return tuple(replace(activity, sessions=activity.sessions / len(samples)) for activity in totals)


def sum_activities(activities: Iterable[Activity]) -> tuple[Activity, ...]:
    """Merge the activities that have the same ``statement`` and ``waits_for``, and add up their sessions.

    The activity with the most sessions is first.
    """
    sessions: dict[tuple[str, str], float] = {}
    for activity in activities:
        key = activity.statement, activity.waits_for
        sessions[key] = sessions.get(key, 0.0) + activity.sessions
    return tuple(Activity(*key, sessions[key]) for key in sorted(sessions, key=lambda key: -sessions[key]))


def _previous_cpu_s(before: Mapping[str, Any], pid: str, process: Mapping[str, Any]) -> float:
    """Return the processor time of a process in the earlier sample, or 0 if it is new or its PID was reused."""
    previous = before["processes"].get(pid)
    is_same_process = previous and previous["name"] == process["name"] and previous["spent_s"] <= process["spent_s"]
    return float(previous["spent_s"]) if is_same_process else 0.0
