"""Render the results of a suite of drills (a `Proof`) as JUnit XML, with one test case per drill.

A drill with an unknown verdict is reported as an *error*. Build servers show *skipped* tests in green, and an
inconclusive drill must not look like a pass. Only a fault that cannot be injected here is reported as skipped.
"""

from collections.abc import Iterable, Mapping

from holdfast.drills.record import DrillRecord, Proof, Unsupported, Verdict
from holdfast.views.report.outcomes import (
    count_verdicts,
    describe_loss,
    describe_recovery,
    describe_target,
    format_duration,
    summarize_proof,
)
from holdfast.views.svg_elements import tag, xml


def render_junit(proof: Proof) -> str:
    """Return the JUnit document of a proof."""
    counts = count_verdicts(proof)
    totals: dict[str, str | float] = {
        "tests": str(len(proof.drills) + len(proof.unsupported)),
        "failures": str(counts[Verdict.BROKEN]),
        "errors": str(counts[Verdict.UNKNOWN]),
        "skipped": str(len(proof.unsupported)),
        "time": f"{proof.length_s:.3f}",
    }
    cases = [_test_case(proof, entry) for entry in proof.drills] + [
        _skipped_case(proof, entry) for entry in proof.unsupported
    ]
    properties = _properties_element(_suite_properties(proof))
    name = xml(f"holdfast {proof.suite}")
    suite = tag("testsuite", _join_lines([properties, *cases]), name_=name, timestamp=xml(proof.begun), **totals)
    root = tag("testsuites", _join_lines([suite]), name_=xml(f"drills of {proof.cluster}"), **totals)
    return f'<?xml version="1.0" encoding="UTF-8"?>\n{root}\n'


def _suite_properties(proof: Proof) -> Mapping[str, str]:
    return {
        "cluster": proof.cluster,
        "design": proof.digest,
        "holdfast": proof.holdfast,
        "suite": proof.suite,
        "seed": str(proof.seed),
        "machine": proof.machine,
        "claim": summarize_proof(proof),
        "repeat": proof.repeat,
        **{f"engine.{name}": version for name, version in proof.engines.items()},
    }


def _properties_element(facts: Mapping[str, str]) -> str:
    return tag(
        "properties", _join_lines(tag("property", name_=xml(key), value=xml(value)) for key, value in facts.items())
    )


def _join_lines(parts: Iterable[str]) -> str:
    return "\n" + "".join(f"{part}\n" for part in parts if part)


def _test_case(proof: Proof, drill: DrillRecord) -> str:
    output = tag("system-out", _join_lines(map(xml, _output_lines(drill))))
    body = _join_lines(
        [
            _properties_element({"seed": str(drill.seed), "verdict": drill.verdict.value}),
            _failure_element(drill),
            output,
        ]
    )
    return tag("testcase", body, name_=xml(drill.name), classname=_class_name(proof), time=f"{drill.length_s:.3f}")


def _class_name(proof: Proof) -> str:
    return xml(f"holdfast.{proof.cluster}.{proof.suite}")


def _failure_element(drill: DrillRecord) -> str:
    if drill.verdict is Verdict.KEPT:
        return ""
    element = "failure" if drill.verdict is Verdict.BROKEN else "error"
    details = _join_lines(map(xml, _failure_reasons(drill)))
    return tag(element, details, message=xml(drill.reason), type=drill.verdict.value)


def _failure_reasons(drill: DrillRecord) -> Iterable[str]:
    for promise in drill.promises:
        if promise.verdict is drill.verdict:
            yield f"{promise.sentence}: {promise.target} was promised, {promise.measured} was measured"
    for result in drill.checks:
        if result.verdict is drill.verdict:
            examples = f" (for example {', '.join(result.examples)})" if result.examples else ""
            yield f"{result.rule}: {result.text}{examples}"


def _output_lines(drill: DrillRecord) -> Iterable[str]:
    yield f"{drill.title}: {drill.reason}"
    for fault in drill.faults:
        yield f"{fault.title} ({describe_target(fault)}): {'; '.join(fault.evidence) or 'no evidence'}"
    for path in drill.paths:
        yield f"{path.name}: {path.acknowledged} acknowledged, longest gap {format_duration(path.longest_gap_s)}"
    yield f"lost: {describe_loss(drill.paths)}; healed {describe_recovery(drill)}"
    yield f"repeat: {drill.repeat}"


def _skipped_case(proof: Proof, fault: Unsupported) -> str:
    body = _join_lines([tag("skipped", message=xml(f"not supported here: {fault.reason}"))])
    return tag("testcase", body, name_=xml(fault.name), classname=_class_name(proof), time="0.000")
