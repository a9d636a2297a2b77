# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""How programs on a server ask its members for their health, as `holdfast status` does; to a design it is text."""

import subprocess
from collections.abc import Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from importlib import import_module
from typing import Any

from holdfast.model.watch import Output, Probe, Reading, reading_of, worst

LATE = 124


def probe_of(settings: Mapping[str, Any]) -> Probe:
    """Return a probe as it was written down."""
    read = partial(getattr(import_module(settings["module"]), settings["read"]), **settings["options"])
    return Probe(settings["probe"], tuple(settings["argv"]), read, tuple(settings["units"]), settings["timeout_s"])


def answer(probe: Probe) -> Output:
    """Run a probe."""
    try:
        done = subprocess.run(
            probe.argv,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            errors="replace",
            timeout=probe.timeout_s,
        )
    except subprocess.TimeoutExpired:
        return Output(LATE, stderr=f"no answer within {probe.timeout_s:g} s")
    except OSError as error:
        return Output(127, stderr=str(error))
    return Output(done.returncode, done.stdout, done.stderr)


def readings(probes: Iterable[Mapping[str, Any]]) -> dict[str, Reading]:
    """Return how every member is, asked two at a time: who serves customers comes first."""
    asked = [(each["member"], probe_of(each)) for each in probes]
    with ThreadPoolExecutor(2) as pool:
        answers = list(pool.map(lambda each: reading_of(each[1], answer(each[1])), asked))
    own: dict[str, list[Reading]] = {}
    for (member, _), reading in zip(asked, answers, strict=True):
        own.setdefault(member, []).append(reading)
    return {member: worst(tuple(each)) for member, each in own.items()}
