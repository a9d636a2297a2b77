"""The help of ``join``."""

from holdfast.cli.verbs import CHANGE, Verb

VERBS = {
    "join": Verb(
        CHANGE,
        "Fetch the cluster's state, on a new computer or after a colleague's change.",
        ("holdfast join", "HOLDFAST_RECOVERY_KEY=… holdfast join && holdfast apply -y    # in a CI job"),
    ),
}
