"""The help of ``release``."""

from holdfast.cli.verbs import CHANGE, LOOK, Verb

VERBS = {
    "release": Verb(
        CHANGE,
        "Deploy a new release of the application, host by host.",
        ("holdfast release", "holdfast release --rehearse", "holdfast release rollback --app news"),
    ),
    "release list": Verb(LOOK, "Releases with their time, operator, commit and outcome.", ("holdfast release list",)),
    "release rollback": Verb(
        CHANGE,
        "Roll back to the previous release, or to any that is kept.",
        ("holdfast release rollback", "holdfast release rollback 3f9c2a71"),
    ),
}
