"""The help of ``host replace``."""

from holdfast.cli.verbs import CHANGE, Verb

VERBS = {
    "host replace": Verb(
        CHANGE,
        "Replace a dead server, or rebuild one damaged member.",
        (
            "holdfast host replace b",
            "holdfast host replace b --host-key SHA256:… --yes",
            "holdfast host replace b --layer database    # rebuild only b's copy of the database",
            "holdfast host replace a b c       # all hosts are lost: databases come from their backups",
        ),
    ),
}
