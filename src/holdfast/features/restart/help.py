"""The help of ``app restart``."""

from holdfast.cli.verbs import CHANGE, Verb

VERBS = {
    "app restart": Verb(
        CHANGE,
        "Restart an application, or another layer, host by host.",
        ("holdfast app restart", "holdfast app restart --app news", "holdfast app restart --layer cache"),
    ),
}
