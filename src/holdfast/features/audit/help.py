"""The help of ``check security``."""

from holdfast.cli.verbs import LOOK, Verb

VERBS = {
    "check security": Verb(
        LOOK,
        "Audit the cluster's vulnerabilities, open ports, logins and exposed secrets.",
        ("holdfast check security", "holdfast check security --lists /media/usb/lists    # without the internet"),
    ),
}
