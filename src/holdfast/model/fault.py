"""Faults: ways to break a running cluster on purpose, as values. Nothing here does anything.

A fault is aimed at a word (``leader``, ``vip_holder``, ``zone:rack1``) that is resolved when the fault is due. For
the hosts that it means then, the fault has injections: commands for one place each, the commands that undo them, and
one that gives evidence. A place is a host, reached by SSH, or HYPERVISOR: the computer that runs a lab's machines.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Protocol

from holdfast.model.probes import Output

Argv = tuple[str, ...]
# The place of injections that come from under the machines (power, cables, disks): only a lab has it.
HYPERVISOR = ""


@dataclass(frozen=True, slots=True)
class Evidence:
    """What shows that an injection works: a command for its place, run while it is in force, and a pure reader.

    ``read`` returns a sentence with the numbers ("1,204 frames dropped"), or "" when there is no evidence.
    """

    argv: Argv
    read: Callable[[Output], str]
    timeout_s: float = 5.0


@dataclass(frozen=True, slots=True)
class Injection:
    """What is done on one place.

    ``heal`` must be safe to run twice, and without ``inject`` having run. ``evidence``: all of them must hold.
    ``once``: it is over as soon as it is done (a kill); nothing has to be undone, ``heal`` is empty.
    """

    place: str
    inject: tuple[Argv, ...]
    heal: tuple[Argv, ...]
    evidence: tuple[Evidence, ...]

    @property
    def once(self) -> bool:
        """Whether it leaves nothing in force that would have to be undone."""
        return not self.heal


@dataclass(frozen=True, slots=True)
class Targets:
    """Where a fault is injected: the hosts that its word means, and all hosts of the cluster."""

    hosts: tuple[str, ...]
    everyone: tuple[str, ...]


class Hypervisor(Protocol):
    """The computer that runs the machines, where it is ours. Methods return injections; none does anything yet.

    ``lacks(capability)``: why ``power``, ``freeze``, ``cut``, ``loss``, ``delay``, ``slow_disk``, ``full_disk``,
    ``snapshot`` or ``memory`` cannot be used here, "" when it can.
    """

    def lacks(self, capability: str) -> str:
        """Return why this hypervisor cannot do that, "" when it can."""

    def power_off(self, *hosts: str) -> Injection:
        """Cut the power of hosts at the same moment: they lose what they have not flushed. Healing gives it back."""

    def snapshot(self, host: str) -> Injection:
        """Cut a host's power, and save its disk. Healing gives the power back."""

    def revert(self, host: str) -> Injection:
        """Cut a host's power, and reset its disk to the last snapshot. Healing gives the power back."""

    def freeze(self, host: str) -> Injection:
        """Stop all of a machine at once, as a paused virtual machine; its clock goes on."""

    def cut(self, directions: tuple[tuple[str, str], ...]) -> Injection:
        """Drop all frames from the first host of each pair to the second. "" stands for all others and clients.

        SSH from this computer always passes.
        """

    def lose(self, hosts: Sequence[str], percent: int) -> Injection:
        """Drop that share of all frames to and from hosts, once for each frame, SSH of this computer excepted."""

    def delay(self, host: str, delay_ms: int, jitter_ms: int) -> Injection:
        """Delay every frame to and from a host."""

    def slow_disk(self, host: str, writes_per_s: int) -> Injection:
        """Let few writes a second reach a host's disk."""

    def hang_disk(self, host: str) -> Injection:
        """Let no write reach a host's disk; all of them wait, and end when it is healed."""

    def limit_memory(self, host: str) -> Injection:
        """Leave a host no more memory than its processes hold: it thrashes, and the OOM killer acts."""


@dataclass(frozen=True, slots=True)
class Fault:
    """One way to break something.

    - ``name``: short, unique in a design after its component was put before it (``postgres-kill``).
    - ``title``: what is done, one sentence in the present tense with ``{hosts}``.
    - ``target``: the word it is aimed at unless a drill aims elsewhere.
    - ``promise``: what must hold nevertheless, one sentence.
    - ``diagnosis``: the correct diagnosis afterwards, one sentence with ``{hosts}``.
    - ``codes``: where it stands in the catalogue of faults (``A1``).
    - ``hold_s``: how long it stays in force, in seconds, unless a drill says otherwise.
    - ``injections(targets, hypervisor)``: what is done. ``hypervisor`` is None where nothing is ours but SSH.
    - ``needs``: capabilities of the hypervisor it uses; none: it is done over SSH alone, and safe to do so.
    - ``is_drill``: it is a drill by itself, though the catalogue has no code for it. ``fast``: that drill belongs
      to the suite of ten minutes.
    """

    name: str
    title: str
    target: str
    promise: str
    diagnosis: str
    injections: Callable[[Targets, Hypervisor | None], tuple[Injection, ...]]
    codes: tuple[str, ...] = ()
    hold_s: float = 20.0
    needs: tuple[str, ...] = ()
    is_drill: bool = False
    fast: bool = False


@dataclass(frozen=True, slots=True)
class Milestone:
    """A step of a failover that an engine writes into its journal.

    ``phase``: ``detect`` (the loss is noticed), ``elect`` (who takes over is agreed), ``promote`` (the new leader
    accepts writes) or ``route`` (clients are led there). ``pattern``: a regular expression for the message.
    """

    phase: str
    unit: str
    pattern: str
