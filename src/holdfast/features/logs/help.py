"""The help of ``logs``."""

from holdfast.cli.verbs import LOOK, Verb

VERBS = {
    "logs": Verb(
        LOOK,
        "Search the log lines of all hosts, or follow them.",
        (
            "holdfast logs timeout                 # the newest lines with this word",
            "holdfast logs --app shop --since 1h --level error",
            "holdfast logs --follow --host a",
        ),
    ),
}
