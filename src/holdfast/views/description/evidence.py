"""Compare the cluster's promises with dated test results, and mark the promises that were never tested."""

from collections.abc import Iterable, Iterator
from datetime import datetime
from typing import Any, NamedTuple

from holdfast.design.planning.units import format_estimate, format_rough_duration
from holdfast.drills.record import Verdict
from holdfast.model.aliases import respell_command
from holdfast.model.finding import Severity
from holdfast.views.description.subject import Record, Subject
from holdfast.views.report import outcomes
from holdfast.views.report.markdown import escape_markdown, table
from holdfast.views.text import capitalize_first, counted, join_names

NEVER_TRIED = "Never tried"
RESULTS = {Verdict.KEPT: "passed", Verdict.UNKNOWN: "inconclusive", Verdict.BROKEN: "FAILED"}


class Check(NamedTuple):
    """A promise and its test. ``record`` is the run that measured it, or None if there is no such run."""

    test: str
    promise: str
    measured: str
    verdict: Verdict | None = None
    record: Record | None = None


def collect_checks(subject: Subject) -> tuple[Check, ...]:
    """Return every promise with its latest test."""
    return (*_drill_checks(subject), *_load_checks(subject), *_restore_checks(subject), _audit_check(subject))


def summarize_evidence(subject: Subject) -> str:
    """Return the summary's sentences on which promises have been tested, when, and with what result."""
    all_checks = collect_checks(subject)
    if not any(check.record for check in all_checks):
        return "No test of this cluster is on record yet. All times in this document are estimates."
    groups: dict[str, list[str]] = {}
    for check in all_checks:
        state = NEVER_TRIED
        if check.record:
            result_text = capitalize_first(RESULTS[check.verdict]) if check.verdict else "Measured"
            state = f"{result_text} {_describe_run(subject, check.record)}"
        groups.setdefault(state, []).append(check.test)
    return " ".join(f"{state}: {join_names(tests)}." for state, tests in groups.items())


def evidence_chapter(subject: Subject) -> Iterator[str]:
    """Yield the chapter on promises and test results."""
    rows = (
        (
            capitalize_first(test),
            promise,
            measured,
            RESULTS[verdict] if verdict else "",
            _describe_run(subject, record) if record else "",
        )
        for test, promise, measured, verdict, record in collect_checks(subject)
    )
    yield table(("Test", "Promise", "Measured", "Result", "When"), rows)
    if played := _latest_drills(subject):
        yield escape_markdown(f"These drills have run, and no others: {', '.join(sorted(played))}.")
    yield (
        "The table shows the latest results recorded in this folder; those from real servers take precedence over "
        "those from a lab. A lab tests the design, but says nothing about your hardware or its speed."
    )


def _describe_run(subject: Subject, record: Record) -> str:
    location = {True: " in a lab", False: " on the real servers", None: ""}[record.run.lab]
    changed = "" if record.run.digest == subject.design.digest else ", before the latest change"
    return f"on {record.day}{location}{changed}"


def _sort_by_relevance(records: Iterable[Record]) -> list[Record]:
    """Sort records so that the most relevant is last: runs on real servers outrank the others, then newer runs."""
    return sorted(records, key=lambda record: (record.run.lab is False, record.run.begun))


def _records_with(subject: Subject, key: str) -> list[Record]:
    return _sort_by_relevance(record for record in subject.records if key in record.results)


def _latest_drills(subject: Subject) -> dict[str, tuple[Any, Record]]:
    return {
        drill["name"]: (drill, record)
        for record in _records_with(subject, "drills")
        for drill in record.results["drills"]
    }


def _drill_checks(subject: Subject) -> Iterator[Check]:
    """Yield a check for each drill that the summary relies on, and one for the worst of the other drills."""
    played, promises = _latest_drills(subject), subject.spec.promises
    promise = f"Back within {promises.rto_s:g} s{'' if promises.rpo_s else ', no confirmed write lost'}"
    key_drills = {}
    if any(len(layer.hosts) > 1 for layer in subject.databases):
        key_drills["leader-power-off"] = ("server failure", promise)
    if subject.spec.sites:
        key_drills["site-lost"] = ("loss of a site", "The standby site takes over on command")
    for name, (test, promised) in key_drills.items():
        if name in played:
            drill, record = played.pop(name)
            yield Check(test, promised, _describe_drill(drill), Verdict(drill["verdict"]), record)
        else:
            yield Check(test, promised, f"{NEVER_TRIED}: holdfast drill run {name}, in a lab")
    test, promised = "other drills" if key_drills else "drills", "Each drill's own limits on outage and loss"
    if not played:
        yield _unmeasured_check(subject, test, promised, "prove")
        return
    drill, record = max(
        played.values(), key=lambda entry: (list(RESULTS).index(entry[0]["verdict"]), _longest_gap_s(entry[0]))
    )
    passed = sum(result["verdict"] == Verdict.KEPT for result, _ in played.values())
    measured = f"{passed} of {len(played)} passed. The worst was {drill['name']}. {_describe_drill(drill)}"
    yield Check(test, promised, measured, Verdict(drill["verdict"]), record)


def _longest_gap_s(drill: Any) -> float:
    return max((float(path["longest_gap_s"]) for path in drill["paths"] if path["acknowledged"]), default=0.0)


def _describe_drill(drill: Any) -> str:
    phrases = (
        [f"Longest interruption {outcomes.format_duration(_longest_gap_s(drill))}"] if _longest_gap_s(drill) else []
    )
    phrases += [f"writes: {promise['measured']}" for promise in drill["promises"] if promise["target"] == "0 lost"]
    return "; ".join((*phrases, *([drill["reason"]] if drill["verdict"] != Verdict.KEPT else [])))


def _load_checks(subject: Subject) -> Iterator[Check]:
    needed = subject.proposal.load.planned_per_s if subject.proposal else 0
    promise = f"{format_estimate(needed)} requests a second" if needed else "No goal given"
    for test, option in (("load", ""), ("load with a server down", " --failures")):
        latest = {
            record.results["application"]: (min(results, key=lambda result: result["per_s"]), record)
            for record in _records_with(subject, "capacity")
            if (
                results := [
                    result for result in record.results["capacity"] if bool(result["without"]) == bool(option)
                ]
            )
        }
        for name, (lowest, record) in latest.items():
            measured = f"{lowest['per_s']:,.0f} requests a second to {name}; the limit: {lowest['limit']['what']}"
            verdict = Verdict.KEPT if lowest["per_s"] >= needed else Verdict.BROKEN
            yield Check(test, promise, measured, verdict if needed and record.run.lab is False else None, record)
        if not latest and not (option and subject.alone):
            yield _unmeasured_check(subject, test, promise, f"load{option}")


def _unmeasured_check(subject: Subject, test: str, promise: str, command: str) -> Check:
    """Return the check for a test without results, because it was either never started or aborted."""
    if attempts := _sort_by_relevance(
        record for record in subject.records if record.run.command == command and not record.results
    ):
        return Check(
            test,
            promise,
            f"No result: see holdfast show history {attempts[-1].run.id}",
            Verdict.UNKNOWN,
            attempts[-1],
        )
    return Check(test, promise, f"{NEVER_TRIED}: holdfast {respell_command(command)}")


def _restore_checks(subject: Subject) -> Iterator[Check]:
    if not subject.backup:
        return
    promise = "A backup can be restored"
    ended = (record for record in subject.records if record.run.result.startswith(("done", "failed")))
    restores = _sort_by_relevance(
        record for record in ended if record.run.command.startswith(("restore", "backup prove"))
    )
    if not restores:
        hint = (
            "backup prove. The weekly restore tests show in holdfast backup list" if subject.databases else "restore"
        )
        yield Check("restore", promise, f"{NEVER_TRIED} by hand: holdfast {hint}")
    elif (run := restores[-1].run).result == "done":
        duration = format_rough_duration(
            (datetime.fromisoformat(run.ended) - datetime.fromisoformat(run.begun)).total_seconds()
        )
        yield Check("restore", promise, f"holdfast {run.command} took {duration}", Verdict.KEPT, restores[-1])
    else:
        yield Check(
            "restore",
            promise,
            f"holdfast {run.command} failed: see holdfast show history {run.id}",
            Verdict.BROKEN,
            restores[-1],
        )
    if subject.offsite:
        yield Check("rebuild after a fire", "The off-site backup is enough", "Holdfast keeps no record of this test")


def _audit_check(subject: Subject) -> Check:
    test, promise = "security audit", "No finding above low"
    if not (audits := _records_with(subject, "findings")):
        return _unmeasured_check(subject, test, promise, "audit")
    findings, unknown = audits[-1].results["findings"], audits[-1].results["unknown"]
    serious = sum(Severity[finding["severity"].upper()] > Severity.LOW for finding in findings)
    measured = (
        f"{counted(len(findings), 'finding')}, {serious} above low; {counted(len(unknown), 'check')} incomplete"
    )
    verdict = Verdict.BROKEN if serious else Verdict.UNKNOWN if unknown else Verdict.KEPT
    return Check(test, promise, measured, verdict, audits[-1])
