"""Reasons why Holdfast does not fit the user's needs, each with advice on what to do instead."""

from collections.abc import Iterator
from dataclasses import replace

from holdfast.common.grouping import group_by_key
from holdfast.config.errors import SpecError
from holdfast.config.spec import Spec
from holdfast.config.validation.references import find_reference_problems
from holdfast.core.design.design import make_design
from holdfast.features.init.planning.alternatives import minimum_price
from holdfast.features.init.planning.answers import Answers, Hosting, Origin, SecondPlace, Staff
from holdfast.features.init.planning.first_file import MIN_SERVERS, first_file, lab_servers, spec_of
from holdfast.features.init.planning.prices import Prices
from holdfast.features.init.planning.proposal import Proposal, Refusal
from holdfast.features.init.planning.size import MAX_DISK_GB
from holdfast.features.init.planning.units import MONTH_S

# A cluster keeps five copies of its uploads, counting backups. Above this size, object storage is much cheaper.
LARGE_UPLOADS_GB = 100
# Above this size, a shorter retention of logs is suggested as a way to save money.
LARGE_LOGS_GB = 30
MAX_APPS = 60


def deal_breakers(answers: Answers, prices: Prices) -> Iterator[Refusal]:
    """Yield the refusals that rule out every cluster, regardless of the answers to later questions.

    These are the reasons that no cluster file can express. For all others, see `ask_check`.

    In the text of a reason, "it" means Holdfast. The option ``-a KEY=VALUE`` of `holdfast init` changes an answer.
    """
    yield from _refuse_unsupported_software(answers)
    hosting_advice = "Use a managed platform, or the vendor's hosted version."
    if answers.fits_web_host:
        hosting_advice = "Use shared hosting for a small site, or managed hosting for a shop or a busy site."
    if answers.staff is Staff.NOBODY:
        reason = "somebody must read alerts and replace dead servers, and you have nobody"
        yield Refusal("staff", reason, f"{hosting_advice} Or hire an agency (`-a staff=agency`).")
    if answers.hosting is Hosting.SHARED:
        advice = "Stay with your web host, or rent servers (`-a hosting=rented`)."
        yield Refusal("hosting", "it needs whole servers with root access", advice)
    elif answers.budget and prices.convert(answers.budget) < (min_price := minimum_price(answers, prices)):
        reason = f"even one small server costs about {prices.format_price(min_price)} a month, and your budget is "
        yield Refusal("budget", reason + prices.format_with_conversion(answers.budget), hosting_advice)


def _refuse_unsupported_software(answers: Answers) -> Iterator[Refusal]:
    for kind, names in group_by_key((app.software, app.name) for app in answers.apps).items():
        if kind.unsupported_reason:
            yield Refusal("software", kind.unsupported_reason.format(" and ".join(names)), kind.advice)
    if answers.app_count > MAX_APPS:
        advice = "Divide the applications into groups, and plan each group in a folder of its own."
        yield Refusal("software", f"it plans at most {MAX_APPS} applications for one cluster", advice)
    for database in dict.fromkeys(app.database for app in answers.apps if not app.software.unsupported_reason):
        if database.alternative_protection:
            reason = f"it has no engine for {database}"
            advice = f"Migrate first, or keep your database and protect it with {database.alternative_protection}."
            yield Refusal("database", reason, advice)


def ask_check(answers: Answers) -> Iterator[Refusal]:
    """Yield a refusal for each error that `holdfast check` would find in a cluster file for these answers."""
    count, has_standby = answers.servers or MIN_SERVERS, answers.second_place is SecondPlace.STANDBY
    # Two applications of a kind show every conflict that more would.
    few_apps = tuple(replace(app, count=min(app.count, 2)) for app in answers.apps)
    text = first_file("plan", lab_servers(count, count if has_standby else 0), replace(answers, apps=few_apps))
    try:
        messages = [problem.message for problem in find_reference_problems(make_design(spec_of(text)))]
    except SpecError as error:
        messages = [problem.message for problem in error.problems]
    changes = {
        "Let Holdfast choose the number of servers (`-a servers=any`).": answers.servers,
        "You can let the applications share MySQL (`-a trust=yes`).": answers.extra_mysql_layers and has_standby,
        "You can do without a standby site (`-a second_place=backups`).": has_standby,
    }
    advice = " ".join(change for change, may_help in changes.items() if may_help)
    return (Refusal("software", message, advice) for message in messages)


def mismatches(answers: Answers, spec: Spec) -> Iterator[Refusal]:
    """Yield a refusal for each of the user's requirements that the cluster file does not meet."""
    engines = {layer.engine for layer in spec.of_kind("database")}
    for database in answers.databases:
        if "database" in answers.texts and database.engine not in engines:
            yield Refusal("database", f"the cluster file has no {database}", f"Add one: `engine: {database.engine}`.")
    if answers.app_count > len(spec.of_kind("app")):
        yield Refusal("software", "the cluster file lacks some of your applications", "Add a layer for each.")
    has_stated_uploads = "uploads" in answers.texts and answers.uploads_gb > 0
    if has_stated_uploads and answers.uploads_share_on_disk and not spec.of_kind("files"):
        reason = "the cluster file has no shared folder, so each upload would be on one server only"
        yield Refusal("uploads", reason, "Add `uploads: {kind: files}`, and list the folder in the app's `files`.")


def missed_goals(proposal: Proposal) -> Iterator[Refusal]:
    """Yield a refusal for each goal that the best cluster misses, or one refusal if no server is large enough."""
    if not proposal.cluster:
        max_cpus = max(server.processors for server in proposal.prices.servers)
        reason = (
            f"the load needs a larger server than the price table has ({max_cpus} processors, {MAX_DISK_GB:,} GB)"
        )
        advice = "If the estimate of the load is right, you need a specialist to design for this scale."
        yield Refusal("traffic", reason, " ".join((advice, *_suggest_changes("traffic", proposal))))
        return
    for key, reason in proposal.cluster.missed_goals:
        advice = " ".join((f"Relax your goal with `-a {key}=…`.", *_suggest_changes(key, proposal)))
        yield Refusal(key, f"with a {proposal.cluster.name}, {reason}", advice)


def _suggest_changes(key: str, proposal: Proposal) -> Iterator[str]:
    """Suggest changes to other answers that may help to meet a goal. ``key`` names the goal's question."""
    answers = proposal.answers
    if answers.servers:
        yield "Or let Holdfast choose the number of servers (`-a servers=any`)."
    if key in ("outage", "loss") and answers.has_sqlite:
        yield "Or replace SQLite, which stays on one server (`-a database=PostgreSQL`)."
    if key == "downtime" and answers.origin is Origin.HOSTED:
        yield "Or get root access to the old server, and import the site while it runs (`-a origin=server`)."
    if key == "downtime" and answers.second_place is not SecondPlace.STANDBY:
        yield "Or add a standby site (`-a second_place=standby`)."
    if key in ("budget", "traffic") and proposal.load.uploads_gb > LARGE_UPLOADS_GB:
        yield "Or keep uploads in object storage (`-a storage=S3`)."
    if key in ("budget", "traffic") and answers.growth >= 2 and "horizon" not in answers.texts:
        yield "Or size the servers for the next 3 months only (`-a horizon=3months`)."
    if key == "budget" and answers.hosting in (Hosting.HYPERSCALER, Hosting.DIGITALOCEAN):
        yield "Or rent from a cheaper provider (`-a hosting=rented`)."
    if key == "budget" and proposal.load.logs_gb > LARGE_LOGS_GB and answers.logs_s > 3 * MONTH_S:
        yield "Or keep logs for 90 days, if the law allows (`-a logs=90days`)."
