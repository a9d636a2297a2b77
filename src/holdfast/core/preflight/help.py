"""The help of ``check servers``."""

from holdfast.cli.verbs import LOOK, Verb

VERBS = {
    "check servers": Verb(
        LOOK,
        "Check that new servers and their network meet the cluster's requirements.",
        ("holdfast check servers", "holdfast check servers -o json"),
    ),
}
