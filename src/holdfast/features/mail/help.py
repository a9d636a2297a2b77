"""The help of ``mail``."""

from holdfast.cli.verbs import CHANGE, LOOK, Verb

VERBS = {
    "mail": Verb(LOOK, "Send a test mail, or manage undelivered mail."),
    "mail test": Verb(LOOK, "Send a test mail from each host.", ("holdfast mail test me@example.org",)),
    "mail list": Verb(
        LOOK,
        "List undelivered mail, and why it was not sent.",
        ("holdfast mail list", "holdfast mail list --app shop"),
    ),
    "mail show": Verb(LOOK, "Print a queued mail.", ("holdfast mail show 1xitWZ-0000000001f-3F9r",)),
    "mail retry": Verb(
        CHANGE, "Retry undelivered mail.", ("holdfast mail retry", "holdfast mail retry --app shop --held")
    ),
    "mail drop": Verb(CHANGE, "Delete undelivered mail.", ("holdfast mail drop --app shop --held",)),
}
