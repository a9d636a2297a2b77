"""Determine the health of this host's members, for the metrics and for the service that installs system updates.

A *member* is one component on one host. Its health checks are called *probes*, and their parsed results *readings*.

This module can also be run on a server, as ``holdfast-node host health``.
"""

import json
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from holdfast.core.contract.probes import (
    PROBES_FILE,
    RETRY_TIMEOUT_FACTOR,
    Call,
    Probe,
    Reading,
    merge_readings,
    reading_of,
)
from holdfast.host import records
from holdfast.host.probe_runner import TIMED_OUT, load_function, run_probes


def collect_readings(probes: Sequence[Mapping[str, Any]], *, scale_timeout: bool = False) -> dict[str, Reading]:
    """Run the probes, and return the worst reading of each member.

    ``probes`` are entries of `PROBES_FILE`. A probe that times out is retried once. With ``scale_timeout``, the
    probes get more time on a slow server.
    """
    answers = run_probes(probes, scale_timeout=scale_timeout)
    retries = [
        {**probe, "timeout_s": probe["timeout_s"] * RETRY_TIMEOUT_FACTOR}
        for probe in probes
        if answers[probe["key"]] == TIMED_OUT
    ]
    # Retry all at once, so that the caller gets an answer in time even if many probes hang.
    answers |= run_probes(retries, scale_timeout=scale_timeout, max_parallel=len(retries))
    readings_by_member: dict[str, list[Reading]] = {}
    for entry in probes:
        probe = Probe(entry["probe"], Call(**entry["collect"]), load_function(entry["read"]), tuple(entry["units"]))
        readings_by_member.setdefault(entry["member"], []).append(reading_of(probe, answers[entry["key"]]))
    return {member: merge_readings(tuple(readings)) for member, readings in readings_by_member.items()}


def main(probes_path: str = PROBES_FILE) -> None:
    """Print one JSON object with the reading of each member."""
    document = {}
    for member, reading in collect_readings(json.loads(Path(probes_path).read_text()), scale_timeout=True).items():
        warnings = {code.name: text for code, text in reading.warnings.items()}
        document[member] = records.dump(reading) | {"warnings": warnings}
    print(json.dumps(document, indent=2))


if __name__ == "__main__":
    main()
