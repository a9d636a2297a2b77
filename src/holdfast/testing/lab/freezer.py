"""Freeze and thaw whole machines through their cgroups: `python -m holdfast.testing.lab.freezer VERB LAB HOST`.

VERB is ``freeze``, ``thaw``, or ``show``, which prints the state (``frozen 1``).
"""

from collections.abc import Sequence
from pathlib import Path

from holdfast.testing.lab.computer import MOUNT_CGROUPS, is_systemd_host, isolated_argv, run, run_main, run_unchecked
from holdfast.testing.lab.processes import find_running_machines, machine_directory

# Arguments: the cgroup, then 1 to freeze, 0 to thaw or "" to query. Waits up to 1 s for the change, then prints the
# state. Prints nothing if the cgroup is gone.
# The state is read from cgroup.freeze, because cgroup.events never confirms the freeze while a process is blocked on
# a frozen FUSE server. Such a process cannot run either, so the machine is frozen in effect.
FREEZE_SCRIPT = f"""{MOUNT_CGROUPS}
cd "/sys/fs/cgroup/$1" 2>/dev/null || exit 0
if [ -n "$2" ]; then
  echo "$2" >cgroup.freeze
  tries=0
  while [ $tries -lt 100 ] && ! grep -q "frozen $2" cgroup.events; do
    sleep 0.01
    tries=$((tries + 1))
  done
fi
echo "frozen $(cat cgroup.freeze)"
"""
FROZEN = "frozen 1"
FREEZE_VALUES = {"freeze": "1", "thaw": "0", "show": ""}
# nspawn creates these cgroups below the cgroup that it was started in.
NSPAWN_SUBGROUPS = ("supervisor", "payload")


def unsupported_reason() -> str:
    """Return the reason why this computer cannot freeze machines, or "" if it can."""
    if "cgroup2" not in Path("/proc/filesystems").read_text().split():
        return "the kernel of this computer has no cgroup v2"
    result = run_unchecked(isolated_argv(MOUNT_CGROUPS))
    return "" if result.returncode == 0 else f"cgroup v2 cannot be mounted: {result.stderr.strip()}"


def run_freezer(verb: str, lab: str, host: str) -> str:
    """Freeze, thaw or query a machine. Returns its freezer state, or "" if it is off. Raises LabError."""
    cgroup = machine_cgroup(lab, host)
    return run(isolated_argv(FREEZE_SCRIPT, cgroup, FREEZE_VALUES[verb])) if cgroup else ""


def thaw_all(lab: str, hosts: Sequence[str]) -> list[str]:
    """Thaw all frozen machines among ``hosts``, and return a description of each fault undone. Raises LabError."""
    frozen = [host for host in hosts if run_freezer("show", lab, host).strip() == FROZEN]
    for host in frozen:
        run_freezer("thaw", lab, host)
    return [f"frozen {host}" for host in frozen]


def machine_cgroup(lab: str, host: str) -> str:
    """Return a machine's cgroup, or "" if it has none. Under systemd, a stopped machine has none."""
    if not is_systemd_host():
        return f"holdfast/{lab}/{host}"
    machine = find_running_machines(lab).get(host)
    try:
        return parse_machine_cgroup(Path(f"/proc/{machine.supervisor}/cgroup").read_text()) if machine else ""
    except OSError:
        # The machine stopped after it was listed.
        return ""


def parse_machine_cgroup(text: str) -> str:
    """Return a machine's top-level cgroup, given the contents of /proc/PID/cgroup of its nspawn process."""
    v2_paths = [line.removeprefix("0::/") for line in text.splitlines() if line.startswith("0::/")]
    cgroup = Path(v2_paths[0]) if v2_paths else Path()
    return str(cgroup.parent if cgroup.name in NSPAWN_SUBGROUPS else cgroup)


def main(arguments: Sequence[str]) -> str:
    """Run the command VERB LAB HOST. Raises LabError."""
    verb, lab, host = arguments
    if not machine_directory(lab, host).is_dir():
        return ""
    return run_freezer(verb, lab, host)


if __name__ == "__main__":
    run_main(main)
