"""The help of ``drill``."""

from holdfast.cli.verbs import TRY_OUT, Verb

VERBS = {
    "drill": Verb(TRY_OUT, "Put the cluster through failures or load, and count what clients lose."),
    "drill list": Verb(TRY_OUT, "List the drills that can run on this cluster.", ("holdfast drill list",)),
    "drill run": Verb(
        TRY_OUT,
        "Run one drill.",
        ("holdfast drill run leader-crash", "holdfast drill run leader-crash --seed 1 -o json"),
    ),
    "drill prove": Verb(
        TRY_OUT,
        "Run a suite of drills and write the report.",
        (
            "holdfast drill prove",
            "holdfast drill prove --full",
            "holdfast drill prove --only leader-crash --only switchover",
        ),
    ),
}
