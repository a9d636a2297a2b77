"""The help of ``release``."""

from holdfast.cli.verbs import CHANGE, Verb

VERBS = {
    "release": Verb(
        CHANGE,
        "Deploy a new release of the application, host by host.",
        ("holdfast release", "holdfast release --app news", "holdfast release rollback --app news"),
    ),
    "release rollback": Verb(CHANGE, "Roll back to the previous release.", ("holdfast release rollback",)),
}
