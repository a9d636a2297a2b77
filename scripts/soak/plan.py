"""Derive the steps of a soak test from a seed. The seed reproduces the plan, but not the timing."""

import random
from collections import Counter
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from enum import StrEnum
from itertools import pairwise

from holdfast.common.errors import UsageError
from holdfast.config.spec import Spec
from scripts.soak.features import Runtime
from scripts.soak.till_source import till_runtime

DISTURBED_SHARE = 1 / 3


class Kind(StrEnum):
    """A kind of step: an operation or fault that a cluster goes through over the years."""

    RELEASE = "release"
    ROLLBACK = "rollback"
    SETTING = "setting"
    PATCH = "patch"
    ROTATE = "rotate"
    BACKUP = "backup"
    RESTORE = "restore"
    ADD_HOST = "add-host"
    REMOVE_HOST = "remove-host"
    REPLACE_HOST = "replace-host"
    SWITCHOVER = "switchover"
    SITE_SWITCH = "site-switch"
    SITE_LOSS = "site-loss"
    STAGING = "staging"
    JOIN = "join"
    UPGRADE = "upgrade"
    FULL_DISK = "full-disk"
    POWER_CUT = "power-cut"


class Disturbance(StrEnum):
    """A fault that interrupts the command of a step."""

    KILL = "the command is killed"
    POWER_CUT = "a host loses power"


# Faults have no command that could be disturbed.
_FAULTS = (Kind.FULL_DISK, Kind.POWER_CUT)
_NEED_BACKUPS = (Kind.BACKUP, Kind.RESTORE, Kind.STAGING)
_NEED_SITES = (Kind.SITE_SWITCH, Kind.SITE_LOSS)
_NEED_QUORUM = (Kind.ADD_HOST, Kind.REMOVE_HOST, Kind.REPLACE_HOST, Kind.SWITCHOVER)


@dataclass(frozen=True, slots=True)
class Step:
    """One step. ``share``: when it is disturbed, as a fraction of its command's usual time. ``draw``: see `pick`."""

    number: int
    kind: Kind
    disturbance: Disturbance | None
    share: float
    draw: int

    def pick(self, names: Collection[str]) -> str:
        """Choose the host or database for this step from ``names``, by the random number ``draw``."""
        return sorted(names)[self.draw % len(names)]

    def __str__(self) -> str:
        return f"{self.number:3}  {self.kind}" + (f", and {self.disturbance}" if self.disturbance else "")


def unsupported_reason(kind: Kind, spec: Spec) -> str:
    """Return the reason why a cluster cannot run a kind of step, or "" if it can."""
    if kind is Kind.STAGING and till_runtime(spec) is Runtime.CONTAINER:
        return "a container has no staging copy"
    if kind in _NEED_BACKUPS and not spec.of_kind("backup"):
        return "it needs a backup layer"
    if kind in _NEED_QUORUM and any(len(layer.hosts) < 3 for layer in spec.by_site[0].of_kind("database")):
        return "it needs three hosts for each database"
    if kind in _NEED_SITES and not spec.sites:
        return "it needs two sites"
    if kind is Kind.STAGING and spec.sites:
        return "it needs a single site"
    return ""


def plan_steps(
    seed: int, kinds: Sequence[Kind], count: int, tried: Collection[tuple[str, str]] = ()
) -> tuple[Step, ...]:
    """Return ``count`` steps, with each kind about equally often. A shorter plan is a prefix of a longer one.

    ``tried`` has the pairs of consecutive kinds from earlier runs. They are repeated only if no new pair is possible.
    Raises UsageError when none of the kinds can come next.
    """
    rng, steps, counts = random.Random(seed), list[Step](), Counter[Kind]()
    for number in range(1, count + 1):
        # Add one host at a time and remove only that host: the file's layers may name the original hosts.
        excluded = Kind.ADD_HOST if counts[Kind.ADD_HOST] > counts[Kind.REMOVE_HOST] else Kind.REMOVE_HOST
        if not (candidates := sorted(set(kinds) - {excluded})):
            raise UsageError(f"{Kind.ADD_HOST} and {Kind.REMOVE_HOST} take turns: choose both")
        seen_pairs = {*tried, *pairwise(step.kind for step in steps)}
        ends_new_pair = [option for option in candidates if steps and (steps[-1].kind, option) not in seen_pairs]
        # If no kind completes a new pair, prefer a kind that can start one.
        starts_new_pair = [
            option
            for option in candidates
            if any((option, next_kind) not in seen_pairs for next_kind in _possible_successors(option, candidates))
        ]
        candidates = (
            [option for option in ends_new_pair if option in starts_new_pair]
            or ends_new_pair
            or starts_new_pair
            or candidates
        )
        # Not strictly in rounds, so that a kind can also follow itself.
        min_count = min(counts[option] for option in candidates)
        (kind,) = rng.choices(candidates, [0.1 ** (counts[option] - min_count) for option in candidates])
        is_disturbed = rng.random() < DISTURBED_SHARE and kind not in _FAULTS
        disturbance = rng.choice(list(Disturbance)) if is_disturbed else None
        steps.append(Step(number, kind, disturbance, rng.random(), rng.randrange(1_000_000)))
        counts[kind] += 1
    return tuple(steps)


def _possible_successors(kind: Kind, candidates: Collection[Kind]) -> set[Kind]:
    alternating = {Kind.ADD_HOST, Kind.REMOVE_HOST}
    return set(candidates) ^ alternating if kind in alternating else set(candidates)
