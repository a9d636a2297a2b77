"""Interpret the answer of the host's probe."""

from collections.abc import Iterator
from typing import NamedTuple

from holdfast.core.contract.hooks.limits import NEAR_DAYS, read_limits
from holdfast.core.contract.probes import Answer, Reading, State
from holdfast.core.contract.thresholds import DISK_NEARLY_FULL_PERCENT
from holdfast.core.contract.warnings import KEYS_ONLY_REMEDY, PASSWORD_LOGIN, Code, CodedWarning, by_code

# With less free space than this, engines soon stop. Deleting the disk's reserve file (see `service/reserve.py`)
# brings the free space back above this limit.
DISK_FULL_MB = 100
CLOCK_OFFSET_MAX_S = 0.5
# Moving every server to the next release of Debian takes planning.
SUPPORT_WARN_DAYS = 180
_FULL_DISK_REMEDY = (
    "holdfast apply shows what fills the disk, and frees space that Holdfast has set aside, so that you can clean up"
)
PASSWORD_LOGIN_WARNING = f"{PASSWORD_LOGIN}: {KEYS_ONLY_REMEDY}"
# chronyd does not correct the clock of a container: the container's host does.
_CONTAINER_CLOCK = "the clock is managed by this container's host"


class _Disk(NamedTuple):
    """A disk with data. The percentages say how much is in use."""

    mount: str
    space_percent: int
    inodes_percent: int
    free_mb: int


def read_host(facts: Answer) -> Reading:
    """Read the facts that `service/probe.py` collects."""
    if "error" in facts:
        return Reading(State.UNKNOWN, reason=f"the host could not be examined: {facts['error']}")
    if facts["system"] in ("initializing", "starting"):
        return Reading(State.STARTING, reason="the host is still starting its units", facts=facts)
    disks = sorted({_parse_disk(text) for text in facts.get("disk", "").split()})
    disk_warnings = [(Code.DISK_NEARLY_FULL, _describe_disk(disk)) for disk in disks if _is_nearly_full(disk)]
    ssh_warnings = [(Code.SSH_PASSWORD_LOGIN, PASSWORD_LOGIN_WARNING)] if facts.get("ssh passwords") == "yes" else []
    full_disks = [_describe_disk(disk) for disk in disks if _is_full(disk)]
    failed_units = _describe_failed_units(facts)
    problems = [problem for problem in (failed_units, _describe_clock_problem(facts), *full_disks) if problem]
    if problems:
        # Failed units count as minor if there is no other problem. That is safe: if customers depend on a unit, the
        # probe of the member that owns the unit reports the failure too.
        minor_units = tuple(facts["failed"].split()) if problems == [failed_units] else ()
        remedy = _FULL_DISK_REMEDY if full_disks else ""
        return Reading(
            State.DEGRADED, reason="; ".join(problems), facts=facts, remedy=remedy, minor_failed_units=minor_units
        )
    return Reading(
        State.OK,
        reason=_CONTAINER_CLOCK if _in_container(facts) else "",
        facts=facts,
        warnings=by_code([*disk_warnings, *_warn_of_time_left(facts), *ssh_warnings]),
    )


def _warn_of_time_left(facts: Answer) -> Iterator[CodedWarning]:
    """Warn if Debian's support ends soon, or if a disk is forecast to fill up soon."""
    for limit in read_limits(facts):
        # A limit without a ``share`` (the fraction in use) is the end of Debian's support. The others are disks.
        if limit.share is None:
            code, warn_days = Code.LIMIT_NEAR, SUPPORT_WARN_DAYS
        else:
            code, warn_days = Code.DISK_NEARLY_FULL, NEAR_DAYS
        if limit.days_left is not None and limit.days_left <= warn_days:
            yield code, limit.describe()


def _describe_failed_units(facts: Answer) -> str:
    failed_units = facts.get("failed", "").split()
    return f"failed units: {', '.join(failed_units)}" if failed_units else ""


def _parse_disk(text: str) -> _Disk:
    mount, space, inodes, free = text.split(":")
    # df prints "-" for a file system that does not count its inodes.
    return _Disk(mount, int(space), int(inodes) if inodes.isdigit() else 0, int(free.removesuffix("MB")))


def _is_nearly_full(disk: _Disk) -> bool:
    return max(disk.space_percent, disk.inodes_percent) >= DISK_NEARLY_FULL_PERCENT


def _is_full(disk: _Disk) -> bool:
    lacks_space = disk.space_percent >= DISK_NEARLY_FULL_PERCENT and disk.free_mb < DISK_FULL_MB
    # A full /boot does not count, because no engine writes there. Counting it would also block the cure: patching
    # frees /boot by removing old kernels, but runs only on a healthy host.
    return (lacks_space or disk.inodes_percent >= 99) and disk.mount != "/boot"


def _describe_disk(disk: _Disk) -> str:
    level = "full" if _is_full(disk) else "nearly full"
    if disk.inodes_percent > disk.space_percent:
        usage = f"{disk.inodes_percent} % of its inodes are used, and only {disk.space_percent} % of its space"
        return f"the disk of {disk.mount} is {level}: it has too many files ({usage})"
    usage = f"{disk.space_percent} % of its space, {disk.inodes_percent} % of its inodes used"
    return f"the disk of {disk.mount} is {level}: {disk.free_mb} MB left ({usage})"


def _in_container(facts: Answer) -> bool:
    return bool(facts.get("container", "none") != "none")


def _describe_clock_problem(facts: Answer) -> str:
    if _in_container(facts):
        return ""
    # The fields of `chronyc -c tracking`: the fifth is the offset in seconds, the last the leap status.
    fields = facts.get("tracking", "").split(",")
    if len(fields) < 14 or fields[-1] == "Not synchronised":
        return "the clock is not synchronised with any time source (list a reachable one in `time_servers`)"
    offset_s = abs(float(fields[4]))
    return f"the clock is {offset_s:.1f} s off" if offset_s > CLOCK_OFFSET_MAX_S else ""
