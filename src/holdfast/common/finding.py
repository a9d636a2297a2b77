"""`Finding`: a problem reported by any check, whether of the cluster file, new servers, security or going live."""

from collections.abc import Iterable
from dataclasses import dataclass, replace
from enum import IntEnum

from holdfast.common.grouping import group_by_key


class Severity(IntEnum):
    """How much a finding matters; findings with a higher value should be fixed first."""

    LOW = 1
    MEDIUM = 2
    HIGH = 3
    CRITICAL = 4

    @property
    def label(self) -> str:
        """The severity as it is printed."""
        return self.name.lower()


@dataclass(frozen=True, slots=True)
class Finding:
    """A problem that a check has found, with its cheapest remedy.

    - ``location``: where the problem is, such as a key of the cluster file. If it is empty, ``hosts`` says where.
    - ``check``: the name of the check that found the problem.
    - ``subject``: a stable identifier by which a later run of that check recognises the same problem.
    """

    message: str
    location: str = ""
    remedy: str = ""
    severity: Severity = Severity.MEDIUM
    hosts: tuple[str, ...] = ()
    evidence: str = ""
    check: str = ""
    subject: str = ""

    @property
    def fails_preflight(self) -> bool:
        """Whether the finding is so severe that a preflight refuses the server."""
        return self.severity >= Severity.HIGH


def merge_hosts(findings: Iterable[Finding]) -> list[Finding]:
    """Merge the findings that differ only in their hosts."""
    groups = group_by_key((replace(finding, hosts=()), finding.hosts) for finding in findings)
    return [
        replace(finding, hosts=tuple(sorted({host for hosts in host_lists for host in hosts})))
        for finding, host_lists in groups.items()
    ]
