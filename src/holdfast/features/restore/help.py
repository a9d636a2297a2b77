"""The help of ``restore``."""

from holdfast.cli.verbs import CHANGE, Verb

VERBS = {
    "restore": Verb(
        CHANGE,
        "Point-in-time recovery of a database, a table or files.",
        (
            "holdfast restore --before-drop",
            "holdfast restore --to '2026-12-18 14:03:00'",
            "holdfast restore --undo               # back to the state before the restore",
            "holdfast restore --before-drop --table orders   # one table, into the running database",
            "holdfast restore --before-drop --beside         # a separate copy to inspect",
            "holdfast restore --layer app --to '2026-12-18 14:03:00' --missing   # files that were deleted",
        ),
    ),
}
