"""The help of ``app tunnel``."""

from holdfast.cli.verbs import LOOK, Verb

VERBS = {
    "app tunnel": Verb(
        LOOK,
        "Connect a local program to an application's database or cache.",
        (
            "holdfast app tunnel database                  # prints an address for any tool",
            """holdfast app tunnel database -- sh -c 'psql "$DATABASE_URL" <dump.sql'""",
        ),
    ),
}
