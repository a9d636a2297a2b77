"""Describe a proposal: the recommendation, its price and expected outage, and the alternatives.

`holdfast init` prints these sentences, and the design document repeats them.
"""

from collections.abc import Iterable, Iterator
from math import isinf

from rich.text import Text

from holdfast.design.planning.alternatives import DNS_FAILOVER
from holdfast.design.planning.answers import Answers, Extra
from holdfast.design.planning.proposal import Alternative, Proposal
from holdfast.design.planning.reading import assumptions, format_answer
from holdfast.design.planning.units import format_estimate, format_months, format_rough_duration
from holdfast.views.page import BLANK, Line, Page, columns, make_line
from holdfast.views.text import counted, join_names, unique

FREE_TEXT_KEYS = ("software", "name", "notes")
# The columns hold an alternative's name, its price and hours of work per month, the outage when a server dies, the
# downtime per year, and the goals that it misses.
ALTERNATIVE_COLUMNS = ("alternative", "a month", "work", "a server dies", "down a year", "misses")


def proposal_lines(proposal: Proposal) -> Page:
    """Render the complete output of `holdfast init`."""
    lines = [make_line((sentence, "bold")) for sentence in describe_recommendation(proposal)]
    lines += _section_lines("The plan", describe_plan(proposal))
    if proposal.alternatives:
        rows = [
            [Text(cell) for cell in alternative_row(proposal, alternative)] for alternative in proposal.alternatives
        ]
        lines += [BLANK, *columns([[Text(title, "dim") for title in ALTERNATIVE_COLUMNS], *rows], indent=2)]
    lines += _section_lines("Check these answers", describe_answers(proposal))
    return Page((*lines, BLANK))


def _section_lines(title: str, sentences: Iterable[str]) -> list[Line]:
    bullet_lines = [make_line(f"- {sentence}", indent=2, hang=2) for sentence in sentences]
    return [BLANK, make_line((title, "bold")), *bullet_lines] if bullet_lines else []


def describe_recommendation(proposal: Proposal) -> Iterator[str]:
    """Yield sentences that say whether Holdfast fits the user's needs, and if not, why and what to use instead."""
    if proposal.cluster and not proposal.refusals:
        price = proposal.prices.format_price(proposal.cluster.monthly_price)
        yield f"A {proposal.cluster.name} meets your goals on paper, for about {price} a month."
    opening = "No plan fits these answers, because" if proposal.cluster else "Holdfast does not fit you, because"
    for refusal in proposal.refusals:
        yield f"{opening} {refusal.reason}."
        opening = "Also,"
    yield from unique(refusal.advice for refusal in proposal.refusals)
    yield from _suggest_hosting(proposal)


def _suggest_hosting(proposal: Proposal) -> Iterator[str]:
    """Recommend a hosting service if it meets the goals and costs less than the cluster, wages included.

    A service has to meet only the goals that the user has stated. Otherwise a goal that Holdfast merely assumed could
    rule the service out, and Holdfast would recommend a cluster to somebody who does not need one.
    """
    prices, answered_keys = proposal.prices, proposal.answers.texts.keys()
    candidates = (
        alternative
        for alternative in proposal.alternatives
        if not alternative.by_holdfast or alternative == proposal.cluster
    )
    suitable_candidates = (
        alternative for alternative in candidates if answered_keys.isdisjoint(dict(alternative.missed_goals))
    )
    cheapest = min(suitable_candidates, key=lambda alternative: alternative.monthly_with_wages(prices), default=None)
    if cheapest is None or cheapest.by_holdfast:
        return
    caveat = "".join(f" However, {reason}." for _, reason in cheapest.missed_goals)
    yield (
        f"You may not need Holdfast: {cheapest.name} meets the goals that you gave, for about "
        f"{prices.format_price(cheapest.monthly_price)} a month, "
        f"or {prices.format_price(cheapest.monthly_with_wages(prices))} including wages.{caveat}"
    )


def describe_plan(proposal: Proposal) -> Iterator[str]:
    """Yield sentences on the load, and on the cluster's servers, price, expected outage and conditions."""
    cluster, answers, prices = proposal.cluster, proposal.answers, proposal.prices
    if cluster or any(refusal.key == "traffic" for refusal in proposal.refusals):
        yield f"Load: about {format_estimate(proposal.load.planned_per_s)} requests a second at the peak."
    if not cluster:
        return
    capacity_per_s = min(size.capacity_per_s for size in cluster.sizes)
    yield (
        f"Servers: {join_names([str(size) for size in cluster.sizes])}. That is enough for about "
        f"{format_estimate(capacity_per_s)} requests a second, "
        f"and the disks last for {format_months(answers.horizon_s)}."
    )
    if answers.existing:
        yield (
            f"You have {counted(answers.existing, 'server')}, and the plan needs "
            f"{sum(size.count for size in cluster.sizes)}. The price excludes what you pay for them today."
        )
    costs = ", ".join(f"{item} {prices.format_price(price)}" for item, price in cluster.costs) or "none"
    yield (
        f"Costs: {costs} (estimated at the prices of {prices.date}, without tax and traffic fees). With "
        f"{cluster.labour_hours} hours of work, a month comes to "
        f"{prices.format_price(cluster.monthly_with_wages(prices))}."
    )
    outage = "until it is repaired" if isinf(cluster.outage_s) else f"up to {format_rough_duration(cluster.outage_s)}"
    yield (
        f"Expected outage: {outage} when a server dies, and about {format_rough_duration(cluster.downtime_s)} "
        "a year, including updates and one failure of power or network."
    )
    if conditions := list(_list_conditions(answers, cluster)):
        yield f"This plan holds {join_names(conditions)}."


def _list_conditions(answers: Answers, cluster: Alternative) -> Iterator[str]:
    """Yield a clause for each condition that the plan relies on but Holdfast does not provide."""
    if answers.existing and not answers.existing_size:
        yield "only if your servers are large enough"
    if DNS_FAILOVER in dict(cluster.costs):
        yield "only if you set up a DNS service with health checks"
    if "object storage" in dict(cluster.costs):
        yield "only if you move the uploads to object storage and back them up yourself"
    if Extra.OTHER in answers.extras or any(app.name == "Magento" for app in answers.apps):
        yield "only if you rent the services that Holdfast does not run, such as a search engine"


def alternative_row(proposal: Proposal, alternative: Alternative) -> tuple[str, ...]:
    """Return the cells for `ALTERNATIVE_COLUMNS`."""
    return (
        alternative.name,
        proposal.prices.format_price(alternative.monthly_price),
        f"{alternative.labour_hours} h",
        "stays down" if isinf(alternative.outage_s) else format_rough_duration(alternative.outage_s),
        format_rough_duration(alternative.downtime_s),
        ", ".join(dict(alternative.missed_goals)) or "nothing",
    )


def describe_answers(proposal: Proposal) -> Iterator[str]:
    """Yield sentences that list the answers as understood, the assumed answers, and the unused parts of answers."""
    answers = proposal.answers
    if proposal.alternatives:
        stated_answers = (
            f"{key}: {format_answer(answers, key)}" for key in answers.texts if key not in FREE_TEXT_KEYS
        )
        yield f"Understood: {'; '.join((str(answers), *stated_answers))}."
        if assumed_answers := [f"{key}: {value}" for key, value in assumptions(answers)]:
            yield f"Assumed: {'; '.join(assumed_answers)}."
    unused_phrases = [f'"{text}" ({key})' for key, text in answers.unused_parts]
    if unused_phrases:
        yield f"Not used: {'; '.join(unused_phrases)}."
