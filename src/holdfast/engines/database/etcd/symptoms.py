"""Log messages of etcd that indicate a problem, with their meaning and remedy."""

from holdfast.core.contract.hooks.diagnosis import Rank, Symptom

SYMPTOMS = (
    Symptom(
        Rank.MACHINE,
        r"slow fdatasync",
        "the disk of {host} is slow: writes take over a second",
        "check the I/O load: holdfast host exec {host} -- cat /proc/pressure/io; the disk may also be failing",
    ),
    Symptom(
        Rank.PROCESS,
        r"is damaged: put aside",
        "the store of the dcs on {host} was damaged; the member gets a new copy from the other members",
        "the host's disk may be failing: holdfast host exec {host} -- dmesg",
    ),
    Symptom(Rank.FOLLOWS, r"is down: no quorum", "the dcs on {host} waits for a majority of its members"),
    Symptom(
        Rank.PROCESS,
        r"due to an alarm.*NOSPACE",
        "the store of the dcs on {host} is full and refuses every write (alarm NOSPACE)",
        "holdfast status shows the commands that free space in it",
    ),
)
