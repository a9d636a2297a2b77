"""Fake machines for the monitor of a drill."""

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from holdfast.core.contract.component import Drills
from holdfast.core.contract.probes import Output, Probe, Watch, WatchSample, command
from holdfast.core.design.design import Design, make_design
from holdfast.ssh.connection import Wire, WireError
from holdfast.ssh.local import LocalWire
from tests.support.toy_engines import STORE, TOYS, read_store, spec

# Answers from a file, one line for every question: what the machine's engine would say.
ANSWERS = "import sys\nfor line in sys.stdin: print(open(sys.argv[1]).read().strip(), flush=True)\n"


def read_role(answer: str) -> WatchSample | None:
    role, _, mark = answer.partition(" ")
    return WatchSample(role == "leader", mark) if role in ("leader", "replica") else None


class Machines:
    """Three machines that are this computer; what their engines answer lies in files."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.down: set[str] = set()
        self.wires: dict[str, LocalWire] = {}
        for host in "abc":
            self.say(host, "replica")
            (folder / f"{host}.probe").write_text("replica")

    def say(self, host: str, answer: str) -> None:
        (self.folder / host).write_text(answer)

    def component(self, host: str) -> tuple[Watch, ...]:
        argv = ("python3", "-c", ANSWERS, str(self.folder / host))
        return (Watch("leader", "leads the store", argv, "?", read_role),)

    def design(self) -> Design:
        store = replace(
            STORE,
            drills=Drills(watches=lambda context: self.component(context.host.name)),
            probes=lambda context: (
                Probe("role", command("cat", str(self.folder / f"{context.host.name}.probe")), read_store),
            ),
        )
        return make_design(spec(), TOYS | {"store": store})

    async def connect(self, host: str) -> Wire:
        if host in self.down:
            raise WireError(f"{host}: no answer on port 22")
        return Quiet()


class Quiet(LocalWire):
    """This computer without its journal."""

    async def run(self, argv: Sequence[str], stdin: bytes = b"", timeout_s: float = 60.0) -> Output:
        return Output(0)
