"""Render the design document as Markdown: a summary for decision makers, then chapters for operators."""

import re
from collections.abc import Iterable, Iterator

from holdfast import __version__
from holdfast.design.design import Design
from holdfast.design.planning.alternatives import MANUAL_RESPONSE_S, SITE_DOWNTIME_S
from holdfast.design.planning.questions import QUESTIONS
from holdfast.design.planning.reading import assumptions
from holdfast.design.planning.units import format_rough_duration
from holdfast.design.site_findings import format_cross_site_ports, site_weaknesses
from holdfast.model.grouping import group_by_key
from holdfast.model.note import Topic
from holdfast.views.description import proposal
from holdfast.views.description.evidence import evidence_chapter
from holdfast.views.description.move import describe_move_outage, move_plan
from holdfast.views.description.pictures import Pictures
from holdfast.views.description.situations import backups_chapter, failures_chapter
from holdfast.views.description.subject import Subject
from holdfast.views.description.summary import summary_blocks
from holdfast.views.description.upkeep import maintenance_calendar, troubleshooting_rows
from holdfast.views.picture import row_components, system_components
from holdfast.views.report.markdown import bullets, escape_markdown, escape_prose, table, wrap_blocks
from holdfast.views.text import capitalize_first, format_list, join_names, unique


def render_description(subject: Subject, day: str, pictures: Pictures | None = None) -> str:
    """Return the whole document as Markdown, dated ``day``."""
    overview, servers = (picture.markdown for picture in pictures) if pictures else ("", "")
    chapters = {
        title: content for title, chapter in _chapters(subject, servers).items() if any(content := list(chapter))
    }
    blocks = [
        f"# Design document: {escape_markdown(subject.spec.name)}",
        f"{day} · design {subject.design.name} · written by Holdfast {__version__} · [Contents](#contents)",
        *summary_blocks(subject, overview),
        "---",
        "## Contents",
        "The [summary](#summary) is for those who decide. The chapters are for those who build and run the cluster.",
        "\n".join(f"{number}. [{title}](#{number}-{anchor(title)})" for number, title in enumerate(chapters, 1)),
    ]
    for number, (title, chapter) in enumerate(chapters.items(), start=1):
        blocks += [f"## {number}. {title}", *chapter]
    return wrap_blocks(blocks)


def anchor(heading: str) -> str:
    """Return the link anchor of a heading, as GitHub and GitLab derive it."""
    return re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")


def _chapters(subject: Subject, picture: str) -> dict[str, Iterable[str]]:
    proposed = subject.proposal
    return {
        "Before you buy": [bullets(map(escape_prose, proposed.advice))] if proposed else (),
        "Load": proposal.load_chapter(proposed) if proposed else (),
        "Architecture": (
            bullets(map(escape_prose, _architecture_points(subject))),
            picture,
            _servers_table(subject.design),
        ),
        "Alternatives": proposal.alternatives_chapter(proposed) if proposed else (),
        "Capacity": proposal.capacity_chapter(proposed) if proposed else (),
        "Costs": proposal.costs_chapter(proposed) if proposed else (),
        "Failures": failures_chapter(subject),
        "Backups and disaster recovery": backups_chapter(subject),
        "Promises and test results": evidence_chapter(subject),
        "Security": [bullets(_security_points(subject))],
        "Monitoring": [bullets(_monitoring_points(subject))],
        "Calendar": [table(("When", "What", "Who"), maintenance_calendar(subject))],
        "Moving from today's system": _moving_chapter(subject),
        "Risks": _risks_chapter(subject),
        "Assumptions": _assumptions_chapter(subject),
        "When something is wrong": [table(("What you see", "What to do"), troubleshooting_rows(subject))],
        "Appendix: programs": (_programs_table(subject.design), "`holdfast show topology` draws them."),
        "Appendix: connections": [_connections_table(subject.design)],
    }


def _architecture_points(subject: Subject) -> Iterator[str]:
    yield (
        "Everything runs on Debian 13. There is no orchestrator such as Kubernetes to look after, and "
        "the cluster does not depend on an operator's computer."
    )
    if (apps := subject.spec.of_kind("app"))[1:]:
        yield f"The cluster serves {len(apps)} applications: {join_names([app.name for app in apps])}."
    yield from subject.notes(Topic.ARCHITECTURE)
    yield (
        "Holdfast does not set up RAID. On physical servers, mirror the disks (RAID 1 or 10): otherwise one failed "
        "disk takes the whole server down. RAID does not replace backups."
    )
    yield (
        "`holdfast apply` rolls out configuration, and `holdfast release` deploys code. An optional "
        "pipeline for GitHub Actions or GitLab CI tries each change in a lab first."
    )
    if subject.spec.sites:
        main, standby = (site.name for site in subject.spec.sites)
        yield (
            f"The standby site “{standby}” is a cluster of its own that follows “{main}”; writes do not wait for it. "
            "It takes over only on command, because it cannot tell a destroyed site from a broken line. The failure "
            "times in this document apply while the main site is in charge."
        )


def _servers_table(design: Design) -> str:
    serving = [layer for kind in ("edge", "app", "database", "cache", "files") for layer in design.spec.of_kind(kind)]
    lines = [
        (
            host.name,
            host.address,
            ", ".join(filter(None, (host.site, host.zone if host.zone != host.name else ""))),
            ", ".join(unique(layer.written for layer in serving if host.name in layer.hosts)),
        )
        for host in design.spec.hosts
    ]
    if not any(location for _, _, location, _ in lines):
        return table(("Server", "Address", "Serves"), ((name, address, layers) for name, address, _, layers in lines))
    return table(("Server", "Address", "Location", "Serves"), lines)


def _security_points(subject: Subject) -> Iterator[str]:
    spec = subject.spec
    public = {flow.port for flow in subject.design.flows if not flow.source and not flow.networks}
    ports = join_names([str(port) for port in sorted(public)])
    yield f"Each server has a firewall. Ports open to everybody: {ports}. The appendix lists all other connections."
    kinds = {"database": "databases", "backup": "backups", "logs": "logs"}
    if encrypted := [name for kind, name in kinds.items() if spec.of_kind(kind)]:
        yield f"Traffic for {join_names(encrypted)} is encrypted."
    if spec.wireguard:
        yield "All traffic between the servers goes through an encrypted tunnel (WireGuard)."
    elif not subject.alone:
        yield "Traffic from the edge to the application is not encrypted, so the servers' network must be private."
    yield from map(escape_markdown, subject.notes(Topic.SECURITY))
    yield "Holdfast does not encrypt disks. If you need encryption at rest, set it up when you install the servers."
    names = f" ({join_names(list(spec.ssh.operators))})" if spec.ssh.operators else ""
    yield (
        f"Operators{escape_markdown(names)} log in over SSH as {escape_markdown(spec.ssh.user)}. "
        "All have full rights; there are no roles. "
        "`holdfast show history` shows who changed the cluster, but is not tamper-proof "
        "and does not show who read data."
    )
    if subject.databases:
        full_spec = subject.design.spec
        hosts = join_names(sorted({*full_spec.hosts_of("database"), *full_spec.hosts_of("app")}), "or")
        yield f"An intruder who becomes root on server {hosts} can read and change the database."
    yield (
        "Holdfast generates the cluster's passwords and keeps them out of the cluster file. The recovery key "
        "(`holdfast secret recovery-key`) unlocks them: keep it on paper, away from the servers."
    )


def _monitoring_points(subject: Subject) -> Iterator[str]:
    if not subject.spec.of_kind("metrics"):
        yield "No metrics are collected."
    if not subject.alerts_somebody:
        yield "Nobody receives alerts. You learn of a failure only by looking, with `holdfast status`."
    yield from map(escape_markdown, subject.notes(Topic.MONITORING))
    if not subject.spec.of_kind("logs"):
        yield "Logs stay on the server that wrote them, and are lost with it."


def _moving_chapter(subject: Subject) -> Iterator[str]:
    answers = subject.proposal.answers if subject.proposal else None
    apps = answers.apps if answers else ()
    for database in dict.fromkeys(app.database for app in apps if app.database.instead):
        yield f"Holdfast cannot import {database}. Converting it is a project of its own, and not part of this plan."
    outages = {name: describe_move_outage(subject.main, name, move) for name, move in subject.moves.items()}
    if not outages:
        return
    first, *others = sorted(outages, key=lambda name: not outages[name])
    if others:
        yield f"Move one application at a time. This is the plan for {escape_markdown(first)}."
    yield from move_plan(subject.main, first, subject.moves[first], answers)
    for name in others:
        steps = f"{outages[name]} `holdfast app import --plan --app {name}` lists the steps."
        yield f"**Then {escape_markdown(name)}.** {steps if outages[name] else 'It has no data to import.'}"


def _risks_chapter(subject: Subject) -> Iterator[str]:
    if weaknesses := unique(_weaknesses(subject)):
        yield "`holdfast check` names a remedy for each of these weaknesses:"
        yield bullets(map(escape_prose, weaknesses))
        yield "Other risks:"
    yield bullets(map(escape_prose, _other_risks(subject)))


def _weaknesses(subject: Subject) -> Iterator[str]:
    for finding in (*subject.findings, *site_weaknesses(subject.design.spec)):
        # Each engine words its single-server warning differently; use one sentence for all.
        if subject.alone and finding.where == subject.spec.hosts[0].name:
            yield "Everything runs on one server, which is a single point of failure."
        else:
            yield f"{capitalize_first(finding.what.rstrip('.'))}."


def _other_risks(subject: Subject) -> Iterator[str]:
    yield from subject.notes(Topic.RISKS)
    if subject.spec.sites:
        yield "If a site is declared lost but some visitors still reach it, whatever they save there is lost."
        yield "While there are two sites, servers can be replaced, but not added or removed."
        yield "Not every feature has been tried with two sites. Rehearse a switch and an update in a lab first."
    yield "The design does not protect against a bug in the application, or an attack that floods the network."
    yield "Holdfast is young. Its failure times were measured on lab machines, and yours may differ."


def _assumptions_chapter(subject: Subject) -> Iterator[str]:
    yield bullets(
        map(
            escape_prose,
            (*_general_assumptions(subject), *_downtime_assumptions(subject), *subject.notes(Topic.ASSUMPTIONS)),
        )
    )
    if subject.proposal and (assumed := assumptions(subject.proposal.answers)):
        yield "These questions were not answered. If a value is wrong, correct it in `answers.yaml`."
        yield table(
            ("Key", "Question", "Assumed"),
            ((key, QUESTIONS[key].text, value) for key, value in assumed),
        )


def _general_assumptions(subject: Subject) -> Iterator[str]:
    if not subject.alone:
        yield "Applications can run on several servers at once, keep no sessions on disk, and reconnect after errors."
        yield "Servers fail independently, unless the cluster file puts them in one zone."
    yield "Disks do not lose writes that they have confirmed."
    if subject.spec.sites:
        nat = "" if subject.spec.wireguard else ", without NAT"
        yield f"The two sites can reach each other at {format_cross_site_ports(subject.design)}{nat}."


def _downtime_assumptions(subject: Subject) -> Iterator[str]:
    if subject.proposal:
        answers = subject.proposal.answers
        yield (
            "The downtime of a year counts one dead server, monthly updates, and one failure of power or network "
            f"that lasts {format_rough_duration(SITE_DOWNTIME_S[answers.hosting])}. "
            "It does not count bugs or mistakes."
        )
        if subject.spec.sites:
            yield (
                "Noticing a lost site, switching and redirecting visitors take "
                f"{format_rough_duration(MANUAL_RESPONSE_S[answers.staff])}."
            )


def _programs_table(design: Design) -> str:
    host_count = len(design.spec.hosts)
    lines = []
    for name in (*row_components(design), *system_components(design)):
        hosts = [member.host for member in design.of(name)]
        runs_on = "all servers" if len(hosts) == host_count > 1 else format_list(hosts)
        lines.append((name, design.components[name].purpose, runs_on))
    return table(("Program", "Purpose", "Runs on"), lines)


def _connections_table(design: Design) -> str:
    endpoints = group_by_key(
        ((flow.reason, flow.port, flow.protocol), (source, flow.target))
        for flow in design.flows
        for source in flow.networks or (flow.source,)
    )
    ports: dict[tuple[str, str, str], list[str]] = {}
    for (reason, port, protocol), pairs in sorted(endpoints.items()):
        sources = format_list(sorted({source or "everybody" for source, _ in pairs}))
        targets = format_list(sorted({target for _, target in pairs}))
        label = "VRRP" if protocol == "vrrp" else f"{port}/{protocol}"
        ports.setdefault((reason, sources, targets), []).append(label)
    lines = ((reason, ", ".join(labels), sources, targets) for (reason, sources, targets), labels in ports.items())
    return table(("Purpose", "Port", "From", "To"), lines)
