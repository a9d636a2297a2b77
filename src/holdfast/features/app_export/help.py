"""The help of ``app export``."""

from holdfast.cli.verbs import LOOK, Verb

VERBS = {
    "app export": Verb(
        LOOK,
        "Download an application's database and files, in portable formats.",
        ("holdfast app export out", "holdfast app export out --app blog"),
    ),
}
