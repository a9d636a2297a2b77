"""From a seed to the steps of a soak test. It repeats the plan, not the timing."""

import random
from collections import Counter
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from enum import StrEnum
from itertools import pairwise

from holdfast.model.errors import UsageError
from holdfast.model.spec import Spec
from holdfast.soak.features import Runtime
from holdfast.soak.till_source import till_runtime

DISTURBED_SHARE = 1 / 3


class Kind(StrEnum):
    """What happens to a cluster over the years."""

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
    """What hits the command of a step."""

    KILL = "the command is killed"
    POWER_CUT = "a host loses power"


# Faults have no command that could be disturbed.
_FAULTS = (Kind.FULL_DISK, Kind.POWER_CUT)
_NEED_BACKUPS = (Kind.BACKUP, Kind.RESTORE, Kind.STAGING)
_NEED_SITES = (Kind.SITE_SWITCH, Kind.SITE_LOSS)
_NEED_QUORUM = (Kind.ADD_HOST, Kind.REMOVE_HOST, Kind.REPLACE_HOST, Kind.SWITCHOVER)


@dataclass(frozen=True, slots=True)
class Step:
    """One step. ``share``: when it is disturbed, from 0 to 1 of its command's usual time. ``draw``: see `pick`."""

    number: int
    kind: Kind
    disturbance: Disturbance | None
    share: float
    draw: int

    def pick(self, names: Collection[str]) -> str:
        """Return the host or the database that this step is about."""
        return sorted(names)[self.draw % len(names)]

    def __str__(self) -> str:
        return f"{self.number:3}  {self.kind}" + (f", and {self.disturbance}" if self.disturbance else "")


def obstacle(kind: Kind, spec: Spec) -> str:
    """Say why a cluster cannot take a kind of step; "" if it can."""
    if kind is Kind.STAGING and till_runtime(spec) is Runtime.CONTAINER:
        return "a container has no staging copy"
    if kind in _NEED_BACKUPS and not spec.of_kind("backup"):
        return "it needs a backup layer"
    if kind in _NEED_QUORUM and any(len(each.hosts) < 3 for each in spec.by_site[0].of_kind("database")):
        return "it needs three hosts for each database"
    if kind in _NEED_SITES and not spec.sites:
        return "it needs two sites"
    if kind is Kind.STAGING and spec.sites:
        return "it needs a single site"
    return ""


def plan(seed: int, kinds: Sequence[Kind], count: int, tried: Collection[tuple[str, str]] = ()) -> tuple[Step, ...]:
    """Return so many steps, each kind about equally often. A shorter plan is the beginning of a longer one.

    ``tried``: pairs of kinds that have followed each other before. They come again only if no new pair can.
    Raises UsageError when none of the kinds can come next.
    """
    dice, steps, done = random.Random(seed), list[Step](), Counter[Kind]()  # noqa: S311
    for number in range(1, count + 1):
        # One more host at a time, and only that one leaves: the file's own may be named in its layers.
        barred = Kind.ADD_HOST if done[Kind.ADD_HOST] > done[Kind.REMOVE_HOST] else Kind.REMOVE_HOST
        if not (possible := sorted(set(kinds) - {barred})):
            raise UsageError(f"{Kind.ADD_HOST} and {Kind.REMOVE_HOST} take turns: choose both")
        seen = {*tried, *pairwise(each.kind for each in steps)}
        new = [each for each in possible if steps and (steps[-1].kind, each) not in seen]
        # Where no new pair can end, one should be able to begin.
        starts = [each for each in possible if any((each, then) not in seen for then in _after(each, possible))]
        possible = [each for each in new if each in starts] or new or starts or possible
        # Not strictly in rounds, so that a kind can also follow itself.
        least = min(done[each] for each in possible)
        (kind,) = dice.choices(possible, [0.1 ** (done[each] - least) for each in possible])
        is_disturbed = dice.random() < DISTURBED_SHARE and kind not in _FAULTS
        disturbance = dice.choice(list(Disturbance)) if is_disturbed else None
        steps.append(Step(number, kind, disturbance, dice.random(), dice.randrange(1_000_000)))
        done[kind] += 1
    return tuple(steps)


def _after(kind: Kind, possible: Collection[Kind]) -> set[Kind]:
    turns = {Kind.ADD_HOST, Kind.REMOVE_HOST}
    return set(possible) ^ turns if kind in turns else set(possible)
