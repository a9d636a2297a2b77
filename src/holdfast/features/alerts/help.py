"""The help of ``alert``."""

from holdfast.cli.verbs import LOOK, Verb

VERBS = {
    "alert": Verb(LOOK, "List the firing alerts, or send a test alert."),
    "alert list": Verb(
        LOOK,
        "List the firing alerts, and what to do about them.",
        ("holdfast alert list", "holdfast alert list -o json"),
    ),
    "alert test": Verb(LOOK, "Send a test alert.", ("holdfast alert test",)),
}
