"""Seeded power cuts in the middle of a command: which cases there are, and how the moment of each is found."""

import json
import random
import re
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest

from holdfast.state.history import runs_folder
from scripts.soak.receipts import Rewind
from tests.support.lab.checkout import TILLS, Till
from tests.support.lab.cluster import LabCluster, short

COMMANDS = ("release", "apply", "backup", "restore", "patch")
HOSTS = ("a", "b", "c")
ROUNDS = 12
COMMAND_S = 900.0
# In the journal of a run, a step begins with a line that is no waiting and no word of a host's.
STEP = r"(?!waiting|continuing|\w+: )"


@dataclass(frozen=True, slots=True)
class Case:
    """One cut. ``share``: how far the command has come, 0 to 1. ``whole``: a restore is of a database, not a table.

    A cut of one server hits ``host``, or if it is ``aimed`` the one that the command is at.
    """

    number: int
    command: str
    everyone: bool
    till: Till
    whole: bool
    share: float
    host: str
    aimed: bool

    @property
    def name(self) -> str:
        """Such as ``04-restore-all-postgres-whole``."""
        engine = () if self.command in ("backup", "patch") else (self.till.engine,)
        part = ("whole" if self.whole else "table",) if self.command == "restore" else ()
        return "-".join((f"{self.number:02}", self.command, "all" if self.everyone else "one", *engine, *part))


def cases(seed: int) -> Iterator[Case]:
    """Yield all cases. Three rounds in a row have each command with both engines, and with one and all servers."""
    draw = random.Random(seed)
    # A command is cut once in each twelfth of its course.
    parts = {command: draw.sample(range(ROUNDS), ROUNDS) for command in COMMANDS}
    for turn in range(ROUNDS):
        for place, command in enumerate(COMMANDS):
            yield Case(
                number=turn * len(COMMANDS) + place + 1,
                command=command,
                everyone=(turn + place) % 3 == 0,
                till=TILLS[turn % 2],
                whole=turn % 4 < 2,
                share=(parts[command][turn] + draw.random()) / ROUNDS,
                host=draw.choice(HOSTS),
                aimed=draw.random() < 2 / 3,
            )


@dataclass(frozen=True, slots=True)
class Command:
    """A command that is ready to be given. ``undone``: says what it has left undone in the end, "" for nothing.

    ``steps``: the numbers of those that may be cut, 0 being all before the first; each takes about ``step_s``, and
    begins with a line that ``step`` matches. Steps, unlike seconds, are the same on every computer.
    """

    words: tuple[str, ...]
    steps: range
    step_s: float
    step: str = STEP
    undone: Callable[[], str] = str
    rewind: Rewind | None = None

    def moment(self, share: float) -> tuple[int, float]:
        """Return the step that a share of its course falls into, and how long (s) after that has begun."""
        index, rest = divmod(share * len(self.steps), 1)
        return self.steps[int(index)], rest * self.step_s


class Operator:
    """A command that runs beside the test, followed by the journal of its run."""

    def __init__(self, command: Command, process: "subprocess.Popen[bytes]", runs: Path, earlier: set[Path]) -> None:
        self._command, self._process, self._runs, self._earlier = command, process, runs, earlier

    def reaches(self, share: float) -> bool:
        """Wait until the command has come so far; return False when it is done before. Fails when it fails."""
        number, delay_s = self._command.moment(share)
        due_s, end_s = None, time.monotonic() + COMMAND_S
        while self._process.poll() is None:
            now_s = time.monotonic()
            if due_s is None and len(self.steps()) > number:
                due_s = now_s + delay_s
            if due_s is not None and now_s >= due_s and not self.has_ended():
                return True
            assert now_s < end_s, f"it stands still after {self.steps()}"
            time.sleep(0.02)
        if self._process.returncode:
            pytest.fail(f"holdfast {' '.join(self._command.words)} failed without any cut")
        return False

    def steps(self) -> list[str]:
        """Return the steps that have begun; none before the command has a run."""
        found = []
        for run in self._own():
            journal = run / "journal.jsonl"
            # The last line may be half written.
            lines = journal.read_text().split("\n")[:-1] if journal.exists() else []
            texts = (json.loads(line)["text"] for line in lines)
            found += ["the beginning", *(text for text in texts if re.match(self._command.step, text))]
        return found

    def has_ended(self) -> bool:
        """Tell whether the run has its result."""
        return any((run / "result.json").exists() for run in self._own())

    def _own(self) -> list[Path]:
        return sorted(set(self._runs.iterdir()) - self._earlier)


@contextmanager
def operator(cluster: LabCluster, command: Command) -> Iterator[Operator]:
    """Give a command. When the block ends it is killed, as its connections are dead; what it has said is printed."""
    runs, said = runs_folder(cluster.file), cluster.folder / "said.txt"
    earlier, argv = set(runs.iterdir()), cluster.argv(*command.words)
    with said.open("w") as file, subprocess.Popen(argv, stdout=file, stderr=file) as process:
        try:
            yield Operator(command, process, runs, earlier)
        finally:
            process.kill()
            cluster.refuse_secrets(said.read_text(), " ".join(command.words))
            print(f"$ holdfast {' '.join(command.words)}\n{short(said.read_text())}")


def victims(case: Case, step: str) -> tuple[str, ...]:
    """Return the hosts that lose their power during a step."""
    named = re.search(rf"(?:^|@| on )({'|'.join(HOSTS)})\b", step)
    return HOSTS if case.everyone else (named[1] if named and case.aimed else case.host,)
