"""What an outage was: where it began, what followed from it, and what customers noticed, from log lines alone."""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from itertools import pairwise

from holdfast.model.diagnosis import Diagnosis, Event, Rank, Symptom
from holdfast.model.logs import LogLine

# What follows within so long belongs to the same outage. A machine or process that fails or is silent after a shorter
# pause begins another one: that is told at once.
APART, NEW_CAUSE_AFTER = timedelta(seconds=60), timedelta(seconds=15)
# A host that writes nothing for so long while others cannot hear it stands still; one that writes is cut off.
STILL = timedelta(seconds=6)
# The first words of a journal after a start, and the last before an orderly end.
STARTED, STOPPED = "Journal started", "Journal stopped"
CUT_OFF = "{host} kept running but could not reach the other hosts: its network failed"
STOOD_STILL = "{host} stood still for {seconds} s and went on"
LOST_POWER = "{host} went down without warning (power loss or kernel crash), and started again at {back}"
RESTARTED = "{host} was shut down cleanly, and started again at {back}"
SILENT = "{host} has been silent since: it is off or unreachable"


@dataclass(frozen=True, slots=True)
class Reported:
    """An event, how near it is to a cause, and the hosts whose lines tell it."""

    rank: Rank
    event: Event
    reporters: frozenset[str]


def diagnose(lines: Sequence[LogLine], symptoms: Iterable[Symptom], near: datetime) -> Diagnosis:
    """Return what the outage nearest to a moment was; one without a first event when these lines tell of none.

    It began with the symptom that is nearest to a cause: a machine before a process, a process before silence.
    """
    outages = _outages(sorted(_events(sorted(lines), symptoms), key=lambda each: each.event.at))
    if not outages:
        return Diagnosis(None)
    begun, found = min(outages, key=lambda outage: abs(outage[0].event.at - near))
    left = [each for each in found if each is not begun and not _is_explained(each, begun)]
    return Diagnosis(
        begun.event,
        tuple(each.event for each in left if each.rank < Rank.SILENCE),
        tuple(each.event for each in left if each.rank >= Rank.SILENCE and each.rank is not Rank.NOTICED),
        tuple(each.event for each in found if each.rank is Rank.NOTICED),
    )


def _is_explained(each: Reported, begun: Reported) -> bool:
    """Say whether a machine that is dead or alone accounts for something: it is on it, or known from it only."""
    host = begun.event.host
    return begun.rank is Rank.MACHINE and (each.event.host == host or each.reporters <= {host})


def _outages(found: list[Reported]) -> list[tuple[Reported, list[Reported]]]:
    """Return the events between two long pauses that have a cause among them, each time with where they began."""
    groups: list[list[Reported]] = []
    for part in _parts(found):
        pause = NEW_CAUSE_AFTER if any(each.rank <= Rank.SILENCE for each in part) else APART
        if not groups or part[0].event.at - groups[-1][-1].event.at > pause:
            groups.append([])
        groups[-1] += part
    whole = [_merged(own) for own in groups]
    return [(_beginning(own), own) for own in whole if any(each.rank.begins for each in own)]


def _parts(found: list[Reported]) -> Iterator[list[Reported]]:
    """Yield the events between two short pauses."""
    part: list[Reported] = []
    for each in found:
        if part and each.event.at - part[-1].event.at > NEW_CAUSE_AFTER:
            yield part
            part = []
        part.append(each)
    if part:
        yield part


def _merged(found: Iterable[Reported]) -> list[Reported]:
    """Return each event of an outage once, with how often it was told and by whom."""
    merged: dict[tuple[str, str], Reported] = {}
    for each in found:
        former = merged.get((each.event.host, each.event.what), replace(each, event=replace(each.event, times=0)))
        event = replace(former.event, times=former.event.times + 1)
        merged[event.host, event.what] = Reported(former.rank, event, former.reporters | each.reporters)
    return list(merged.values())


def _beginning(found: Iterable[Reported]) -> Reported:
    """Return the event with which an outage began, the nearest to a cause.

    A host that hears nobody says so of all others: of machines the one is meant that most others tell of.
    """
    causes = (each for each in found if each.rank.begins)
    return min(causes, key=lambda each: (each.rank, -len(each.reporters - {each.event.host}), each.event.at))


def _events(lines: Sequence[LogLine], symptoms: Iterable[Symptom]) -> Iterator[Reported]:
    """Yield what each line tells."""
    # What says most of a line comes first.
    patterns = [(each, re.compile(each.pattern)) for each in sorted(symptoms, key=lambda each: each.rank)]
    hosts: dict[str, list[LogLine]] = {}
    for line in lines:
        hosts.setdefault(line.host, []).append(line)
    for line in lines:
        for symptom, pattern in patterns:
            if symptom.unit not in ("", line.unit) or not (match := pattern.search(line.text)):
                continue
            own = {name: text for name, text in match.groupdict().items() if text}
            event = _event(symptom, {"host": line.host, "unit": line.unit} | own, line, hosts)
            if event.what:
                yield Reported(symptom.rank, event, frozenset({line.host}))
            break


def _event(symptom: Symptom, groups: dict[str, str], line: LogLine, hosts: Mapping[str, Sequence[LogLine]]) -> Event:
    host, at, what = groups["host"], line.at, symptom.what.format(**groups)
    if symptom.is_host:
        at, what = _fate(host, line.at, hosts.get(host, ()))
    return Event(at, host, what, symptom.remedy.format(**groups), line.text)


def _fate(host: str, at: datetime, own: Sequence[LogLine]) -> tuple[datetime, str]:
    """Return what happened to a host that others could not hear, and when, from its own lines; "" for nothing."""
    if own and own[0].at >= at and own[0].text.startswith(STARTED):
        # It was never there before.
        return at, ""
    for before, after in pairwise(own):
        if before.at <= at + STILL and after.at >= at and after.text.startswith(STARTED):
            if before.text.startswith(STOPPED) and after.at - before.at < STILL:
                # Only the journal was restarted, for new settings.
                return at, ""
            words = RESTARTED if before.text.startswith(STOPPED) else LOST_POWER
            return before.at, words.format(host=host, back=f"{after.at:%H:%M:%S}")
        if before.at <= at <= after.at and after.at - at > STILL:
            return before.at, STOOD_STILL.format(host=host, seconds=round((after.at - before.at).total_seconds()))
    if not own or own[-1].at <= at + STILL:
        return own[-1].at if own else at, SILENT.format(host=host)
    return at, CUT_OFF.format(host=host)
