"""The help of ``app run``, ``app shell``, ``app db`` and ``host exec``."""

from holdfast.cli.verbs import CHANGE, Verb

VERBS = {
    "app run": Verb(
        CHANGE,
        "Run a command with an application's files, environment and user.",
        ("holdfast app run -- python manage.py shell", "holdfast app run --app shop -- python - <repair.py"),
    ),
    "app shell": Verb(CHANGE, "Open a shell in an application.", ("holdfast app shell",)),
    "app db": Verb(
        CHANGE,
        "Open the client of an application's database or cache.",
        ("holdfast app db", "holdfast app db <repair.sql", "holdfast app db --cache cache -- dbsize"),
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
