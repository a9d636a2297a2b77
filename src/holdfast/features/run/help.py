"""The help of ``app run`` and ``host exec``."""

from holdfast.cli.verbs import CHANGE, Verb

VERBS = {
    "app run": Verb(
        CHANGE,
        "Run a command with an application's files, environment and user.",
        ("holdfast app run -- python manage.py createsuperuser --noinput", "holdfast app run --app shop -- env"),
    ),
    "host exec": Verb(
        CHANGE,
        "Run a command on one host, on all hosts, or on the hosts with a given role.",
        (
            "holdfast host exec leader -- df -h /var/lib",
            "holdfast host exec all -- uptime",
            "holdfast host exec database -- sh -c 'journalctl -p err | tail -3'",
        ),
    ),
}
