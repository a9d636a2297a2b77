"""The first two pages of the design document: the summary for decision makers."""

from collections.abc import Iterator

from scripts.soak.record import read_record

from holdfast.design.planning.alternatives import DNS_FAILOVER, entry_failover_s
from holdfast.design.planning.answers import Hosting, Loss, SecondPlace
from holdfast.design.planning.proposal import Alternative, Proposal
from holdfast.design.planning.reading import assumptions, format_answer
from holdfast.design.planning.software import EXTERNAL
from holdfast.design.planning.units import format_estimate, format_months, format_rough_duration
from holdfast.drills.record import Verdict
from holdfast.model.outage import UNTIL_REPAIRED
from holdfast.moving.plan import Transfer, estimate_outage_s
from holdfast.views.description.evidence import collect_checks, summarize_evidence
from holdfast.views.description.move import describe_bucket_copy, describe_move_outage
from holdfast.views.description.proposal import capacity_per_s, describe_outage_length, format_price
from holdfast.views.description.situations import combine_costs, describe_data_loss, describe_uploads, list_situations
from holdfast.views.description.subject import Subject
from holdfast.views.failures import describe_visitor_impact
from holdfast.views.proposal import (
    describe_off_peak_saving,
    describe_purchase,
    list_conditions,
    open_points,
    suggest_alternative,
)
from holdfast.views.report.markdown import bullets, escape_markdown, escape_prose, table
from holdfast.views.text import capitalize_first, counted, join_names

Goal = tuple[str, str, str, bool]
MET, MISSED = "✓ met", "✗ MISSED"
LOSSES = {Loss.DAY: "up to a day", Loss.HOUR: "up to an hour", Loss.SECONDS: "a few seconds"}
FIRE_GOAL = "Protection against fire"


def summary_blocks(subject: Subject, picture: str) -> Iterator[str]:
    """Yield the summary's Markdown blocks. ``picture`` is the block with the overview picture, or "" for none."""
    proposal = subject.proposal
    yield "## Summary"
    yield "\n>\n".join("> " + block.replace("\n", "\n> ") for block in _shortfalls(subject))
    if proposal:
        yield f"**The need.** {escape_markdown(_describe_needs(proposal))}"
    yield f"**The design.** {escape_markdown(' '.join(_describe_design(subject)))}"
    if proposal and proposal.cluster:
        yield f"**The cost.** {' '.join(_describe_cost(subject, proposal, proposal.cluster))}"
    if proposal:
        yield f"**The verdict.** {escape_prose(' '.join(_describe_verdict(subject, proposal)))}"
        yield bullets(
            escape_prose(f"{capitalize_first(refusal.because)}. {refusal.instead}".strip())
            for refusal in proposal.refusals
        )
        if relied_on := " ".join(list_conditions(proposal)):
            yield f"**The conditions.** {escape_markdown(relied_on)}"
    yield picture
    if proposal and proposal.cluster:
        yield "## Goals"
        yield table(("Goal", "Wanted", "This design", "Result"), _goal_rows(subject, proposal, proposal.cluster))
    yield "## What happens if"
    yield table(("Event", "What visitors notice", "Saved data lost", "Recovery"), list_situations(subject))
    if (
        proposal
        and proposal.cluster
        and combine_costs(subject.servers).noticed_s < proposal.cluster.outage_s < UNTIL_REPAIRED
    ):
        yield (
            "Your provider may send visitors to a dead server for up to "
            f"{format_rough_duration(proposal.cluster.outage_s)}."
        )
    yield f"**Tests.** {escape_markdown(summarize_evidence(subject))}"
    if questions := bullets(_open_questions(subject)):
        yield from ("## Open questions", questions)


def _shortfalls(subject: Subject) -> Iterator[str]:
    """Yield prominent warnings about missed goals and failed tests."""
    proposal = subject.proposal
    if proposal and proposal.refusals:
        yield "**✗ This design does not fit your needs.** The verdict below says why."
    goals = _goal_rows(subject, proposal, proposal.cluster) if proposal and proposal.cluster else ()
    missed = [f"{goal}: {reached}. Wanted: {target}." for goal, target, reached, met in goals if met == MISSED]
    if proposal and not proposal.refusals and len(missed) == 1 and missed[0].startswith(FIRE_GOAL):
        yield "**✗ Off-site backups are in the price, but you still have to set them up.**"
    elif missed:
        yield f"**✗ As it stands, this design misses {counted(len(missed), 'goal')}.**"
        yield bullets(map(escape_markdown, missed))
    if failed := [check.test for check in collect_checks(subject) if check.verdict is Verdict.BROKEN]:
        yield f"**✗ These tests have failed: {escape_markdown(join_names(failed))}.**"


def _describe_needs(proposal: Proposal) -> str:
    answers = proposal.answers
    stored = {"in its database": answers.data_gb, "of uploads": answers.uploads_gb}
    volume = join_names([f"{size:,g} GB {label}" for label, size in stored.items() if size])
    growth = f"{answers.growth:.4g}-fold growth" if answers.growth >= 2 else f"{answers.growth - 1:.0%} growth"
    peaks = f", and for peaks of {answers.rush or f'{answers.peak:g} times the usual traffic'}" * (answers.peak > 1)
    return (
        f"The service runs {answers}. It handles {answers.traffic}{volume and f' and holds {volume}'}. The plan "
        f"allows for {f'{growth} a year' if answers.growth > 1 else 'no growth in traffic'}{peaks}."
    )


def _describe_design(subject: Subject) -> Iterator[str]:
    spec = subject.spec
    standby = f" at its main site, and {len(spec.other.hosts)} at a standby site" if spec.other else ""
    yield f"The cluster has {counted(len(spec.hosts), 'server')}{standby}."
    if fatal := [cost for cost in subject.servers if cost.noticed_s == UNTIL_REPAIRED]:
        names = join_names([cost.failure.name for cost in fatal], "or")
        cluster = subject.proposal and subject.proposal.cluster
        by_dns = (
            cluster and cluster.outage_s < UNTIL_REPAIRED and DNS_FAILOVER in dict(cluster.costs) and spec.hosts[1:]
        )
        if by_dns:
            yield "It needs a DNS service with health checks. That is in the price, but you must set it up."
            yield "The goals count on it; the table of events shows what happens without it."
        opening, pronoun = ("Without it there", "With it, the cluster") if by_dns else ("There", "It")
        yield (
            f"{opening} is a single point of failure: if server {names} fails, "
            f"{describe_visitor_impact(combine_costs(fatal))}."
        )
        if cluster:
            yield f"{pronoun} survives {cluster.survives[0].lower()}{cluster.survives[1:]}"
    else:
        longest_s = combine_costs(subject.servers).noticed_s
        within = f" within {longest_s:g} s" if longest_s else ""
        at_site = " at the main site" if spec.other else ""
        yield f"If any one fails{at_site}, the others take over automatically{within}."
        if subject.proposal and (cluster := subject.proposal.cluster) and cluster.outage_s > longest_s:
            yield f"At your provider, allow {format_rough_duration(cluster.outage_s)}."
        if spec.entry.vip and spec.entry.announce and spec.entry.moved_by_provider:
            yield (
                "This assumes that your provider moves the address within "
                f"{format_rough_duration(spec.entry.announce.takes_s)}."
            )
    if subject.proposal and any(app.database is EXTERNAL for app in subject.proposal.answers.apps):
        yield "Your database is not in the cluster: no figure here includes its failures, backups or costs."
    if subject.folders or not subject.proposal or subject.proposal.answers.has_uploads:
        yield from describe_uploads(subject)


def _describe_cost(subject: Subject, proposal: Proposal, cluster: Alternative) -> Iterator[str]:
    yield (
        f"Each month, about {format_price(proposal, cluster.monthly)} and {cluster.hours} hours of work: "
        f"{format_price(proposal, cluster.with_work(proposal.prices))} in all, "
        f"at {format_price(proposal, proposal.prices.hour)} an hour."
    )
    yield from describe_off_peak_saving(proposal)
    yield from describe_purchase(proposal, cluster)
    answers = proposal.answers
    if len(subject.moves) == 1 and not proposal.refusals:
        yield from filter(None, (describe_move_outage(subject.main, *item) for item in subject.moves.items()))
    elif (stored_gb := answers.data_gb + answers.uploads_gb * answers.on_disk) and not proposal.refusals:
        data = "all but the uploads" if subject.has_bucket else "all data"
        total = format_rough_duration(estimate_outage_s(Transfer(stored_gb * 1e9)))
        yield f"Moving in takes each application offline once. Moving {data} at once would take roughly {total}."
    if subject.has_bucket and not proposal.refusals:
        yield describe_bucket_copy(answers)


def _describe_verdict(subject: Subject, proposal: Proposal) -> Iterator[str]:
    if proposal.refusals:
        yield "Do not build it as it is. `holdfast init` lists the changes that would help."
    if (cluster := proposal.cluster) and not proposal.refusals:
        missed = [goal for goal, *_, met in _goal_rows(subject, proposal, cluster) if met == MISSED]
        if missed == [FIRE_GOAL]:
            yield "The design will meet every goal once off-site backups are set up; the price includes them."
        elif missed:
            yield "Change the design, or accept that it misses the goals named above."
        else:
            yield "On paper, the design meets every goal."
        yield (
            suggest_alternative(proposal)
            or "Each hosting service misses a goal or your budget, or costs more with wages."
        )
    if proposal.answers.unused or assumptions(proposal.answers):
        yield "This is provisional until the open questions are settled."


def _goal_rows(subject: Subject, proposal: Proposal, cluster: Alternative) -> Iterator[tuple[str, str, str, str]]:
    answers, misses = proposal.answers, dict(cluster.misses)
    unset = {"downtime": answers.downtime_s == UNTIL_REPAIRED, "budget": not answers.budget}
    for key, (goal, target, reached, met) in _evaluate_goals(subject, proposal, cluster).items():
        if unset.get(key):
            yield goal, "no goal", reached, ""
        else:
            assumed = "" if key in answers.given else " (assumed)"
            yield goal, target + assumed, reached, MET if met and key not in misses else MISSED


def _evaluate_goals(subject: Subject, proposal: Proposal, cluster: Alternative) -> dict[str, Goal]:
    """Map each question to its goal's title, target and achieved value, and whether the cluster file meets it."""
    answers, server_loss = proposal.answers, combine_costs(subject.servers)
    needed, capacity = proposal.load.planned_per_s, capacity_per_s(cluster)
    lost = (
        "that server's uploads"
        if answers.has_uploads and not subject.folders
        else describe_data_loss(server_loss).lower()
    )
    tolerable = lost == "none" or (
        answers.loss in LOSSES and server_loss.noticed_s < UNTIL_REPAIRED and "uploads" not in lost
    )
    if len(subject.spec.hosts) == 1 and cluster.loses in LOSSES and answers.has_data:
        condition = "" if subject.offsite or subject.spec.sites else ", once off-site backups are set up"
        lost, tolerable = LOSSES[cluster.loses] + condition, True
    places = {
        SecondPlace.NONE: "none",
        SecondPlace.BACKUPS: "off-site backups",
        SecondPlace.STANDBY: "a standby site",
    }
    protection = (
        SecondPlace.STANDBY if subject.spec.sites else SecondPlace.BACKUPS if subject.offsite else SecondPlace.NONE
    )
    enough = list(places).index(protection) >= list(places).index(answers.second_place)
    if not (subject.databases or subject.folders or answers.has_uploads or subject.spec.sites):
        reached, enough = "no data in the cluster", answers.second_place is not SecondPlace.STANDBY
    else:
        reached = places[protection] if protection is not SecondPlace.NONE else "not set up"
    loss_answer = answers.given.get("loss", "")
    budget = proposal.prices.in_words(answers.budget) if answers.budget else ""
    yearly = (
        f"about {format_rough_duration(cluster.downtime_s)}, counting power and network failures"
        if cluster.downtime_s < UNTIL_REPAIRED
        else "depends on repairs"
    )
    return {
        "outage": (
            "Outage when a server fails",
            f"up to {format_answer(answers, 'outage')}",
            describe_outage_length(cluster.outage_s),
            cluster.outage_s <= answers.outage_s,
        ),
        "loss": (
            "Data lost when a server fails",
            LOSSES.get(answers.loss, "none") if loss_answer in (answers.loss, "") else loss_answer,
            lost,
            tolerable,
        ),
        "downtime": (
            "Downtime in a year",
            format_answer(answers, "downtime"),
            yearly,
            cluster.downtime_s <= answers.downtime_s,
        ),
        "traffic": (
            f"Peak load in {format_months(answers.traffic_horizon_s)}",
            f"{format_estimate(needed)} requests a second",
            f"about {format_estimate(capacity)}",
            capacity >= needed,
        ),
        "second_place": (
            FIRE_GOAL,
            places[answers.second_place],
            reached,
            enough,
        ),
        "budget": ("Cost a month, without wages", f"up to {budget}", format_price(proposal, cluster.monthly), True),
    }


def _open_questions(subject: Subject) -> Iterator[str]:
    spec, proposal = subject.spec, subject.proposal
    yield from map(escape_prose, open_points(proposal) if proposal else ())
    if proposal and proposal.answers.has_uploads and not subject.folders:
        yield "**Where do the uploads go?** Until the cluster file names their folder, they are lost with a server."
    if not subject.offsite and (subject.databases or subject.folders):
        risk = "there is no copy outside the cluster" if spec.sites else "one fire can destroy all data"
        yield f"**Where do off-site backups go?** Until the cluster file names a storage service, {risk}."
    if not subject.alerts_somebody:
        yield "**Who gets the alerts?** Nobody does yet, so a failed server can go unnoticed."
    if len(spec.hosts) > 1 and all(host.zone == host.name for host in spec.hosts):
        yield "**Are the servers independent?** Virtual machines on one computer fail together, like a single server."
    if (
        proposal
        and proposal.answers.hosting is not Hosting.OWN
        and len(spec.hosts) > 1
        and spec.entry.vip
        and not spec.entry.moved_by_provider
    ):
        yield (
            "**How do visitors get in?** The floating address in the cluster file and in these chapters does not "
            "move at a provider. Give `holdfast init` your servers' addresses, and it writes the way in that does. "
            f"That is in the price, and takes {format_rough_duration(entry_failover_s(proposal.answers.hosting))} "
            "to fail over."
        )
    if spec.sites:
        yield "**Who may switch sites, also at night?** The standby site waits until a person decides."
    if spec.sites and not spec.entry.announce:
        yield "**How do visitors find the standby site?** If the main site is lost, somebody must change DNS by hand."
    if untried := [" with ".join(pair) for pair in read_record().untried(subject.design.spec)]:
        yield (
            f"**Do these work together?** No soak test has combined {escape_markdown(join_names(untried))}. "
            "Try them in a lab."
        )
    if not proposal and spec.of_kind("app"):
        yield "**What are the goals?** With the answers to `holdfast init`, this document also covers load and costs."
