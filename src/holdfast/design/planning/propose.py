"""From answers to a proposal: for a cluster that is still to be chosen, or for one that has a file."""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from textwrap import wrap

from holdfast.design.design import Design, make_design
from holdfast.design.errors import SpecError
from holdfast.design.planning import verdict
from holdfast.design.planning.alternatives import APP_PROCESSORS, app_servers, cluster, without_holdfast
from holdfast.design.planning.answers import Answers, Money, SecondPlace
from holdfast.design.planning.first_file import (
    FEWEST,
    FOR_TWO,
    USUAL_RTO_S,
    Servers,
    first_file,
    lab_servers,
    spec_of,
)
from holdfast.design.planning.prices import Prices
from holdfast.design.planning.proposal import Alternative, Proposal
from holdfast.design.planning.questions import QUESTIONS, in_words, matters, understood
from holdfast.design.planning.size import load_of, processors
from holdfast.design.planning.software import WINDOWS
from holdfast.model.spec import Spec


@dataclass(frozen=True, slots=True)
class _Candidate:
    servers: Servers
    design: Design
    weighed: Alternative | None


def propose(answers: Answers, prices: Prices, name: str, servers: Servers | None = None) -> tuple[Proposal, str]:
    """Return the proposal and its cluster file, which is "" if Holdfast does not fit.

    Without ``servers`` it is the cheapest cluster that meets the goals, on a lab's machines.
    Raises SpecError if no cluster can be made of the servers.
    """
    if servers:
        answers = replace(answers, servers=len(servers.hosts))
    usual = [_candidate(answers, prices, lab_servers(count)) for count in _counts(answers)]
    chosen = usual[0] if answers.servers >= FEWEST else min(usual, key=lambda each: _rank(each.weighed, prices))
    others, no_standby = [each.weighed for each in usual], ""
    try:
        two_sites = _with_standby(answers, prices, len(chosen.servers.hosts))
    except SpecError as error:
        no_standby = error.problems[0].message
    else:
        others.append(two_sites.weighed)
        chosen = two_sites if answers.second_place is SecondPlace.STANDBY else chosen
    if servers and answers.servers >= FEWEST:
        chosen = _candidate(answers, prices, replace(servers, standby={}) if no_standby else servers)
    found = _proposal(answers, prices, chosen.design.spec, chosen.weighed, others, no_standby)
    if found.refusals:
        return found, ""
    return found, first_file(name, chosen.servers, answers, _reasons(found), min(USUAL_RTO_S, answers.outage_s))


def assess(answers: Answers, prices: Prices, design: Design) -> Proposal:
    """Return the proposal for the hosts and layers that a design has, whatever number of servers was answered."""
    answers = replace(answers, servers=0)
    others = [each for each in propose(answers, prices, design.spec.name)[0].alternatives if each.by_holdfast]
    found = _proposal(answers, prices, design.spec, cluster(answers, prices, design), others)
    return replace(found, refusals=(*verdict.mismatches(answers, design.spec), *found.refusals))


def _counts(answers: Answers) -> list[int]:
    """Return the numbers of servers that are worth comparing; the answered one comes first."""
    counts = [answers.servers, FEWEST, FOR_TWO]
    if processors(answers, load_of(answers)) > APP_PROCESSORS:
        counts.append(FEWEST * answers.database.in_cluster + app_servers(answers))
    return [each for each in dict.fromkeys(counts) if each >= FEWEST]


def _with_standby(answers: Answers, prices: Prices, count: int) -> _Candidate:
    """Return a cluster with a second site: one server if `check` allows it and one is enough, else three.

    Raises SpecError if it cannot have one.
    """
    with suppress(SpecError):
        if (small := _candidate(answers, prices, lab_servers(count, 1))).weighed:
            return small
    return _candidate(answers, prices, lab_servers(count, FEWEST))


def _candidate(answers: Answers, prices: Prices, servers: Servers) -> _Candidate:
    design = make_design(spec_of(first_file("plan", servers, answers)))
    return _Candidate(servers, design, cluster(answers, prices, design))


def _rank(each: Alternative | None, prices: Prices) -> tuple[float, ...]:
    return (0, len(each.misses), each.with_work(prices)) if each else (1,)


def _proposal(
    answers: Answers,
    prices: Prices,
    spec: Spec,
    chosen: Alternative | None,
    others: Sequence[Alternative | None],
    no_standby: str = "",
) -> Proposal:
    by_name = {each.name: each for each in (*without_holdfast(answers, prices), *others, chosen) if each}
    alternatives = tuple(sorted(by_name.values(), key=lambda each: each.monthly))
    unanswered = (key for key in QUESTIONS if key not in (*answers.given, "servers"))
    assumed = tuple((key, in_words(answers, key)) for key in unanswered if matters(answers, key))
    found = Proposal(answers, prices, load_of(answers), chosen, alternatives, (), (), assumed)
    if answers.software is WINDOWS:
        return replace(found, cluster=None, alternatives=(), refusals=tuple(verdict.unsupported(answers)))
    savings = (*_smaller_start(answers, prices, chosen), *verdict.savings(found))
    refusals = tuple(verdict.refusals(found, savings, no_standby))
    return replace(found, refusals=refusals, advice=tuple(verdict.advice(found, spec, savings)))


def _smaller_start(answers: Answers, prices: Prices, chosen: Alternative | None) -> Iterator[str]:
    """Yield what today's traffic would cost, if most of the cluster is for growth that is only hoped for."""
    if chosen and answers.growth >= 2:
        today = propose(understood({**answers.given, "growth": "none"}), prices, "today")[0].cluster
        if today and today.monthly < chosen.monthly:
            yield (
                f"This size is for next year's traffic. For today's, a {today.name} will do, at about "
                f"{Money(today.monthly, prices.currency)} a month (`growth: none`). You could start there."
            )


def _reasons(found: Proposal) -> Iterator[str]:
    """Yield the first lines of a cluster file: what it is for, and why its servers are this large."""
    yield from wrap(f"For {found.answers}. `holdfast describe` explains the whole plan.", 116)
    for size in found.cluster.sizes if found.cluster else ():
        yield from ("", f"{size}:")
        for what, why in size.reasons:
            yield from wrap(f"- {what}: {why}", 116, subsequent_indent="  ")
    yield ""
