"""Interpret the answers of the firewall's probes."""

import re
from datetime import UTC, datetime

from holdfast.core.contract.probes import Answer, Output, Reading, State
from holdfast.core.contract.warnings import Code, Warnings

# The host touches this file when it reloads the firewall because another program flushed the rules.
RELOADED_MARKER = "/run/holdfast-firewall-reloaded"
# `service/lockout.py` creates this file when it takes the host out of service.
LOCKOUT_MARKER = "/var/lib/holdfast/lockout/locked-out"
_RELOAD_WARNING_DURATION_S = 24 * 3600
# Matches the last rule of the input chain, which counts the packets that no earlier rule has accepted.
_DROPPED = re.compile(r"counter packets (\d+) bytes \d+ comment \"all else\"")


def read_table(answer: Answer) -> Reading:
    """Read the listing of the input chain, and the host's marker files."""
    output = Output(**answer["chain"])
    if answer["lockout"]:
        reason = (
            "this host was given up as lost, or has booted from a snapshot taken when it was the only server: "
            "reinstall and replace it"
        )
        return Reading(State.DOWN, reason=reason)
    if output.exit_code:
        return Reading(
            State.DOWN, reason=f"the table is not in the kernel: every port is open ({_first_line(output.stderr)})"
        )
    if "policy drop" not in output.stdout:
        return Reading(State.DOWN, reason="the input chain does not drop by default")
    drop_counter = _DROPPED.search(output.stdout)
    if not drop_counter:
        return Reading(State.DOWN, reason="the input chain has lost its rules")
    accept_rule_count = sum(" accept" in line for line in output.stdout.splitlines())
    facts = {"rules": str(accept_rule_count), "dropped_packets": drop_counter.group(1)}
    return Reading(State.OK, facts=facts, warnings=_reload_warning(answer))


def _reload_warning(answer: Answer) -> Warnings:
    reloaded_at = answer["reloaded"].get(RELOADED_MARKER, 0)
    if answer["now"] - reloaded_at >= _RELOAD_WARNING_DURATION_S:
        return {}
    moment = datetime.fromtimestamp(reloaded_at, UTC)
    message = f"something flushed the firewall at {moment:%F %R} UTC, and the host reloaded it"
    return {Code.FIREWALL_RELOADED: f"{message}. Delete {RELOADED_MARKER} to clear this warning"}


def read_outgoing(output: Output) -> Reading:
    """Read the listing of the chain that isolates applications."""
    # An intact chain jumps to a chain named "of-USER" for each untrusted user.
    if output.exit_code or "jump of-" not in output.stdout:
        detail = f" ({_first_line(output.stderr)})" if output.exit_code else ""
        return Reading(State.DEGRADED, reason=f"applications can reach each other and the cluster's ports{detail}")
    return Reading(State.OK)


def _first_line(text: str) -> str:
    return text.strip().splitlines()[0] if text.strip() else "no answer"
