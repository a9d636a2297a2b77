"""The help of ``switchover``."""

from holdfast.cli.verbs import CHANGE, Verb

VERBS = {
    "switchover": Verb(
        CHANGE,
        "Move the database or cache leader to another host.",
        ("holdfast switchover", "holdfast switchover --to b", "holdfast switchover --layer cache"),
    ),
}
