"""The help of ``runbook``."""

from holdfast.cli.verbs import LOOK, Verb

VERBS = {
    "runbook": Verb(
        LOOK,
        "Troubleshooting: what to do about a symptom, an alert or a warning.",
        (
            "holdfast runbook",
            "holdfast runbook HostDown",
            "holdfast runbook disk full",
            "holdfast runbook --html >runbook.html",
        ),
    ),
}
