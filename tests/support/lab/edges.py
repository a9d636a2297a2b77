"""A small cluster without a database, for tests of how customers find their way in."""

import json
import shutil
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

from holdfast.config.load import load
from holdfast.core.design.design import make_design
from holdfast.testing.lab.computer import run_unchecked
from holdfast.testing.lab.lab import Lab
from holdfast.testing.lab.steps import new_lab
from tests.support.lab.cluster import LabCluster
from tests.support.lab.traces import traces
from tests.support.project import ROOT

NAME = "shop.example.org"
APP = f"{{source: mirror, command: python3 mirror.py, domains: [{NAME}]}}"
# Prints how many packets of the next two seconds contain a text.
CAPTURE = """
import socket, sys, time
line, count, end = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(3)), 0, time.monotonic() + 2
while time.monotonic() < end:
    packet, (interface, *_) = line.recvfrom(65536)
    count += interface != "lo" and sys.argv[1].encode() in packet
print(count)
"""


class SmallCluster(LabCluster):
    """Its machines come from the image of the shared cluster: another one would have to be built."""

    def make_machines(self) -> None:
        example = make_design(load(ROOT / "cluster.yaml"))
        Lab(replace(new_lab(self.file, self.design).plan, packages=example.packages()), print).up()


@contextmanager
def machines(folder: Path, spec: str) -> Iterator[LabCluster]:
    """Yield a cluster whose machines are there while the block runs."""
    shutil.copytree(ROOT / "tests/data/mirror", folder / "mirror")
    made = SmallCluster(folder, spec)
    lab = new_lab(made.file, made.design)
    try:
        made.make_machines()
        yield made
    finally:
        lab.down()
    assert traces(lab) == []


def visit(cluster: LabCluster, address: str, *options: str, stdin: str = "") -> dict[str, Any]:
    """Return what the application says to a visitor of an address, or curl's ``error``."""
    where = ("--cacert", str(cluster.authority), "--resolve", f"{NAME}:443:{address}", f"https://{NAME}/a%2Fb?c")
    done = run_unchecked(("curl", "-fsS", "--noproxy", "*", "--max-time", "10", *where, *options), stdin)
    return {"error": done.stderr} if done.returncode else dict(json.loads(done.stdout))


def count_packets_with(cluster: LabCluster, host: str, text: str) -> int:
    """Return how many packets between a machine and the lab's bridge show a text, during two seconds."""
    return int(cluster.inside(host, "python3", "-c", CAPTURE, text))


def seconds_until(holds: Callable[[], object], within_s: float = 60.0) -> float:
    """Wait for a condition; return how long that took."""
    begun = time.monotonic()
    while not holds():
        assert time.monotonic() - begun < within_s
        time.sleep(0.1)
    return time.monotonic() - begun
