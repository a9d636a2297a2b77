"""Make a proposal from the answers, either for a new cluster or for an existing cluster file."""

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace

from holdfast.config.errors import SpecError
from holdfast.core.design.design import Design
from holdfast.features.init.planning import verdict
from holdfast.features.init.planning.alternatives import (
    MAX_APP_PROCESSORS,
    app_server_count,
    cluster_alternative,
    sketch_design,
)
from holdfast.features.init.planning.answers import Answers, Loss, SecondPlace
from holdfast.features.init.planning.first_file import (
    MIN_SERVERS,
    SERVERS_FOR_TWO_FAILURES,
    Servers,
    first_file,
    lab_servers,
)
from holdfast.features.init.planning.prices import Prices
from holdfast.features.init.planning.proposal import Alternative, Proposal
from holdfast.features.init.planning.reading import interpret_answers
from holdfast.features.init.planning.size import estimate_load, processors_needed


def propose(answers: Answers, prices: Prices, name: str, servers: Servers | None = None) -> tuple[Proposal, str]:
    """Return the proposal and the text of its cluster file, which is "" if Holdfast does not fit.

    Without ``servers``, propose the cheapest cluster that meets the goals, with the addresses of local test machines.
    Raises UsageError if the servers contradict the answers, and SpecError if they cannot form a cluster.
    """
    if servers:
        answers = interpret_answers({"servers": str(len(servers.hosts)), **answers.texts})
    if refusals := tuple(verdict.deal_breakers(answers, prices)) or tuple(verdict.ask_check(answers)):
        return Proposal(answers, prices, estimate_load(answers), refusals=refusals), ""
    if servers:
        servers.check_against(answers)
    else:
        servers = _choose_servers(answers, prices)
    proposal = _evaluate_design(answers, prices, sketch_design(answers, servers))
    if proposal.refusals or not proposal.cluster:
        return proposal, ""
    return proposal, first_file(name, servers, answers, proposal.cluster.sizes)


def assess(answers: Answers, prices: Prices, design: Design) -> Proposal:
    """Return the proposal for an existing design's hosts and layers. The answer `servers` is ignored."""
    answers = replace(answers, servers=0)
    proposal = _evaluate_design(answers, prices, design)
    # Skip the general refusal about the budget: `_evaluate_design` has compared the budget with this design's price.
    refusals = (refusal for refusal in verdict.deal_breakers(answers, prices) if refusal.key != "budget")
    return replace(proposal, refusals=(*refusals, *verdict.mismatches(answers, design.spec), *proposal.refusals))


def _list_candidates(answers: Answers, prices: Prices) -> Iterator[tuple[Servers, Alternative]]:
    """Yield the clusters worth comparing. A standby site, if requested, gets as few servers as possible."""
    counts = {1, MIN_SERVERS, SERVERS_FOR_TWO_FAILURES, answers.servers or 1}
    needed_processors = processors_needed(answers, estimate_load(answers))
    if needed_processors / MIN_SERVERS > 1:
        # Each server needs more than one processor, so consider a fourth server. Four servers survive no more
        # failures than three, but each of them may be one size smaller.
        counts.add(MIN_SERVERS + 1)
    if needed_processors > MAX_APP_PROCESSORS:
        database_servers = MIN_SERVERS if answers.databases else 0
        counts.add(max(MIN_SERVERS, database_servers + app_server_count(answers)))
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
            # `holdfast check` may refuse this number of servers.
            with suppress(SpecError):
                if alternative := cluster_alternative(answers, prices, sketch_design(answers, servers)):
                    yield servers, alternative
                    break


def _choose_servers(answers: Answers, prices: Prices) -> Servers:
    """Return the servers of the cheapest cluster that meets the goals, or else of the one that misses the fewest."""

    def rank(candidate: tuple[Servers, Alternative]) -> tuple[float, ...]:
        servers, alternative = candidate
        missed_goals = {key for key, _reason in alternative.missed_goals}
        is_single = len(servers.hosts) == 1
        # A single server is avoided if it misses a goal other than the budget, or if the user already has enough
        # servers for a cluster.
        is_unsuitable_single_server = is_single and bool(missed_goals - {"budget"} or answers.existing >= MIN_SERVERS)
        price_over_budget = alternative.monthly_price if "budget" in missed_goals else 0
        return (
            len(missed_goals - {"budget"}),
            is_unsuitable_single_server,
            price_over_budget,
            alternative.has_little_margin(answers),
            alternative.monthly_with_wages(prices),
        )

    eligible_candidates = (
        (servers, alternative)
        for servers, alternative in _list_candidates(answers, prices)
        if not answers.servers or len(servers.hosts) == answers.servers
    )
    best_candidate = min(eligible_candidates, key=rank, default=None)
    if best_candidate is None:
        return lab_servers(answers.servers or MIN_SERVERS)
    best_servers, _ = best_candidate
    return best_servers


def _evaluate_design(answers: Answers, prices: Prices, design: Design) -> Proposal:
    planned_cluster = cluster_alternative(answers, prices, design)
    clusters = (alternative for _, alternative in _list_candidates(answers, prices))
    by_name = {alternative.name: alternative for alternative in (*clusters, planned_cluster) if alternative}
    alternatives = tuple(sorted(by_name.values(), key=lambda alternative: alternative.monthly_price))
    proposal = Proposal(answers, prices, estimate_load(answers), planned_cluster, alternatives)
    return replace(proposal, refusals=tuple(verdict.missed_goals(proposal)))
