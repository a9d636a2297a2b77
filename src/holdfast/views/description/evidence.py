"""Promises beside what was measured, with dates. What was never tried says so."""

from collections.abc import Iterable, Iterator
from datetime import datetime
from typing import Any, NamedTuple

from holdfast.audit.result import Severity
from holdfast.design.planning.units import amount, rounded
from holdfast.drills.record import Verdict
from holdfast.views.description.subject import Record, Subject
from holdfast.views.report import outcomes
from holdfast.views.report.markdown import plain, table
from holdfast.views.text import capital, counted, joined

NEVER = "Never tried"
RESULTS = {Verdict.KEPT: "passed", Verdict.UNKNOWN: "inconclusive", Verdict.BROKEN: "FAILED"}


class Check(NamedTuple):
    """A promise and its test. ``record``: the run that measured it, None if none has."""

    test: str
    promise: str
    measured: str
    verdict: Verdict | None = None
    record: Record | None = None


def checks(subject: Subject) -> tuple[Check, ...]:
    """Return every promise with its latest test."""
    return (*_drills(subject), *_load(subject), *_restores(subject), _audit(subject))


def evidence_words(subject: Subject) -> str:
    """Return how far the promises have been tested, for the summary."""
    found = checks(subject)
    if not any(each.record for each in found):
        return "No test of this cluster is on record yet. All times in this document are estimates."
    groups: dict[str, list[str]] = {}
    for each in found:
        state = NEVER
        if each.record:
            state = f"{capital(RESULTS[each.verdict]) if each.verdict else 'Measured'} {_when(subject, each.record)}"
        groups.setdefault(state, []).append(each.test)
    return " ".join(f"{state}: {joined(tests)}." for state, tests in groups.items())


def evidence(subject: Subject) -> Iterator[str]:
    """Yield the chapter."""
    rows = (
        (
            capital(test),
            promise,
            measured,
            RESULTS[verdict] if verdict else "",
            _when(subject, record) if record else "",
        )
        for test, promise, measured, verdict, record in checks(subject)
    )
    yield table(("Test", "Promise", "Measured", "Result", "When"), rows)
    if played := _played(subject):
        yield plain(f"These drills have run, and no others: {', '.join(sorted(played))}.")
    yield (
        "The table shows the latest results recorded in this folder; those from real servers take precedence over "
        "those from a lab. A lab tests the design, but says nothing about your hardware or its speed."
    )


def _when(subject: Subject, record: Record) -> str:
    where = {True: " in a lab", False: " on the real servers", None: ""}[record.run.lab]
    changed = "" if record.run.digest == subject.design.digest else ", before the latest change"
    return f"on {record.day}{where}{changed}"


def _ranked(records: Iterable[Record]) -> list[Record]:
    """Return records with the most telling one last."""
    return sorted(records, key=lambda each: (each.run.lab is False, each.run.begun))


def _with(subject: Subject, key: str) -> list[Record]:
    return _ranked(each for each in subject.records if key in each.results)


def _played(subject: Subject) -> dict[str, tuple[Any, Record]]:
    return {drill["name"]: (drill, each) for each in _with(subject, "drills") for drill in each.results["drills"]}


def _drills(subject: Subject) -> Iterator[Check]:
    """Yield the drills behind the summary's claims, and the worst of all others."""
    played, promises = _played(subject), subject.spec.promises
    promise = f"Back within {promises.rto_s:g} s{'' if promises.rpo_s else ', no confirmed write lost'}"
    named = {}
    if any(len(layer.hosts) > 1 for layer in subject.databases):
        named["leader-power-off"] = ("server failure", promise)
    if subject.spec.sites:
        named["site-lost"] = ("loss of a site", "The standby site takes over on command")
    for name, (test, promised) in named.items():
        if name in played:
            drill, record = played.pop(name)
            yield Check(test, promised, _drill_words(drill), Verdict(drill["verdict"]), record)
        else:
            yield Check(test, promised, f"{NEVER}: holdfast drill run {name}, in a lab")
    test, promised = "other drills" if named else "drills", "Each drill's own limits on outage and loss"
    if not played:
        yield _unmeasured(subject, test, promised, "prove")
        return
    drill, record = max(played.values(), key=lambda each: (list(RESULTS).index(each[0]["verdict"]), _gap_s(each[0])))
    kept = sum(each["verdict"] == Verdict.KEPT for each, _ in played.values())
    measured = f"{kept} of {len(played)} passed. The worst was {drill['name']}. {_drill_words(drill)}"
    yield Check(test, promised, measured, Verdict(drill["verdict"]), record)


def _gap_s(drill: Any) -> float:
    return max((float(each["longest_gap_s"]) for each in drill["paths"] if each["acknowledged"]), default=0.0)


def _drill_words(drill: Any) -> str:
    words = [f"Longest interruption {outcomes.duration(_gap_s(drill))}"] if _gap_s(drill) else []
    words += [f"writes: {each['measured']}" for each in drill["promises"] if each["target"] == "0 lost"]
    return "; ".join((*words, *([drill["reason"]] if drill["verdict"] != Verdict.KEPT else [])))


def _load(subject: Subject) -> Iterator[Check]:
    needed = subject.proposal.load.planned_per_s if subject.proposal else 0
    promise = f"{rounded(needed)} requests a second" if needed else "No goal given"
    for test, option in (("load", ""), ("load with a server down", " --failures")):
        latest = {
            record.results["application"]: (min(found, key=lambda each: each["per_s"]), record)
            for record in _with(subject, "capacity")
            if (found := [each for each in record.results["capacity"] if bool(each["without"]) == bool(option)])
        }
        for name, (least, record) in latest.items():
            measured = f"{least['per_s']:,.0f} requests a second to {name}; the limit: {least['limit']['what']}"
            verdict = Verdict.KEPT if least["per_s"] >= needed else Verdict.BROKEN
            yield Check(test, promise, measured, verdict if needed and record.run.lab is False else None, record)
        if not latest and not (option and subject.alone):
            yield _unmeasured(subject, test, promise, f"load{option}")


def _unmeasured(subject: Subject, test: str, promise: str, command: str) -> Check:
    """Return a test without results: it was never begun, or it broke off."""
    if begun := _ranked(each for each in subject.records if each.run.command == command and not each.results):
        return Check(test, promise, f"No result: see holdfast history {begun[-1].run.id}", Verdict.UNKNOWN, begun[-1])
    return Check(test, promise, f"{NEVER}: holdfast {command}")


def _restores(subject: Subject) -> Iterator[Check]:
    if not subject.backup:
        return
    promise = "A backup can be restored"
    ended = (each for each in subject.records if each.run.result.startswith(("done", "failed")))
    found = _ranked(each for each in ended if each.run.command.startswith(("restore", "backup prove")))
    if not found:
        how = (
            "backup prove. The weekly restore tests show in holdfast backup list" if subject.databases else "restore"
        )
        yield Check("restore", promise, f"{NEVER} by hand: holdfast {how}")
    elif (run := found[-1].run).result == "done":
        took = amount((datetime.fromisoformat(run.ended) - datetime.fromisoformat(run.begun)).total_seconds())
        yield Check("restore", promise, f"holdfast {run.command} took {took}", Verdict.KEPT, found[-1])
    else:
        yield Check(
            "restore",
            promise,
            f"holdfast {run.command} failed: see holdfast history {run.id}",
            Verdict.BROKEN,
            found[-1],
        )
    if subject.offsite:
        yield Check("rebuild after a fire", "The off-site backup is enough", "Holdfast keeps no record of this test")


def _audit(subject: Subject) -> Check:
    test, promise = "security audit", "No finding above low"
    if not (found := _with(subject, "findings")):
        return _unmeasured(subject, test, promise, "audit")
    findings, unknown = found[-1].results["findings"], found[-1].results["unknown"]
    serious = sum(Severity[each["severity"].upper()] > Severity.LOW for each in findings)
    measured = (
        f"{counted(len(findings), 'finding')}, {serious} above low; {counted(len(unknown), 'check')} incomplete"
    )
    verdict = Verdict.BROKEN if serious else Verdict.UNKNOWN if unknown else Verdict.KEPT
    return Check(test, promise, measured, verdict, found[-1])
