"""What the answers of its probes mean."""

from holdfast.model.probes import Output, Reading, State

HOLDER, STANDBY = "holder", "standby"


def read_vrrp(output: Output) -> Reading:
    """Read ``unit=`` and ``watch=``, systemd's words, and ``address=``, the interface that has it (empty: none).

    ``why=``: why this host must keep its hands off the address (empty: it need not).
    """
    facts = dict(line.split("=", 1) for line in output.stdout.splitlines() if "=" in line)
    if output.exit_code or "unit" not in facts:
        return Reading(State.UNKNOWN, reason=f"the host could not be asked: {output.stderr.strip() or 'no answer'}")
    role = HOLDER if facts.get("address") else STANDBY
    if facts["unit"] == "active" and facts.get("watch") == "active":
        why = facts.pop("why", "")
        return Reading(State.DEGRADED if why else State.OK, role, why, facts)
    if facts["unit"] == "active":
        why = "vip-watch does not run: the address would stay on this host although its edge does not answer"
        return Reading(State.DEGRADED, role, why, facts)
    if facts["unit"] in ("activating", "reloading"):
        return Reading(State.STARTING, role, "keepalived is starting", facts)
    return Reading(State.DOWN, role, f"keepalived does not run ({facts['unit']})", facts)
