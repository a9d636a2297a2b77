"""The help of ``lab demo``."""

from holdfast.cli.verbs import TRY_OUT, Verb

VERBS = {
    "lab demo": Verb(
        TRY_OUT, "Set up a lab cluster, cut the leader's power, and show what clients saw.", ("holdfast lab demo",)
    ),
}
