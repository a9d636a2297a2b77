"""prometheus-members TEXTFILE: probe all members of this host, as `holdfast status` does.

TEXTFILE receives the metrics for the node exporter.
"""

import json
import re
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from holdfast.core.contract.hooks.inspection import SCOPES_FILE
from holdfast.core.contract.probes import COMPARED_FACTS, PROBES_FILE, SEVERITY, Reading, State
from holdfast.engines.metrics.prometheus.readings import ACTIVE_TARGETS, ALL_TARGETS, PAUSED_JOBS
from holdfast.host import files
from holdfast.host.health import collect_readings
from holdfast.host.probe_runner import load_function, run_probes

# The value of the state metric for a member whose reading is not available.
UNAVAILABLE = -1
NUMBER = re.compile(r"-?[0-9]+(\.[0-9]+)?")


def format_metrics(member_readings: Mapping[str, Reading], is_vital: Mapping[str, bool]) -> Iterator[str]:
    """Yield the lines of the exporter's text file."""
    for member, reading in member_readings.items():
        labels = {"member": member, "vital": str(is_vital[member]).lower()}
        # A state's value is its rank by severity.
        yield format_sample(
            "member_state", labels, SEVERITY.index(reading.state) if reading.available else UNAVAILABLE
        )
        if reading.role:
            yield format_sample("member_role", labels | {"role": reading.role})
            compared = {name: reading.facts[name] for name in COMPARED_FACTS if name in reading.facts}
            yield format_sample("member_claim", {"member": member, "role": reading.role} | compared)
        if reading.state is not State.OK:
            yield format_sample(
                "member_reason", labels | {"reason": reading.reason or reading.state.value, "remedy": reading.remedy}
            )
        for code, text in reading.warnings.items():
            yield format_sample("member_warning", labels | {"code": code.name, "warning": text})
        for name, fact in reading.facts.items():
            if NUMBER.fullmatch(fact):
                yield format_sample("member_fact", labels | {"fact": name}, fact)


def format_sample(name: str, labels: Mapping[str, str], value: float | str = 1) -> str:
    """Return one sample of the metric holdfast_NAME in Prometheus's text format."""
    printable_labels = {
        key: "".join(character if character.isprintable() else " " for character in text)
        for key, text in labels.items()
    }
    label_text = ",".join(f"{key}={json.dumps(text, ensure_ascii=False)}" for key, text in printable_labels.items())
    return f"holdfast_{name}{{{label_text}}} {value}\n"


def format_statements(scopes: Sequence[Mapping[str, Any]]) -> Iterator[str]:
    """Yield the totals of the statements that have taken the most time on this host's databases."""
    for scope in scopes:
        for inspection in (each for each in scope["inspections"] if each["is_for_metrics"]):
            answer = run_probes([inspection | {"key": "totals"}], scale_timeout=False)["totals"]
            # A server that is down, or keeps no totals, has no samples.
            with suppress(ValueError, KeyError):
                for totals in load_function(inspection["read"])(answer).statements:
                    labels = {"member": scope["component"], "database": totals.database, "statement": totals.text}
                    yield format_sample("statement_seconds_total", labels, totals.total_s)
                    yield format_sample("statement_calls_total", labels, totals.calls)


def list_problems(member_readings: Mapping[str, Reading]) -> list[str]:
    """Return one sentence for every member that is degraded or down."""
    problem_states = (State.DEGRADED, State.DOWN)
    return [
        f"{member} is {reading.state}: {reading.reason}"
        for member, reading in member_readings.items()
        if reading.state in problem_states
    ]


def select_targets(targets: list[dict[str, Any]], readings: Iterable[Reading]) -> list[dict[str, Any]]:
    """Leave out the applications whose new series would fill the server's memory. Prometheus has no such limit."""
    paused_jobs = {job for reading in readings for job in reading.facts.get(PAUSED_JOBS, "").split()}
    return [target for target in targets if target["labels"]["job"] not in paused_jobs]


def main(probes_path: str, textfile_path: str) -> None:
    """Probe once and write the metrics. Problems that are new since the last run also go to the journal."""
    probe_entries = json.loads(Path(probes_path).read_text())
    member_readings = collect_readings(probe_entries)
    is_vital = {entry["member"]: entry["vital"] for entry in probe_entries}
    files.replace(Path(textfile_path), "".join(format_metrics(member_readings, is_vital)))
    if Path(ALL_TARGETS).exists():
        targets = select_targets(json.loads(Path(ALL_TARGETS).read_text()), member_readings.values())
        files.replace(Path(ACTIVE_TARGETS), json.dumps(targets))
    problems_file = Path(f"{textfile_path}.complaints")
    previous_problems = problems_file.read_text().splitlines() if problems_file.exists() else []
    for problem in list_problems(member_readings):
        if problem not in previous_problems:
            print(problem)
    files.replace(problems_file, "\n".join(list_problems(member_readings)))


if __name__ == "__main__":
    main(PROBES_FILE, sys.argv[1])
    # During an update, this program arrives before that file.
    with suppress(FileNotFoundError):
        samples = format_statements(json.loads(Path(SCOPES_FILE).read_text()))
        files.replace(Path(sys.argv[1]).with_name("statements.prom"), "".join(samples))
