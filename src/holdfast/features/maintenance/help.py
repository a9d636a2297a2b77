"""The help of ``app maintenance``."""

from holdfast.cli.verbs import CHANGE, Verb

VERBS = {
    "app maintenance": Verb(
        CHANGE,
        "Turn the maintenance page on or off.",
        ('holdfast app maintenance on --message "Back at 14:00"', "holdfast app maintenance off --app blog"),
    ),
}
