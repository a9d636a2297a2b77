"""Faults from under the machines of a lab: power, cables, frames, disks, memory. Commands for this computer."""

from collections.abc import Callable, Sequence
from dataclasses import replace

from holdfast.lab import disk, freezer, memory, partitions, slow_disk, slow_link
from holdfast.lab.computer import attempt, lab_obstacle, module_argv
from holdfast.lab.partitions import Cut
from holdfast.lab.plan import LabPlan, machine_of, plan_text
from holdfast.lab.processes import directory
from holdfast.model.fault import HYPERVISOR, Evidence, Injection
from holdfast.model.probes import Output


class LabHypervisor:
    """This computer as what runs the machines of one lab; see `holdfast.model.fault.Hypervisor`. Does nothing itself.

    Methods raise LabError for a machine that is not in the lab.
    """

    def __init__(self, plan: LabPlan) -> None:
        self.plan = plan
        self._lacks: dict[str, str] = {}

    def lacks(self, capability: str) -> str:
        """Return why this computer cannot do that, "" when it can; tried once for each."""
        if capability not in self._lacks:
            self._lacks[capability] = _lacks(self.plan, capability)
        return self._lacks[capability]

    def power_off(self, *hosts: str) -> Injection:
        """Cut the power of machines at the same moment; healing gives it back and waits until they answer SSH."""
        for host in hosts:
            machine_of(self.plan, host)
        name, who = self.plan.name, f"{', '.join(hosts)} {'have' if hosts[1:] else 'has'}"
        shown = Evidence(module_argv("power", "show", name, *hosts), _said("off", f"{who} no process and no cable"))
        heal = module_argv("power_on", plan_text(self.plan), *hosts)
        return _injection(module_argv("power", "off", name, *hosts), heal, shown)

    def snapshot(self, host: str) -> Injection:
        """Cut a machine's power, and save its disk; healing starts it again."""
        return replace(self.power_off(host), inject=(module_argv("power", "snapshot", self.plan.name, host),))

    def revert(self, host: str) -> Injection:
        """Cut a machine's power, and reset its disk to the last snapshot; healing starts it again."""
        return replace(self.power_off(host), inject=(module_argv("power", "revert", self.plan.name, host),))

    def freeze(self, host: str) -> Injection:
        """Stop a machine as if its virtual machine were paused; healing lets it go on.

        Its processes are frozen. Its frames are dropped too: the kernel of this computer is also the machine's, and
        would go on answering for it.
        """
        name, silence = self.plan.name, partitions.silence(self.plan, host)
        shown = Evidence(
            module_argv("freezer", "show", name, host), _said(freezer.FROZEN, f"all processes of {host} are frozen")
        )
        return Injection(
            HYPERVISOR,
            (silence.inject, module_argv("freezer", "freeze", name, host)),
            (silence.heal, module_argv("freezer", "thaw", name, host)),
            (shown,),
        )

    def cut(self, directions: tuple[tuple[str, str], ...]) -> Injection:
        """Drop all frames from the first of each pair to the second; "" stands for everybody else and for clients.

        SSH between this computer and a machine's own address always passes.
        """
        return _cut(partitions.cut(self.plan, directions))

    def lose(self, hosts: Sequence[str], percent: int) -> Injection:
        """Drop that share of all frames to and from hosts, at random."""
        return _cut(partitions.lose(self.plan, hosts, percent))

    def delay(self, host: str, delay_ms: int, jitter_ms: int) -> Injection:
        """Delay every frame to and from a host by ``delay_ms``, more or less up to ``jitter_ms``.

        Of two cards, only the private one is delayed.
        """
        machine_of(self.plan, host)
        name, there = self.plan.name, partitions.place_of(self.plan)
        shown = Evidence((*there, *slow_link.argv("show", name, host)), _delayed)
        inject = (*there, *slow_link.argv("start", name, host, delay_ms, jitter_ms))
        return _injection(inject, (*there, *slow_link.argv("stop", name, host)), shown)

    def slow_disk(self, host: str, writes_per_s: int) -> Injection:
        """Let few writes a second reach a machine's disk; reading is as quick as before."""
        machine_of(self.plan, host)
        name = self.plan.name
        shown = Evidence(
            module_argv("slow_disk", "show", name, host), lambda output: _slow(output, host), timeout_s=20.0
        )
        slow = module_argv("slow_disk", "slow", name, host, str(writes_per_s))
        return _injection(slow, module_argv("slow_disk", "free", name, host), shown)

    def hang_disk(self, host: str) -> Injection:
        """Let every write to a machine's disk wait; reading is as quick as before."""
        machine_of(self.plan, host)
        hang, free, hangs = (
            module_argv("slow_disk", verb, self.plan.name, host) for verb in ("hang", "free", "hangs")
        )
        return _injection(hang, free, Evidence(hangs, _said("yes", f"no write reaches the disk of {host}")))

    def limit_memory(self, host: str) -> Injection:
        """Leave a machine no more memory than its processes hold."""
        machine_of(self.plan, host)
        limit, free, show = (module_argv("memory", verb, self.plan.name, host) for verb in ("limit", "free", "show"))
        return _injection(limit, free, Evidence(show, lambda output: _starved(output, host)))


def _injection(inject: tuple[str, ...], heal: tuple[str, ...], shown: Evidence) -> Injection:
    return Injection(HYPERVISOR, (inject,), (heal,), (shown,))


def _cut(one: Cut) -> Injection:
    return _injection(one.inject, one.heal, one.evidence)


def _said(word: str, sentence: str) -> Callable[[Output], str]:
    return lambda output: sentence if output.exit_code == 0 and output.stdout.strip() == word else ""


def _delayed(output: Output) -> str:
    frames = int(output.stdout) if output.exit_code == 0 else 0
    return f"{frames:,} frames delayed" if frames else ""


def _slow(output: Output, host: str) -> str:
    limit, took_s = output.stdout.split() if output.exit_code == 0 and output.stdout else ("0", "0")
    if limit == "0":
        return ""
    return f"{limit} writes a second reach the disk of {host}, and one took {float(took_s):.2f} s"


def _starved(output: Output, host: str) -> str:
    hits, kills = map(int, output.stdout.split()) if output.exit_code == 0 and output.stdout else (0, 0)
    return f"{host} ran out of memory {hits:,} times, and the OOM killer ended {kills} processes" if kills else ""


def _lacks(plan: LabPlan, capability: str) -> str:
    if why := lab_obstacle():
        return why
    if capability == "power":
        return ""
    if capability == "freeze":
        return freezer.obstacle()
    if capability in ("cut", "loss"):
        return _lacks_nft(plan)
    if capability == "delay":
        return slow_link.obstacle()
    if capability in ("full_disk", "snapshot"):
        return _lacks_disks(plan)
    if capability == "slow_disk":
        return _lacks_disks(plan) or slow_disk.obstacle()
    if capability == "memory":
        return next(filter(None, (memory.obstacle(plan.name, each.name) for each in plan.machines)), "")
    return f"the lab cannot do {capability!r}"


def _lacks_disks(plan: LabPlan) -> str:
    """What a machine without a disk of its own suffered, this computer's would suffer."""
    if why := disk.obstacle():
        return why
    bare = [one.name for one in plan.machines if not disk.is_own(directory(plan.name, one.name))]
    return f"{bare[0]} has no disk of its own: holdfast lab down, then up" if bare else ""


def _lacks_nft(plan: LabPlan) -> str:
    """Let the kernel judge a table with all matches that are used, without putting it in force."""
    rules = partitions.lose(plan, (plan.machines[0].name,), 50).rules
    tried = attempt(Cut(plan.name, "try", rules).tried)
    return "" if tried.returncode == 0 else f"nft refuses rules for bridges: {tried.stderr.strip().splitlines()[0]}"
