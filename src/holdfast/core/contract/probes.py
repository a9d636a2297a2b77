"""Probes and watches: each collects data on a server, and has a pure function that interprets the data.

A *member* is one component on one host.

A *gate* is a point at which an operation, such as an apply, waits until the probes show that members are healthy.
"""

import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import Any

from holdfast.common.progress import Progress
from holdfast.core.contract.warnings import Code, Warnings, by_code

# The remedy for a member that only a `Step` of the design can repair. An apply then runs that step, instead of first
# waiting for the member to become healthy.
APPLY_REMEDY = "holdfast apply"
# The file that lists the probes of a host's members, for `host/health.py`. It must not be named probes.json: the
# programs of version 1.0 read that file, in another format, until an apply replaces them.
PROBES_FILE = "/etc/holdfast/health.json"

# The JSON data that a probe's collector (`Probe.collect`) returns. If the collector cannot reach the service or read
# a file, the only key is "error". The state is then UNKNOWN, unless the probe's reader (`Probe.read`) handles that
# key. `host/probe_runner.py` has the details.
Answer = Mapping[str, Any]
# The fact of a reading that has the time of the host's next scheduled patch run, as systemd prints it.
NEXT_PATCH_FACT = "next patch run"
# The day, as YYYY-MM-DD, on which the base of an application's image was built.
IMAGE_BASE_FACT = "image base"
# The host whose database this host refuses to reach, because it is a former leader.
FENCED_FACT = "fenced"
# The facts that say whether two members' roles conflict. They become labels of a metric, so they must rarely change.
COMPARED_FACTS = ("accepts_writes", "members", "raft_term", "timeline")


class State(StrEnum):
    """The health of a member, as far as it is known."""

    OK = "ok"
    STARTING = "starting"
    DEGRADED = "degraded"
    DOWN = "down"
    UNKNOWN = "unknown"


# The value of `Reading.facts` for a member that no apply has installed yet.
NOT_APPLIED = {"member": "not applied"}
# From least to most severe.
SEVERITY = (State.OK, State.STARTING, State.DEGRADED, State.UNKNOWN, State.DOWN)
# Commands that base a decision on a reading multiply the probe's timeout by this factor. `holdfast status` does not,
# because it only displays readings.
RETRY_TIMEOUT_FACTOR = 4
# The timeout of a probe that makes one request to a service on the same host.
LOCAL_REQUEST_TIMEOUT_S = 2.0


@dataclass(frozen=True, slots=True)
class Output:
    """The result of a command. ``exit_code`` is 124 if it timed out."""

    exit_code: int
    stdout: str = ""
    stderr: str = ""

    @property
    def timed_out(self) -> bool:
        """Whether the command timed out: 124 comes from Holdfast or timeout(1), 28 from curl."""
        return self.exit_code in (124, 28)

    @property
    def no_answer_message(self) -> str:
        """A "does not answer" message, with the first line of the client's stderr."""
        return ": ".join(("does not answer", *self.stderr.strip().splitlines()[:1]))


@dataclass(frozen=True, slots=True)
class Reading:
    """A probe's parsed result: the health, the role (leader, replica, holder, …; "" for none) and the reason.

    - ``facts``: named values for other code to use, such as the time of the newest backup.
    - ``warnings``: problems that will arise unless somebody acts. The member is still healthy, so gates ignore them.
    - ``remedy``: advice for the operator, if any. It names a command only if that command fixes exactly this problem.
    - ``is_full_copy``: whether the member is receiving a full copy of its data, which may take hours and may pause
      for minutes.
    - ``restart_waits_s``: for each running activity, such as a job, how long a restart waits for it to end.
    - ``lock_waits_s``: for each host whose restart would end a lock on a shared file that is held here, how long that
      restart waits.
    - ``restart_counts``: for each program that is restarted when it exits, such as a worker, how often that happened.
    - ``available``: False if this host has nothing to examine. Gates do not wait for such a reading, but it does not
      count as healthy either.
    - ``timed_out``: whether a probe timed out. The member may then have a role, a fact or a running job that this
      reading does not show.
    - ``minor_failed_units``: failed units that no customer depends on. They are listed only if nothing else is wrong.
      Such failures do not block security updates.
    - ``has_cause``: whether ``reason`` begins with a cause that was found on the host, such as a stopped unit.
    - ``progress``: set while the member does work that takes longer with more data. Gates wait while it advances.
    - ``units``: those of the probe that found the problem. Only their journals can explain it.
    """

    state: State
    role: str = ""
    reason: str = ""
    facts: Mapping[str, str] = field(default_factory=dict)
    warnings: Warnings = field(default_factory=dict)
    remedy: str = ""
    is_full_copy: bool = False
    restart_waits_s: Mapping[str, float] = field(default_factory=dict)
    available: bool = True
    timed_out: bool = False
    minor_failed_units: tuple[str, ...] = ()
    progress: Progress | None = None
    has_cause: bool = False
    restart_counts: Mapping[str, int] = field(default_factory=dict)
    lock_waits_s: Mapping[str, float] = field(default_factory=dict)
    units: tuple[str, ...] = field(default=(), compare=False)

    @property
    def gate_progress(self) -> Progress | None:
        """The progress that a gate follows; None if the member is doing no long-running work."""
        return self.progress or (Progress() if self.is_full_copy else None)

    @property
    def warning(self) -> str:
        """All warnings as one text, for display only. Base decisions on the codes in ``warnings``."""
        return "; ".join(self.warnings.values())

    @property
    def state_label(self) -> str:
        """The state as it is shown."""
        if self.facts == NOT_APPLIED:
            return "not applied"
        return self.state.value if self.available else "unavailable"


@dataclass(frozen=True, slots=True)
class Call:
    """A function on a server, named ``MODULE:FUNCTION``, and its keyword arguments as JSON data."""

    function: str
    options: Mapping[str, Any]


def call_of(function: Callable[..., object], **options: object) -> Call:
    """Return the `Call` of a module's function, such as a reader that a server has to find in a file."""
    return Call(f"{function.__module__}:{function.__name__}", options)


def command(*argv: str) -> Call:
    """Return the collector that runs a command. The probe's reader gets an `Output` instead of an `Answer`."""
    return Call("holdfast.host.collectors:run_command", {"argv": argv})


def http_request(url: str, **options: object) -> Call:
    """Return the collector that sends one request; see `request_http` in `host/collectors.py`."""
    return Call("holdfast.host.collectors:request_http", {"url": url, **options})


def host_state(**options: object) -> Call:
    """Return the collector of files, unit states and the clock; see `read_host_state` in `host/collectors.py`."""
    return Call("holdfast.host.collectors:read_host_state", options)


def own_collector(package: str, **options: object) -> Call:
    """Return a component's own collector: the function ``collect`` in ``service/probe.py`` of ``package``."""
    return Call(f"{package}.service.probe:collect", options)


@dataclass(frozen=True, slots=True)
class Probe:
    """A health check of a member.

    - ``collect``: the function that gathers the data. It runs as root on the member's host. It must have no timeout
      of its own, because on a slow host Holdfast extends ``timeout_s``, and could not extend any other timeout.
    - ``read``: the pure function that interprets the data. It is not called after a timeout or an exception.
    - ``units``: the systemd units whose journal explains a bad reading.
    """

    name: str
    collect: Call
    read: Callable[[Any], Reading]
    units: tuple[str, ...] = ()
    timeout_s: float = 3.0


@dataclass(frozen=True, slots=True)
class WatchSample:
    """One sample of a `Watch`: whether the member has the role now.

    ``tenure`` identifies the period for which the member holds the role, such as "timeline 4".
    """

    has_role: bool
    tenure: str = ""


@dataclass(frozen=True, slots=True)
class Watch:
    """A check, repeated several times a second during a drill, of a role that at most one member may hold.

    - ``role``: the name of the role, the same for all members that could hold it ("database leader").
    - ``activity``: what the holder does ("leads the database").
    - ``argv``: a command that runs as root on the member's host for the whole drill, because a new process for each
      sample would cost too much. It prints one line for each line on stdin, and is restarted if it exits.
    - ``question``: the line that is sent to the command for each sample.
    - ``read``: a pure parser of one response; it returns None if the response is inconclusive.
    """

    role: str
    activity: str
    argv: tuple[str, ...]
    question: str
    read: Callable[[str], WatchSample | None]


# The remedy for unparsable output. The collectors on the servers were installed by the last apply, so they may come
# from an older version of Holdfast than the readers.
_OUTDATED_PROBE_REMEDY = "after an update of Holdfast, holdfast apply brings the servers up to date"


def reading_of(probe: Probe, answer: Answer) -> Reading:
    """Interpret a probe's answer, and add a remedy. A timeout, an exception or an unreadable answer gives UNKNOWN."""
    output = Output(**answer) if "exit_code" in answer else None
    if output and output.timed_out:
        return _timeout_reading(probe)
    if "exception" in answer:
        return Reading(State.UNKNOWN, reason=f"the probe '{probe.name}' failed: {answer['exception']}")
    try:
        reading = probe.read(output or answer)
    except (ValueError, KeyError, IndexError, TypeError, AttributeError) as error:
        if "error" in answer:
            return Reading(State.UNKNOWN, reason=f"{probe.name}: {answer['error']}")
        reason = f"{probe.name}: unreadable answer ({type(error).__name__}: {error})"
        return Reading(State.UNKNOWN, reason=reason, remedy=_OUTDATED_PROBE_REMEDY)
    return replace(_with_default_remedy(reading, probe.units), units=probe.units)


def _timeout_reading(probe: Probe) -> Reading:
    """Return an UNKNOWN reading: a busy host times out too, so missing or partial output proves nothing."""
    reason = f"the probe '{probe.name}' timed out: the service hangs, or the host is too busy"
    return Reading(State.UNKNOWN, reason=reason, remedy=_journal_hint(probe.units), timed_out=True, units=probe.units)


def _journal_hint(units: tuple[str, ...]) -> str:
    return f"journalctl {' '.join(f'-u {unit}' for unit in units)} on that host has details" if units else ""


def _with_default_remedy(reading: Reading, units: tuple[str, ...]) -> Reading:
    """Add the default remedy to a degraded or down reading that has none: check the plan, then the journal."""
    if reading.remedy or reading.state not in (State.DEGRADED, State.DOWN):
        return reading
    journal_hint = f"; if that shows nothing, {_journal_hint(units)}" if units else ""
    return replace(reading, remedy=f"holdfast plan shows whether an apply would fix it{journal_hint}")


def parse_json_object(line: str | bytes) -> dict[str, Any]:
    """Parse a line of output as a JSON object; return an empty dict if it is not one."""
    try:
        parsed = json.loads(line)
    except ValueError:
        return {}
    return parsed if isinstance(parsed, dict) else {}


def read_quarantine(answer: Answer, folder: str) -> Reading:
    """Parse the listing of the quarantine ``folder``. Its files cause only a warning, as the service runs anyway."""
    names = [path.rpartition("/")[2] for path in answer["entries"]]
    shown_names = [*names[:3], "…"] if len(names) > 3 else names
    summary = f"damaged data ({', '.join(shown_names)}) was moved to {folder}"
    text = f"{summary}, and the service runs without it. Delete that folder to clear this warning"
    return Reading(State.OK, warnings={Code.DATA_QUARANTINED: text} if names else {})


def merge_readings(readings: tuple[Reading, ...]) -> Reading:
    """Merge the readings of one member's probes into the most severe one. The first non-empty role is used."""
    most_severe = max(readings, key=lambda reading: SEVERITY.index(reading.state))
    role = next((reading.role for reading in readings if reading.role), "")
    facts = {key: text for reading in readings for key, text in reading.facts.items()}
    warnings = by_code(warning for reading in readings for warning in reading.warnings.items())
    waits = {activity: seconds for reading in readings for activity, seconds in reading.restart_waits_s.items()}
    lock_waits = {host: seconds for reading in readings for host, seconds in reading.lock_waits_s.items()}
    timed_out = any(reading.timed_out for reading in readings)
    counts = {program: count for reading in readings for program, count in reading.restart_counts.items()}
    merged = replace(most_severe, role=role, facts=facts, warnings=warnings, timed_out=timed_out)
    return replace(merged, restart_waits_s=waits, lock_waits_s=lock_waits, restart_counts=counts)
