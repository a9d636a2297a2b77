"""Log lines of MariaDB and Galera that explain why a member cannot run, or show that the writer has changed."""

from holdfast.core.contract.hooks.diagnosis import Rank, Symptom

# A cluster can have several MariaDB layers. The wildcards match the systemd units of all of them.
UNIT, STATUS_UNIT = "mariadb*.service", "galera-status*.service"
SYMPTOMS = (
    Symptom(
        Rank.MACHINE,
        r"No space left on device|[Ee]rror number 28\b|Disk is full writing",
        "the disk of {host} is full: MariaDB cannot save anything there",
        "see what uses the space: holdfast host exec {host} -- du -xh --max-depth=3 /var; "
        "MariaDB resumes automatically when space is free",
        unit=UNIT,
    ),
    Symptom(
        Rank.MACHINE,
        r"^its disk is full.*: restarting the server",
        "the disk of {host} is full: its MariaDB has left the cluster, so that the others can continue",
        "see what uses the space: holdfast host exec {host} -- du -xh --max-depth=3 /var; "
        "MariaDB rejoins automatically when space is free",
        unit=STATUS_UNIT,
    ),
    Symptom(
        Rank.MACHINE,
        r"^its disk has not flushed.*: restarting the server",
        "the disk of {host} hangs or is very slow: its MariaDB has left the cluster, so that the others can continue",
        "check the disk: holdfast host exec {host} -- dmesg; MariaDB rejoins automatically when the disk recovers",
        unit=STATUS_UNIT,
    ),
    Symptom(
        Rank.PROCESS,
        r"^cannot keep up: standing aside",
        "MariaDB on {host} could not keep up: it serves no clients, so that the others need not wait for it",
        "check the disk and CPU load of {host}; MariaDB serves again when it has caught up",
        unit=STATUS_UNIT,
    ),
    Symptom(
        Rank.PROCESS,
        r"^wait: waits for (?P<missing>\S+), which does not answer",
        "MariaDB on {host} does not start without {missing}, which may have newer data and does not answer",
        "bring {missing} back; if it is gone for good, holdfast status shows the command to start without it",
        unit=UNIT,
    ),
    Symptom(
        Rank.SILENCE,
        r"failed to reach primary view",
        "MariaDB on {host} reached no other member that has a quorum "
        "(the first MariaDB layer uses ports 4567, 4568 and 4444)",
        "either a firewall blocks these ports, or the others have no quorum: holdfast status shows their state",
        unit=UNIT,
    ),
    Symptom(Rank.FOLLOWS, r"asked to be the next$", "MariaDB on {host} became the writer", unit=STATUS_UNIT),
)
