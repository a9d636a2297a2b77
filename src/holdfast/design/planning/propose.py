"""From answers to a proposal: for a cluster that is still to be chosen, or for one that has a file."""

from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import replace

from holdfast.design.design import Design
from holdfast.design.planning import verdict
from holdfast.design.planning.alternatives import APP_PROCESSORS, app_servers, cluster, sketch, without_holdfast
from holdfast.design.planning.answers import Answers, Hosting, Loss, SecondPlace
from holdfast.design.planning.first_file import FEWEST, FOR_TWO, Servers, first_file, lab_servers
from holdfast.design.planning.prices import Prices
from holdfast.design.planning.proposal import Alternative, Change, Proposal, Remedy
from holdfast.design.planning.reading import understood
from holdfast.design.planning.size import load_of, processors
from holdfast.model.errors import UsageError
from holdfast.model.fields import WordError

Planner = Callable[[Answers], Proposal]
# A saving is worth naming if it leaves at most this share of the price.
WORTH_IT = 0.75
# The busiest day between rare peaks, as a multiple of the usual traffic.
OFF_PEAK = 3


def propose(answers: Answers, prices: Prices, name: str, servers: Servers | None = None) -> tuple[Proposal, str]:
    """Return the proposal and its cluster file, which is "" if Holdfast does not fit.

    Without ``servers`` it is the cheapest cluster that meets the goals, on a lab's machines.
    Raises UsageError if the servers contradict the answers, and SpecError if no cluster can be made of them.
    """

    def plan(wanted: Answers) -> Proposal:
        if servers:
            wanted = understood({"servers": str(len(servers.hosts)), **wanted.given})
        if refusals := tuple(verdict.deal_breakers(wanted, prices)):
            return Proposal(wanted, prices, load_of(wanted), refusals=refusals)
        return _judged(wanted, prices, sketch(wanted, servers.suited(wanted) if servers else _best(wanted, prices)))

    found = _with_remedies(plan, answers)
    if found.refusals or not found.cluster:
        return found, ""
    return found, first_file(name, servers or _best(answers, prices), answers, found.cluster.sizes)


def assess(answers: Answers, prices: Prices, design: Design) -> Proposal:
    """Return the proposal for the hosts and layers that a design has, whatever number of servers was answered."""

    def plan(wanted: Answers) -> Proposal:
        found = _judged(replace(wanted, servers=0), prices, design)
        breakers = (each for each in verdict.deal_breakers(found.answers, prices) if each.key != "budget")
        return replace(found, refusals=(*breakers, *verdict.mismatches(wanted, design.spec), *found.refusals))

    return _with_remedies(plan, answers)


def _candidates(answers: Answers, prices: Prices) -> Iterator[tuple[Servers, Alternative]]:
    """Yield the clusters worth comparing, each with the smallest standby site that will do, if one is wanted."""
    counts = {1, FEWEST, FOR_TWO, answers.servers or 1}
    if (needed := processors(answers, load_of(answers))) > FEWEST:
        # A fourth server survives no more failures, but it may let all be a size smaller.
        counts.add(FEWEST + 1)
    if needed > APP_PROCESSORS:
        counts.add(max(FEWEST, FEWEST * bool(answers.databases) + app_servers(answers)))
    for count in sorted(counts):
        # With `never`, a site of one server could save nothing.
        standbys = [min(count, FEWEST), count] if answers.loss is Loss.NEVER else [1, min(count, FEWEST), count]
        for standby in standbys if answers.second_place is SecondPlace.STANDBY else [0]:
            servers = lab_servers(count, standby)
            if found := cluster(answers, prices, sketch(answers, servers)):
                yield servers, found
                break


def _best(answers: Answers, prices: Prices) -> Servers:
    """Return the cheapest cluster that meets the goals; failing that, one that only costs too much."""

    def rank(candidate: tuple[Servers, Alternative]) -> tuple[float, ...]:
        servers, each = candidate
        missed, single = dict(each.misses).keys(), len(servers.hosts) == 1
        unwise = single and bool(missed - {"budget"} or answers.existing >= FEWEST)
        too_dear = each.monthly if "budget" in missed else 0
        return len(missed - {"budget"}), unwise, too_dear, each.tight(answers), each.with_work(prices)

    able = (each for each in _candidates(answers, prices) if answers.servers in (0, len(each[0].hosts)))
    best = min(able, key=rank, default=None)
    return best[0] if best else lab_servers(answers.servers or FEWEST)


def _judged(answers: Answers, prices: Prices, design: Design) -> Proposal:
    chosen, clusters = cluster(answers, prices, design), (each for _, each in _candidates(answers, prices))
    by_name = {each.name: each for each in (*without_holdfast(answers, prices), *clusters, chosen) if each}
    alternatives = tuple(sorted(by_name.values(), key=lambda each: each.monthly))
    found = Proposal(answers, prices, load_of(answers), chosen, alternatives, verdict.advice(answers, design.spec))
    if chosen and answers.peak >= verdict.RARE_PEAK and answers.hosting not in (Hosting.OWN, Hosting.VPS):
        calm = cluster(replace(answers, peak=OFF_PEAK, rush=None), prices, design)
        found = replace(found, off_peak=calm if calm and calm.monthly < WORTH_IT * chosen.monthly else None)
    return replace(found, refusals=tuple(verdict.missed_goals(found)))


def _with_remedies(plan: Planner, answers: Answers) -> Proposal:
    """Return a proposal with those changes that, when planned, end its refusal or save much; affordable first."""
    found = plan(answers)
    key, changes = next(((each.key, each.changes) for each in found.refusals), ("", tuple(verdict.savings(found))))
    tried = {frozenset(it.change.answers.items()): it for way in changes for it in _followed(plan, answers, way, key)}
    remedies = [it for asked, it in tried.items() if not any(less < asked for less in tried)]
    if found.cluster and key in ("", "budget"):
        most = WORTH_IT * found.cluster.monthly
        enough = [it for it in remedies if key and (it.change in changes or key not in it.change.answers)]
        remedies = [it for it in remedies if it in enough or it.cluster.monthly < most]
    return replace(found, remedies=tuple(sorted(remedies, key=lambda it: "budget" in it.change.answers)))


def _followed(plan: Planner, answers: Answers, change: Change, cures: str, last: bool = False) -> Iterator[Remedy]:
    """Plan with a change and, unless it is the ``last``, add what further refusals ask for. It must end ``cures``."""
    with suppress(UsageError, WordError):
        found = plan(understood({**answers.given, **change.answers}))
        missed = [each.key for each in found.refusals]
        if found.cluster and not missed:
            yield Remedy(change, found.cluster)
        # A saving helps even if the budget must still rise.
        elif not last and (cures == "budget" or cures not in missed):
            savings = tuple(verdict.savings(found)) if missed == ["budget"] else ()
            for more in (*savings, *found.refusals[0].changes[:1]):
                if more.answers.keys().isdisjoint(change.answers):
                    yield from _followed(plan, answers, change + more, cures, last=more in savings)
