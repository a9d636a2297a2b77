"""The soak tests that Holdfast has been through, and the bugs that they found."""

import tomllib
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path

from holdfast.host import records
from holdfast.model.spec import Spec
from holdfast.soak.features import Pair, features_of, pairs_of

RECORD = Path(__file__).with_name("record.toml")
PAGE = "docs/soak-matrix.md"


@dataclass(frozen=True, slots=True)
class SoakRun:
    """``steps``: the kinds of those that passed, in order. ``failed``: the kind of the next one, if it did not."""

    seed: int
    commit: str
    date: str
    features: tuple[str, ...]
    steps: tuple[str, ...]
    failed: str = ""


@dataclass(frozen=True, slots=True)
class Bug:
    """What a seed has found. ``fix``: the commit, "" while there is none."""

    seed: int
    what: str
    fix: str = ""


@dataclass(frozen=True, slots=True)
class Record:
    """All of both, the oldest first."""

    runs: tuple[SoakRun, ...] = ()
    bugs: tuple[Bug, ...] = ()

    def steps_before(self, seed: int) -> set[Pair]:
        """Return the pairs of steps that lower seeds have run. Its own run, or a later one, changes no plan."""
        return {pair for each in self.runs if each.seed < seed for pair in pairwise(each.steps)}

    def untried(self, spec: Spec) -> list[Pair]:
        """Return the pairs of a file's features that no run has passed with."""
        tried = [set(each.features) for each in self.runs if not each.failed]
        return [pair for pair in pairs_of(features_of(spec)) if not any(each.issuperset(pair) for each in tried)]


def read_record() -> Record:
    """Return the record that this Holdfast came with."""
    return records.load(Record, tomllib.loads(RECORD.read_text(encoding="utf-8")))
