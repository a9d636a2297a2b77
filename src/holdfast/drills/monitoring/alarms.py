"""What ``status`` found during a drill, and when: the alarms an operator would have seen. Pure."""

import re
from collections.abc import Sequence
from dataclasses import dataclass

from holdfast.design.cluster_status import UNREACHABLE, Status
from holdfast.drills.record import Moment
from holdfast.model.member import Member
from holdfast.model.probes import Reading, State

# "4 MiB behind" and "5 MiB behind" are one alarm.
_NUMBER = re.compile(r"\d+(\.\d+)?")


@dataclass(frozen=True, slots=True)
class Alarm:
    """One thing that is not as it should be; ``host``: where, "" for the whole cluster."""

    text: str
    host: str = ""

    @property
    def key(self) -> tuple[str, str]:
        """What stays the same while its numbers change."""
        return self.host, _NUMBER.sub("#", self.text)


@dataclass(frozen=True, slots=True)
class StatusSample:
    """All alarms at one moment of the drill's clock."""

    at_s: float
    alarms: tuple[Alarm, ...]


def sample_of(status: Status, at_s: float) -> StatusSample:
    """Return the alarms of a status; a host that does not answer is one alarm, not one for each member."""
    wrong = [(member, reading) for member, reading in status.members if reading.state is not State.OK]
    found = [Alarm(sentence) for sentence in status.violations]
    found += [_alarm(member, reading) for member, reading in wrong]
    return StatusSample(at_s, tuple(dict.fromkeys(found)))


def _alarm(member: Member, reading: Reading) -> Alarm:
    if reading.facts == UNREACHABLE:
        return Alarm(f"{member.host} does not answer", member.host)
    return Alarm(f"{member.name}: {reading.reason or reading.state.value}", member.host)


def alarm_moments(history: Sequence[StatusSample]) -> tuple[Moment, ...]:
    """Return each alarm from when to when it was there; what is there at the end has no end."""
    opened: dict[tuple[str, str], tuple[float, Alarm]] = {}
    done: list[Moment] = []
    for each in history:
        now = {alarm.key: alarm for alarm in each.alarms}
        done += [_moment(*opened.pop(key), each.at_s) for key in [key for key in opened if key not in now]]
        opened = {key: (each.at_s, alarm) for key, alarm in now.items()} | opened
    done += [_moment(begun_s, alarm, None) for begun_s, alarm in opened.values()]
    return tuple(sorted(done, key=lambda moment: (moment.at_s, moment.text)))


def _moment(begun_s: float, alarm: Alarm, until_s: float | None) -> Moment:
    return Moment(begun_s, "alarm", alarm.text, alarm.host, until_s)
