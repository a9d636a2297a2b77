"""The help of ``site``."""

from holdfast.cli.verbs import CHANGE, Verb

VERBS = {
    "site": Verb(CHANGE, "Switch to the second site, or back to the first."),
    "site switch": Verb(
        CHANGE,
        "Make the given site the one that takes writes.",
        ("holdfast site switch south", "holdfast site switch south --lost north"),
    ),
}
