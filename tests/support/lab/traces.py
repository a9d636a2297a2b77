"""What a lab shows on this computer: command lines while it runs, and leftovers after `down`."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from benchmarks.processes import sampling_processes

from holdfast.testing.lab import namespaces, processes
from holdfast.testing.lab.api import server
from holdfast.testing.lab.computer import LABS
from holdfast.testing.lab.disk import images_in_use
from holdfast.testing.lab.lab import Lab
from holdfast.testing.lab.plan import (
    bridge_name,
    delayed_link_name,
    link_name,
    relay_link_name,
    router_name,
    table_name,
)
from holdfast.testing.lab.slow_link import relay_pids


def traces(lab: Lab) -> list[str]:
    """Everything on this computer that belongs to a lab."""
    name = lab.plan.name
    named = (link_name, delayed_link_name, relay_link_name)
    links = {bridge_name(name), router_name(name)} | {
        name_of(name, one.name) for one in lab.plan.machines for name_of in named
    }
    spaces, api = (
        (namespaces.provider_namespace(name), namespaces.outside_namespace(name)),
        [server.__name__.encode(), name.encode()],
    )
    mounts = Path("/proc/self/mountinfo").read_text().splitlines()
    return [
        *(f"process {pid}" for pid in processes.find_running_machines(name).values()),
        *(f"slow link {pid}" for one in lab.plan.machines for pid in relay_pids(name, one.name)),
        *(f"link {link}" for link in sorted(links) if Path("/sys/class/net", link).exists()),
        *(f"namespace {each}" for each in filter(namespaces.exists, spaces)),
        *(f"API {pid}" for pid in processes.read_process_table() if processes.read_cmdline(pid)[3:5] == api),
        *(f"mount {line}" for line in mounts if f"{LABS}/{name}/" in line),
        *(f"table {line}" for line in nft_tables() if table_name(name) in line),
        *(f"disk {path}" for path in images_in_use(name)),
        *(f"directory {path}" for path in LABS.glob(name)),
        *(f"cgroup {path}" for path in Path("/sys/fs/cgroup").glob(f"**/holdfast/{name}")),
    ]


def nft_tables() -> list[str]:
    """The names of all nft tables of this computer."""
    done = subprocess.run(["nft", "list", "tables"], capture_output=True, text=True, check=True, timeout=20)
    return done.stdout.splitlines()


@contextmanager
def recording_command_lines(command_lines: set[str]) -> Iterator[None]:
    """Add the command lines of all processes of this computer to a set while the block runs."""

    def record(pids: set[str]) -> None:
        for pid in pids:
            with suppress(OSError):
                command_lines.add(Path("/proc", pid, "cmdline").read_text(errors="replace").replace("\0", " "))

    with sampling_processes(record, 0.1):
        yield
