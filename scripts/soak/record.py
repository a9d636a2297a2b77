"""The soak tests that Holdfast has been through, and the bugs that they found."""

import tomllib
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path

from holdfast.host import records
from scripts.soak.features import Pair

RECORD_FILE = Path(__file__).with_name("record.toml")
MATRIX_PAGE = "docs/soak-matrix.md"


@dataclass(frozen=True, slots=True)
class SoakRun:
    """One soak test. ``steps``: the kinds of the steps that passed, in order. ``failed``: the kind that failed."""

    seed: int
    commit: str
    date: str
    features: tuple[str, ...]
    steps: tuple[str, ...]
    failed: str = ""


@dataclass(frozen=True, slots=True)
class Bug:
    """A bug that a seed exposed, described in ``what``. ``fix`` is the commit that fixed it, or ""."""

    seed: int
    what: str
    fix: str = ""


@dataclass(frozen=True, slots=True)
class Record:
    """All recorded runs and bugs, oldest first."""

    runs: tuple[SoakRun, ...] = ()
    bugs: tuple[Bug, ...] = ()

    def steps_before(self, seed: int) -> set[Pair]:
        """Return the consecutive step pairs of lower seeds only, so that later runs never change a seed's plan."""
        return {pair for run in self.runs if run.seed < seed for pair in pairwise(run.steps)}


def read_record() -> Record:
    """Return the record from `RECORD_FILE`."""
    return records.load(Record, tomllib.loads(RECORD_FILE.read_text(encoding="utf-8")))
