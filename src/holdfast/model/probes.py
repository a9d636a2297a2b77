"""Probes and watches: a command, and a pure reader of what it answers."""

import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import Any

from holdfast.model.progress import Progress
from holdfast.model.warnings import Code, Warnings, by_code

# The remedy of a member that only a step of its design makes healthy: an apply does not wait for it, but acts.
APPLY = "holdfast apply"


class State(StrEnum):
    """Health of a member, as far as it can be told."""

    OK = "ok"
    STARTING = "starting"
    DEGRADED = "degraded"
    DOWN = "down"
    UNKNOWN = "unknown"


# In the order in which they matter.
SEVERITY = (State.OK, State.STARTING, State.DEGRADED, State.UNKNOWN, State.DOWN)
# Who decides something by a reading gives its probe so many times its limit. `holdfast status` only shows it.
RETRY_TIMEOUT_FACTOR = 4
# The limit of a probe that is one request to a service on its own host.
REQUEST_S = 2.0


@dataclass(frozen=True, slots=True)
class Output:
    """What a command answered; ``exit_code`` is 124 when it ran out of time."""

    exit_code: int
    stdout: str = ""
    stderr: str = ""

    @property
    def timed_out(self) -> bool:
        """Whether time ran out: ours and that of timeout(1), or curl's own."""
        return self.exit_code in (124, 28)

    @property
    def silence(self) -> str:
        """That a service does not answer, with the first line of what its client said."""
        return ": ".join(("does not answer", *self.stderr.strip().splitlines()[:1]))


@dataclass(frozen=True, slots=True)
class Reading:
    """What an output means: health, role (leader, replica, holder, …; "" for none) and the reason in words.

    ``warnings``: what will go wrong unless somebody acts. The member is still healthy, so no gate waits for them.
    ``remedy``: what helps, where the reader can tell; a command only if it fixes exactly this.
    ``lasting``: it is receiving a full copy of its data, which may take hours, and pause for minutes.
    ``progress``: it is doing work that grows with the data. Gates wait while that advances, and also a full copy.
    ``busy``: what it is in the middle of, and for how many seconds a restart waits for the end of that.
    ``available``: False when this host has nothing to examine. Nobody waits for that, and nobody calls it healthy.
    ``timed_out``: a probe got no answer in time, so a role, a fact or a job that is missing here may be there.
    ``minor``: failed units that no customer depends on, if nothing else is wrong. They hold up no security update.
    """

    state: State
    role: str = ""
    reason: str = ""
    facts: Mapping[str, str] = field(default_factory=dict)
    warnings: Warnings = field(default_factory=dict)
    remedy: str = ""
    lasting: bool = False
    busy: Mapping[str, float] = field(default_factory=dict)
    available: bool = True
    timed_out: bool = False
    minor: tuple[str, ...] = ()
    progress: Progress | None = None

    @property
    def work(self) -> Progress | None:
        """The progress that a gate follows; None if the member does nothing that grows with the data."""
        return self.progress or (Progress() if self.lasting else None)

    @property
    def warning(self) -> str:
        """All warnings as one text, to be shown. Decide by the codes in ``warnings``, never by this."""
        return "; ".join(self.warnings.values())

    @property
    def word(self) -> str:
        """The state as it is shown."""
        return self.state.value if self.available else "unavailable"


@dataclass(frozen=True, slots=True)
class Probe:
    """One command, run as root on the member's host, and the reader of its output.

    ``units`` are the systemd units whose journal explains a bad reading. ``timeout_s`` is the only limit: a slow
    host stretches it, which it could not do with one inside the command. The reader never sees a late answer.
    """

    name: str
    argv: tuple[str, ...]
    read: Callable[[Output], Reading]
    units: tuple[str, ...] = ()
    timeout_s: float = 3.0


@dataclass(frozen=True, slots=True)
class Held:
    """One answer of a watch: whether the member has the role at this moment; ``mark``: which one ("timeline 4")."""

    here: bool
    mark: str = ""


@dataclass(frozen=True, slots=True)
class Watch:
    """A question asked several times a second during a drill, about a role that one member at most may have.

    - ``role``: the name of the role, the same for all members that could have it ("database leader").
    - ``activity``: what the one that has it does ("leads the database").
    - ``argv``: a command, run as root on the member's host for the whole drill. It answers every line of its
      standard input by one line, and is started again when it ends: a process for every answer costs too much.
    - ``question``: that line.
    - ``read``: a pure reader of an answer; None for an answer from which nothing can be told.
    """

    role: str
    activity: str
    argv: tuple[str, ...]
    question: str
    read: Callable[[str], Held | None]


# Probes lie on the servers, as the version left them that was applied last.
_OLD_PROBE = "after an update of Holdfast, holdfast apply brings the servers up to date"


def reading_of(probe: Probe, output: Output) -> Reading:
    """Return what the answer of a probe means, and what helps; one that is late or cannot be read is unknown."""
    if output.timed_out:
        return _timed_out(probe)
    try:
        found = probe.read(output)
    except (ValueError, KeyError, IndexError, TypeError, AttributeError) as error:
        why = f"{probe.name}: unreadable answer ({type(error).__name__}: {error})"
        return Reading(State.UNKNOWN, reason=why, remedy=_OLD_PROBE)
    return _advised(found, probe.units)


def _timed_out(probe: Probe) -> Reading:
    """A busy host is late as well: silence proves nothing, and neither does half an answer."""
    why = f"the probe '{probe.name}' timed out: the service hangs, or the host is too busy"
    return Reading(State.UNKNOWN, reason=why, remedy=_journal(probe.units), timed_out=True)


def _journal(units: tuple[str, ...]) -> str:
    return f"journalctl {' '.join(f'-u {unit}' for unit in units)} on that host tells more" if units else ""


def _advised(reading: Reading, units: tuple[str, ...]) -> Reading:
    """Say what helps where the reader does not: an apply repairs what a plan shows, the journal tells the rest."""
    if reading.remedy or reading.state not in (State.DEGRADED, State.DOWN):
        return reading
    more = f"; if that shows nothing, {_journal(units)}" if units else ""
    return replace(reading, remedy=f"holdfast plan shows whether an apply would fix it{more}")


def object_in(line: str | bytes) -> dict[str, Any]:
    """Return the JSON object that a line of an answer holds; an empty one when it holds none."""
    try:
        found = json.loads(line)
    except ValueError:
        return {}
    return found if isinstance(found, dict) else {}


def read_aside(output: Output, folder: str) -> Reading:
    """Read what was put aside: it runs without that, and somebody should know."""
    names = output.stdout.split()
    if output.exit_code:
        return Reading(State.UNKNOWN, reason=output.stderr.strip() or "no answer")
    what = f"damaged data ({', '.join(names[:3])}{', …' if names[3:] else ''}) was moved to {folder}"
    text = f"{what}, and the service runs without it. Delete that folder to clear this warning"
    return Reading(State.OK, warnings={Code.DATA_QUARANTINED: text} if names else {})


def worst(readings: tuple[Reading, ...]) -> Reading:
    """Return the reading that matters most of one member's probes; roles come from the first that has one."""
    chosen = max(readings, key=lambda reading: SEVERITY.index(reading.state))
    role = next((reading.role for reading in readings if reading.role), "")
    facts = {key: text for reading in readings for key, text in reading.facts.items()}
    warnings = by_code(each for reading in readings for each in reading.warnings.items())
    busy = {what: seconds for reading in readings for what, seconds in reading.busy.items()}
    timed_out = any(reading.timed_out for reading in readings)
    return replace(chosen, role=role, facts=facts, warnings=warnings, busy=busy, timed_out=timed_out)
