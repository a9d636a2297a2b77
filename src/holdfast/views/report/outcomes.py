"""What all reports say alike: verdicts, counts and the worst of everything, in words. Pure."""

import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime

from holdfast.drills.history import without_application
from holdfast.drills.record import (
    WORST_FIRST,
    DrillRecord,
    InjectedFault,
    Moment,
    PathNumbers,
    Promise,
    Proof,
    Unsupported,
    Verdict,
)
from holdfast.drills.statistics import rounded_up, seconds
from holdfast.model.grouping import grouped
from holdfast.views.text import counted, listed, unique

_UNITS_S: Mapping[str, float] = {"ms": 0.001, "min": 60.0, "h": 3600.0}
_AMOUNT = re.compile(r"(\d[\d,]*(?:\.\d+)?)\s*(ms|min|h)?\b")
PHASES = ("detect", "elect", "promote", "route")


@dataclass(frozen=True, slots=True)
class Worst:
    """A promise over all drills: the worst that was measured, in which drill, and in how many it was measured."""

    promise: Promise
    drill: str
    drills: int


def duration(value_s: float | None) -> str:
    """Return a length of time for people, rounded up: ``830 ms``, ``21.4 s``, ``12 min 5 s``; ``–`` for None."""
    if value_s is None or value_s < 120:
        return seconds(value_s)
    minutes, rest = divmod(int(rounded_up(value_s, 0)), 60)
    return f"{minutes} min {rest} s" if rest else f"{minutes} min"


def at(moment_s: float) -> str:
    """Return a moment of the drill's clock for people."""
    return f"{moment_s:.1f} s"


def day(iso: str) -> str:
    """Return a moment as ``2026-11-21 05:11:02 UTC``; words that are no moment as they are."""
    try:
        return f"{datetime.fromisoformat(iso).astimezone(UTC):%Y-%m-%d %H:%M:%S} UTC"
    except ValueError:
        return iso


def setting(proof: Proof) -> dict[str, str]:
    """Return what was proven where, by what it is called; "" for what is not known."""
    return {
        "cluster": proof.cluster,
        "design": proof.digest,
        "promised": "; ".join(f"{name}: {target}" for name, target in proof.promises.items()),
        "holdfast": proof.holdfast,
        "engines": ", ".join(f"{name} {version}" for name, version in proof.engines.items()),
        "suite": f"{proof.suite}, seed {proof.seed}",
        "begun": f"{day(proof.begun)}, {duration(proof.length_s)} long",
        "machine": proof.machine,
    }


def number(value: int | None) -> str:
    """Return a count with its thousands apart; ``–`` for None."""
    return "–" if value is None else f"{value:,}"


def tally(proof: Proof) -> Counter[Verdict]:
    """Return how many drills ended with each verdict."""
    return Counter(each.verdict for each in proof.drills)


def headline(proof: Proof) -> str:
    """Return the outcome of all drills in one short sentence."""
    counts, every = tally(proof), len(proof.drills)
    if not every:
        return "No drill was run"
    if counts[Verdict.KEPT] == every:
        return (
            "Every promise was kept in the only drill" if every == 1 else f"Every promise was kept in {every} drills"
        )
    parts = [f"{counts[each]} {each.value}" for each in WORST_FIRST if counts[each]]
    return f"{', '.join(parts)}, of {counted(every, 'drill')}"


def is_write(path: PathNumbers) -> bool:
    """Return whether a path writes."""
    return "write" in without_application(path.name).lower().split()


def writes(proof: Proof) -> int:
    """Return how many writes were acknowledged in all drills."""
    return sum(path.acknowledged for drill in proof.drills for path in drill.paths if is_write(path))


def faults(proof: Proof) -> tuple[InjectedFault, ...]:
    """Return every fault that was injected."""
    return tuple(injected for drill in proof.drills for injected in drill.faults)


def violations(drills: Iterable[DrillRecord]) -> int:
    """Return how many rules and promises were found broken, and how often an invariant was seen violated."""
    every = tuple(drills)
    found = [each.verdict for drill in every for each in drill.checks]
    found += [each.verdict for drill in every for each in drill.promises]
    return found.count(Verdict.BROKEN) + sum(len(moments(drill, "violation")) for drill in every)


def claim(proof: Proof) -> str:
    """Return what was seen and of how much: counts and the seed, for nothing more can be said."""
    injected = [each for each in faults(proof) if each.confirmed]
    seen = f"{counted(len(proof.drills), 'drill')}, {_many(writes(proof), 'acknowledged write')}"
    return f"{_seen_broken(proof)} in {seen}, {counted(len(injected), 'fault')}, seed {proof.seed}"


def _seen_broken(proof: Proof) -> str:
    found, broken = violations(proof.drills), tally(proof)[Verdict.BROKEN]
    if found:
        return counted(found, "violation")
    # A drill can be broken by what is no rule and no promise, a cluster that stays ill for one.
    return f"{counted(broken, 'broken drill')}" if broken else "no violation"


def _many(value: int, noun: str) -> str:
    return f"{number(value)} {noun}{'' if value == 1 else 's'}"


def path_names(drills: Iterable[DrillRecord]) -> tuple[str, ...]:
    """Return the names of all paths, in the order they first appear."""
    return unique(path.name for drill in drills for path in drill.paths)


def gap(drill: DrillRecord, name: str) -> float | None:
    """Return the longest gap of a path in seconds; None when the drill did not watch it."""
    return next((path.longest_gap_s for path in drill.paths if path.name == name), None)


def lost(paths: Sequence[PathNumbers]) -> int | None:
    """Return how many acknowledged writes were lost; None when nothing was read back."""
    known = [path.lost for path in paths if path.lost is not None]
    return sum(known) if known else None


def where_lost(paths: Sequence[PathNumbers]) -> str:
    """Return on which paths writes were lost, and which could not be read back; "" when none and all could."""
    gone = unique(path.name for path in paths if path.lost)
    blind = unique(path.name for path in paths if is_write(path) and path.lost is None and path.acknowledged)
    return "; ".join((*gone, *(f"{name} not read back" for name in blind)))


def loss(paths: Sequence[PathNumbers]) -> str:
    """Return how many acknowledged writes were lost and on which paths, in words: ``3 (write order)``."""
    where = where_lost(paths)
    return f"{number(lost(paths))} ({where})" if where else number(lost(paths))


def worst_promises(drills: Iterable[DrillRecord]) -> tuple[Worst, ...]:
    """Return every promise with the worst that was measured of it."""
    groups = grouped(((each.sentence, each.target), (each, run.title)) for run in drills for each in run.promises)
    return tuple(_worst(own) for own in groups.values())


def _worst(own: Sequence[tuple[Promise, str]]) -> Worst:
    promise, drill = max(own, key=lambda each: (-WORST_FIRST.index(each[0].verdict), amount(each[0].measured)))
    return Worst(promise, drill, len(own))


def amount(words: str) -> float:
    """Return the first amount in words, times in seconds (``830 ms`` is 0.83); -1 when there is none."""
    found = _AMOUNT.search(words)
    return float(found[1].replace(",", "")) * _UNITS_S.get(found[2] or "", 1.0) if found else -1.0


def phases(drill: DrillRecord) -> tuple[tuple[str, float], ...]:
    """Return the phases of the failover, the known ones in their order, then any others by time."""
    known = [(name, drill.phases_s[name]) for name in PHASES if name in drill.phases_s]
    others = sorted((item for item in drill.phases_s.items() if item[0] not in PHASES), key=lambda item: item[1])
    return (*known, *others)


def healed(drill: DrillRecord) -> str:
    """Return how the cluster recovered."""
    if drill.by_hand:
        return f"by hand: {drill.by_hand}"
    if drill.whole_after_s is None:
        return "not healthy in the end"
    return f"by itself, {duration(drill.whole_after_s)} after the fault was over"


def old_side(drill: DrillRecord) -> str:
    """Return how long the cut-off side still acknowledged writes."""
    if drill.old_side_acked_s is None:
        return "not watched"
    if drill.old_side_acked_s <= 0:
        return "acknowledged nothing after the fault"
    return f"acknowledged writes for {duration(drill.old_side_acked_s)} after the fault"


def happened(moment: Moment) -> str:
    """Return what happened, its host before it unless the words name that already."""
    named = set(re.findall(r"[\w.-]+", moment.text)) >= set(re.findall(r"[\w.-]+", moment.host))
    return moment.text if named else f"{moment.host}: {moment.text}"


def whom(injected: InjectedFault) -> str:
    """Return where a fault was injected: the word and the hosts it meant then."""
    hosts = listed(injected.hosts, 9)
    return f"{injected.target} = {hosts}" if injected.target and injected.target != hosts else hosts or "nobody"


def when(injected: InjectedFault) -> str:
    """Return when a fault was in force."""
    if injected.to_s <= injected.from_s:
        return f"at {at(injected.from_s)}"
    switch = ", ended by its dead man's switch" if injected.by_switch else ""
    return f"{at(injected.from_s)} to {at(injected.to_s)}{switch}"


def unaimed(fault: Unsupported) -> str:
    """Return what a fault would do; its title may still have a place for the hosts that it would have hit."""
    return fault.title.replace("{hosts}", "a host")


def moments(drill: DrillRecord, *kinds: str) -> tuple[Moment, ...]:
    """Return the moments of some kinds, by time."""
    return tuple(sorted((each for each in drill.moments if each.kind in kinds), key=lambda each: each.at_s))
