"""The help of ``show design``."""

from holdfast.cli.verbs import FIRST_STEPS, Verb

VERBS = {
    "show design": Verb(
        FIRST_STEPS,
        "Write the design document: the servers, their price, and the effects of failures.",
        ("holdfast show design cluster.html", "holdfast show design | less"),
    ),
}
