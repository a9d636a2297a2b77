"""The help of ``host patch``."""

from holdfast.cli.verbs import CHANGE, Verb

VERBS = {
    "host patch": Verb(
        CHANGE,
        "Install updates host by host, with restarts and reboots.",
        (
            "holdfast host patch --check",
            "holdfast host patch",
            "holdfast host patch --all",
            "holdfast host patch openssl libssl3t64",
            "holdfast host patch --rollback",
        ),
    ),
}
