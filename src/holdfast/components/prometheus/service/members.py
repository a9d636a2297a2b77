#!/usr/bin/python3 -Es
"""prometheus-members PROBES TEXTFILE: asks all members of this host how they are, as `holdfast status` does.

PROBES: the questions, and who understands the answers. TEXTFILE: the metrics, for the node exporter.
"""

import json
import re
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path

from holdfast.host import files
from holdfast.host.probing import readings
from holdfast.model.probes import SEVERITY, Reading, State

UNAVAILABLE = -1
NUMBER = re.compile(r"-?[0-9]+(\.[0-9]+)?")


def metrics(found: Mapping[str, Reading], vital: Mapping[str, bool]) -> Iterator[str]:
    """Yield the lines that the exporter reads."""
    for member, reading in found.items():
        own = {"member": member, "vital": str(vital[member]).lower()}
        # A state's value is its rank by severity.
        yield line("state", own, SEVERITY.index(reading.state) if reading.available else UNAVAILABLE)
        if reading.role:
            yield line("role", own | {"role": reading.role})
        if reading.state is not State.OK:
            yield line("reason", own | {"reason": reading.reason or reading.state.value, "remedy": reading.remedy})
        for code, text in reading.warnings.items():
            yield line("warning", own | {"code": code.name, "warning": text})
        for name, fact in reading.facts.items():
            if NUMBER.fullmatch(fact):
                yield line("fact", own | {"fact": name}, fact)


def line(name: str, labels: Mapping[str, str], value: int | str = 1) -> str:
    """Return one sample in Prometheus's text format."""
    plain = {key: "".join(sign if sign.isprintable() else " " for sign in text) for key, text in labels.items()}
    words = ",".join(f"{key}={json.dumps(text, ensure_ascii=False)}" for key, text in plain.items())
    return f"holdfast_member_{name}{{{words}}} {value}\n"


def complaints(found: Mapping[str, Reading]) -> list[str]:
    """Return what is wrong, a sentence for each member."""
    states = (State.DEGRADED, State.DOWN)
    return [f"{member} is {each.state}: {each.reason}" for member, each in found.items() if each.state in states]


def main(probes: str, target: str) -> None:
    """Ask once, and write it down. What was well the time before is told in the journal, too."""
    settings = json.loads(Path(probes).read_text())
    found = readings(settings)
    files.replace(Path(target), "".join(metrics(found, {each["member"]: each["vital"] for each in settings})))
    known = Path(f"{target}.complaints")
    before = known.read_text().splitlines() if known.exists() else []
    for each in complaints(found):
        if each not in before:
            print(each)
    files.replace(known, "\n".join(complaints(found)))


if __name__ == "__main__":
    main(*sys.argv[1:])
