"""What happens if something fails: the failure model and the backups, in an owner's words."""

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from holdfast.design.failures import Cost, Failure
from holdfast.design.planning.alternatives import BY_HAND_S
from holdfast.design.planning.units import amount
from holdfast.model.grouping import grouped
from holdfast.model.note import Topic
from holdfast.model.outage import LASTING, Impact, Outage
from holdfast.views.description.subject import Subject
from holdfast.views.failures import alike, noticed_words, worse
from holdfast.views.report.markdown import bullets, plain, table
from holdfast.views.text import capital, counted, joined, unique

AUTOMATIC = "Automatic"


class Situation(NamedTuple):
    """A row of the summary: an event, what visitors notice, which data is lost, and how the service comes back."""

    event: str
    noticed: str
    lost: str
    recovery: str


def situations(subject: Subject) -> Iterator[Situation]:
    """Yield what an owner asks about, from the likely to the rare."""
    where = " at the main site" if subject.spec.site else ""
    for costs in _by_recovery(subject.servers):
        names = joined([each.failure.name for each in costs], "or")
        yield _situation(
            subject,
            f"Any one server fails{where}" if len(costs) == len(subject.servers) > 1 else f"Server {names} fails",
            costs,
        )
    for costs in _by_recovery(subject.zones):
        yield _situation(subject, f"All of {joined([each.failure.name for each in costs], 'or')} fails", costs)
    for costs in _by_recovery(subject.pairs):
        some = f"Two servers fail at once{where} ({len(costs)} of the {len(subject.pairs)} possible pairs)"
        yield _situation(
            subject, f"Any two servers fail at once{where}" if len(costs) == len(subject.pairs) else some, costs
        )
    if subject.databases or subject.folders:
        yield _mistake(subject)
    if subject.has_bucket:
        yield Situation(
            "Uploads in object storage are deleted or lost",
            "The files are missing",
            "Those files, unless you keep versions or a copy of the bucket",
            "Somebody restores them from there; Holdfast has no backup of them",
        )
    yield from _site(subject)


def worst(costs: Sequence[Cost]) -> Cost:
    """Return a cost that is as bad as each of these."""
    outages = {f"{cost.failure.name}: {name}": each for cost in costs for name, each in cost.outages.items()}
    return Cost(Failure("any"), outages)


def lost_words(cost: Cost) -> str:
    """Return which confirmed data a failure may lose. What a cache holds does not count."""
    outages = [
        each for each in cost.outages.values() if each.impact in (Impact.DATABASE, Impact.UPLOADS, Impact.EVERYBODY)
    ]
    if lost := unique(each.lost for each in outages if each.lost):
        return f"Possibly {joined(lost)}"
    return "None, if the disks survive" if any(each.lasts for each in outages) else "None"


def _by_recovery(costs: Sequence[Cost]) -> Iterator[list[Cost]]:
    """Yield the failures that end by themselves, then those that do not."""
    return filter(None, ([each for each in costs if (each.noticed_s == LASTING) is lasts] for lasts in (False, True)))


def _situation(subject: Subject, event: str, costs: Sequence[Cost]) -> Situation:
    cost = worst(costs)
    recovery = _repair(subject) if cost.noticed_s == LASTING else AUTOMATIC
    lost = lost_words(cost)
    if lost == "None" and subject.proposal and subject.proposal.answers.has_uploads and not subject.folders:
        lost = f"The {subject.files} stored there"
    return Situation(event, capital(_noticed(subject, cost)), lost, recovery)


def _noticed(subject: Subject, cost: Cost) -> str:
    return _reworded(subject, noticed_words(cost))


def _reworded(subject: Subject, words: str) -> str:
    """Correct the failure model, which takes every shared folder for one of uploads."""
    return words.replace("uploaded files", subject.files) if subject.has_bucket else words


def _repair(subject: Subject) -> str:
    repair = f"Somebody brings {'the' if subject.alone else 'a'} server back"
    if subject.spec.sites:
        return f"{repair}, or switches to the standby site, which may lose the latest changes"
    return f"{repair}, or restores the off-site backup to a new one" if subject.alone and subject.offsite else repair


def _mistake(subject: Subject) -> Situation:
    event, noticed = "Somebody deletes data by mistake", "The data is missing"
    if not subject.databases:
        event, noticed = f"Somebody deletes {subject.files} by mistake", "The files are missing"
    elif subject.has_bucket:
        event = "Somebody deletes data in the cluster by mistake"
    if not subject.backup:
        return Situation(event, noticed, "All that was deleted", "None: there are no backups")
    young = f", except {subject.files} less than an hour old" if subject.folders else ""
    lost = f"None if noticed within {subject.backup.keep[:-1]} days{young}"
    return Situation(event, noticed, lost, "Somebody restores it from a backup")


def _site(subject: Subject) -> Iterator[Situation]:
    if subject.spec.sites:
        hand = f" (about {amount(BY_HAND_S[subject.proposal.answers.staff])} in all)" if subject.proposal else ""
        yield Situation(
            "The main site is cut off or destroyed",
            "Nothing works until the standby site has taken over",
            capital(joined(list(_lost_with_a_site(subject))) or "none"),
            "Somebody decides to switch, and gives one command"
            + ("" if subject.spec.entry.announce else "; then DNS must change")
            + hand,
        )
        restart = "Nothing, unless the whole main site restarts meanwhile: it then waits for a person"
        yield Situation("The standby site fails", restart, "None", "It catches up when it is back")
    else:
        event = "Power or network fails" if subject.alone else "All servers lose power or network"
        yield Situation(
            event, "The service is unreachable meanwhile", "None, if the disks survive", "Automatic once it is back"
        )
    yield total_loss(subject)


def _lost_with_a_site(subject: Subject) -> Iterator[str]:
    kinds = {
        "database": "the latest changes (usually the last seconds)",
        "files": f"{subject.files} not yet copied",
        "cache": "whatever is in the cache, such as sessions",
    }
    return (words for kind, words in kinds.items() if subject.spec.of_kind(kind))


def total_loss(subject: Subject) -> Situation:
    """Return what is left when no server is."""
    fire = "A fire or a failed disk destroys the server" if subject.alone else "A fire destroys all servers"
    event = "Both sites are destroyed" if subject.spec.sites else fire
    new = "a new server" if subject.alone else "new servers"
    noticed = "The service is unreachable until it is rebuilt"
    if not (subject.databases or subject.folders):
        return Situation(event, noticed, "Whatever the application kept on disk", f"Somebody sets up {new}")
    if not subject.offsite:
        lost = "Everything but the uploads in object storage" if subject.has_bucket else "Everything"
        return Situation(event, noticed, lost, "None: there is no off-site backup")
    recent = {"the database's last minute": subject.databases, f"the last hour of {subject.files}": subject.folders}
    lost = joined([words for words, there in recent.items() if there])
    if subject.spec.sites:
        lost += ", if the main site was in charge"
    return Situation(event, noticed, capital(lost), f"Somebody restores the off-site backup to {new}")


def failures(subject: Subject) -> Iterator[str]:
    """Yield the chapter with every failure: of servers, then of programs."""
    if subject.alone:
        yield "One server cannot fail over: while it is down or reboots, the service is unreachable."
    else:
        yield from _server_failures(subject)
    yield f"A bug or a wrong setting can stop a program{'' if subject.alone else ' on all servers at once'}:"
    apps = subject.spec.of_kind("app")
    own = {subject.main.serving(each.name) for each in apps} if apps[1:] else set()
    programs = grouped(
        ("that application is unreachable until it is repaired" if name in own else _noticed(subject, cost), name)
        for cost in subject.costs
        for name in cost.failure.components
    )
    rows = ((", ".join(names), capital(noticed)) for noticed, names in programs.items())
    yield table(("Program", "What visitors notice"), rows)


def _server_failures(subject: Subject) -> Iterator[str]:
    yield (
        "These times follow from the programs' timeouts. They assume a healthy cluster and the worst case: the "
        "failed server was the leader. Requests in progress on that server fail."
        + " While a database has no leader, reads fail too, unless the application sends them to a replica."
        * bool(subject.databases)
    )
    costs = (*subject.servers, *subject.zones, *worse(subject.servers, subject.pairs))
    rows = (
        (names, capital(_noticed(subject, Cost(Failure(names), dict(outages)))), " ".join(_reasons(subject, outages)))
        for outages, names in alike(costs).items()
    )
    yield table(("Failed servers", "What visitors notice", "Why"), rows)
    yield (
        "For two servers at once, the table shows only what gets worse; `holdfast check --failures` lists every "
        "combination. A returning server rejoins by itself. If a server is still down after a day, replace it."
        + " With two servers down, the rest may be too slow for peak traffic."
        * any(each.noticed_s < LASTING for each in subject.pairs)
    )


def _reasons(subject: Subject, outages: Iterable[tuple[str, Outage]]) -> tuple[str, ...]:
    ordered = sorted((each for _, each in outages), key=lambda each: -each.impact)
    reasons = (f"{each.what}{each.lost and f'; {each.lost} may be lost'}." for each in ordered)
    return unique(capital(_reworded(subject, each)) for each in reasons)


def uploads_words(subject: Subject) -> Iterator[str]:
    """Yield where uploaded files live, and whether they are saved."""
    if subject.has_bucket:
        yield "Uploads are in object storage, and Holdfast does not back them up."
    files = "Working files" if subject.has_bucket else "Uploaded files"
    saved = "are backed up every hour" if subject.backup else "are not backed up"
    folders = grouped((len(layer.hosts) if layer else 0, name) for name, layer in subject.folders)
    for copies, names in folders.items():
        where = f"are kept on {counted(copies, 'server')}" if copies else "stay on the server that received them"
        yield f"{files} (folder {joined(unique(names))}) {saved if subject.alone else f'{where} and {saved}'}."
    if not (subject.folders or subject.has_bucket) and subject.spec.of_kind("app"):
        yield "There is no folder for uploads: files written to disk are neither shared nor backed up."


def backups(subject: Subject) -> Iterator[str]:
    """Yield the chapter on backups and the loss of everything."""
    if not (subject.backup or subject.databases or subject.folders):
        yield "There are no backups, and neither a database nor a folder for uploads that would need them."
        yield from uploads_words(subject) if subject.has_bucket else ()
        return
    if not subject.backup:
        yield "There are no backups." + " Replicas are no substitute: they repeat every deletion." * (
            not subject.alone
        )
        return
    places = joined([each.place if each.elsewhere else f"server {each.host}" for each in subject.repositories])
    lines = [f"A complete, encrypted set of backups is kept on {places}."]
    if subject.databases:
        lines.append(
            f"{'Each' if subject.databases[1:] else 'The'} database is backed up daily at "
            f"{subject.backup.schedule} UTC, and its changes twice a minute. It "
            f"can be restored to any time in the last {subject.backup.keep[:-1]} days. A restore test runs weekly."
        )
    if subject.spec.sites:
        where = (
            " and in its own folder off-site. Each site can restore the other one's off-site backups."
            if subject.offsite
            else ". After a switch, only those can be restored."
        )
        lines.append(
            "The standby site has no copy of these backups. It makes its own only while it is in charge, and keeps "
            f"them on its own servers{where}"
        )
    yield bullets(map(plain, (*lines, *uploads_words(subject), *subject.notes(Topic.BACKUPS))))
    several = len(subject.design.spec.hosts) > 1
    lost, new = (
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
        f"**If {lost} lost,** you need {new}, the cluster file, {key}, and access "
        f"to {plain(joined(subject.offsite, 'or'))}. The outage lasts as long as it takes to get servers and to "
        "download the data, at best 40 GB an hour on a line of 100 Mbit/s."
    )
