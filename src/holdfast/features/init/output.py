"""Describe a proposal: the recommendation, its price and expected outage, and the next step.

`holdfast init` prints these sentences. The design document repeats them, and adds the alternatives.
"""

from collections.abc import Iterator
from math import isinf

from holdfast.cli.page import BLANK, Page, make_line
from holdfast.common.text import join_names, unique
from holdfast.features.init.planning.alternatives import DNS_FAILOVER, LIVE_MOVE_S, move_outage_s
from holdfast.features.init.planning.answers import Answers, Extra, Origin
from holdfast.features.init.planning.proposal import Alternative, Proposal
from holdfast.features.init.planning.reading import assumptions, format_answer
from holdfast.features.init.planning.software import EXTERNAL
from holdfast.features.init.planning.units import format_estimate, format_months, format_rough_duration
from holdfast.features.init.planning.verdict import LARGE_UPLOADS_GB

FREE_TEXT_KEYS = ("software", "name", "notes")


def proposal_lines(proposal: Proposal) -> Page:
    """Render the output of `holdfast init`."""
    verdict = [make_line((sentence, "bold")) for sentence in describe_recommendation(proposal)]
    details = (*describe_plan(proposal), *describe_answers(proposal, is_brief=True))
    return Page((*verdict, BLANK, *(make_line(sentence, hang=2) for sentence in details), BLANK))


def describe_recommendation(proposal: Proposal) -> Iterator[str]:
    """Yield sentences that say whether to build a cluster, and if not, why and what to do instead."""
    if advice := _advise_against_cluster(proposal):
        yield advice
    if proposal.cluster and not proposal.refusals:
        lead_in = "If you build anyway, a" if advice else "A"
        yield f"{lead_in} {proposal.cluster.name} meets your goals on paper."
    opening = "No plan fits these answers, because" if proposal.cluster else "Holdfast does not fit you, because"
    for refusal in proposal.refusals:
        yield f"{opening} {refusal.reason}."
        opening = "Also,"
    yield from unique(refusal.advice for refusal in proposal.refusals)


def _advise_against_cluster(proposal: Proposal) -> str:
    """Return the advice not to build the planned cluster, or "".

    Only the goals that the user has stated count. A goal that Holdfast merely assumed is no reason to recommend a
    cluster over a cheaper alternative.
    """
    prices, answers = proposal.prices, proposal.answers
    no_cluster = "Do not build a cluster yet" if answers.origin is Origin.NEW else "Stay where you are"
    answered_keys = set(answers.texts)
    has_goal = bool(answered_keys & {"outage", "downtime", "servers", "existing"})
    if proposal.cluster and not has_goal and all(app.database is EXTERNAL for app in answers.apps):
        return f"{no_cluster}: your database remains with its provider, so a cluster would protect little."
    # The other alternatives are candidates only if the planned cluster was refused.
    candidates = [
        alternative
        for alternative in proposal.alternatives
        if proposal.refusals and not any(key in answered_keys for key, _ in alternative.missed_goals)
    ]
    cheapest = min(candidates, key=lambda alternative: alternative.monthly_with_wages(prices), default=None)
    if cheapest is None or cheapest == proposal.cluster:
        return (
            f"{no_cluster}, unless you can relax one of your goals."
            if proposal.cluster and proposal.cluster.missed_goals
            else ""
        )
    caveat = f" However, {'; '.join(dict(cheapest.missed_goals).values())}." if cheapest.missed_goals else ""
    price = prices.format_price(cheapest.monthly_price)
    return f"Take a {cheapest.name} instead: it meets the goals that you gave, for about {price} a month.{caveat}"


def describe_plan(proposal: Proposal) -> Iterator[str]:
    """Yield sentences on the cluster's servers, price, expected outage and conditions."""
    cluster, answers, prices = proposal.cluster, proposal.answers, proposal.prices
    load = f"about {format_estimate(proposal.load.planned_per_s)} requests a second at the peak"
    load += f" (assuming that your CDN answers {answers.cdn_share:.0%} of all)" if answers.cdn_share else ""
    if not cluster:
        yield from (f"Load: {load}." for refusal in proposal.refusals if refusal.key == "traffic")
        return
    sizes = join_names([str(size) for size in cluster.sizes])
    yield f"Servers: {sizes}, for {load} and the data of the next {format_months(answers.horizon_s)}."
    costs = ", ".join(f"{item} {prices.format_price(price)}" for item, price in cluster.costs) or "nothing"
    yield (
        f"Price: about {prices.format_price(cluster.monthly_price)} a month ({costs}; prices from {prices.date}, "
        f"without tax), and {cluster.labour_hours} hours of work a month."
        + (f" That excludes the servers that you have ({answers.existing})." if answers.existing else "")
    )
    outage = "until it is repaired" if isinf(cluster.outage_s) else f"up to {format_rough_duration(cluster.outage_s)}"
    yield (
        f"Expected outage: {outage} when a server dies, and about {format_rough_duration(cluster.downtime_s)} "
        "a year, including updates and one failure of power or network."
    )
    if (move_s := move_outage_s(answers)) > LIVE_MOVE_S:
        yield f"Moving in: one outage of about {format_rough_duration(move_s)}, while a database dump is imported."
    elif move_s:
        yield "Moving in: writes pause for seconds, given root SSH access to the old server."
    if conditions := list(_list_conditions(answers, cluster)):
        yield f"This plan holds only if {join_names(conditions)}."


def _list_conditions(answers: Answers, cluster: Alternative) -> Iterator[str]:
    """Yield a clause for each condition that the plan relies on but Holdfast does not provide."""
    if answers.existing and not answers.existing_size:
        yield "your servers are large enough"
    if DNS_FAILOVER in dict(cluster.costs):
        yield "you set up a DNS service with health checks"
    if Extra.CDN in answers.extras:
        yield "you list your CDN's networks under `trusted_proxies`"
    if "object storage" in dict(cluster.costs):
        yield "you move the uploads to object storage and back them up yourself"
    elif answers.uploads_gb > LARGE_UPLOADS_GB:
        yield "you can accept slow shared uploads (writing a small file takes about 13 ms)"
    if Extra.OTHER in answers.extras or any(app.name == "Magento" for app in answers.apps):
        yield "you rent the services that Holdfast does not run, such as a search engine"


def list_alternatives(proposal: Proposal) -> Iterator[tuple[str, ...]]:
    """Yield each alternative's name, price without and with wages, outage, yearly downtime and missed goals."""
    for alternative in proposal.alternatives:
        yield (
            alternative.name,
            proposal.prices.format_price(alternative.monthly_price),
            proposal.prices.format_price(alternative.monthly_with_wages(proposal.prices)),
            "stays down" if isinf(alternative.outage_s) else format_rough_duration(alternative.outage_s),
            format_rough_duration(alternative.downtime_s),
            ", ".join(dict(alternative.missed_goals)) or "nothing",
        )


def describe_answers(proposal: Proposal, is_brief: bool = False) -> Iterator[str]:
    """Yield sentences that list the answers as understood, the assumed answers, and the unused parts of answers.

    With ``is_brief``, unused parts that are only filler words are left out.
    """
    answers = proposal.answers
    if proposal.alternatives:
        stated = (f"{key}: {format_answer(answers, key)}" for key in answers.texts if key not in FREE_TEXT_KEYS)
        yield f"Understood: {'; '.join((str(answers), *stated))}."
        if assumed_answers := [f"{key}: {value}" for key, value in assumptions(answers)]:
            yield f"Assumed: {'; '.join(assumed_answers)}."
    remarks = (f'"{text}" ({key})' for key, text in answers.unused_parts if not (is_brief and _is_filler(key, text)))
    if unused_text := "; ".join(remarks):
        yield f"Not used: {unused_text}."


def _is_filler(key: str, text: str) -> bool:
    """Return whether the unused part of an answer is just a word or two, such as "of photos" in "5 GB of photos"."""
    return key not in ("extras", "notes") and len(text.split()) <= 2 and text.replace(" ", "").isalpha()
