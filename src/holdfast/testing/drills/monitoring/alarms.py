"""The alarms that ``holdfast status`` would have shown an operator during a drill, with their start and end times."""

import re
from collections.abc import Sequence
from dataclasses import dataclass, replace

from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Reading, State
from holdfast.core.status.judgement import UNREACHABLE
from holdfast.core.status.status import Status
from holdfast.testing.drills.record import Moment

# Numbers are masked when alarms are compared, so that "4 MiB behind" and "5 MiB behind" are the same alarm.
_NUMBER = re.compile(r"\d+(\.\d+)?")


@dataclass(frozen=True, slots=True)
class StatusSample:
    """All alarms that are active at ``at_s`` on the drill's clock."""

    at_s: float
    alarms: tuple[Moment, ...]


def sample_status(status: Status, at_s: float) -> StatusSample:
    """Return the alarms of a status. An unreachable host yields one alarm, not one for each of its services."""
    alarms = [Moment(at_s, "alarm", violation) for violation in status.violations]
    for member, reading in status.members:
        if reading.state is not State.OK:
            alarms.append(Moment(at_s, "alarm", _describe_problem(member, reading), member.host))
    return StatusSample(at_s, tuple(dict.fromkeys(alarms)))


def _describe_problem(member: Member, reading: Reading) -> str:
    if reading.facts == UNREACHABLE:
        return f"{member.host} does not answer"
    return f"{member.name}: {reading.reason or reading.state.value}"


def alarm_moments(samples: Sequence[StatusSample]) -> tuple[Moment, ...]:
    """Return each alarm with its start and end. An alarm that is still active in the last sample has no end."""
    active_alarms: dict[tuple[str, str], Moment] = {}
    ended_alarms: list[Moment] = []
    for sample in samples:
        current_alarms = {(alarm.host, _NUMBER.sub("#", alarm.text)): alarm for alarm in sample.alarms}
        for key in active_alarms.keys() - current_alarms.keys():
            ended_alarms.append(replace(active_alarms.pop(key), until_s=sample.at_s))
        # The right operand wins, so an alarm that was already active keeps its start time.
        active_alarms = current_alarms | active_alarms
    return tuple(sorted((*ended_alarms, *active_alarms.values()), key=lambda moment: (moment.at_s, moment.text)))
