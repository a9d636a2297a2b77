"""The help of ``plan``."""

from holdfast.cli.verbs import LOOK, Verb

VERBS = {
    "plan": Verb(
        LOOK,
        "What apply would change, with the effect of each change.",
        (
            "holdfast plan",
            "holdfast plan --out today.json    # then: holdfast apply today.json",
            "holdfast plan --exit-code         # for CI: exits with 6 if there are changes",
        ),
    ),
}
