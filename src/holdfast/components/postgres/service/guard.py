"""Make a leader step down whose disk is full or stalled, or whose postmaster hangs: postgres-tool guard FACTS

Patroni renews the leader key as long as the postmaster runs, whether or not anything commits. So this stops Patroni,
which releases the key; systemd starts it again, and `start.py` waits for room. A replica is left alone: commits
wait for one that is stuck only if fewer than `sync_replicas` others are well.

Before temporary files fill the disk, it ends the session that has most of them.
"""

import os
import re
import signal
import socket
import sys
import threading
import time
from collections import Counter
from collections.abc import Collection, Iterable
from contextlib import suppress
from pathlib import Path

from holdfast.host import commands, killing
from holdfast.host.dcs import DcsError
from holdfast.host.disks import FULL_MIB, MIB, DiskMonitor, lacks_room
from holdfast.host.errors import Failed
from holdfast.host.peers import background
from holdfast.host.waiting import FOREVER, holds_within, polls

from .dcs import LEADER, Dcs
from .facts import Facts, read_facts
from .patroni_api import Api, Json, leader_of
from .postmaster import PID_LINE, pid_file_number, pidfd

POLL_S, RETRY_S = 0.5, 1.0
# A clean shutdown spares it a rewind. One that takes longer waits for the disk.
SHUTDOWN_S = 2.0
# The key in the dcs that says when a leader last stepped down for a stalled disk (Unix time).
STEPPED_DOWN = "stepped-down"
# If the next leader stalls as well, the load is the cause, and another failover would not help.
STALL_AGAIN_S = 300.0
# Before a member's name: the key that says when its disk was last found sick, which holds for so long.
SICK, SICK_S = "sick-disk/", 8.0
# A sort can write this much between two polls.
TEMP_RESERVE_MIB = 256
# A postmaster answers this before it looks at accounts, locks, limits or disks.
SSL_REQUEST = bytes.fromhex("0000000804d2162f")
# Several short tries, so that a pause of the whole machine fails only one.
ASK_EVERY_S, ANSWER_S, TRIES = 5.0, 2.0, 5


def obstacle(cluster: Json, config: Json, sick: Collection[str]) -> str:
    """Say why the others could not go on without the leader, or "".

    ``cluster``, ``config``: what Patroni's API says. ``sick``: the members whose own disks are full or stalled.
    """
    if not config:
        return "Patroni does not say how many standbys a leader needs"
    if cluster.get("pause"):
        return "automatic failover is paused"
    well = [each for each in cluster["members"] if each["state"] == "streaming" and each["name"] not in sick]
    most_lag = config.get("maximum_lag_on_failover", 2**20)
    if not any(each["role"] != "replica" or each.get("lag") in range(most_lag + 1) for each in well):
        return "no replica could take over"
    standbys = config.get("synchronous_node_count", 1) if config.get("synchronous_mode_strict") else 0
    return "" if len(well) > standbys else "the next leader would lack a synchronous standby"


def sick_members(dcs: Dcs, names: Iterable[str]) -> list[str]:
    """Return the members that have just said that their disk is sick. Raises DcsError."""
    said = dcs.texts(*(SICK + name for name in names))
    return [key.removeprefix(SICK) for key, at in said.items() if abs(time.time() - float(at)) < SICK_S]


def claim_stall(dcs: Dcs) -> str:
    """Note in the dcs that the leader steps down for a stall; say why it may not, or "".

    The write also shows that the disks of a majority do not stall with this one. Raises DcsError.
    """
    last = dcs.texts(STEPPED_DOWN).get(STEPPED_DOWN, "")
    if abs(time.time() - float(last or 0)) < STALL_AGAIN_S:
        return f"a leader has stepped down for that within the last {STALL_AGAIN_S:g} s"
    dcs.change({STEPPED_DOWN: str(time.time())})
    return ""


def step_down(facts: Facts, dcs: Dcs) -> None:
    """Have Patroni shut down, kill a server that does not end in time, and release the key. Raises as `react`."""
    data = Path(facts.data)
    patroni = commands.systemctl("show", "--property=MainPID", "--value", facts.unit, timeout_s=SHUTDOWN_S).stdout
    if patroni.strip().isdigit() and int(patroni):
        with suppress(ProcessLookupError):
            os.kill(int(patroni), signal.SIGTERM)
    if not holds_within(lambda: not (data / "postmaster.pid").exists(), SHUTDOWN_S, 0.1):
        with suppress(FileNotFoundError, ValueError, IndexError):
            # Killed, they acknowledge nothing more, though they may wait for the disk before they are gone.
            killing.end(pid_file_number(data, PID_LINE), data / "postmaster.pid", wait_s=0)
    # Patroni may wait for the disk, or lose its dcs member to it, and its lease would last 20 s.
    dcs.remove_if(LEADER, facts.name)


def react(facts: Facts, fault: str) -> str:
    """Step down if this member leads and may, else tell the others; return what to say. Raises DcsError, OSError."""
    api, dcs = Api(facts.url, facts.tls), Dcs(facts)
    cluster = api.try_to_ask("/cluster")
    if not cluster and not Path(facts.data, "postmaster.pid").exists():
        # Patroni has ended with its server, perhaps before it could do this.
        dcs.remove_if(LEADER, facts.name)
    if leader_of(cluster.get("members", ())) != facts.name:
        dcs.change({SICK + facts.name: str(time.time())})
        return ""
    sick = sick_members(dcs, (each["name"] for each in cluster["members"]))
    why = obstacle(cluster, api.try_to_ask("/config"), sick)
    if why := why or ("" if lacks_room(Path(facts.data)) else claim_stall(dcs)):
        return f"the leader's disk is full or stalled, or its postmaster hangs, but it stays: {why}"
    step_down(facts, dcs)
    return f"the leader has stepped down: {fault}"


def end_largest_temp_user(data: Path) -> None:
    """End the session with most temporary files, if the disk is nearly full. Raises OSError, Failed.

    ``temp_file_limit`` is for each process, and follows the free space only twice a minute.
    """
    if not lacks_room(data, TEMP_RESERVE_MIB):
        return
    folder, bytes_by_pid = data / "base/pgsql_tmp", Counter[int]()
    for path in folder.rglob("*"):
        if owner := re.match(r"pgsql_tmp(\d+)", str(path.relative_to(folder))):
            bytes_by_pid[int(owner[1])] += path.stat().st_size
    for pid, size_bytes in bytes_by_pid.most_common(1):
        if size_bytes > FULL_MIB * MIB:
            backend = pidfd(pid, data)
            signal.pidfd_send_signal(backend, signal.SIGTERM)
            os.close(backend)
            print(
                f"ended process {pid}: its {size_bytes // MIB} MB of temporary files would fill the disk", flush=True
            )


def is_silent(socket_path: str) -> bool:
    """Tell whether a postmaster listens and does not answer. Patroni notices one that is gone."""
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(ANSWER_S)
        try:
            connection.connect(socket_path)
            connection.sendall(SSL_REQUEST)
            connection.recv(1)
        except BlockingIOError:
            # Its queue is full, which may be a burst of logins.
            time.sleep(ANSWER_S)
            return True
        except OSError as error:
            return isinstance(error, TimeoutError)
    return False


def watch_postmaster(path: str, hung: threading.Event) -> None:
    """Keep ``hung`` set while the postmaster does not answer. ``path``: of the facts."""
    for _ in polls(FOREVER, ASK_EVERY_S):
        socket_path = read_facts(path).socket
        if socket_path and all(is_silent(socket_path) for _ in range(TRIES)):
            hung.set()
        else:
            hung.clear()


def main(path: str) -> None:
    """Watch the disk until systemd stops this daemon. ``path``: of the facts, which change with the hosts."""
    data, hung = Path(read_facts(path).data), threading.Event()
    disk, said, next_s = DiskMonitor(data), "", 0.0
    background(watch_postmaster, path, hung)
    disk.start()
    for _ in polls(FOREVER, POLL_S):
        disk.tick(time.monotonic())
        with suppress(OSError, Failed):
            end_largest_temp_user(data)
        if not (fault := disk.fault() or ("its postmaster hangs" if hung.is_set() else "")):
            said = ""
        elif time.monotonic() >= next_s:
            try:
                words = react(read_facts(path), fault)
            except (DcsError, OSError) as error:
                words = f"its disk or postmaster is faulty, but nothing can be done: {error}"
            if words not in ("", said):
                print(said := words, flush=True)
            next_s = time.monotonic() + RETRY_S


if __name__ == "__main__":
    main(sys.argv[1])
