"""Report undelivered mail to `holdfast diagnose`, which shows it long before `holdfast status` warns about it."""

import json
from functools import partial

from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.inspection import Inspection, Observation, Stage, Strength, Suspect
from holdfast.core.contract.hooks.log_templates import mask_values
from holdfast.core.contract.probes import Answer, command
from holdfast.engines.mail.senders import PROGRAM

# Mail is reported once it has waited this long. A working mail service accepts a mail within seconds.
REPORT_AFTER_S = 10


def inspections(context: Context) -> tuple[Inspection, ...]:
    """Return the inspection of this host's queues."""
    return (Inspection(Stage.OUTSIDE, command(PROGRAM, "status"), partial(read_queues, host=context.host.name)),)


def read_queues(answer: Answer, host: str) -> Observation:
    """Return a suspect (a possible cause of trouble) for each group of delayed mails.

    The suspects are weak, because queued mail delays no request. `readings.read_relay` documents the JSON.
    """
    suspects = (
        Suspect(
            Strength.WEAK,
            f"mail from {group['application']} on {host} has not been delivered: {group['count']} {group['state']}, "
            f"the oldest for {group['age_s']} s",
            (mask_values(group["reason"]) or "no reason has been recorded yet",),
            "holdfast mail list",
            group["age_s"],
        )
        for group in json.loads(answer["stdout"])["queued"]
        if group["age_s"] >= REPORT_AFTER_S
    )
    return Observation(suspects=tuple(suspects))
