"""The help of ``secret``."""

from holdfast.cli.verbs import CHANGE, LOOK, Verb

VERBS = {
    "secret": Verb(CHANGE, "Manage applications' secrets, rotate keys, or print the recovery key."),
    "secret set": Verb(
        CHANGE,
        "Give an application a secret environment variable.",
        ("holdfast secret set STRIPE_KEY --apply", "holdfast secret set STRIPE_KEY --app shop <key.txt"),
    ),
    "secret import": Verb(
        CHANGE,
        "Set all variables of a .env or JSON file as secrets.",
        ("holdfast secret import .env --apply", "heroku config --json | holdfast secret import"),
    ),
    "secret list": Verb(LOOK, "The names of each application's secrets.", ("holdfast secret list",)),
    "secret remove": Verb(CHANGE, "Remove a secret variable.", ("holdfast secret remove STRIPE_KEY",)),
    "secret rotate": Verb(
        CHANGE,
        "Replace passwords, certificates and keys while the cluster stays online.",
        ("holdfast secret rotate", "holdfast secret rotate --keep-recovery-key -y    # in a CI job"),
    ),
    "secret recovery-key": Verb(
        CHANGE, "Print the recovery key, to be kept on paper.", ("holdfast secret recovery-key",)
    ),
}
