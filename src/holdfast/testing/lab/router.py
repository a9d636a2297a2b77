"""Simulate the latency between the networks of a lab with several sites.

This computer is the gateway of each network. It routes packets between sites into a TUN device, and a process
(`python -m holdfast.testing.lab.router LAB`) writes them back after half the round-trip time. The process exits when
the device is removed. Packets that this computer sends itself are not delayed, as if the clients were near every
site. The kernel's netem is not used for the delay, because many kernels lack it.
"""

import fcntl
import itertools
import os
import select
import struct
import sys
import time
from collections import deque

from holdfast.testing.lab.computer import INTERFACES_DIR, module_argv, run, run_unchecked, start_daemon
from holdfast.testing.lab.frames import FRAME_BYTES, MAX_QUEUED_FRAMES
from holdfast.testing.lab.plan import LabPlan, bridge_name, networks, router_name, short_hash

ROUND_TRIP_S = 0.020
# Lets a test override the round-trip time. It is read when the lab is created.
ROUND_TRIP_VARIABLE = "HOLDFAST_LAB_ROUND_TRIP_S"
# From linux/if_tun.h; Python has no names for them.
TUNSETIFF, TUNSETOFFLOAD = 0x400454CA, 0x400454D0
IFF_TUN, IFF_NO_PI, IFF_VNET_HDR = 0x0001, 0x1000, 0x4000
TUN_F_CSUM, TUN_F_TSO4 = 0x01, 0x02


def ensure_router(plan: LabPlan) -> None:
    """Create the TUN device, its process and its routes, unless they exist. Raises LabError."""
    device, table = router_name(plan.name), _routing_table(plan.name)
    if not (INTERFACES_DIR / device).exists():
        run(["ip", "tuntap", "add", "dev", device, "mode", "tun"])
    run(["ip", "link", "set", device, "up"])
    description = f"the router between the sites of lab {plan.name}"
    start_daemon(module_argv("router", plan.name), lambda: _has_carrier(device), description)
    run(["ip", "route", "replace", "default", "dev", device, "table", table])
    for source, target in itertools.permutations(networks(plan), 2):
        rule = ["from", source, "to", target, "iif", bridge_name(plan.name), "table", table]
        if not run(["ip", "rule", "list", *rule]):
            run(["ip", "rule", "add", *rule])


def remove_router(lab: str) -> None:
    """Remove the router of a lab, if it has one."""
    if (INTERFACES_DIR / router_name(lab)).exists():
        while run_unchecked(["ip", "rule", "delete", "table", _routing_table(lab)]).returncode == 0:
            pass
        run(["ip", "link", "delete", router_name(lab)])


def _routing_table(lab: str) -> str:
    """Return the number of the lab's routing table, far above the numbers that administrators choose."""
    return str(2**30 + int(short_hash(lab), 16) % 2**30)


def _has_carrier(device: str) -> bool:
    """Return whether a TUN device has a carrier, which means that a process holds it open."""
    return (INTERFACES_DIR / device / "carrier").read_text().strip() == "1"


def _open_tun(device: str) -> int:
    descriptor = os.open("/dev/net/tun", os.O_RDWR)
    # A struct ifreq: the interface name, the flags, and padding.
    request = struct.pack("16sH22x", device.encode(), IFF_TUN | IFF_NO_PI | IFF_VNET_HDR)
    fcntl.ioctl(descriptor, TUNSETIFF, request)
    # With offloading the kernel passes TCP segments in large batches, which makes copying a database cheap.
    fcntl.ioctl(descriptor, TUNSETOFFLOAD, TUN_F_CSUM | TUN_F_TSO4)
    return descriptor


def delay_packets(descriptor: int, delay_s: float) -> None:
    """Write every packet back ``delay_s`` after it was read. Raises OSError when the device is gone."""
    # Each entry is a packet's due time, and the packet.
    queue: deque[tuple[float, bytes]] = deque(maxlen=MAX_QUEUED_FRAMES)
    while True:
        wait_s = max(0.0, queue[0][0] - time.monotonic()) if queue else None
        if select.select([descriptor], [], [], wait_s)[0]:
            queue.append((time.monotonic() + delay_s, os.read(descriptor, FRAME_BYTES)))
        while queue and queue[0][0] <= time.monotonic():
            os.write(descriptor, queue.popleft()[1])


if __name__ == "__main__":
    round_trip_s = float(os.environ.get(ROUND_TRIP_VARIABLE, ROUND_TRIP_S))
    delay_packets(_open_tun(router_name(sys.argv[1])), delay_s=round_trip_s / 2)
