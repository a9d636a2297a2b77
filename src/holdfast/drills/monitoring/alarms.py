"""The alarms that ``status`` would have shown an operator during a drill, with their times. Pure."""

import re
from collections.abc import Sequence
from dataclasses import dataclass, replace

from holdfast.design.cluster_status import UNREACHABLE, Status
from holdfast.drills.record import Moment
from holdfast.model.member import Member
from holdfast.model.probes import Reading, State

# Numbers are masked when alarms are compared, so that "4 MiB behind" and "5 MiB behind" are the same alarm.
_NUMBER = re.compile(r"\d+(\.\d+)?")


@dataclass(frozen=True, slots=True)
class Alarm:
    """One problem reported by ``status``. ``host`` is "" if it concerns the whole cluster."""

    text: str
    host: str = ""

    @property
    def key(self) -> tuple[str, str]:
        """The alarm's identity: its host and its text with the numbers masked."""
        return self.host, _NUMBER.sub("#", self.text)


@dataclass(frozen=True, slots=True)
class StatusSample:
    """All alarms at one moment of the drill's clock."""

    at_s: float
    alarms: tuple[Alarm, ...]


def sample_status(status: Status, at_s: float) -> StatusSample:
    """Return the alarms of a status. An unreachable host yields one alarm, not one per member."""
    unhealthy = [(member, reading) for member, reading in status.members if reading.state is not State.OK]
    alarms = [Alarm(violation) for violation in status.violations]
    alarms += [_member_alarm(member, reading) for member, reading in unhealthy]
    return StatusSample(at_s, tuple(dict.fromkeys(alarms)))


def _member_alarm(member: Member, reading: Reading) -> Alarm:
    if reading.facts == UNREACHABLE:
        return Alarm(f"{member.host} does not answer", member.host)
    return Alarm(f"{member.name}: {reading.reason or reading.state.value}", member.host)


def alarm_moments(history: Sequence[StatusSample]) -> tuple[Moment, ...]:
    """Return each alarm with its start and end. An alarm that is still active in the last sample has no end."""
    open_moments: dict[tuple[str, str], Moment] = {}
    ended_moments: list[Moment] = []
    for sample in history:
        new_moments = {alarm.key: Moment(sample.at_s, "alarm", alarm.text, alarm.host) for alarm in sample.alarms}
        for key in open_moments.keys() - new_moments.keys():
            ended_moments.append(replace(open_moments.pop(key), until_s=sample.at_s))
        open_moments = new_moments | open_moments
    return tuple(sorted((*ended_moments, *open_moments.values()), key=lambda moment: (moment.at_s, moment.text)))
