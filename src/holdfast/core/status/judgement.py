"""The health of a site, and the sentence that says it. `holdfast status` and the console both use this.

Servers import this module, so it uses only the standard library.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace
from typing import Literal, NamedTuple

from holdfast.common.grouping import group_by_key
from holdfast.common.text import capitalize_first, join_names
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import NOT_APPLIED, Reading, State
from holdfast.core.contract.warnings import DEGRADING_CODES

HEALTHY = "healthy"
DEGRADED = "degraded"
DOWN = "down"
UNSAFE = "unsafe"
UNKNOWN = "unknown"
# The value of `Reading.facts` for a member whose host does not answer.
UNREACHABLE = {"host": "unreachable"}


class Headline(NamedTuple):
    """The most important thing to know about a site."""

    tone: Literal["good", "warn", "bad", "grey"]
    title: str


NOT_KNOWN = Headline("grey", "It is not known whether customers are served")


@dataclass(frozen=True, slots=True)
class Judgement:
    """What is known of a site, and what follows from that.

    - ``readings``: those of all members of the design; see `leave_out_unapplied`. ``vital`` names the components
      that customers depend on.
    - ``violations``: a sentence for each broken safety rule, such as two leaders.
    - ``lacks_holder``: whether there is a floating address that no host is known to hold.
    - ``applications``: the `Traffic.state` of each application that has visitors, or `UNKNOWN`.
    """

    readings: Mapping[Member, Reading]
    vital: Collection[str]
    violations: tuple[str, ...]
    lacks_holder: bool
    applications: Mapping[str, str] = field(default_factory=dict)
    has_requests: bool = False

    @property
    def vital_health(self) -> str:
        """The health of the members that customers depend on."""
        readings = [reading for member, reading in self.readings.items() if member.component in self.vital]
        if self.violations:
            return UNSAFE
        if all(reading.state is State.UNKNOWN or reading.facts == UNREACHABLE for reading in readings):
            # No host answers, but the cluster may be up: the fault can be in the observer's own network.
            return UNKNOWN
        if self._list_vital_in(State.DOWN):
            return DOWN
        if self._list_vital_in(State.DOWN, State.UNKNOWN):
            # A member that answers too late may still be serving.
            return UNKNOWN
        return DEGRADED if self.lacks_holder or any(each.state is not State.OK for each in readings) else HEALTHY

    @property
    def member_health(self) -> str:
        """The health of all members. Requests do not count."""
        is_any_sick = any(map(is_sick, self.readings.values()))
        return DEGRADED if self.vital_health == HEALTHY and is_any_sick else self.vital_health

    @property
    def headline(self) -> Headline:
        """The worst that is known. An alert names an outage in the same words."""
        by_state = group_by_key((state, name) for name, state in self.applications.items())
        names = {state: join_names(applications) for state, applications in by_state.items()}
        flaw = self._describe_hosts()
        suffix = f", and {flaw}" if any(each.facts == UNREACHABLE for each in self.readings.values()) else ""
        if self.violations:
            return Headline("bad", f"The cluster is unsafe: {self.violations[0]}")
        if "down" in names:
            return Headline("bad", f"{_list_with_verb(by_state['down'], 'is', 'are')} down{suffix}")
        if self.vital_health == DOWN:
            components = _list_with_verb(self._list_vital_in(State.DOWN), "is", "are")
            return Headline("bad", f"{components} down on all hosts{suffix}")
        # If requests arrive, a host that does not answer us may hold the address.
        if self.lacks_holder and self.vital_health != UNKNOWN and not (suffix and self.has_requests):
            return Headline("bad", "No host that answers holds the floating address")
        if "failing" in names:
            return Headline("bad", f"Some customers of {names['failing']} are not served{suffix}")
        if "busy" in names:
            return Headline("warn", f"Some visitors of {names['busy']} are turned away: it is busy{suffix}")
        if "slow" in names:
            return Headline("warn", f"Customers wait long for {names['slow']}{suffix}")
        if UNKNOWN in names or (self.vital_health == UNKNOWN and not self.has_requests) or self._may_be_down():
            return NOT_KNOWN._replace(title=NOT_KNOWN.title + suffix)
        if flaw:
            return Headline(
                "warn", f"Customers are served, but {flaw}" if self.has_requests else capitalize_first(flaw)
            )
        return Headline("good", "Customers are served" if self.has_requests else "No problem was found")

    def _list_vital_in(self, *states: State) -> list[str]:
        """Return the vital components whose members are all in one of these states."""
        by_component = group_by_key((member.component, reading.state) for member, reading in self.readings.items())
        return [name for name, found in by_component.items() if name in self.vital and set(found) <= set(states)]

    def _may_be_down(self) -> bool:
        """Return whether a vital component has failed on one host, and is not known to work on any other.

        Requests then prove nothing, because a few failed ones do not yet make an application count as failing.
        """
        doubtful = self._list_vital_in(State.DOWN, State.UNKNOWN)
        readings = (reading for member, reading in self.readings.items() if member.component in doubtful)
        return any(reading.state is State.DOWN and reading.facts != UNREACHABLE for reading in readings)

    def _describe_hosts(self) -> str:
        if silent := {member.host for member, reading in self.readings.items() if reading.facts == UNREACHABLE}:
            return f"{_list_with_verb(silent, 'does', 'do', 'host')} not answer"
        sick = {member.host for member, reading in self.readings.items() if is_sick(reading)}
        return f"{_list_with_verb(sick, 'needs', 'need', 'host')} attention" if sick else ""


def leave_out_unapplied(readings: Mapping[Member, Reading]) -> dict[Member, Reading]:
    """Return the readings that count for the verdict.

    If a component has no installed member that answers, it may be just as new on the silent hosts. So it is unknown
    there, and not down.
    """
    applied = {member: reading for member, reading in readings.items() if reading.facts != NOT_APPLIED}
    answering = {member.component for member, reading in applied.items() if reading.facts != UNREACHABLE}
    new_components = {member.component for member in readings.keys() - applied.keys()} - answering
    return {
        member: replace(reading, state=State.UNKNOWN) if member.component in new_components else reading
        for member, reading in applied.items()
    }


def is_sick(reading: Reading) -> bool:
    """Return whether a member lowers the cluster's health."""
    return reading.state is not State.OK or not DEGRADING_CODES.isdisjoint(reading.warnings)


def _list_with_verb(names: Collection[str], singular_verb: str, plural_verb: str, noun: str = "") -> str:
    noun, verb = (noun and f"{noun}s", plural_verb) if len(names) > 1 else (noun, singular_verb)
    return f"{noun} {join_names(sorted(names))} {verb}".lstrip()
