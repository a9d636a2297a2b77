"""Log messages of systemd and the kernel that can concern any unit or host."""

from holdfast.core.contract.hooks.diagnosis import Rank, Symptom

SYMPTOMS = (
    Symptom(
        Rank.MACHINE, r"^Journal started", description="", unit="systemd-journald.service", reports_silent_host=True
    ),
    Symptom(
        Rank.MACHINE,
        # Match only the messages of programs that have measured the free space. If the full disk is on another
        # host, the message names that host in the prefix "COMPONENT@HOST: ".
        r"(?:@(?P<host>[\w-]+): )?the disk of \S+ is full: |(?:stepped down|not starting yet): its disk is full",
        "the disk of {host} is full",
        "find what grows: du -xh --max-depth=3 / | sort -h | tail; "
        "to gain time, run holdfast apply, which frees space that Holdfast has set aside",
    ),
    Symptom(
        Rank.MACHINE,
        r"Out of memory: Killed process|A process of this unit has been killed by the OOM killer",
        "{host} had no memory left, and the kernel killed a process",
        "find the largest processes: ps aux --sort=-rss | head",
    ),
    Symptom(
        Rank.PROCESS,
        r"^(?P<unit>\S+): Main process exited, code=killed, status=\d+/(?P<signal>KILL|SEGV|ABRT|BUS|ILL)",
        "{unit} on {host} was killed (signal {signal})",
        "systemd restarts the cluster's own units; to see why it died: holdfast logs --unit {unit}",
    ),
    Symptom(
        Rank.PROCESS,
        r"^(?P<unit>\S+): Main process exited, code=exited, status=(?P<code>[1-9]\d*)",
        "{unit} on {host} ended with an error (exit code {code})",
        "its last log lines show why: holdfast logs --unit {unit}",
    ),
    Symptom(
        Rank.PROCESS,
        r"MemoryError|[Cc]annot allocate memory",
        "{unit} on {host} could not allocate memory",
        "it may leak memory, or need more than its host has: `holdfast show console` shows how its memory grew",
    ),
    Symptom(
        Rank.PROCESS,
        r"^Reload failed for (?P<unit>\S+)",
        "{unit} on {host} refuses its new configuration, and still runs with the previous one",
        "holdfast check drift shows what was changed by hand; holdfast apply reverts it",
    ),
)
