"""Make a proposal from the answers, either for a new cluster or for an existing cluster file."""

from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import replace

from holdfast.design.design import Design
from holdfast.design.planning import verdict
from holdfast.design.planning.alternatives import (
    APP_PROCESSORS,
    app_server_count,
    cluster_alternative,
    hosted_alternatives,
    sketch_design,
)
from holdfast.design.planning.answers import Answers, Loss, SecondPlace
from holdfast.design.planning.first_file import (
    MIN_SERVERS,
    SERVERS_FOR_TWO_FAILURES,
    Servers,
    first_file,
    lab_servers,
)
from holdfast.design.planning.prices import Prices
from holdfast.design.planning.proposal import Alternative, Change, Proposal, Remedy
from holdfast.design.planning.reading import interpret_answers
from holdfast.design.planning.size import estimate_load, processors_needed
from holdfast.model.errors import UsageError
from holdfast.model.fields import FieldError

Planner = Callable[[Answers], Proposal]
# A cheaper plan is suggested only if it costs less than this share of the proposed price.
MAX_SAVING_RATIO = 0.75


def propose(answers: Answers, prices: Prices, name: str, servers: Servers | None = None) -> tuple[Proposal, str]:
    """Return the proposal and the text of its cluster file, which is "" if Holdfast does not fit.

    Without ``servers``, propose the cheapest cluster that meets the goals, on lab machines.
    Raises UsageError if the servers contradict the answers, and SpecError if they cannot form a cluster.
    """

    def plan(variant: Answers) -> Proposal:
        if servers:
            variant = interpret_answers({"servers": str(len(servers.hosts)), **variant.texts})
        if refusals := tuple(verdict.deal_breakers(variant, prices)):
            return Proposal(variant, prices, estimate_load(variant), refusals=refusals)
        return _evaluate_design(
            variant,
            prices,
            sketch_design(variant, servers.check_against(variant) if servers else _choose_servers(variant, prices)),
        )

    proposal = _plan_with_remedies(plan, answers)
    if proposal.refusals or not proposal.cluster:
        return proposal, ""
    return proposal, first_file(name, servers or _choose_servers(answers, prices), answers, proposal.cluster.sizes)


def assess(answers: Answers, prices: Prices, design: Design) -> Proposal:
    """Return the proposal for an existing design's hosts and layers. The answer `servers` is ignored."""

    def plan(variant: Answers) -> Proposal:
        proposal = _evaluate_design(replace(variant, servers=0), prices, design)
        all_refusals = verdict.deal_breakers(proposal.answers, prices)
        refusals = (refusal for refusal in all_refusals if refusal.key != "budget")
        return replace(proposal, refusals=(*refusals, *verdict.mismatches(variant, design.spec), *proposal.refusals))

    return _plan_with_remedies(plan, answers)


def _candidates(answers: Answers, prices: Prices) -> Iterator[tuple[Servers, Alternative]]:
    """Yield the clusters worth comparing. If a standby site is requested, each gets the smallest that suffices."""
    counts = {1, MIN_SERVERS, SERVERS_FOR_TWO_FAILURES, answers.servers or 1}
    if (needed_processors := processors_needed(answers, estimate_load(answers))) > MIN_SERVERS:
        # Four servers survive no more failures than three, but each of them may be one size smaller.
        counts.add(MIN_SERVERS + 1)
    if needed_processors > APP_PROCESSORS:
        counts.add(max(MIN_SERVERS, MIN_SERVERS * bool(answers.databases) + app_server_count(answers)))
    for count in sorted(counts):
        if answers.second_place is not SecondPlace.STANDBY:
            standby_counts = [0]
        elif answers.loss is Loss.NEVER:
            # With the loss goal `never`, every write needs a second copy, so a site of one server could not
            # accept writes.
            standby_counts = [min(count, MIN_SERVERS), count]
        else:
            standby_counts = [1, min(count, MIN_SERVERS), count]
        for standby in standby_counts:
            servers = lab_servers(count, standby)
            if alternative := cluster_alternative(answers, prices, sketch_design(answers, servers)):
                yield servers, alternative
                break


def _choose_servers(answers: Answers, prices: Prices) -> Servers:
    """Return the servers of the cheapest cluster that meets the goals, or else of the one that misses the fewest."""

    def rank(candidate: tuple[Servers, Alternative]) -> tuple[float, ...]:
        servers, alternative = candidate
        missed_goals, is_single = dict(alternative.missed_goals).keys(), len(servers.hosts) == 1
        # A single server is avoided if it misses a goal other than the budget, or if the user already has enough
        # servers for a cluster.
        is_unwise_single = is_single and bool(missed_goals - {"budget"} or answers.existing >= MIN_SERVERS)
        price_over_budget = alternative.monthly_price if "budget" in missed_goals else 0
        return (
            len(missed_goals - {"budget"}),
            is_unwise_single,
            price_over_budget,
            alternative.has_little_margin(answers),
            alternative.monthly_with_wages(prices),
        )

    eligible_candidates = (
        candidate for candidate in _candidates(answers, prices) if answers.servers in (0, len(candidate[0].hosts))
    )
    best = min(eligible_candidates, key=rank, default=None)
    return best[0] if best else lab_servers(answers.servers or MIN_SERVERS)


def _evaluate_design(answers: Answers, prices: Prices, design: Design) -> Proposal:
    planned_cluster = cluster_alternative(answers, prices, design)
    clusters = (alternative for _, alternative in _candidates(answers, prices))
    by_name = {
        alternative.name: alternative
        for alternative in (*hosted_alternatives(answers, prices), *clusters, planned_cluster)
        if alternative
    }
    alternatives = tuple(sorted(by_name.values(), key=lambda alternative: alternative.monthly_price))
    proposal = Proposal(answers, prices, estimate_load(answers), planned_cluster, alternatives)
    return replace(proposal, refusals=tuple(verdict.missed_goals(proposal)))


def _plan_with_remedies(plan: Planner, answers: Answers) -> Proposal:
    """Return the proposal with its remedies: changed answers that resolve its first refusal, or that save much money.

    Remedies that do not raise the budget come first.
    """
    proposal = plan(answers)
    key, changes = next(
        ((refusal.key, refusal.changes) for refusal in proposal.refusals), ("", tuple(verdict.savings(proposal)))
    )
    remedy_by_edits = {
        frozenset(remedy.change.answers.items()): remedy
        for change in changes
        for remedy in _try_change(plan, answers, change, key)
    }
    # Drop a remedy if another one needs only a subset of its edits.
    remedies = [
        remedy for edits, remedy in remedy_by_edits.items() if not any(other < edits for other in remedy_by_edits)
    ]
    if proposal.cluster and key in ("", "budget"):
        max_price = MAX_SAVING_RATIO * proposal.cluster.monthly_price
        # A remedy is kept if it costs less than max_price. If the plan was refused for exceeding the budget, a more
        # expensive remedy is kept too, unless it combines a higher budget with another change.
        budget_fixes = [
            remedy for remedy in remedies if key and (remedy.change in changes or key not in remedy.change.answers)
        ]
        remedies = [
            remedy for remedy in remedies if remedy in budget_fixes or remedy.cluster.monthly_price < max_price
        ]
    return replace(proposal, remedies=tuple(sorted(remedies, key=lambda remedy: "budget" in remedy.change.answers)))


def _try_change(
    plan: Planner, answers: Answers, change: Change, refusal_key: str, is_final: bool = False
) -> Iterator[Remedy]:
    """Yield the remedies that start with ``change``, which must resolve the refusal ``refusal_key``.

    If a refusal remains, ``change`` is combined with a further change that addresses it, and the combination is tried
    in turn. With ``is_final``, no further change is added.
    """
    with suppress(UsageError, FieldError):
        proposal = plan(interpret_answers({**answers.texts, **change.answers}))
        refusal_keys = [refusal.key for refusal in proposal.refusals]
        if proposal.cluster and not refusal_keys:
            yield Remedy(change, proposal.cluster)
        # A change that saves money is pursued even if the budget is still exceeded.
        elif not is_final and (refusal_key == "budget" or refusal_key not in refusal_keys):
            savings = tuple(verdict.savings(proposal)) if refusal_keys == ["budget"] else ()
            for further_change in (*savings, *proposal.refusals[0].changes[:1]):
                if further_change.answers.keys().isdisjoint(change.answers):
                    yield from _try_change(
                        plan, answers, change + further_change, refusal_key, is_final=further_change in savings
                    )
