"""The help of ``app purge``."""

from holdfast.cli.verbs import CHANGE, Verb

VERBS = {
    "app purge": Verb(
        CHANGE,
        "Withdraw files and pages from the edge's caches.",
        ("holdfast app purge /static/debug.js", "holdfast app purge --app blog"),
    ),
}
