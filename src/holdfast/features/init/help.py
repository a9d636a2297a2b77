"""The help of ``init``."""

from holdfast.cli.verbs import FIRST_STEPS, Verb

VERBS = {
    "init": Verb(
        FIRST_STEPS,
        "Write a first cluster file for your project.",
        (
            "holdfast init",
            "holdfast init 192.0.2.11 192.0.2.12 192.0.2.13 --vip 192.0.2.100",
            "holdfast init db1=192.0.2.11 db2=192.0.2.12 db3=192.0.2.13",
            "holdfast init --database postgres --cache none --uploads public/uploads",
            "holdfast init --answers shop.yaml",
            "holdfast init -a software=WordPress -a hosting=Hetzner -a uploads=15GB",
            "holdfast init --compose compose.yaml --domain git.example.org",
        ),
    ),
}
