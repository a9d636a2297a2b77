"""Log lines of PostgreSQL and Patroni that indicate a failure or a change of leader.

Each symptom has a rank (how close it is to the root cause), a pattern, an explanation and usually a remedy.
"""

from holdfast.core.contract.hooks.diagnosis import Rank, Symptom

SYMPTOMS = (
    Symptom(
        Rank.MACHINE,
        # Anchored at the start of the line, because clients on other hosts log the same error.
        r"^\[\d+\] (?:\S+ \S+ )?(?:ERROR|FATAL|PANIC):  could not .*: No space left on device",
        "the disk of {host} is full",
        "find what grows: du -xh --max-depth=3 / | sort -h | tail; "
        "to gain time, run holdfast apply, which frees space that Holdfast has set aside",
    ),
    Symptom(
        Rank.PROCESS,
        r"server process \(PID \d+\) was terminated by signal 9",
        "a session of PostgreSQL on {host} was killed, so the server ended all other sessions and restarted",
        "the kernel kills processes when memory runs out: holdfast logs --host {host} 'Out of memory'",
    ),
    Symptom(
        Rank.PROCESS,
        # Holdfast's watchdog service (`watcher`) logs this when it kills a hung server.
        r"has (?:answered no new connection|greeted nobody|served none of).*: killing it",
        "PostgreSQL on {host} accepted connections but did not answer, so it was killed",
        "its last log lines show why: holdfast logs --app database --host {host}",
    ),
    Symptom(
        Rank.PROCESS,
        r"Primary crashed",
        "PostgreSQL on {host} crashed while it led the database",
        "its last log lines show why: holdfast logs --app database --host {host}",
    ),
    Symptom(
        Rank.PROCESS,
        r"remaining connection slots are reserved|sorry, too many clients already",
        "PostgreSQL on {host} has no connection left for applications",
        "find who holds them: select usename, client_addr, state, count(*) from pg_stat_activity group by 1, 2, 3",
    ),
    Symptom(
        Rank.SILENCE,
        r"Request failed to (?P<host>\S+): GET \S+/patroni",
        "Patroni on {host} does not answer the other members, which elect a leader without it",
        "holdfast logs --host {host} --app database shows its last log lines",
    ),
    Symptom(Rank.FOLLOWS, r"promoted self to leader", "{host} leads the database"),
)
