"""The help of ``diagnose``."""

from holdfast.cli.verbs import LOOK, Verb

VERBS = {
    "diagnose": Verb(
        LOOK,
        "Explain current problems and the last outage, with its effects on customers.",
        ("holdfast diagnose", "holdfast diagnose --at '2026-12-18 03:04'"),
    ),
}
