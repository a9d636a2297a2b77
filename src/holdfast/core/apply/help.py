"""The help of ``apply``."""

from holdfast.cli.verbs import CHANGE, Verb

VERBS = {
    "apply": Verb(
        CHANGE,
        "Make the servers match the cluster file.",
        (
            "holdfast apply",
            "holdfast apply --without c    # skip the broken host c",
            "holdfast apply today.json     # a plan saved by plan --out",
        ),
    ),
}
