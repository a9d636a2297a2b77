"""Faults of a machine's power, links, packets, processors, disks and memory."""

from collections.abc import Callable
from dataclasses import replace
from itertools import permutations

from holdfast.common.quoting import python_argv, shell_argv
from holdfast.core.contract.hooks.faults import Evidence, Fault, Hypervisor, Injection, Targets
from holdfast.core.contract.probes import Output
from holdfast.engines.fault_injections import drop_packets, dropped_packets_evidence, run_transient_unit
from holdfast.host.disks import MIB, START_FREE_MIB

SERVICE_PROMISE = "clients are served within the promised time, and nothing acknowledged is lost"
_SLOWDOWN_PROMISE = "clients notice nothing but slowness, and no role changes"
# The write limits of a slow disk and of a failing disk. For comparison, a test machine writes to its disk 8 to 13
# times a second at rest, and 70 to 80 times in a drill.
HARD_DISK_WRITES_PER_S, FAILING_DISK_WRITES_PER_S = 100, 20
_ANY_MACHINE = ""
_BUSY_LOOP_UNIT = "holdfast-drill-cpu.service"
_BUSY_LOOP_PROGRAM = """
import os
for _ in range(2 * os.cpu_count() - 1):
    if os.fork() == 0:
        break
while True:
    pass
"""
_LEAK_UNIT, _LEAK_PATH = "holdfast-drill-leak.service", "/dev/shm/holdfast-drill.leak"  # noqa: S108
# This program leaks memory into a tmpfs file. The OOM killer cannot free that memory, so it must kill services. The
# first sleep gives the hypervisor time to set the memory limit.
_LEAK_PROGRAM = """
import sys, time
with open(sys.argv[1], "wb", buffering=0) as file:
    time.sleep(2)
    for _ in range(128):
        file.write(bytes(2**20))
        time.sleep(0.05)
"""
_FILL_PATH = "/var/lib/holdfast-drill.fill"
# A disk counts as full with up to this much free space, which is too little for a database to start. The limit is not
# zero, because a service that crashes on a full disk frees some space by deleting its temporary files.
_FULL_DISK_FREE_BYTES = START_FREE_MIB * MIB
# This program allocates space in ever smaller steps, up to the last block available to root.
_FILL_PROGRAM = """
import os, sys
with open(sys.argv[1], "wb") as file:
    size, step = 0, 2**40
    while step >= 4096:
        try:
            os.posix_fallocate(file.fileno(), size, step)
            size += step
        except OSError:
            step //= 2
"""
# This script looks up a nonexistent name, so that a DNS query is certain to be sent. It then prints the nftables
# table $1, whose counters show the dropped queries.
_LOOK_UP_AND_LIST_RULES = """
timeout 2 getent ahostsv4 drill.holdfast.invalid > /dev/null
nft --json list table inet "$1"
"""


def machine_faults() -> tuple[Fault, ...]:
    """Return the faults that can be injected into any machine, whatever runs on it."""
    loss_faults = [_packet_loss_fault(percent) for percent in (5, 30)]
    delay_faults = [_delay_fault(delay_ms) for delay_ms in (50, 200)]
    faults = (*_power_faults(), *_partition_faults(), *loss_faults, *delay_faults, _dns_fault(), *_resource_faults())
    return tuple(replace(fault, codes=_CODES.get(fault.name, ())) for fault in faults)


# The kinds of failure that each fault simulates, alone or in a scenario. The module `catalogue` explains the codes.
_CODES = {
    "machine-power-off": ("B1", "B4", "C16", "I1"),
    "machine-freeze": ("B2",),
    "machine-cut": ("C1",),
    "group-cut": ("C2", "H1"),
    "machine-cut-in": ("C3",),
    "machine-cut-out": ("C3",),
    "pair-cut": ("C4", "C5"),
    "machine-loss-5": ("C7",),
    "machine-loss-30": ("C7",),
    "machine-delay-50": ("C8",),
    "machine-delay-200": ("C8",),
    "inside-dns": ("C14",),
    "machine-cpu": ("B5",),
    "machine-disk-full": ("D1",),
    "machine-slow-disk": ("D3",),
}


def _hypervisor_fault(
    name: str,
    title: str,
    diagnosis: str,
    capability: str,
    make_injections: Callable[[Hypervisor, Targets], tuple[Injection, ...]],
    *,
    target: str = "leader",
    promise: str = SERVICE_PROMISE,
    hold_s: float = 30.0,
) -> Fault:
    """Return a fault that is injected by the hypervisor, the computer that runs the machines of a test cluster.

    The hypervisor must have the given ``capability``. ``diagnosis`` is what an operator should conclude from the
    fault, and ``hold_s`` is how long the fault lasts.
    """

    def injections(targets: Targets, hypervisor: Hypervisor | None) -> tuple[Injection, ...]:
        return make_injections(hypervisor, targets) if hypervisor else ()

    return Fault(name, title, target, promise, diagnosis, injections, hold_s=hold_s, needs=(capability,))


def _power_faults() -> tuple[Fault, ...]:
    return (
        _hypervisor_fault(
            "machine-power-off",
            "cut the power of {hosts}",
            "{hosts} went down without warning and came back later",
            capability="power",
            make_injections=lambda hypervisor, targets: (hypervisor.power_off(*targets.hosts),),
            hold_s=40.0,
        ),
        _hypervisor_fault(
            "machine-snapshot",
            "cut the power of {hosts}, and take a snapshot of the disk",
            "{hosts} lost power for a moment",
            capability="snapshot",
            make_injections=lambda hypervisor, targets: tuple(map(hypervisor.snapshot, targets.hosts)),
            hold_s=10.0,
        ),
        _hypervisor_fault(
            "machine-revert",
            "revert {hosts} to the last snapshot",
            "{hosts} came back with an older disk",
            capability="snapshot",
            make_injections=lambda hypervisor, targets: tuple(map(hypervisor.revert, targets.hosts)),
            hold_s=10.0,
        ),
        _hypervisor_fault(
            "machine-freeze",
            "freeze {hosts} as a paused virtual machine, then resume it",
            "{hosts} was paused and resumed later, with an outdated view of the leader",
            capability="freeze",
            make_injections=lambda hypervisor, targets: tuple(hypervisor.freeze(host) for host in targets.hosts),
            hold_s=60.0,
        ),
    )


def _partition_faults() -> tuple[Fault, ...]:
    return (
        _partition_fault(
            "machine-cut",
            "cut {hosts} off from all hosts and clients",
            "{hosts} is unreachable but still running",
            _isolate_hosts,
        ),
        _partition_fault(
            "machine-cut-in",
            "let {hosts} send and not receive",
            "{hosts} receives no packets, but its own packets arrive",
            lambda targets: tuple((_ANY_MACHINE, host) for host in targets.hosts),
        ),
        _partition_fault(
            "machine-cut-out",
            "let {hosts} receive and not send",
            "packets from {hosts} are lost, but it still receives packets",
            lambda targets: tuple((host, _ANY_MACHINE) for host in targets.hosts),
        ),
        _partition_fault(
            "group-cut",
            "cut {hosts} off from the other hosts, but not from one another nor from clients",
            "{hosts} do not reach the other hosts; clients reach both sides",
            _isolate_group,
            target="leader_side",
        ),
        _partition_fault(
            "pair-cut",
            "cut the link between {hosts}; all other hosts still reach both",
            "only the link between {hosts} is broken: both are healthy",
            _separate_hosts,
            target="leader+sync_standby",
        ),
    )


def _partition_fault(
    name: str,
    title: str,
    diagnosis: str,
    directions: Callable[[Targets], tuple[tuple[str, str], ...]],
    target: str = "leader",
) -> Fault:
    """Return a fault that drops packets. ``directions`` returns the (source, destination) pairs to block."""
    return _hypervisor_fault(
        name,
        title,
        diagnosis,
        capability="cut",
        make_injections=lambda hypervisor, targets: (hypervisor.cut(directions(targets)),),
        target=target,
        hold_s=40.0,
    )


def _isolate_hosts(targets: Targets) -> tuple[tuple[str, str], ...]:
    return tuple(pair for host in targets.hosts for pair in ((host, _ANY_MACHINE), (_ANY_MACHINE, host)))


def _isolate_group(targets: Targets) -> tuple[tuple[str, str], ...]:
    other_hosts = tuple(host for host in targets.all_hosts if host not in targets.hosts)
    return tuple(pair for host in targets.hosts for other in other_hosts for pair in ((host, other), (other, host)))


def _separate_hosts(targets: Targets) -> tuple[tuple[str, str], ...]:
    return tuple(permutations(targets.hosts, 2))


def _packet_loss_fault(percent: int) -> Fault:
    return _hypervisor_fault(
        f"machine-loss-{percent}",
        f"lose {percent} % of all frames to and from {{hosts}}",
        f"{percent} % of the frames to and from {{hosts}} are lost",
        capability="loss",
        make_injections=lambda hypervisor, targets: (hypervisor.drop_frames(targets.hosts, percent),),
        promise=_SLOWDOWN_PROMISE if percent < 10 else SERVICE_PROMISE,
    )


def _delay_fault(delay_ms: int) -> Fault:
    return _hypervisor_fault(
        f"machine-delay-{delay_ms}",
        f"delay all frames to and from {{hosts}} by {delay_ms} ms",
        f"the link to {{hosts}} has {delay_ms} ms more latency in each direction",
        capability="delay",
        make_injections=lambda hypervisor, targets: tuple(
            hypervisor.delay(host, delay_ms, jitter_ms=delay_ms // 5) for host in targets.hosts
        ),
        promise=_SLOWDOWN_PROMISE if delay_ms < 100 else SERVICE_PROMISE,
    )


def _dns_fault() -> Fault:
    rules = ("udp dport 53 counter drop", "tcp dport 53 counter drop")
    table = "holdfast_drill_inside_dns"
    evidence = Evidence(shell_argv(_LOOK_UP_AND_LIST_RULES, table), dropped_packets_evidence(table).read)

    def injections(targets: Targets, _hypervisor: Hypervisor | None) -> tuple[Injection, ...]:
        return tuple(
            replace(drop_packets(host, "inside_dns", incoming=(), outgoing=rules), evidence=(evidence,))
            for host in targets.hosts
        )

    promise = "nothing changes: no engine needs a name server to find its peers"
    diagnosis = "{hosts} get no answers from name servers; other traffic is unaffected"
    return Fault("inside-dns", "drop all DNS queries of {hosts}", "everyone", promise, diagnosis, injections)


def _resource_faults() -> tuple[Fault, ...]:
    return (
        Fault(
            "machine-cpu",
            "overload the processors of {hosts} with two busy loops per core",
            target="leader",
            promise=_SLOWDOWN_PROMISE,
            diagnosis="the processors of {hosts} are busy with unrelated processes",
            injections=_starve_cpu,
        ),
        Fault(
            "machine-disk-full",
            "fill the disk of {hosts} to the last byte",
            target="leader",
            promise=SERVICE_PROMISE,
            diagnosis="the disk of {hosts} is full",
            injections=_fill_disk,
            hold_s=35.0,
            needs=("full_disk",),
        ),
        _slow_disk_fault("machine-slow-disk", HARD_DISK_WRITES_PER_S, _SLOWDOWN_PROMISE),
        _slow_disk_fault("machine-failing-disk", FAILING_DISK_WRITES_PER_S, SERVICE_PROMISE),
        _hypervisor_fault(
            "machine-disk-hang",
            "let every write to the disk of {hosts} hang",
            "the disk of {hosts} completes no write, and reports no error",
            capability="slow_disk",
            make_injections=lambda hypervisor, targets: tuple(hypervisor.hang_disk(host) for host in targets.hosts),
            hold_s=45.0,
        ),
        _hypervisor_fault(
            "machine-no-memory",
            "take all free memory away from {hosts}, and let a process leak 128 MiB there",
            "{hosts} has run out of memory",
            capability="memory",
            make_injections=_leak_memory,
        ),
    )


def _leak_memory(hypervisor: Hypervisor, targets: Targets) -> tuple[Injection, ...]:
    evidence = Evidence(("stat", "--format=%s", _LEAK_PATH), read_leak, timeout_s=15.0)
    argv = python_argv(_LEAK_PROGRAM, _LEAK_PATH)
    leaks = (run_transient_unit(host, _LEAK_UNIT, options=(), argv=argv, evidence=evidence) for host in targets.hosts)
    return (
        *map(hypervisor.limit_memory, targets.hosts),
        *(replace(injection, heal=(*injection.heal, ("rm", "--force", _LEAK_PATH))) for injection in leaks),
    )


def read_leak(output: Output) -> str:
    """Return evidence of the leak from the size of its file, which ``stat`` prints in bytes."""
    return "" if output.exit_code else f"a leak has taken {int(output.stdout) // MIB} MiB"


def _slow_disk_fault(name: str, writes_per_s: int, promise: str) -> Fault:
    return _hypervisor_fault(
        name,
        f"slow the disk of {{hosts}} down to {writes_per_s} writes a second",
        "writing to the disk of {hosts} takes far longer than usual",
        capability="slow_disk",
        make_injections=lambda hypervisor, targets: tuple(
            hypervisor.slow_disk(host, writes_per_s) for host in targets.hosts
        ),
        promise=promise,
    )


def _starve_cpu(targets: Targets, _hypervisor: Hypervisor | None) -> tuple[Injection, ...]:
    argv = ("systemctl", "show", "--property=CPUUsageNSec", "--value", _BUSY_LOOP_UNIT)
    options = ("--property=Nice=-10",)
    return tuple(
        run_transient_unit(
            host, _BUSY_LOOP_UNIT, options, python_argv(_BUSY_LOOP_PROGRAM), Evidence(argv, read_cpu_time)
        )
        for host in targets.hosts
    )


def read_cpu_time(output: Output) -> str:
    """Return evidence of the busy loops from their processor time, which systemd prints in nanoseconds."""
    cpu_ns = output.stdout.strip()
    cpu_s = int(cpu_ns) / 1e9 if output.exit_code == 0 and cpu_ns.isdigit() else 0.0
    # The upper bound excludes 2^64-1 ns, which systemd reports for a unit that is not running.
    return f"the busy loops used {cpu_s:.1f} s of processor time" if 0.1 < cpu_s < 1e9 else ""


def _fill_disk(targets: Targets, _hypervisor: Hypervisor | None) -> tuple[Injection, ...]:
    fill_argv, remove_argv = python_argv(_FILL_PROGRAM, _FILL_PATH), ("rm", "--force", _FILL_PATH)
    evidence = Evidence(("df", "--block-size=1", "--output=avail", _FILL_PATH), read_free_space)
    return tuple(
        Injection(host, inject=(fill_argv,), heal=(remove_argv,), evidence=(evidence,)) for host in targets.hosts
    )


def read_free_space(output: Output) -> str:
    """Return evidence of a full disk from the output of ``df``; "" if too much space is free."""
    if output.exit_code:
        return ""
    free_bytes = int(output.stdout.split()[-1])
    return f"{free_bytes // 1024} KiB of the disk are left" if free_bytes <= _FULL_DISK_FREE_BYTES else ""
