"""Simulate a slow network link by passing a machine's frames through a delay queue.

A veth pair is inserted between the machine's link and the bridge, and a process relays the frames
(`testing/lab/frames.py`). This works on every kernel, unlike netem. The relay runs as two processes: if either dies,
the other reconnects the machine to the bridge.

The command is `python -m holdfast.testing.lab.slow_link VERB LAB HOST`. The verb "start" takes two more arguments,
the delay and the jitter in milliseconds. "stop" removes the delay. "show" prints the number of frames relayed.
"""

import os
import signal
import sys
import time
from collections.abc import Sequence
from contextlib import suppress

from holdfast.host.waiting import polls
from holdfast.testing.lab import frames, namespaces
from holdfast.testing.lab.computer import INTERFACES_DIR, detach, module_argv, run, run_main, run_unchecked
from holdfast.testing.lab.network import remove_link
from holdfast.testing.lab.plan import LabError, bridge_name, delayed_link_name, link_name, relay_link_name
from holdfast.testing.lab.processes import kill_process, read_cmdline, read_process_table

# The internal verb with which `start_delay` runs the relay.
RELAY_VERB = "carry"
TIMEOUT_S = 10.0
POLL_S = 0.01


def unsupported_reason() -> str:
    """Return the reason why this computer cannot delay frames, or "" if it can."""
    try:
        frames.open_tap("lo").close()
    except OSError as error:
        return f"the kernel of this computer does not allow packet sockets ({error.strerror})"
    return ""


def start_delay(lab: str, host: str, delay_ms: int, jitter_ms: int) -> None:
    """Start delaying a machine's frames. Raises LabError if the machine is off or the relay does not start."""
    stop_delay(lab, host)
    if not link_exists(link_name(lab, host)):
        raise LabError(f"machine {host} is off: it has no network link to delay")
    if not 0 <= jitter_ms <= delay_ms:
        raise LabError(f"cannot delay by {delay_ms} ms with a jitter of {jitter_ms} ms: the jitter exceeds the delay")
    detach(module_argv("slow_link", RELAY_VERB, lab, host, str(delay_ms), str(jitter_ms)))
    for _ in polls(TIMEOUT_S, POLL_S):
        if not read_bridge_of(link_name(lab, host)) and read_bridge_of(delayed_link_name(lab, host)):
            return
    stop_delay(lab, host)
    raise LabError(f"the slow link of {host} did not start within {TIMEOUT_S:g} s")


def stop_delay(lab: str, host: str) -> None:
    """Kill any relay processes and reconnect the machine to the bridge. Raises LabError."""
    started_s = time.monotonic()
    while pids := relay_pids(lab, host):
        if time.monotonic() - started_s > TIMEOUT_S:
            raise LabError(f"the slow link of {host} does not stop: process {pids[0]} survived SIGKILL")
        for pid in pids:
            kill_process(pid)
        time.sleep(POLL_S)
    restore_link(lab, host)


def stop_all_delays(lab: str, hosts: Sequence[str]) -> list[str]:
    """Remove the delays of all ``hosts`` and return a description of each fault undone. Raises LabError."""
    slow_hosts = [host for host in hosts if link_exists(delayed_link_name(lab, host)) or relay_pids(lab, host)]
    for host in slow_hosts:
        if namespace_prefix := namespaces.links_prefix(lab):
            run([*namespace_prefix, *module_argv("slow_link", "stop", lab, host)])
        else:
            stop_delay(lab, host)
    return [f"slow link of {host}" for host in slow_hosts]


def count_frames(lab: str, host: str) -> int:
    """Return the number of frames that went through the slow link."""
    statistics_dir = INTERFACES_DIR / relay_link_name(lab, host) / "statistics"
    with suppress(FileNotFoundError):
        return sum(int((statistics_dir / name).read_text()) for name in ("rx_packets", "tx_packets"))
    return 0


def run_relay(lab: str, host: str, delay_ms: int, jitter_ms: int) -> None:
    """Relay a machine's frames in a child process, while this process waits for the child.

    When either process exits, the other one reconnects the machine to the bridge.
    """
    machine_link, relay_link = link_name(lab, host), relay_link_name(lab, host)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    pipe_read, pipe_write = os.pipe()
    child_pid = os.fork()
    try:
        if child_pid:
            os.close(pipe_read)
            os.waitpid(child_pid, 0)
        else:
            os.close(pipe_write)
            create_veth_pair(lab, host)
            taps = (frames.open_tap(machine_link), frames.open_tap(relay_link))
            run(["ip", "link", "set", machine_link, "nomaster", "arp", "off"])
            frames.forward_frames(
                taps, pipe_read, frames.DelayQueue(delay_ms / 1000, jitter_ms / 1000, seed=f"{lab}/{host}")
            )
    finally:
        restore_link(lab, host)


def create_veth_pair(lab: str, host: str) -> None:
    """Create the veth pair and add one end to the bridge. ARP is off, so that this computer does not reply on it."""
    machine_link = link_name(lab, host)
    delayed_link = delayed_link_name(lab, host)
    relay_link = relay_link_name(lab, host)
    mtu = (INTERFACES_DIR / machine_link / "mtu").read_text().strip()
    run(["ip", "link", "add", delayed_link, "mtu", mtu, "type", "veth", "peer", "name", relay_link, "mtu", mtu])
    for link in (delayed_link, relay_link):
        run(["ip", "link", "set", link, "addrgenmode", "none", "arp", "off"])
    run(["ip", "link", "set", relay_link, "up"])
    run(["ip", "link", "set", delayed_link, "master", bridge_name(lab), "up"])


def restore_link(lab: str, host: str) -> None:
    """Reconnect the machine's link to the bridge and remove the veth pair. Safe to call at any time."""
    remove_link(delayed_link_name(lab, host))
    if link_exists(link_name(lab, host)) and not read_bridge_of(link_name(lab, host)):
        run_unchecked(["ip", "link", "set", link_name(lab, host), "master", bridge_name(lab), "arp", "on"])


def link_exists(name: str) -> bool:
    """Return whether this computer has a network interface of this name."""
    return (INTERFACES_DIR / name).exists()


def read_bridge_of(name: str) -> str:
    """Return the bridge that an interface belongs to, or "" if there is none."""
    with suppress(OSError):
        return (INTERFACES_DIR / name / "master").readlink().name
    return ""


def relay_pids(lab: str, host: str) -> list[int]:
    """Return the PIDs of the processes that relay a machine's frames."""
    expected_argv = [argument.encode() for argument in module_argv("slow_link", RELAY_VERB, lab, host)]
    # Skip "python -I -m", because the interpreter's path may differ. Also ignore the delay and the jitter at the end.
    compared_part = slice(3, len(expected_argv))
    other_pids = (pid for pid in read_process_table() if pid != os.getpid())
    return [pid for pid in other_pids if read_cmdline(pid)[compared_part] == expected_argv[compared_part]]


def main(arguments: Sequence[str]) -> None:
    """Run the verb given on the command line. Raises LabError."""
    verb, lab, host, *delay_and_jitter = arguments
    if verb == "show":
        print(count_frames(lab, host))
    elif verb == "stop":
        stop_delay(lab, host)
    else:
        action = run_relay if verb == RELAY_VERB else start_delay
        action(lab, host, *map(int, delay_and_jitter))


if __name__ == "__main__":
    run_main(main)
