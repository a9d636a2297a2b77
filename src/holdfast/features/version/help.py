"""The help of ``show version``."""

from holdfast.cli.verbs import FIRST_STEPS, Verb

VERBS = {
    "show version": Verb(FIRST_STEPS, "The version.", ("holdfast show version", "holdfast --version")),
}
