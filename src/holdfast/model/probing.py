# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""How programs on a server ask its members for their health, as `holdfast status` does; to a design it is text."""

import subprocess
from collections.abc import Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from importlib import import_module
from typing import Any

from holdfast.model.watch import PATIENCE, Output, Probe, Reading, reading_of, worst

LATE = 124


def probe_of(settings: Mapping[str, Any]) -> Probe:
    """Return a probe as it was written down."""
    read = partial(getattr(import_module(settings["module"]), settings["read"]), **settings["options"])
    return Probe(settings["probe"], tuple(settings["argv"]), read, tuple(settings["units"]), settings["timeout_s"])


def answer(probe: Probe, patience: int = 1) -> Output:
    """Run a probe, for so many times its limit."""
    limit_s = probe.timeout_s * patience
    # timeout(1) also ends what the command has started. Ours is for a command that does not heed it.
    argv = ("timeout", f"{limit_s:g}", *probe.argv)
    try:
        done = subprocess.run(
            argv, stdin=subprocess.DEVNULL, capture_output=True, text=True, errors="replace", timeout=limit_s + 1
        )
    except subprocess.TimeoutExpired:
        return Output(LATE)
    except OSError as error:
        return Output(127, stderr=str(error))
    return Output(done.returncode, done.stdout, done.stderr)


def answers(probes: Sequence[Probe]) -> list[Output]:
    """Run probes two at a time: who serves customers comes first. Those that time out get a second try."""
    with ThreadPoolExecutor(2) as pool:
        first = list(pool.map(answer, probes))
    # All at once: however many hang, whoever asked this host still gets its answer.
    with ThreadPoolExecutor(len(probes) or 1) as pool:
        return list(pool.map(lambda probe, said: answer(probe, PATIENCE) if said.late else said, probes, first))


def readings(probes: Iterable[Mapping[str, Any]]) -> dict[str, Reading]:
    """Return how every member is."""
    asked = [(each["member"], probe_of(each)) for each in probes]
    own: dict[str, list[Reading]] = {}
    for (member, probe), output in zip(asked, answers([probe for _, probe in asked]), strict=True):
        own.setdefault(member, []).append(reading_of(probe, output))
    return {member: worst(tuple(each)) for member, each in own.items()}
