"""Faults: ways to break a running cluster on purpose. These are plain values without side effects.

A fault has a target (``leader``, ``vip_holder``, ``zone:rack1``) that is resolved to hosts when the fault is due. For
those hosts the fault returns injections: the commands that inject it, undo it, and collect evidence. An injection
runs either on a host, reached by SSH, or on the `HYPERVISOR`, which is the computer that runs a lab's machines.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Protocol

from holdfast.core.contract.probes import Output

Argv = tuple[str, ...]
# The host name in injections that act from outside the machines (power, cables, disks). Only a lab has a hypervisor.
HYPERVISOR = ""


@dataclass(frozen=True, slots=True)
class Evidence:
    """A check that an injection has worked. The command runs on the injection's host while the fault is active.

    ``read`` parses the output into a sentence ("1,204 frames dropped"), or "" when there is no evidence.
    """

    argv: Argv
    read: Callable[[Output], str]
    timeout_s: float = 5.0


@dataclass(frozen=True, slots=True)
class Injection:
    """The commands that inject and undo a fault on one host, or on the `HYPERVISOR`.

    ``heal`` undoes the fault. It must be idempotent, and safe to run without ``inject``. A one-off injection, such
    as a kill, has nothing to undo, so its ``heal`` is empty. An injection counts as effective only if every
    check in ``evidence`` confirms it.
    """

    host: str
    inject: tuple[Argv, ...]
    heal: tuple[Argv, ...]
    evidence: tuple[Evidence, ...]

    @property
    def is_one_off(self) -> bool:
        """Whether the injection is a one-off that leaves nothing to undo."""
        return not self.heal


@dataclass(frozen=True, slots=True)
class Targets:
    """The ``hosts`` that a fault's target resolves to, and all hosts of the cluster (``all_hosts``)."""

    hosts: tuple[str, ...]
    all_hosts: tuple[str, ...]


class Hypervisor(Protocol):
    """The computer that runs the machines, if Holdfast controls it. Methods return injections and run nothing.

    Its capabilities are ``power``, ``freeze``, ``cut``, ``loss``, ``delay``, ``slow_disk``, ``full_disk``,
    ``snapshot`` and ``memory``.
    """

    def unavailable_reason(self, capability: str) -> str:
        """Return the reason why a capability is unavailable, or "" if it is available."""

    def power_off(self, *hosts: str) -> Injection:
        """Cut the power of hosts simultaneously, so that they lose unflushed writes. Healing restores the power."""

    def snapshot(self, host: str) -> Injection:
        """Cut a host's power, and save its disk. Healing restores the power."""

    def revert(self, host: str) -> Injection:
        """Cut a host's power, and reset its disk to the last snapshot. Healing restores the power."""

    def freeze(self, host: str) -> Injection:
        """Suspend a whole machine, like a paused virtual machine. Its clock keeps running."""

    def cut(self, directions: tuple[tuple[str, str], ...]) -> Injection:
        """Drop all frames from the first host of each pair to the second. "" stands for all other hosts and clients.

        SSH from the hypervisor always passes.
        """

    def drop_frames(self, hosts: Sequence[str], percent: int) -> Injection:
        """Drop ``percent`` of the frames to and from ``hosts``, except those of SSH from the hypervisor.

        A frame from one of these hosts to another is dropped with the same probability as any other frame.
        """

    def delay(self, host: str, delay_ms: int, jitter_ms: int) -> Injection:
        """Delay every frame to and from a host."""

    def slow_disk(self, host: str, writes_per_s: int) -> Injection:
        """Limit the number of writes per second to a host's disk."""

    def hang_disk(self, host: str) -> Injection:
        """Block all writes to a host's disk. They complete when the fault is healed."""

    def limit_memory(self, host: str) -> Injection:
        """Limit a host's memory to its current usage, so that it thrashes and the OOM killer acts."""


@dataclass(frozen=True, slots=True)
class Fault:
    """One way to break something.

    - ``name``: a short name. With the component as its prefix (``postgres-kill``) it is unique in a design.
    - ``title``: the action, as one sentence in the present tense. ``{hosts}`` stands for the affected hosts.
    - ``target``: the default target; a drill may override it.
    - ``promise``: one sentence that says what must remain true despite the fault.
    - ``diagnosis``: the cause that a diagnosis should find afterwards, as one sentence with ``{hosts}``.
    - ``injections(targets, hypervisor)``: its injections. ``hypervisor`` is None if Holdfast has SSH access only.
    - ``codes``: the IDs of the failure scenarios that it simulates, such as ``A1``.
    - ``hold_s``: how long it stays active; a drill may override this.
    - ``needs``: the hypervisor capabilities that it uses. If there are none, SSH access is enough to inject it.
    - ``is_drill``: whether it is always offered as a drill. Otherwise it is offered only if one of its ``codes`` is
      not covered by a scenario's drill.
    - ``fast``: whether that drill belongs to the ten-minute suite.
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
    """A failover step that an engine logs in the systemd journal.

    ``phase``: ``detect`` (the loss is noticed), ``elect`` (a successor is chosen), ``promote`` (the new leader
    accepts writes) or ``route`` (clients are routed to it). ``pattern``: a regular expression for the message.
    """

    phase: str
    unit: str
    pattern: str
