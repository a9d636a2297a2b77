"""Log messages that explain a move of the floating address."""

from holdfast.core.contract.hooks.diagnosis import Rank, Symptom

SYMPTOMS = (
    Symptom(
        Rank.SILENCE,
        r"^the edge of this host does not answer",
        "the edge of {host} accepts connections but does not answer",
        "holdfast logs --host {host} --app edge shows its last log lines",
    ),
    Symptom(Rank.FOLLOWS, r"Entering MASTER STATE", "{host} took the floating address"),
)
