"""Turn the answer of keepalived's probe into a reading."""

from collections.abc import Mapping

from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Answer, Reading, State

HOLDER, STANDBY = "holder", "standby"


def read_vrrp(answer: Answer) -> Reading:
    """Return this host's health and VRRP role. The probe's answer has these keys:

    - ``unit``, ``watch``: the systemd states of keepalived and of vip-watch, the service that runs its checks.
    - ``address``: the interface that has the floating address, if any.
    - ``why``: the reason why this host must not hold the address, if any.
    """
    facts = dict(answer)
    role = HOLDER if facts.get("address") else STANDBY
    if facts["unit"] == "active" and facts.get("watch") == "active":
        reason = facts.pop("why", "")
        return Reading(State.DEGRADED if reason else State.OK, role, reason, facts)
    if facts["unit"] == "active":
        reason = "vip-watch is not running: the address would stay on this host even if its edge stopped answering"
        return Reading(State.DEGRADED, role, reason, facts)
    if facts["unit"] in ("activating", "reloading"):
        return Reading(State.STARTING, role, "keepalived is starting", facts)
    return Reading(State.DOWN, role, f"keepalived is not running ({facts['unit']})", facts)


def find_violations(readings: Mapping[Member, Reading]) -> tuple[str, ...]:
    """Report a violation if several hosts hold the address: clients would reach one of them at random."""
    holders = [member.host for member, reading in sorted(readings.items()) if reading.role == HOLDER]
    return (f"the floating address is held by {' and '.join(holders)} at once",) if len(holders) > 1 else ()
