"""Make a machine run out of memory: `python -m holdfast.testing.lab.memory VERB LAB HOST`.

The verb "limit" caps a machine at the memory that it currently uses, not counting its page cache. The kernel then
behaves as on a server: it reclaims memory, and the OOM killer kills processes of that machine. The verb "free" lifts
the limit. The verb "show" prints how often the machine has hit the limit, and how many processes were killed.
"""

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from holdfast.host.waiting import retry_call
from holdfast.testing.lab.computer import CGROUPS, run_main, script_argv
from holdfast.testing.lab.freezer import machine_cgroup
from holdfast.testing.lab.plan import LabError, machine_id
from holdfast.testing.lab.processes import machine_directory

# Two files in a machine's directory. CGROUP_FILE has the path of its memory cgroup, if this computer uses cgroup v1
# for memory. BASELINE_FILE exists while a limit is set, and has the counters from before the limit was set.
CGROUP_FILE, BASELINE_FILE = "memory-cgroup", "memory-limited"
# The limit is set this far above the machine's current use. The margin is deliberately too small to start Python.
SPARE_BYTES = 4 * 2**20
MAX_LIMIT_ATTEMPTS = 63
REMOVAL_TIMEOUT_S = 10.0
JOIN_CGROUP_SCRIPT = 'echo $$ >"$1/cgroup.procs" && shift && exec "$@"'


def cgroup_prefix(lab: str, host: str) -> tuple[str, ...]:
    """Create a machine's v1 memory cgroup, and return the argv prefix that runs a command in it.

    The cgroup is nested in that of the calling process, whose limits still apply. With cgroup v2 the machine needs no
    separate memory cgroup, and the prefix is empty.
    """
    remove_cgroup(lab, host)
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, controller, caller_cgroup = line.split(":", 2)
        if controller == "memory":
            cgroup = CGROUPS / "memory" / caller_cgroup.lstrip("/") / f"holdfast-{machine_id(lab, host)}"
            with suppress(OSError):
                cgroup.mkdir(exist_ok=True)
                (machine_directory(lab, host) / CGROUP_FILE).write_text(str(cgroup))
                return script_argv(JOIN_CGROUP_SCRIPT, str(cgroup))
    return ()


def remove_cgroup(lab: str, host: str) -> None:
    """Remove the v1 cgroup of a machine that is off."""
    lift_limit(lab, host)
    if (cgroup_file := machine_directory(lab, host) / CGROUP_FILE).exists():
        # The machine's last process may still be exiting. If that takes too long, the next start reuses the cgroup.
        with suppress(OSError):
            if (cgroup := Path(cgroup_file.read_text())).exists():
                retry_call(cgroup.rmdir, (OSError,), REMOVAL_TIMEOUT_S, interval_s=0.05)
        cgroup_file.unlink()


def unsupported_reason(lab: str, host: str) -> str:
    """Return the reason why the memory of a running machine cannot be limited, or "" if it can."""
    if _find_limit_file(lab, host):
        return ""
    return f"{host} has no memory cgroup of its own: run `holdfast lab down`, then `holdfast lab up`"


def _find_limit_file(lab: str, host: str) -> Path | None:
    if (cgroup_file := machine_directory(lab, host) / CGROUP_FILE).exists():
        limit_file = Path(cgroup_file.read_text(), "memory.limit_in_bytes")
    elif cgroup := machine_cgroup(lab, host):
        limit_file = CGROUPS / cgroup / "memory.max"
    else:
        return None
    return limit_file if limit_file.exists() else None


def _read_numbers(path: Path) -> dict[str, int]:
    return {name: int(number) for name, number in map(str.split, path.read_text().splitlines())}


def _is_cgroup_v2(limit_file: Path) -> bool:
    return limit_file.name == "memory.max"


def _unreclaimable_bytes(limit_file: Path) -> int:
    """Return the memory that the kernel cannot reclaim without swap: everything but the page cache."""
    stat = _read_numbers(limit_file.with_name("memory.stat"))
    usage_file = limit_file.with_name("memory.current" if _is_cgroup_v2(limit_file) else "memory.usage_in_bytes")
    return int(usage_file.read_text()) - stat["active_file"] - stat["inactive_file"]


def _read_counters(limit_file: Path) -> tuple[int, int]:
    """Return how often the limit was hit, and how many processes the OOM killer has killed."""
    if _is_cgroup_v2(limit_file):
        events = _read_numbers(limit_file.with_name("memory.events"))
        return events["max"], events["oom_kill"]
    hits = sum(int(counter_file.read_text()) for counter_file in limit_file.parent.glob("memory.*failcnt"))
    return hits, _read_numbers(limit_file.with_name("memory.oom_control"))["oom_kill"]


def _set_swapping(limit_file: Path, *, allowed: bool) -> None:
    """Allow or forbid swapping. If it could swap, a limited machine would keep running on this computer's swap."""
    name, default = ("memory.swap.max", "max") if _is_cgroup_v2(limit_file) else ("memory.swappiness", "60")
    if limit_file.with_name(name).exists():
        limit_file.with_name(name).write_text(default if allowed else "0")


def set_limit(lab: str, host: str) -> None:
    """Limit a machine to its current memory use. Raises LabError."""
    if not (limit_file := _find_limit_file(lab, host)):
        raise LabError(unsupported_reason(lab, host))
    # Write the baseline first: `lift_limit` only lifts a limit if this file exists.
    hits, kills = _read_counters(limit_file)
    (machine_directory(lab, host) / BASELINE_FILE).write_text(f"{hits} {kills}")
    _set_swapping(limit_file, allowed=False)
    # cgroup v1 rejects a limit that it cannot meet by reclaiming memory at once, so retry with higher limits.
    for attempt in range(1, MAX_LIMIT_ATTEMPTS + 1):
        with suppress(OSError):
            limit_file.write_text(str(_unreclaimable_bytes(limit_file) + attempt * SPARE_BYTES))
            return
    raise LabError(f"the kernel rejected the memory limit for {host}")


def lift_limit(lab: str, host: str) -> bool:
    """Lift the limit of a machine; return whether it had one."""
    if not (baseline_file := machine_directory(lab, host) / BASELINE_FILE).exists():
        return False
    if limit_file := _find_limit_file(lab, host):
        limit_file.write_text("max" if _is_cgroup_v2(limit_file) else "-1")
        _set_swapping(limit_file, allowed=True)
    baseline_file.unlink()
    return True


def lift_all_limits(lab: str, hosts: Sequence[str]) -> list[str]:
    """Lift the memory limits of ``hosts``, and return a description of each fault undone."""
    return [f"lack of memory on {host}" for host in hosts if lift_limit(lab, host)]


def format_counters(lab: str, host: str) -> str:
    """Return how often the limit was hit and how many processes were killed, or "" if no limit is set."""
    baseline_file, limit_file = machine_directory(lab, host) / BASELINE_FILE, _find_limit_file(lab, host)
    if not (limit_file and baseline_file.exists()):
        return ""
    hits, kills = _read_counters(limit_file)
    baseline_hits, baseline_kills = map(int, baseline_file.read_text().split())
    return f"{hits - baseline_hits} {kills - baseline_kills}"


def main(arguments: Sequence[str]) -> str:
    """Run the command VERB LAB HOST. Raises LabError."""
    verb, lab, host = arguments
    if verb == "show":
        return format_counters(lab, host)
    if verb == "limit":
        set_limit(lab, host)
    else:
        lift_limit(lab, host)
    return ""


if __name__ == "__main__":
    run_main(main)
