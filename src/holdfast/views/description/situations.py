"""Describe failures and backups in terms that a site's owner understands."""

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from holdfast.design.failures import Cost, Failure
from holdfast.design.planning.alternatives import MANUAL_RESPONSE_S
from holdfast.design.planning.units import format_rough_duration
from holdfast.model.grouping import group_by_key
from holdfast.model.note import Topic
from holdfast.model.outage import UNTIL_REPAIRED, Impact, Outage
from holdfast.views.description.subject import Subject
from holdfast.views.failures import additional_costs, describe_visitor_impact, group_by_outages
from holdfast.views.report.markdown import bullets, escape_markdown, table
from holdfast.views.text import capitalize_first, counted, join_names, unique

AUTOMATIC = "Automatic"


class Situation(NamedTuple):
    """A row of the summary: an event, its effect on visitors, the data lost, and how the service recovers."""

    event: str
    noticed: str
    lost: str
    recovery: str


def list_situations(subject: Subject) -> Iterator[Situation]:
    """Yield the events that matter to an owner, from the most likely to the rarest."""
    at_site = " at the main site" if subject.spec.site else ""
    for costs in _group_by_recovery(subject.servers):
        names = join_names([cost.failure.name for cost in costs], "or")
        yield _make_situation(
            subject,
            f"Any one server fails{at_site}" if len(costs) == len(subject.servers) > 1 else f"Server {names} fails",
            costs,
        )
    for costs in _group_by_recovery(subject.zones):
        yield _make_situation(
            subject, f"All of {join_names([cost.failure.name for cost in costs], 'or')} fails", costs
        )
    for costs in _group_by_recovery(subject.pairs):
        some_pairs = f"Two servers fail at once{at_site} ({len(costs)} of the {len(subject.pairs)} possible pairs)"
        yield _make_situation(
            subject,
            f"Any two servers fail at once{at_site}" if len(costs) == len(subject.pairs) else some_pairs,
            costs,
        )
    if subject.databases or subject.folders:
        yield _accidental_deletion(subject)
    if subject.has_bucket:
        yield Situation(
            "Uploads in object storage are deleted or lost",
            "The files are missing",
            "Those files, unless you keep versions or a copy of the bucket",
            "Somebody restores them from there; Holdfast has no backup of them",
        )
    yield from _site_situations(subject)


def combine_costs(costs: Sequence[Cost]) -> Cost:
    """Return a worst-case cost that has the outages of all ``costs``."""
    outages = {f"{cost.failure.name}: {name}": outage for cost in costs for name, outage in cost.outages.items()}
    return Cost(Failure("any"), outages)


def describe_data_loss(cost: Cost) -> str:
    """Describe the confirmed data that a failure may lose. Cached data does not count."""
    outages = [
        outage
        for outage in cost.outages.values()
        if outage.impact in (Impact.DATABASE, Impact.UPLOADS, Impact.EVERYBODY)
    ]
    if lost := unique(outage.lost for outage in outages if outage.lost):
        return f"Possibly {join_names(lost)}"
    return "None, if the disks survive" if any(outage.lasts for outage in outages) else "None"


def _group_by_recovery(costs: Sequence[Cost]) -> Iterator[list[Cost]]:
    """Group failures: first those that the cluster recovers from automatically, then those that need a repair."""
    return filter(
        None, ([cost for cost in costs if (cost.noticed_s == UNTIL_REPAIRED) is lasts] for lasts in (False, True))
    )


def _make_situation(subject: Subject, event: str, costs: Sequence[Cost]) -> Situation:
    cost = combine_costs(costs)
    recovery = _describe_repair(subject) if cost.noticed_s == UNTIL_REPAIRED else AUTOMATIC
    lost = describe_data_loss(cost)
    if lost == "None" and subject.proposal and subject.proposal.answers.has_uploads and not subject.folders:
        lost = f"The {subject.files} stored there"
    return Situation(event, capitalize_first(_describe_impact(subject, cost)), lost, recovery)


def _describe_impact(subject: Subject, cost: Cost) -> str:
    return _rename_uploads(subject, describe_visitor_impact(cost))


def _rename_uploads(subject: Subject, text: str) -> str:
    """Correct the wording of the failure model, which assumes that every shared folder holds uploads."""
    return text.replace("uploaded files", subject.files) if subject.has_bucket else text


def _describe_repair(subject: Subject) -> str:
    repair = f"Somebody brings {'the' if subject.alone else 'a'} server back"
    if subject.spec.sites:
        return f"{repair}, or switches to the standby site, which may lose the latest changes"
    return f"{repair}, or restores the off-site backup to a new one" if subject.alone and subject.offsite else repair


def _accidental_deletion(subject: Subject) -> Situation:
    event, noticed = "Somebody deletes data by mistake", "The data is missing"
    if not subject.databases:
        event, noticed = f"Somebody deletes {subject.files} by mistake", "The files are missing"
    elif subject.has_bucket:
        event = "Somebody deletes data in the cluster by mistake"
    if not subject.backup:
        return Situation(event, noticed, "All that was deleted", "None: there are no backups")
    exception = f", except {subject.files} less than an hour old" if subject.folders else ""
    lost = f"None if noticed within {subject.backup.keep[:-1]} days{exception}"
    return Situation(event, noticed, lost, "Somebody restores it from a backup")


def _site_situations(subject: Subject) -> Iterator[Situation]:
    if subject.spec.sites:
        switch_time = (
            f" (about {format_rough_duration(MANUAL_RESPONSE_S[subject.proposal.answers.staff])} in all)"
            if subject.proposal
            else ""
        )
        yield Situation(
            "The main site is cut off or destroyed",
            "Nothing works until the standby site has taken over",
            capitalize_first(join_names(list(_site_losses(subject))) or "none"),
            "Somebody decides to switch, and gives one command"
            + ("" if subject.spec.entry.announce else "; then DNS must change")
            + switch_time,
        )
        restart = "Nothing, unless the whole main site restarts meanwhile: it then waits for a person"
        yield Situation("The standby site fails", restart, "None", "It catches up when it is back")
    else:
        event = "Power or network fails" if subject.alone else "All servers lose power or network"
        yield Situation(
            event, "The service is unreachable meanwhile", "None, if the disks survive", "Automatic once it is back"
        )
    yield total_loss(subject)


def _site_losses(subject: Subject) -> Iterator[str]:
    kinds = {
        "database": "the latest changes (usually the last seconds)",
        "files": f"{subject.files} not yet copied",
        "cache": "whatever is in the cache, such as sessions",
    }
    return (loss for kind, loss in kinds.items() if subject.spec.of_kind(kind))


def total_loss(subject: Subject) -> Situation:
    """Return the situation in which all servers are destroyed."""
    fire = "A fire or a failed disk destroys the server" if subject.alone else "A fire destroys all servers"
    event = "Both sites are destroyed" if subject.spec.sites else fire
    replacement = "a new server" if subject.alone else "new servers"
    noticed = "The service is unreachable until it is rebuilt"
    if not (subject.databases or subject.folders):
        return Situation(event, noticed, "Whatever the application kept on disk", f"Somebody sets up {replacement}")
    if not subject.offsite:
        lost = "Everything but the uploads in object storage" if subject.has_bucket else "Everything"
        return Situation(event, noticed, lost, "None: there is no off-site backup")
    recent = {"the database's last minute": subject.databases, f"the last hour of {subject.files}": subject.folders}
    lost = join_names([loss for loss, present in recent.items() if present])
    if subject.spec.sites:
        lost += ", if the main site was in charge"
    return Situation(
        event, noticed, capitalize_first(lost), f"Somebody restores the off-site backup to {replacement}"
    )


def failures_chapter(subject: Subject) -> Iterator[str]:
    """Yield the chapter on failures: first of servers, then of programs."""
    if subject.alone:
        yield "One server cannot fail over: while it is down or reboots, the service is unreachable."
    else:
        yield from _server_failures(subject)
    yield f"A bug or a wrong setting can stop a program{'' if subject.alone else ' on all servers at once'}:"
    apps = subject.spec.of_kind("app")
    app_components = {subject.main.serving(app.name) for app in apps} if apps[1:] else set()
    programs = group_by_key(
        (
            "that application is unreachable until it is repaired"
            if name in app_components
            else _describe_impact(subject, cost),
            name,
        )
        for cost in subject.costs
        for name in cost.failure.components
    )
    rows = ((", ".join(names), capitalize_first(noticed)) for noticed, names in programs.items())
    yield table(("Program", "What visitors notice"), rows)


def _server_failures(subject: Subject) -> Iterator[str]:
    yield (
        "These times follow from the programs' timeouts. They assume a healthy cluster and the worst case: the "
        "failed server was the leader. Requests in progress on that server fail."
        + " While a database has no leader, reads fail too, unless the application sends them to a replica."
        * bool(subject.databases)
    )
    costs = (*subject.servers, *subject.zones, *additional_costs(subject.servers, subject.pairs))
    rows = (
        (
            names,
            capitalize_first(_describe_impact(subject, Cost(Failure(names), dict(outages)))),
            " ".join(_outage_reasons(subject, outages)),
        )
        for outages, names in group_by_outages(costs).items()
    )
    yield table(("Failed servers", "What visitors notice", "Why"), rows)
    yield (
        "For two servers at once, the table shows only what gets worse; `holdfast check --failures` lists every "
        "combination. A returning server rejoins by itself. If a server is still down after a day, replace it."
        + " With two servers down, the rest may be too slow for peak traffic."
        * any(cost.noticed_s < UNTIL_REPAIRED for cost in subject.pairs)
    )


def _outage_reasons(subject: Subject, outages: Iterable[tuple[str, Outage]]) -> tuple[str, ...]:
    ordered = sorted((outage for _, outage in outages), key=lambda outage: -outage.impact)
    reasons = (f"{outage.what}{outage.lost and f'; {outage.lost} may be lost'}." for outage in ordered)
    return unique(capitalize_first(_rename_uploads(subject, reason)) for reason in reasons)


def describe_uploads(subject: Subject) -> Iterator[str]:
    """Yield sentences on where uploaded files are stored and whether they are backed up."""
    if subject.has_bucket:
        yield "Uploads are in object storage, and Holdfast does not back them up."
    files = "Working files" if subject.has_bucket else "Uploaded files"
    saved = "are backed up every hour" if subject.backup else "are not backed up"
    folders = group_by_key((len(layer.hosts) if layer else 0, name) for name, layer in subject.folders)
    for copies, names in folders.items():
        storage = f"are kept on {counted(copies, 'server')}" if copies else "stay on the server that received them"
        yield f"{files} (folder {join_names(unique(names))}) {saved if subject.alone else f'{storage} and {saved}'}."
    if not (subject.folders or subject.has_bucket) and subject.spec.of_kind("app"):
        yield "There is no folder for uploads: files written to disk are neither shared nor backed up."


def backups_chapter(subject: Subject) -> Iterator[str]:
    """Yield the chapter on backups and disaster recovery."""
    if not (subject.backup or subject.databases or subject.folders):
        yield "There are no backups, and neither a database nor a folder for uploads that would need them."
        yield from describe_uploads(subject) if subject.has_bucket else ()
        return
    if not subject.backup:
        yield "There are no backups." + " Replicas are no substitute: they repeat every deletion." * (
            not subject.alone
        )
        return
    places = join_names([repo.place if repo.elsewhere else f"server {repo.host}" for repo in subject.repositories])
    lines = [f"A complete, encrypted set of backups is kept on {places}."]
    if subject.databases:
        lines.append(
            f"{'Each' if subject.databases[1:] else 'The'} database is backed up daily at "
            f"{subject.backup.schedule} UTC, and its changes twice a minute. It "
            f"can be restored to any time in the last {subject.backup.keep[:-1]} days. A restore test runs weekly."
        )
    if subject.spec.sites:
        ending = (
            " and in its own folder off-site. Each site can restore the other one's off-site backups."
            if subject.offsite
            else ". After a switch, only those can be restored."
        )
        lines.append(
            "The standby site has no copy of these backups. It makes its own only while it is in charge, and keeps "
            f"them on its own servers{ending}"
        )
    yield bullets(map(escape_markdown, (*lines, *describe_uploads(subject), *subject.notes(Topic.BACKUPS))))
    several = len(subject.design.spec.hosts) > 1
    lost, replacement = (
        ("all servers are", "new ones at the same addresses")
        if several
        else ("the server is", "a new one at the same address")
    )
    if not subject.offsite:
        data = "all data outside the bucket" if subject.has_bucket else "all data"
        yield f"**If {lost} lost, so is {data}:** there is no off-site backup."
        return
    key = "the recovery key" if subject.design.state_copies() else "the folder `.holdfast` beside it"
    yield (
        f"**If {lost} lost,** you need {replacement}, the cluster file, {key}, and access "
        f"to {escape_markdown(join_names(subject.offsite, 'or'))}. The outage lasts as long as it takes "
        "to get servers and to download the data, at best 40 GB an hour on a line of 100 Mbit/s."
    )
