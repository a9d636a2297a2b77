"""The help of ``check drift``."""

from holdfast.cli.verbs import LOOK, Verb

VERBS = {
    "check drift": Verb(LOOK, "What was changed on the servers since the last apply.", ("holdfast check drift",)),
}
