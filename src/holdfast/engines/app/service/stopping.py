"""Stop a web server or a worker without losing its work, and record what is lost nevertheless. Runs as its ExecStop.

stopping requests APPLICATION LIMIT_S PORT    wait for the requests that are in flight
stopping program APPLICATION LIMIT_S PORT     end the main process, and then the processes that it leaves
stopping container APPLICATION LIMIT_S PORT   end podman; the container's init ends the processes inside
stopping memory APPLICATION                   record that the kernel has killed a process of the unit

systemd alone would signal either all processes at once, which aborts the jobs of a worker's children, or only the
main one, and kill the rest as soon as a wrapper script has ended. PORT is 0 if there are no streams to close.
After PORT may come the units that mount the program's shared folders.
"""

import os
import re
import signal
import sys
import time
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from holdfast.common.text import counted
from holdfast.host import commands, interruptions
from holdfast.host.waiting import polls

# A connection on which the server has answered, and then sent nothing for this long, counts as an idle WebSocket or
# event stream. Many servers would wait for those to end.
IDLE_STREAM_S = 10
# A request that begins during the wait is waited for once it has lasted this long. There may always be a shorter one.
LONG_REQUEST_S = 2.0
SS_TIMEOUT_S = 20.0
# The limit while a shared folder is gone: no work can finish, and the folder is mounted again only after the stop.
WITHOUT_FOLDER_S = 10
# For this long after its start, podman may lose a signal.
CONTAINER_START_S = 120
# With two sites, this process ends the unit's programs when the other site takes over. It must outlive them.
SITE_GATE = "site-gate"
ADVICE = "`stop_within` allows more time"


class Connection(NamedTuple):
    """A TCP connection, with the names of `ss`: ``lastsnd`` and ``lastrcv`` are in milliseconds before now.

    ``notsent`` is the number of bytes that wait for a slow client.
    """

    bytes_sent: int
    bytes_received: int
    lastsnd: int
    lastrcv: int
    notsent: int

    @property
    def awaits_answer(self) -> bool:
        """Whether the client was the last to send. That is also true of some WebSockets."""
        return bool(self.bytes_received) and (self.lastrcv < self.lastsnd or not self.bytes_sent)

    @property
    def is_sending(self) -> bool:
        """Whether the server may be in the middle of a response."""
        return bool(self.notsent or (self.bytes_sent and self.lastsnd <= IDLE_STREAM_S * 1000))


def read_connections(port: str) -> dict[str, Connection]:
    """Return the connections to a port of this host, by the client's address and port."""
    argv = ("ss", "--no-header", "--oneline", "--tcp", "--numeric", "--info", "state", "established", f"src :{port}")
    connections = {}
    for line in commands.run(argv, SS_TIMEOUT_S).stdout.splitlines():
        # `ss` leaves out the values that are 0.
        values = dict(re.findall(r" (\w+):(\d+)", line))
        connections[line.split()[3]] = Connection(*(int(values.get(name, 0)) for name in Connection._fields))
    return connections


def wait_for_requests(port: str, limit_s: int) -> int:
    """Wait until the requests that are in flight have ended. Returns how many have not, at the limit.

    Many servers exit at once on SIGTERM. The edge closes its connection at the end of each response. Other clients
    keep theirs, and show by their next request, or by silence, that the response is complete.
    """
    # By client: the connection when it was first seen with an answer, and from when on it is waited for.
    watched: dict[str, tuple[Connection, float]] = {}
    completed: set[str] = set()
    pending_count = 0
    for elapsed_s in polls(limit_s, 0.2):
        connections, pending_count = read_connections(port), 0
        watched = {client: entry for client, entry in watched.items() if client in connections}
        completed &= connections.keys()
        for client, current in connections.items():
            first, from_s = watched.setdefault(client, (current, elapsed_s + LONG_REQUEST_S if elapsed_s else 0.0))
            if not first.bytes_sent:
                # The request may still be arriving.
                watched[client] = (current, from_s)
            elif current.bytes_sent > first.bytes_sent and current.bytes_received > first.bytes_received:
                completed.add(client)
            is_unanswered = current.awaits_answer and (not current.bytes_sent or first.lastrcv < limit_s * 1000)
            if (is_unanswered or current.is_sending) and client not in completed and from_s <= elapsed_s:
                pending_count += 1
        if not pending_count:
            break
    return pending_count


def list_idle_streams(port: str) -> list[str]:
    """Return the clients of the connections that have been idle for `IDLE_STREAM_S`."""
    return [client for client, each in read_connections(port).items() if each.bytes_sent and not each.is_sending]


def close_idle_streams(port: str) -> None:
    """Reset the connections that have been idle for `IDLE_STREAM_S`."""
    for client in list_idle_streams(port):
        commands.run(("ss", "--kill", "--tcp", f"src :{port}", "dst", client), SS_TIMEOUT_S)


def find_top_processes(cgroup: Path) -> dict[int, str]:
    """Return the names, by PID, of the program's processes in a cgroup whose parents are not in it."""
    pids, names = {int(pid) for pid in (cgroup / "cgroup.procs").read_text().split()}, {}
    for pid in pids - {os.getpid()}:
        # The process may have ended.
        with suppress(OSError):
            name, _, fields = Path(f"/proc/{pid}/stat").read_bytes().partition(b"(")[2].rpartition(b")")
            if int(fields.split()[1]) not in pids and name != SITE_GATE.encode():
                names[pid] = re.sub(rb"[^\w .:-]", b"?", name).decode()
    return names


def _send(number: signal.Signals, pids: Iterable[int]) -> None:
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, number)


def _running_for_s(unit: str) -> float:
    started_us = commands.systemctl("show", "--property=ExecMainStartTimestampMonotonic", "--value", unit)
    return time.monotonic() - int(started_us.stdout_or_raise()) / 1e6


def end_processes(cgroup: Path, main_pid: int, limit_s: int, port: str, is_container: bool) -> bool:
    """Send SIGTERM to the main process, and later to each process that has outlived its parent.

    Returns whether all have ended within the limit. If not, systemd kills them once the main process is gone.
    """
    signalled: set[int] = set()
    next_look_s = float(IDLE_STREAM_S)
    may_lose_signal = is_container and _running_for_s(cgroup.name) < CONTAINER_START_S
    for elapsed_s in polls(limit_s, 0.05):
        pids = set(find_top_processes(cgroup))
        if is_container or main_pid in pids:
            pids &= {main_pid}
        if not pids:
            return True
        _send(signal.SIGTERM, pids - signalled)
        # A process that is suspended would not notice.
        _send(signal.SIGCONT, pids - signalled)
        signalled |= pids
        if elapsed_s > next_look_s:
            next_look_s = elapsed_s + 1
            if may_lose_signal:
                # The container's init passes on only the first one.
                signalled.clear()
            if port != "0":
                close_idle_streams(port)
    _send(signal.SIGKILL, find_top_processes(cgroup))
    return False


def stop_program(cgroup: Path, main_pid: int, limit_s: int, port: str, is_container: bool) -> str:
    """Stop a unit's processes, and describe the work that is lost, if any. ``main_pid`` is 0 if it has exited."""
    others = {name for pid, name in find_top_processes(cgroup).items() if pid != main_pid}
    unit, background = cgroup.name, "" if is_container else ", ".join(sorted(others)[:5])
    if not main_pid:
        advice = "its command must stay in the foreground, and wait for them"
        return background and f"{unit} exited, so its background processes ({background}) were killed; {advice}"
    if not end_processes(cgroup, main_pid, limit_s, port, is_container):
        return f"{unit} was killed {limit_s} s after SIGTERM; {ADVICE}"
    return background and f"background processes of {unit} were ended with SIGTERM: {background}"


def main(verb: str, application: str, limit: str = "0", port: str = "0", *mount_units: str) -> None:
    """Run a subcommand for the unit that this process runs in."""
    cgroup = Path("/sys/fs/cgroup", Path("/proc/self/cgroup").read_text().strip().rpartition("0::/")[2])
    unit = cgroup.name
    # With $MAINPID in the unit, systemd would log a warning whenever the program has exited by itself.
    main_pid = int(commands.systemctl("show", "--property=MainPID", "--value", unit).stdout_or_raise())
    has_folders = all(commands.systemctl("is-active", name).ok for name in mount_units)
    limit_s = int(limit) if has_folders else min(int(limit), WITHOUT_FOLDER_S)
    if verb == "memory":
        text = f"a process of {unit} was killed for lack of memory; see `memory_limit`"
        interruptions.record(application, unit, text)
    elif verb == "requests":
        if main_pid and (count := wait_for_requests(port, limit_s)):
            text = f"{counted(count, 'request')} outlasted {limit_s} s, and whatever {unit} cannot finish now is cut"
            interruptions.record(application, f"{unit}.requests", f"{text}; {ADVICE}")
    else:
        if main_pid and port != "0" and (clients := list_idle_streams(port)):
            text = f"{unit} closes {counted(len(clients), 'connection')}, silent for over {IDLE_STREAM_S} s"
            interruptions.record(application, f"{unit}{interruptions.IDLE_SUFFIX}", text)
        if text := stop_program(cgroup, main_pid, limit_s, port, verb == "container"):
            interruptions.record(application, unit, text)


if __name__ == "__main__":
    main(*sys.argv[1:])
