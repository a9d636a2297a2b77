"""Make the leader step down if its disk is full or stalled, or its postmaster hangs: postgres-tool guard FACTS

Patroni renews the leader key as long as the postmaster runs, whether or not anything commits. So this program, the
guard, stops Patroni to release the key. systemd then starts Patroni again, and `start.py` delays that start
until the disk has free space. A replica is never stopped, because commits do not wait for it as long as enough other
replicas are healthy.

If temporary files are about to fill the disk, the guard terminates the session with the largest ones.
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
from holdfast.host.disks import FULL_MIB, MIB, DiskMonitor, describe_full_disk
from holdfast.host.errors import HostError
from holdfast.host.peers import run_in_background
from holdfast.host.waiting import FOREVER, holds_within, polls

from .dcs import LEADER, Dcs
from .facts import MemberFacts, read_facts
from .patroni_api import Json, PatroniApi, find_leader_name
from .postmaster import PID_LINE, read_pid_file_number, send_signal

POLL_S, RETRY_S = 0.5, 1.0
# The time that the server gets for a clean shutdown, which avoids a rewind later. A server that takes longer is
# waiting for the disk, and is killed.
SHUTDOWN_TIMEOUT_S = 2.0
# A key in the dcs, Patroni's distributed configuration store. It holds the Unix time at which a leader last stepped
# down because of a stalled disk or postmaster.
STEPPED_DOWN_KEY = "stepped-down"
# The minimum time between two such step-downs. If the next leader stalls as well, the load is the cause, and
# another failover would not help.
STEP_DOWN_INTERVAL_S = 300.0
# A replica reports a disk fault by writing the time to the dcs key DISK_FAULT_PREFIX + its name. The report is valid
# for DISK_FAULT_VALID_S.
DISK_FAULT_PREFIX, DISK_FAULT_VALID_S = "sick-disk/", 8.0
# Temporary files are checked when the disk has less free space than this, because a sort can write this much between
# two polls.
TEMP_RESERVE_MIB = 256
# This request serves as a ping, because a postmaster answers it before it checks accounts, locks, limits or disks.
SSL_REQUEST = bytes.fromhex("0000000804d2162f")
# The postmaster counts as hung only if several short probes fail in a row. A pause of the whole machine fails only
# one probe, so it is not mistaken for a hang.
PROBE_INTERVAL_S, PROBE_TIMEOUT_S, PROBE_ATTEMPTS = 5.0, 2.0, 5


def find_failover_obstacle(cluster: Json, config: Json, faulty_members: Collection[str]) -> str:
    """Return the reason why the other members could not continue without the leader, or "".

    ``cluster``, ``config``: responses of Patroni's API. ``faulty_members``: the members whose own disks are full or
    stalled.
    """
    if not config:
        return "Patroni does not report how many standbys a leader needs"
    if cluster.get("pause"):
        return "automatic failover is paused"
    healthy_replicas = [
        member
        for member in cluster["members"]
        if member["state"] == "streaming" and member["name"] not in faulty_members
    ]
    max_lag_bytes = config.get("maximum_lag_on_failover", 2**20)

    def can_take_over(member: Json) -> bool:
        is_synchronous = member["role"] != "replica"
        # `in range` is used instead of `<=`, because Patroni reports an unknown lag as a string.
        return is_synchronous or member.get("lag") in range(max_lag_bytes + 1)

    if not any(can_take_over(member) for member in healthy_replicas):
        return "no replica could take over"
    required_standbys = config.get("synchronous_node_count", 1) if config.get("synchronous_mode_strict") else 0
    return "" if len(healthy_replicas) > required_standbys else "the next leader would lack a synchronous standby"


def list_faulty_members(dcs: Dcs, names: Iterable[str]) -> list[str]:
    """Return the members that reported a disk fault within the last `DISK_FAULT_VALID_S` seconds. Raises DcsError."""
    reports = dcs.read_keys(*(DISK_FAULT_PREFIX + name for name in names))
    return [
        key.removeprefix(DISK_FAULT_PREFIX)
        for key, reported_at in reports.items()
        if abs(time.time() - float(reported_at)) < DISK_FAULT_VALID_S
    ]


def try_record_step_down(dcs: Dcs) -> str:
    """Record in the dcs that the leader steps down because of a stall, and return "".

    If a leader has done so too recently, nothing is recorded, and the result is a message that says so.
    The write also serves as a test: it succeeds only if a majority of the dcs members have working disks, which shows
    that the stall is not cluster-wide. Raises DcsError.
    """
    last_step_down = dcs.read(STEPPED_DOWN_KEY)
    if abs(time.time() - float(last_step_down or 0)) < STEP_DOWN_INTERVAL_S:
        return f"a leader has already stepped down because of a stall within the last {STEP_DOWN_INTERVAL_S:g} s"
    dcs.change({STEPPED_DOWN_KEY: str(time.time())})
    return ""


def step_down(facts: MemberFacts, dcs: Dcs) -> None:
    """Stop Patroni, kill the server if it lingers, and release the leader key. Raises DcsError, OSError."""
    data = Path(facts.data)
    if patroni_pid := commands.read_main_pid(facts.unit, SHUTDOWN_TIMEOUT_S):
        with suppress(ProcessLookupError):
            os.kill(patroni_pid, signal.SIGTERM)
    if not holds_within(lambda: not (data / "postmaster.pid").exists(), SHUTDOWN_TIMEOUT_S, 0.1):
        with suppress(FileNotFoundError, ValueError, IndexError):
            # There is no need to wait for the killed processes to exit. They acknowledge no more commits, even
            # while they are still blocked on the disk.
            killing.kill_with_children(read_pid_file_number(data, PID_LINE), data / "postmaster.pid", wait_s=0)
    # Release the key here too. Patroni or the dcs member on this host may be blocked on the disk, and the key would
    # then stay until its lease expires after 20 s.
    dcs.remove_if(LEADER, facts.name)


def handle_fault(facts: MemberFacts, fault: str) -> str:
    """Step down if this member leads and may do so; otherwise, on a replica, report the fault in the dcs.

    Returns a message to log, or "". Raises DcsError, OSError.
    """
    api, dcs = PatroniApi(facts.url, facts.tls), Dcs(facts)
    cluster = api.try_get("/cluster")
    if not cluster and not Path(facts.data, "postmaster.pid").exists():
        # Patroni has exited along with its server, perhaps before it could release the key.
        dcs.remove_if(LEADER, facts.name)
    if find_leader_name(cluster.get("members", ())) != facts.name:
        dcs.change({DISK_FAULT_PREFIX + facts.name: str(time.time())})
        return ""
    faulty_members = list_faulty_members(dcs, (member["name"] for member in cluster["members"]))
    reason = find_failover_obstacle(cluster, api.try_get("/config"), faulty_members)
    if not reason and not describe_full_disk(Path(facts.data)):
        reason = try_record_step_down(dcs)
    if reason:
        return f"the leader's disk is full or stalled, or its postmaster hangs, but it does not step down: {reason}"
    step_down(facts, dcs)
    return f"the leader has stepped down: {fault}"


def end_largest_temp_file_session(data: Path) -> None:
    """Terminate the session with the largest temporary files if the disk is nearly full. Raises OSError, HostError.

    ``temp_file_limit`` is not enough: it applies to each process separately, and `maintenance.py` adjusts it to the
    free space only twice a minute.
    """
    if not describe_full_disk(data, TEMP_RESERVE_MIB):
        return
    folder, bytes_by_pid = data / "base/pgsql_tmp", Counter[int]()
    for path in folder.rglob("*"):
        if owner := re.match(r"pgsql_tmp(\d+)", str(path.relative_to(folder))):
            bytes_by_pid[int(owner[1])] += path.stat().st_size
    for pid, size_bytes in bytes_by_pid.most_common(1):
        if size_bytes > FULL_MIB * MIB:
            send_signal(pid, data, signal.SIGTERM)
            print(
                f"ended process {pid}: its {size_bytes // MIB} MB of temporary files would fill the disk", flush=True
            )


def is_unresponsive(socket_path: str) -> bool:
    """Return whether the postmaster listens but does not answer. Patroni itself detects a dead postmaster."""
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(PROBE_TIMEOUT_S)
        try:
            connection.connect(socket_path)
            connection.sendall(SSL_REQUEST)
            connection.recv(1)
        except BlockingIOError:
            # The listen queue is full, perhaps only because of a burst of logins. Wait as long as a timeout would
            # take, so that the queue can drain before the next attempt.
            time.sleep(PROBE_TIMEOUT_S)
            return True
        except OSError as error:
            return isinstance(error, TimeoutError)
    return False


def watch_postmaster(facts_path: str, hang_event: threading.Event) -> None:
    """Keep ``hang_event`` set while the postmaster does not answer."""
    for _ in polls(FOREVER, PROBE_INTERVAL_S):
        socket_path = read_facts(facts_path).socket
        if socket_path and all(is_unresponsive(socket_path) for _ in range(PROBE_ATTEMPTS)):
            hang_event.set()
        else:
            hang_event.clear()


def main(facts_path: str) -> None:
    """Watch the disk and the postmaster until systemd stops this daemon.

    The facts file is read again for each fault, because it changes when hosts are added or removed.
    """
    data, hang_event = Path(read_facts(facts_path).data), threading.Event()
    disk = DiskMonitor(data)
    last_message, retry_at_s = "", 0.0
    run_in_background(watch_postmaster, facts_path, hang_event)
    disk.start()
    for _ in polls(FOREVER, POLL_S):
        disk.tick(time.monotonic())
        with suppress(OSError, HostError):
            end_largest_temp_file_session(data)
        fault = disk.describe_fault() or ("its postmaster hangs" if hang_event.is_set() else "")
        if not fault:
            last_message = ""
        elif time.monotonic() >= retry_at_s:
            try:
                message = handle_fault(read_facts(facts_path), fault)
            except (DcsError, OSError) as error:
                message = f"this member's disk or postmaster is faulty, but the guard cannot act: {error}"
            if message not in ("", last_message):
                print(message, flush=True)
                last_message = message
            retry_at_s = time.monotonic() + RETRY_S


if __name__ == "__main__":
    main(sys.argv[1])
