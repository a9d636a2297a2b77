"""The help of ``check go-live``."""

from holdfast.cli.verbs import LOOK, Verb

VERBS = {
    "check go-live": Verb(
        LOOK,
        "The checklist for going live: what is done, and what remains to do.",
        ("holdfast check go-live", "holdfast check go-live --skip operators    # you work alone"),
    ),
}
