"""Interpret the output of the relay's probe."""

import json
from typing import Any

from holdfast.core.contract.probes import Output, Reading, State
from holdfast.core.contract.warnings import Code, CodedWarning, by_code

# Mail that has waited this long has failed several delivery attempts.
STUCK_AFTER_S = 300


def read_relay(output: Output) -> Reading:
    """Read the JSON that the subcommand ``status`` prints.

    - ``silent``: the error from connecting to the relay, or "" if it answers.
    - ``runner``: whether the timer that runs the queues is active.
    - ``queued``: one summary for each group of mails that have the same application and state.
    """
    if output.exit_code:
        return Reading(State.UNKNOWN, reason=output.stderr.strip()[-200:] or "no answer")
    status = json.loads(output.stdout)
    if status["silent"]:
        return Reading(State.DOWN, reason=f"applications cannot send mail: {status['silent']}")
    if not status["runner"]:
        return Reading(
            State.DEGRADED, reason="the queue runner's timer is stopped: failed deliveries are not retried"
        )
    warnings = by_code(map(_make_warning, status["queued"]))
    return Reading(State.OK, warnings=warnings, remedy="holdfast mail list shows these mails" if warnings else "")


def _make_warning(group: dict[str, Any]) -> CodedWarning:
    """Return the warning about a group of mails that have the same application and state.

    The group's "age_s" and "reason" are those of its oldest mail. The text is "" for mail that is not stuck yet.
    """
    noun = "mail" if group["count"] == 1 else "mails"
    mails = f"{group['count']} {noun} from {group['application']}"
    if group["state"] == "held":
        return Code.MAIL_HELD, f"{mails} held, and being sent at the rate of `mail.per_hour`: is it spam?"
    if group["state"] == "quarantined":
        return Code.MAIL_QUARANTINED, f"{mails} in quarantine: too old, or more recipients than `mail.per_hour`"
    if group["state"] == "refused":
        return Code.MAIL_REFUSED, f"{mails} refused by the mail service: {group['reason']}"
    text = f"{mails} stuck for up to {group['age_s'] // 60} min: {group['reason'] or 'not tried yet'}"
    return Code.MAIL_STUCK, text if group["age_s"] >= STUCK_AFTER_S else ""
