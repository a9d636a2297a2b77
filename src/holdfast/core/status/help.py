"""The help of ``status``."""

from holdfast.cli.verbs import LOOK, Verb

VERBS = {
    "status": Verb(
        LOOK,
        "The state and role of every member.",
        ("holdfast status", "holdfast status --watch", "holdfast status -o json"),
    ),
}
