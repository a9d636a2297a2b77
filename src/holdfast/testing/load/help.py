"""The help of ``drill load``."""

from holdfast.cli.verbs import TRY_OUT, Verb

VERBS = {
    "drill load": Verb(
        TRY_OUT,
        "How many visitors the cluster can serve, and where the bottleneck is.",
        (
            "holdfast drill load",
            "holdfast drill load --failures",
            "holdfast drill load --app news --page / --page /search?q=tea",
            "holdfast drill load --rate 10 --for 120",
        ),
    ),
}
