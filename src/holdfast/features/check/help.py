"""The help of ``check``."""

from holdfast.cli.verbs import FIRST_STEPS, Verb

VERBS = {
    "check": Verb(
        FIRST_STEPS,
        "Check the cluster file, or the servers, drift, security or readiness to go live.",
        (
            "holdfast check",
            "holdfast check --explain",
            "holdfast check --failures",
            "holdfast check -o json -f - <other.yaml",
        ),
    ),
}
