"""Build the commands that inject hypervisor-level faults into a lab machine's power, network, disk or memory."""

from collections.abc import Callable, Sequence
from dataclasses import replace

from holdfast.core.contract.hooks.faults import HYPERVISOR, Evidence, Injection
from holdfast.core.contract.probes import Output
from holdfast.testing.lab import disk, freezer, memory, partitions, slow_disk, slow_link
from holdfast.testing.lab.computer import lab_obstacle, module_argv, run_unchecked
from holdfast.testing.lab.partitions import DropTable
from holdfast.testing.lab.plan import LabPlan, find_machine, serialize_plan
from holdfast.testing.lab.processes import machine_directory


class LabHypervisor:
    """The `faults.Hypervisor` of one lab. It builds commands for this computer; the caller runs them.

    Each `Injection` has the commands that inject a fault, and those that undo it (the *healing*). Its `Evidence` is a
    check that the fault has taken effect.
    Methods raise LabError for a machine that is not in the lab.
    """

    def __init__(self, plan: LabPlan) -> None:
        self.plan = plan
        self._obstacles: dict[str, str] = {}

    def unavailable_reason(self, capability: str) -> str:
        """Return the reason why this computer lacks a capability, or "" if it is available. The result is cached."""
        if capability not in _OBSTACLE_FINDERS:
            return f"the lab does not support {capability!r}"
        if capability not in self._obstacles:
            self._obstacles[capability] = lab_obstacle() or _OBSTACLE_FINDERS[capability](self.plan)
        return self._obstacles[capability]

    def power_off(self, *hosts: str) -> Injection:
        """Cut the power of machines simultaneously. Healing starts them and waits until they answer SSH."""
        verb = "have" if len(hosts) > 1 else "has"
        read_evidence = _expect_stdout("off", f"{', '.join(hosts)} {verb} no process and no network link")
        evidence = Evidence(self._argv("power", "show", *hosts), read_evidence)
        heal = module_argv("power_on", serialize_plan(self.plan), *hosts)
        return _make_injection(self._argv("power", "off", *hosts), heal, evidence)

    def snapshot(self, host: str) -> Injection:
        """Cut a machine's power, and save its disk; healing restarts the machine."""
        return replace(self.power_off(host), inject=(self._argv("power", "snapshot", host),))

    def revert(self, host: str) -> Injection:
        """Cut a machine's power, and reset its disk to the last snapshot; healing restarts the machine."""
        return replace(self.power_off(host), inject=(self._argv("power", "revert", host),))

    def freeze(self, host: str) -> Injection:
        """Freeze a machine like a paused virtual machine; healing thaws it.

        The machine's network frames are dropped too. It shares this computer's kernel, which would otherwise keep
        answering packets on behalf of the frozen processes.
        """
        frame_drop = partitions.drop_all_frames(self.plan, host)
        freeze, thaw, check = (self._argv("freezer", verb, host) for verb in ("freeze", "thaw", "show"))
        evidence = Evidence(check, _expect_stdout(freezer.FROZEN, f"all processes of {host} are frozen"))
        return Injection(HYPERVISOR, (frame_drop.inject, freeze), (frame_drop.heal, thaw), (evidence,))

    def cut(self, directions: tuple[tuple[str, str], ...]) -> Injection:
        """Drop all frames from the first host of each pair to the second. "" stands for all other hosts and clients.

        SSH between this computer and a machine's own address is never blocked.
        """
        return _make_drop_injection(partitions.cut_links(self.plan, directions))

    def drop_frames(self, hosts: Sequence[str], percent: int) -> Injection:
        """Drop a random ``percent`` of all frames to and from ``hosts``."""
        return _make_drop_injection(partitions.drop_random_frames(self.plan, hosts, percent))

    def delay(self, host: str, delay_ms: int, jitter_ms: int) -> Injection:
        """Delay every frame to and from a host by ``delay_ms``, plus or minus up to ``jitter_ms``.

        If the host has two interfaces, only the private one is delayed.
        """
        prefix = partitions.bridge_prefix(self.plan)
        start, stop, check = ((*prefix, *self._argv("slow_link", verb, host)) for verb in ("start", "stop", "show"))
        return _make_injection((*start, str(delay_ms), str(jitter_ms)), stop, Evidence(check, _describe_delay))

    def slow_disk(self, host: str, writes_per_s: int) -> Injection:
        """Throttle the writes to a machine's disk. Reads are unaffected."""
        inject, heal, check = (self._argv("slow_disk", verb, host) for verb in ("slow", "free", "show"))
        evidence = Evidence(check, lambda output: _describe_slow_disk(output, host), timeout_s=20.0)
        return _make_injection((*inject, str(writes_per_s)), heal, evidence)

    def hang_disk(self, host: str) -> Injection:
        """Block all writes to a machine's disk. Reads are unaffected."""
        inject, heal, check = (self._argv("slow_disk", verb, host) for verb in ("hang", "free", "hangs"))
        evidence = Evidence(check, _expect_stdout("yes", f"no write reaches the disk of {host}"))
        return _make_injection(inject, heal, evidence)

    def limit_memory(self, host: str) -> Injection:
        """Limit a machine to the memory that its processes currently use."""
        inject, heal, check = (self._argv("memory", verb, host) for verb in ("limit", "free", "show"))
        return _make_injection(inject, heal, Evidence(check, lambda output: _describe_oom(output, host)))

    def _argv(self, module: str, verb: str, *hosts: str) -> tuple[str, ...]:
        """Return the command that runs a module of the lab with the arguments VERB LAB HOST..."""
        return module_argv(module, verb, self.plan.name, *(find_machine(self.plan, host).name for host in hosts))


def _make_injection(inject: tuple[str, ...], heal: tuple[str, ...], evidence: Evidence) -> Injection:
    return Injection(HYPERVISOR, (inject,), (heal,), (evidence,))


def _make_drop_injection(table: DropTable) -> Injection:
    return _make_injection(table.inject, table.heal, table.evidence)


def _expect_stdout(expected_stdout: str, sentence: str) -> Callable[[Output], str]:
    """Return an `Evidence` reader that gives ``sentence`` if the check printed ``expected_stdout``, else ""."""
    return lambda output: sentence if output.exit_code == 0 and output.stdout.strip() == expected_stdout else ""


def _describe_delay(output: Output) -> str:
    frames = int(output.stdout) if output.exit_code == 0 else 0
    return f"{frames:,} frames delayed" if frames else ""


def _describe_slow_disk(output: Output, host: str) -> str:
    if output.exit_code != 0 or not output.stdout:
        return ""
    limit, took_s = output.stdout.split()
    if limit == "0":
        return ""
    return f"{limit} writes per second reach the disk of {host}, and a test write took {float(took_s):.2f} s"


def _describe_oom(output: Output, host: str) -> str:
    if output.exit_code != 0 or not output.stdout:
        return ""
    hits, kills = map(int, output.stdout.split())
    return f"{host} ran out of memory {hits:,} times, and the OOM killer killed {kills} processes" if kills else ""


def _memory_obstacle(plan: LabPlan) -> str:
    reasons = (memory.unsupported_reason(plan.name, machine.name) for machine in plan.machines)
    return next(filter(None, reasons), "")


def _disk_obstacle(plan: LabPlan) -> str:
    """Return the reason why disk faults are impossible, or "" if they are possible.

    Every machine needs a disk image. Without one, a disk fault would hit this computer's disk.
    """
    if reason := disk.unsupported_reason():
        return reason
    for machine in plan.machines:
        if not disk.has_image(machine_directory(plan.name, machine.name)):
            return f"{machine.name} has no disk of its own: run `holdfast lab down`, then `holdfast lab up`"
    return ""


def _nft_obstacle(plan: LabPlan) -> str:
    """Return the reason why nft cannot drop frames on this computer, or "" if it can.

    The kernel validates a table with all match types that the lab uses. The table is not applied.
    """
    rules = partitions.drop_random_frames(plan, (plan.machines[0].name,), percent=50).rules
    result = run_unchecked(DropTable(plan.name, description="try", rules=rules).check_argv)
    return "" if result.returncode == 0 else f"nft refuses rules for bridges: {result.stderr.strip().splitlines()[0]}"


# For each capability, the function that returns why this computer lacks it, or "".
_OBSTACLE_FINDERS: dict[str, Callable[[LabPlan], str]] = {
    "power": lambda _plan: "",
    "freeze": lambda _plan: freezer.unsupported_reason(),
    "cut": _nft_obstacle,
    "loss": _nft_obstacle,
    "delay": lambda _plan: slow_link.unsupported_reason(),
    "full_disk": _disk_obstacle,
    "snapshot": _disk_obstacle,
    "slow_disk": lambda plan: _disk_obstacle(plan) or slow_disk.unsupported_reason(),
    "memory": _memory_obstacle,
}
