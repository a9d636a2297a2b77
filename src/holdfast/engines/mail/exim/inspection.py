"""Report undelivered mail to `holdfast diagnose`, which shows it long before `holdfast status` warns about it."""

import json

from holdfast.core.contract.hooks.inspection import Observation, Strength, Suspect
from holdfast.core.contract.hooks.log_templates import mask_values
from holdfast.core.contract.probes import Answer

# Mail is reported once it has waited this long. A working mail service accepts a mail within seconds.
REPORT_AFTER_S = 10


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
