"""The help of ``backup``."""

from holdfast.cli.verbs import CHANGE, LOOK, Verb

VERBS = {
    "backup": Verb(LOOK, "List, check, take and test backups."),
    "backup list": Verb(
        LOOK,
        "List the backups, and the time range that can be restored.",
        ("holdfast backup list", "holdfast backup list -o json"),
    ),
    "backup check": Verb(
        LOOK,
        "Check the backups: exit code 0 if all is well, else 3.",
        ("holdfast backup check",),
    ),
    "backup run": Verb(CHANGE, "Take a full backup to every repository now.", ("holdfast backup run",)),
    "backup prove": Verb(CHANGE, "Test a backup by restoring it to a temporary copy.", ("holdfast backup prove",)),
}
