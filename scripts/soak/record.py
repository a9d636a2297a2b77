"""The steps that soak tests have passed, so that later seeds try other sequences."""

import json
import re
import tomllib
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path

from holdfast.host import records
from scripts.soak.features import Pair
from scripts.soak.plan import Kind

RECORD_FILE = Path(__file__).with_name("record.toml")


@dataclass(frozen=True, slots=True)
class SoakRun:
    """One soak test. ``steps``: the kinds of the steps that passed, in order."""

    seed: int
    steps: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Record:
    """All recorded runs, oldest first."""

    runs: tuple[SoakRun, ...] = ()

    def steps_before(self, seed: int) -> set[Pair]:
        """Return the consecutive step pairs of lower seeds only, so that later runs never change a seed's plan."""
        return {pair for run in self.runs if run.seed < seed for pair in pairwise(run.steps)}


def read_record(path: Path = RECORD_FILE) -> Record:
    """Return the runs that are recorded in ``path``."""
    return records.load(Record, tomllib.loads(path.read_text(encoding="utf-8")))


def record_run(seed: int, output: str, path: Path = RECORD_FILE) -> None:
    """Append the steps that passed according to a soak test's ``output``."""
    steps = re.findall(rf"^ *\d+  ({'|'.join(Kind)})\b.* are there", output, re.MULTILINE)
    with path.open("a") as record:
        record.write(f"\n[[runs]]\nseed = {seed}\nsteps = {json.dumps(steps)}\n")
