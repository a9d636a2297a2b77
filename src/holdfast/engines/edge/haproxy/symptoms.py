"""HAProxy's log lines that show that a host or an application does not answer, or that a database has no leader."""

from holdfast.core.contract.hooks.diagnosis import Rank, Symptom

SYMPTOMS = (
    Symptom(
        Rank.MACHINE,
        r"^Server host_\S+/(?P<host>\S+) is DOWN, reason: Layer[47] timeout",
        description="",
        remedy="check its power and network; if it is dead for good: holdfast host replace {host}",
        reports_silent_host=True,
    ),
    Symptom(
        Rank.SILENCE,
        r"^Server here_\S+ is DOWN, reason: Layer[47] timeout",
        "the application on {host} accepts requests but does not answer",
        "holdfast logs --host {host} shows its last log lines",
    ),
    Symptom(Rank.FOLLOWS, r"^backend here_\S+ has no server available", "visitors were routed around {host}"),
    Symptom(
        Rank.FOLLOWS,
        r"^backend sql_leader\S* has no server available",
        "applications on {host} could not reach a writable database",
    ),
)
