"""Machines that run out of memory: `python -m holdfast.lab.memory VERB LAB HOST`.

``limit`` takes away all memory that a machine does not hold at that moment, its page cache too. The kernel then does
what it does on a server: it reclaims, and its OOM killer ends processes of that machine. ``free`` lifts the limit.
``show`` prints how often the machine has hit it, and how many processes were killed.
"""

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from holdfast.host.waiting import retried
from holdfast.lab.computer import run_main
from holdfast.lab.freezer import group_of_machine
from holdfast.lab.plan import LabError, machine_id
from holdfast.lab.processes import directory

CGROUPS = Path("/sys/fs/cgroup")
# In a machine's directory: its own cgroup of version 1, where this computer accounts for memory that way; and the
# counters from before the limit, while there is one.
GROUP, BEFORE = "memory-cgroup", "memory-limited"
# What is left: less than a new Python process needs.
SPARE_BYTES = 4 * 2**20
EMPTY_WITHIN_S = 10.0
JOIN = 'echo $$ >"$1/cgroup.procs" && shift && exec "$@"'


def launcher(lab: str, host: str) -> tuple[str, ...]:
    """Return the words before a machine's command that give it a memory cgroup of version 1; version 2 needs none.

    It lies below that of the caller, whose limits go on holding.
    """
    remove_group(lab, host)
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, controller, own = line.split(":", 2)
        if controller == "memory":
            group = CGROUPS / "memory" / own.lstrip("/") / f"holdfast-{machine_id(lab, host)}"
            with suppress(OSError):
                group.mkdir(exist_ok=True)
                (directory(lab, host) / GROUP).write_text(str(group))
                return ("sh", "-c", JOIN, "holdfast-lab", str(group))
    return ()


def remove_group(lab: str, host: str) -> None:
    """Remove the cgroup of version 1 that a machine had until it was switched off."""
    free(lab, host)
    if (note := directory(lab, host) / GROUP).exists():
        # Its last process may still be ending. If that takes too long, the next start uses the same group.
        with suppress(OSError):
            if (group := Path(note.read_text())).exists():
                retried(group.rmdir, (OSError,), EMPTY_WITHIN_S, 0.05)
        note.unlink()


def obstacle(lab: str, host: str) -> str:
    """Say why the memory of a running machine cannot be limited; "" when it can."""
    return "" if _limit_file(lab, host) else f"{host} has no memory cgroup of its own: holdfast lab down, then up"


def _limit_file(lab: str, host: str) -> Path | None:
    if (note := directory(lab, host) / GROUP).exists():
        file = Path(note.read_text(), "memory.limit_in_bytes")
    elif group := group_of_machine(lab, host):
        file = CGROUPS / group / "memory.max"
    else:
        return None
    return file if file.exists() else None


def _numbers(file: Path) -> dict[str, int]:
    return {name: int(number) for name, number in map(str.split, file.read_text().splitlines())}


def _is_version_2(file: Path) -> bool:
    return file.name == "memory.max"


def _held_bytes(file: Path) -> int:
    """Return what the kernel cannot reclaim without swap: all but the page cache."""
    stat = _numbers(file.with_name("memory.stat"))
    used = file.with_name("memory.current" if _is_version_2(file) else "memory.usage_in_bytes")
    return int(used.read_text()) - stat["active_file"] - stat["inactive_file"]


def _counters(file: Path) -> tuple[int, int]:
    """Return how often the limit was hit, and how many processes the OOM killer has ended."""
    if _is_version_2(file):
        events = _numbers(file.with_name("memory.events"))
        return events["max"], events["oom_kill"]
    hits = sum(int(each.read_text()) for each in file.parent.glob("memory.*failcnt"))
    return hits, _numbers(file.with_name("memory.oom_control"))["oom_kill"]


def _allow_swap(file: Path, *, allowed: bool) -> None:
    """The machine would go on in this computer's swap."""
    name, usual = ("memory.swap.max", "max") if _is_version_2(file) else ("memory.swappiness", "60")
    if file.with_name(name).exists():
        file.with_name(name).write_text(usual if allowed else "0")


def limit(lab: str, host: str) -> None:
    """Leave a machine no memory to spare. Raises LabError."""
    if not (file := _limit_file(lab, host)):
        raise LabError(obstacle(lab, host))
    # Noted first: what is not noted would not be undone.
    (directory(lab, host) / BEFORE).write_text("{} {}".format(*_counters(file)))
    _allow_swap(file, allowed=False)
    # Version 1 refuses a limit below what it can reclaim at once.
    for steps in range(1, 64):
        with suppress(OSError):
            file.write_text(str(_held_bytes(file) + steps * SPARE_BYTES))
            return
    raise LabError(f"the kernel refuses a limit for the memory of {host}")


def free(lab: str, host: str) -> bool:
    """Lift the limit of a machine; return whether it had one."""
    if not (note := directory(lab, host) / BEFORE).exists():
        return False
    if file := _limit_file(lab, host):
        file.write_text("max" if _is_version_2(file) else "-1")
        _allow_swap(file, allowed=True)
    note.unlink()
    return True


def free_all(lab: str, hosts: Sequence[str]) -> list[str]:
    """Lift the limits of all machines of a lab; return a word for each that had one."""
    return [f"lack of memory on {host}" for host in hosts if free(lab, host)]


def show(lab: str, host: str) -> str:
    """Return by how much the counters have risen under the limit; "" without one."""
    note, file = directory(lab, host) / BEFORE, _limit_file(lab, host)
    if not (file and note.exists()):
        return ""
    return " ".join(str(now - int(then)) for now, then in zip(_counters(file), note.read_text().split(), strict=True))


def main(arguments: Sequence[str]) -> str:
    """Do what the arguments say. Raises LabError."""
    verb, lab, host = arguments
    if verb == "show":
        return show(lab, host)
    if verb == "limit":
        limit(lab, host)
    else:
        free(lab, host)
    return ""


if __name__ == "__main__":
    run_main(main)
