"""Render the results of a suite of drills (a `Proof`) as JUnit XML, with one test case per drill.

A drill with an unknown verdict is reported as an *error*, not as *skipped*. Build servers show skipped tests in
green, and an inconclusive drill must not look like a pass. Only a fault that cannot be injected into this cluster is
reported as skipped.
"""

from collections.abc import Iterable, Mapping
from xml.etree import ElementTree

from holdfast.common.text import clean
from holdfast.common.verdict import Verdict
from holdfast.testing.drills.record import DrillRecord, Proof
from holdfast.testing.drills.report.outcomes import (
    count_verdicts,
    describe_loss,
    describe_recovery,
    describe_target,
    format_duration,
    summarize_proof,
)


def render_junit(proof: Proof) -> str:
    """Return the JUnit document of a suite of drills."""
    counts, class_name = count_verdicts(proof), f"holdfast.{proof.cluster}.{proof.suite}"
    totals = {
        "tests": str(len(proof.drills) + len(proof.unsupported)),
        "failures": str(counts[Verdict.BROKEN]),
        "errors": str(counts[Verdict.UNKNOWN]),
        "skipped": str(len(proof.unsupported)),
        "time": f"{proof.length_s:.3f}",
    }
    root = ElementTree.Element("testsuites", totals, name=clean(f"drills of {proof.cluster}"))
    suite = _add_element(root, "testsuite", name=f"holdfast {proof.suite}", timestamp=proof.started_at, **totals)
    _add_properties(suite, _suite_properties(proof))
    for drill in proof.drills:
        case = _add_element(suite, "testcase", name=drill.name, classname=class_name, time=f"{drill.length_s:.3f}")
        _add_properties(case, {"seed": str(drill.seed), "verdict": drill.verdict.value})
        if drill.verdict is not Verdict.KEPT:
            tag = "failure" if drill.verdict is Verdict.BROKEN else "error"
            _add_element(case, tag, _failure_reasons(drill), message=drill.reason, type=drill.verdict.value)
        _add_element(case, "system-out", _output_lines(drill))
    for fault in proof.unsupported:
        case = _add_element(suite, "testcase", name=fault.name, classname=class_name, time="0.000")
        _add_element(case, "skipped", message=f"not supported here: {fault.reason}")
    ElementTree.indent(root)
    return f'<?xml version="1.0" encoding="UTF-8"?>\n{ElementTree.tostring(root, "unicode")}\n'


def _add_element(
    parent: ElementTree.Element, tag: str, lines: Iterable[str] = (), **attributes: str
) -> ElementTree.Element:
    """Append an element to ``parent`` and return it. Control characters are removed, because XML forbids them."""
    element = ElementTree.SubElement(parent, tag, {name: clean(value) for name, value in attributes.items()})
    element.text = "\n".join(map(clean, lines))
    return element


def _add_properties(parent: ElementTree.Element, properties: Mapping[str, str]) -> None:
    container = _add_element(parent, "properties")
    for name, value in properties.items():
        _add_element(container, "property", name=name, value=value)


def _suite_properties(proof: Proof) -> Mapping[str, str]:
    return {
        "cluster": proof.cluster,
        "design": proof.digest,
        "holdfast": proof.holdfast_version,
        "suite": proof.suite,
        "seed": str(proof.seed),
        "machine": proof.machine,
        "claim": summarize_proof(proof),
        "repeat": proof.repeat_command,
        **{f"engine.{name}": version for name, version in proof.engine_versions.items()},
    }


def _failure_reasons(drill: DrillRecord) -> Iterable[str]:
    for promise in drill.promises:
        if promise.verdict is drill.verdict:
            yield f"{promise.sentence}: {promise.target} was promised, {promise.measured} was measured"
    for result in drill.checks:
        if result.verdict is drill.verdict:
            yield f"{result.rule}: {result.description}"


def _output_lines(drill: DrillRecord) -> Iterable[str]:
    yield f"{drill.title}: {drill.reason}"
    for fault in drill.faults:
        yield f"{fault.title} ({describe_target(fault)}): {'; '.join(fault.evidence) or 'no evidence'}"
    for stats in drill.paths:
        yield f"{stats.name}: {stats.acknowledged} acknowledged, longest gap {format_duration(stats.longest_gap_s)}"
    yield f"lost: {describe_loss(drill.paths)}; healed {describe_recovery(drill)}"
    yield f"repeat: {drill.repeat_command}"
