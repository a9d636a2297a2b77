"""Tell the members that no apply has installed yet from those that were installed and have failed."""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import APPLY_REMEDY, NOT_APPLIED, Reading, State
from holdfast.core.design.layout import Layout

NOT_APPLIED_READING = Reading(State.UNKNOWN, reason="not applied yet", facts=NOT_APPLIED, remedy=APPLY_REMEDY)
_SUCCESSOR_READING = Reading(
    State.UNKNOWN, reason="not applied yet, and what runs instead is no longer in the file", remedy=APPLY_REMEDY
)


@dataclass(frozen=True, slots=True)
class Backlog:
    """What the design has for one host, and no apply has brought there: ``members`` and ``units``."""

    members: frozenset[Member] = frozenset()
    units: frozenset[str] = frozenset()


def find_backlog(
    units: Mapping[Member, Mapping[str, Any]], installed: Mapping[str, Any], digest: str, layout: Layout | None
) -> Backlog:
    """Compare the ``units`` of a host's members with what its ledger lists as ``installed``.

    A gap in the ledger counts only if the last apply, whose result is ``layout``, explains it. Otherwise a server
    that has lost its disk would pass for a new one.
    """
    if not installed or not layout or installed["design"] == digest:
        return Backlog()
    known_hosts = {host.name for host in layout.hosts}
    if not installed["design"] and any(member.host in known_hosts for member in units):
        return Backlog()
    members = (
        member
        for member, own_units in units.items()
        if member.name not in installed["members"] and own_units.keys().isdisjoint(installed["units"])
        if member.host not in layout.members.get(member.component, ()) or member in layout.unsettled_members
    )
    all_units = frozenset(name for own_units in units.values() for name in own_units)
    return Backlog(frozenset(members), all_units.difference(installed["units"]))


def mark_unapplied(unapplied: Iterable[Member], members: Collection[Member], layout: Layout) -> dict[Member, Reading]:
    """Return the readings of those of a design's ``members`` that are ``unapplied``.

    They do count if a component of ``layout`` has no member left in the design. Nobody has then asked the members
    that they may replace, which could be dead.
    """
    is_any_unasked = any(
        hosts and not any(Member(component, host) in members for host in hosts)
        for component, hosts in layout.members.items()
    )
    return dict.fromkeys(unapplied, _SUCCESSOR_READING if is_any_unasked else NOT_APPLIED_READING)
