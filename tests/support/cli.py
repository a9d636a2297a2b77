"""The command line in this process, before servers that are as their design wants them but for the application."""

import io
import shutil
from copy import deepcopy
from dataclasses import dataclass, field, replace
from pathlib import Path
from unittest.mock import Mock

import pytest

import holdfast.cli
from holdfast.common.errors import Exit
from holdfast.core import agent, opening
from holdfast.core.contract.probes import Output
from holdfast.ssh.connection import Address, SilenceError, Wire
from holdfast.state.releases import Releases
from tests.support.cluster_files import cached_design
from tests.support.fake_machine import Data, Machine
from tests.support.probing import http_answer
from tests.support.project import ROOT


@dataclass
class Settled(Machine):
    """A server on which all is done but releases of the application.

    ``live`` is the folder of the one it runs; with the release ``unfit`` it is not healthy.
    """

    live: str = ""
    unfit: str = ""
    locked: bool = False
    # What any command prints that is not the agent's.
    says: str = ""

    def __post_init__(self) -> None:
        self.ledger |= {"design": "an earlier one", "version": "1.0.0"}

    def answer(self, argv: tuple[str, ...], stdin: bytes) -> Output:
        """Answer as a `Machine`, or say what was put into its mouth."""
        found = super().answer(argv, stdin)
        return found if argv == agent.ARGV else replace(found, stdout=self.says)

    def _state(self, part: Data) -> Data:
        if not _is_release(part):
            return {"state": "same"}
        self.live = self.live or part["target"]
        return {"state": "same" if part["target"] == self.live else "differs", "reason": "it points elsewhere"}

    def _do(self, member: str, part: Data) -> None:
        self.done.append(part["key"])
        if _is_release(part):
            self.live = part["target"]

    def _observe(self, request: Data) -> list[Data]:
        well, sick = http_answer("") | {"notes": [], "created": [], "stray": {}}, {"error": "refused"}
        found = sick if self.unfit and self.live.endswith(self.unfit) else well
        return [{"event": "answer", "answer": {probe["key"]: found for probe in request["probes"]}}]

    def _hold(self, request: Data) -> list[Data]:
        return [{"event": "answer", "answer": {"held": not self.locked, "holder": "somebody", "running_task": {}}}]


def _is_release(part: Data) -> bool:
    return bool(part["kind"] == "link" and part["path"].endswith("/current"))


class Person:
    """Standard input with somebody at the terminal, who answers by a word or presses Ctrl-C."""

    def __init__(self, answer: str) -> None:
        self._answer = answer

    def isatty(self) -> bool:
        return True

    def readline(self) -> str:
        if self._answer == "^C":
            raise KeyboardInterrupt
        return f"{self._answer}\n"


@dataclass
class Desk:
    """A folder with a cluster file, and somebody who types."""

    folder: Path
    monkeypatch: pytest.MonkeyPatch
    capsys: pytest.CaptureFixture[str]
    machines: dict[str, Settled] = field(default_factory=lambda: {name: Settled(name) for name in "abc"})
    down: set[str] = field(default_factory=set)

    def __post_init__(self) -> None:
        self.monkeypatch.chdir(self.folder)
        self.monkeypatch.setattr(opening, "connect", self._connect)
        self.monkeypatch.setattr(opening, "make_design", cached_design)

    async def _connect(self, where: Address) -> Wire:
        if where.host in self.down:
            raise SilenceError(f"{where.host} ({where.address}): no answer on port 22")
        return self.machines[where.host].wire()

    def holdfast(self, *words: str, answer: str = "") -> tuple[int, str, str]:
        """Run the command line; return its exit code, what it printed, and what it said. ``answer``: see `Person`."""
        if answer:
            self.monkeypatch.setattr("sys.stdin", Person(answer))
        with pytest.raises(SystemExit) as ended:
            holdfast.cli.app(words)
        printed = self.capsys.readouterr()
        return int(ended.value.code or 0), printed.out, printed.err

    def paint(self, mark: str) -> None:
        """Change the application."""
        (self.folder / "examples/shop/mark.txt").write_text(mark)

    def line(self) -> tuple[str, ...]:
        """Return the releases that were live, the present one last."""
        return Releases.beside(self.folder / "cluster.yaml").history("app")

    def files(self) -> dict[str, bytes]:
        """Return every file of the folder with its content."""
        return {str(path): path.read_bytes() for path in self.folder.rglob("*") if path.is_file()}


def a_shop(folder: Path) -> None:
    """Put the example's cluster file and application into a folder."""
    shutil.copytree(ROOT / "examples/shop", folder / "examples/shop", ignore=shutil.ignore_patterns("__pycache__"))
    shutil.copy(ROOT / "cluster.yaml", folder)


# What `released` has made in this session: the folder and the servers.
_RELEASED: dict[tuple[str, ...], tuple[Path, dict[str, Settled]]] = {}


def released(desk: Desk, *marks: str) -> Desk:
    """Put the application live with one mark after the other ("": as it is).

    That takes a second, so it is done once, and who wants the same gets a copy.
    """
    if marks in _RELEASED:
        folder, machines = _RELEASED[marks]
        shutil.copytree(folder, desk.folder, symlinks=True, dirs_exist_ok=True)
        desk.machines = deepcopy(machines)
        return desk
    for mark in marks:
        if mark:
            desk.paint(mark)
        assert desk.holdfast("release", "-y")[0] == Exit.OK
    copy = desk.folder.with_name(f"{desk.folder.name}-released")
    shutil.copytree(desk.folder, copy, symlinks=True)
    _RELEASED[marks] = copy, deepcopy(desk.machines)
    return desk


def interrupt(desk: Desk, at: str, *words: str) -> str:
    """Run a command with Ctrl-C in place of the function ``at``; return what it said."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(f"holdfast.{at}", Mock(side_effect=KeyboardInterrupt))
        code, _, said = desk.holdfast(*words, "-y")
    assert code == Exit.INTERRUPTED
    return said


class Keyboard(io.StringIO):
    def isatty(self) -> bool:
        return True
