"""The record of a drill: all observations in one frozen value, from which reports are rendered."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from holdfast.common.stored_keys import stored_keys
from holdfast.common.verdict import Verdict

WORST_FIRST = (Verdict.BROKEN, Verdict.UNKNOWN, Verdict.KEPT)


def worst(verdicts: Iterable[Verdict]) -> Verdict:
    """Return the worst verdict (broken, then unknown, then kept), or unknown if there are none."""
    present = set(verdicts)
    return next((verdict for verdict in WORST_FIRST if verdict in present), Verdict.UNKNOWN)


@stored_keys(undone_by_timer="by_switch")
@dataclass(frozen=True, slots=True)
class InjectedFault:
    """One fault as it was injected; times are seconds of the drill's clock.

    - ``target``: the name by which the scenario selects the affected hosts, such as ``leader``.
    - ``hosts``: the hosts that the target referred to when the fault was injected.
    - ``evidence``: sentences showing that the fault took effect.
    - ``undone_by_timer``: whether the fault was undone by the safety timer on the machine, and not by the drill. The
      timer exists in case the drill is killed.
    """

    fault: str
    title: str
    target: str
    hosts: tuple[str, ...]
    from_s: float
    to_s: float
    evidence: tuple[str, ...]
    undone_by_timer: bool = False

    @property
    def is_confirmed(self) -> bool:
        """Whether there is evidence that the fault took effect."""
        return bool(self.evidence)


@dataclass(frozen=True, slots=True)
class Moment:
    """An event observed during a drill.

    ``kind``: ``role``, ``alarm``, ``violation``, ``milestone`` or ``maintenance``. ``until_s``: when the event ended,
    or None if it has no duration or lasted to the end of the drill.
    """

    at_s: float
    kind: str
    text: str
    host: str = ""
    until_s: float | None = None


@dataclass(frozen=True, slots=True)
class PathStatistics:
    """The statistics of one type of request (``read page``, ``write order``, ``sql write``, ``cache write``, …).

    - ``acknowledged``, ``failed``, ``indeterminate``: the number of requests with each outcome.
    - ``took_effect``: the number of indeterminate writes that were present at the end.
    - ``lost``: the number of acknowledged writes that were missing at the end; None if nothing could be read back.
    - ``gap_from_s``: when the longest gap between two successes began.
    - ``recovered_s``: the time from the first fault to the first success after the longest gap; None if there was no
      fault or no such success.
    - ``p50_s``, ``p99_s``, ``p999_s``: latency percentiles of the acknowledged requests, from their scheduled start.
    """

    name: str
    acknowledged: int
    failed: int
    indeterminate: int
    took_effect: int | None
    lost: int | None
    longest_gap_s: float
    gap_from_s: float
    recovered_s: float | None
    p50_s: float | None
    p99_s: float | None
    p999_s: float | None


@dataclass(frozen=True, slots=True)
class CheckResult:
    """The result of checking one rule. ``text`` has the counts. ``examples`` has keys or times of violations."""

    rule: str
    verdict: Verdict
    text: str
    examples: tuple[str, ...] = ()

    @property
    def description(self) -> str:
        """The text, followed by the examples if there are any."""
        return f"{self.text} (for example {', '.join(self.examples)})" if self.examples else self.text


@dataclass(frozen=True, slots=True)
class Promise:
    """A guarantee that a drill tests, stated in ``sentence``, with its ``target`` and its ``measured`` value."""

    sentence: str
    target: str
    measured: str
    verdict: Verdict


@dataclass(frozen=True, slots=True)
class LatencyPoint:
    """One request in the latency plot: its type (``path``), scheduled start, duration and outcome."""

    path: str
    at_s: float
    took_s: float
    outcome: str


@stored_keys(
    started_at="begun",
    old_leader_acked_s="old_side_acked_s",
    healthy_after_s="whole_after_s",
    manual_repair_reason="by_hand",
    repeat_command="repeat",
)
@dataclass(frozen=True, slots=True)
class DrillRecord:
    """The complete record of one drill.

    - ``started_at``: the wall-clock time of its start, in ISO 8601.
    - ``phases_s``: the seconds from the first fault to each phase of the failover (``detect``, ``elect``, ``promote``
      and ``route``), according to the engines' journals.
    - ``old_leader_acked_s``: how long after the fault the old leader still acknowledged writes; None if not measured.
    - ``healthy_after_s``: the time from undoing the last fault until the cluster was healthy; None if it did not
      become healthy.
    - ``manual_repair_reason``: why the cluster needs manual repair, or "" if it does not.
    - ``diagnosis``: what an operator should have concluded from the faults.
    - ``repeat_command``: the command that repeats the drill.
    """

    name: str
    title: str
    verdict: Verdict
    reason: str
    started_at: str
    seed: int
    length_s: float
    faults: tuple[InjectedFault, ...]
    promises: tuple[Promise, ...]
    checks: tuple[CheckResult, ...]
    paths: tuple[PathStatistics, ...]
    moments: tuple[Moment, ...]
    points: tuple[LatencyPoint, ...] = ()
    phases_s: Mapping[str, float] = field(default_factory=dict)
    old_leader_acked_s: float | None = None
    healthy_after_s: float | None = None
    manual_repair_reason: str = ""
    diagnosis: str = ""
    repeat_command: str = ""


@dataclass(frozen=True, slots=True)
class Unsupported:
    """A drill or a known disaster that cannot be tested on this cluster, and the reason.

    A known disaster is a kind of failure that has a code in `faults.catalogue`, such as ``E7`` for a clock that
    jumps. ``codes`` lists the disasters that stay untested.
    """

    name: str
    title: str
    codes: tuple[str, ...]
    reason: str


@stored_keys(started_at="begun", holdfast_version="holdfast", engine_versions="engines", repeat_command="repeat")
@dataclass(frozen=True, slots=True)
class Proof:
    """A complete run of ``holdfast drill prove``: the tested cluster, the software versions, and all drills.

    - ``digest``: the hash of the design, which is the cluster's desired state.
    - ``holdfast_version``, ``engine_versions``: the version of Holdfast, and the installed version of each engine.
    - ``started_at``: the wall-clock time of the start, in ISO 8601.
    - ``machine``: a description of the computer that ran the drills.
    - ``promises``: the cluster's targets, such as its recovery time, by name.
    - ``repeat_command``: the command that repeats the run.
    - ``topology_svg``: the diagram of the design.
    - ``limits``: sentences that say what the run does not prove.
    """

    cluster: str
    digest: str
    holdfast_version: str
    engine_versions: Mapping[str, str]
    suite: str
    seed: int
    started_at: str
    length_s: float
    machine: str
    promises: Mapping[str, str]
    drills: tuple[DrillRecord, ...]
    unsupported: tuple[Unsupported, ...]
    repeat_command: str
    topology_svg: str = ""
    limits: tuple[str, ...] = ()
