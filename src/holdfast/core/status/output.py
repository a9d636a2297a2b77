"""The status of a cluster on one screen: the headline, current problems, traffic, and the state of every member."""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import UTC, date, datetime

from rich.console import Console, ConsoleOptions, RenderResult
from rich.text import Text

from holdfast.cli.page import BLANK, Line, Page, columns, make_line, remedy_line
from holdfast.cli.symbols import HEALTH_SYMBOLS, LEADING_ROLES, STATE_SYMBOLS, urgency_key
from holdfast.common.grouping import group_by_key
from holdfast.common.text import clean, counted, format_list, plural, unique
from holdfast.core.contract.hooks.modes import MODE_FACT_PREFIX, Mode
from holdfast.core.contract.hooks.traffic import Traffic, Trouble
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import APPLY_REMEDY, IMAGE_BASE_FACT, NOT_APPLIED, Reading, State
from holdfast.core.status.judgement import HEALTHY
from holdfast.core.status.remedies import (
    REASON_CODES,
    advise_on_silent_hosts,
    advise_on_warning,
    has_lost_majority,
    name_host,
)
from holdfast.core.status.status import Status

NOT_AVAILABLE = "not available here"
MODE_DESCRIPTIONS: Mapping[str, str] = {
    Mode.OPEN: "open to visitors",
    Mode.FORWARD: "visitors are forwarded to the old site",
    Mode.HOLD: "requests are held for the cutover",
    Mode.CLOSED: "closed to visitors until its data is imported",
    Mode.MAINTENANCE: "visitors get the maintenance page; to end that: holdfast app maintenance off --app {app}",
}
_RUNBOOK_HINT = "troubleshooting, step by step: holdfast runbook"
_DIAGNOSE_HINT = "to find the cause: holdfast diagnose"

# The subject of a problem starts with this prefix if the problem concerns a whole host.
_HOST_PREFIX = "host "
_WATCH_COMMAND = "holdfast status --watch"
_MAX_DETAILED_TROUBLES, _MAX_PROBLEMS = 2, 3
_OLD_BASE_DAYS = 30


@dataclass(frozen=True, slots=True)
class Problem:
    """A problem of one member, or of a whole host that does not answer."""

    subject: str
    state: State
    reason: str
    remedy: str


@dataclass(frozen=True)
class StatusView:
    """A status shown as a grid of hosts, or as one line per component if the terminal is too narrow."""

    status: Status

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        """Render the view. This method is called by the ``rich`` library."""
        grid = _grid_lines(self.status)
        grid_fits = max(line.text.cell_len for line in grid) <= options.max_width
        overview = grid if grid_fits else _component_summary(self.status)
        applications = (*traffic_lines(self.status.traffic), *mode_lines(self.status))
        summary = (headline(self.status), *_verdict_lines(self.status), *applications, *problem_report(self.status))
        yield Page((*summary, BLANK, *overview, *_warning_lines(self.status), *_upkeep_lines(self.status)))


def problem_report(status: Status) -> tuple[Line, ...]:
    """Return the current problems with their causes and remedies; no lines for a healthy cluster."""
    lines = [*_violation_lines(status.violations), *_problem_lines(list_problems(status)), *_unapplied_lines(status)]
    are_visitors_affected = any(application.shared_troubles or application.problems for application in status.traffic)
    if are_visitors_affected:
        lines.append(remedy_line(_DIAGNOSE_HINT))
    elif status.health != HEALTHY:
        lines.append(remedy_line(_RUNBOOK_HINT))
    return tuple(lines)


def _unapplied_lines(status: Status) -> Iterator[Line]:
    if names := [member.name for member, reading in status.members if reading.facts == NOT_APPLIED]:
        yield BLANK
        yield make_line(("not applied yet", "bold"), f": {format_list(names, limit=6)}", hang=2)
        yield remedy_line(f"they do not count until {APPLY_REMEDY} has installed them")


def headline(status: Status) -> Line:
    """Return the summary line: cluster, health, holder of the floating address, design, members by state."""
    marker = HEALTH_SYMBOLS[status.health]
    line = Text.assemble((f"{marker.symbol} {status.health.upper()}", marker.style), "  ", (status.cluster, "bold"))
    if status.vip:
        vip_text = f"{status.vip} on {status.vip_holder}" if status.vip_holder else f"{status.vip} on no host"
        line.append("   ").append(vip_text, "" if status.vip_holder else "bold red")
    if status.term:
        line.append(f"   {status.term.site} in charge (term {status.term.number})")
        line.append("".join(f", standby {layer} {lag_s:.0f} s behind" for layer, lag_s in status.behind_s.items()))
    hosts = counted(len(_list_hosts(status)), "host")
    line.append(f"   {counted(len(status.members), 'member')} on {hosts}: {_format_state_counts(status)}")
    return Line(line.append(f"   design {status.digest[:12]}", "dim"), hang=2)


def _verdict_lines(status: Status) -> Iterator[Line]:
    """Yield the sentence that also heads the console, unless all is well."""
    if status.judgement and (verdict := status.judgement.headline).tone != "good":
        yield make_line((clean(verdict.title), "bold"), indent=2, hang=2)


def _format_state_counts(status: Status) -> str:
    readings = [reading for _, reading in status.members]
    readings.sort(key=lambda reading: (not reading.available, urgency_key(reading.state)))
    counts = Counter(reading.state_label for reading in readings)
    return ", ".join(f"{count} {state}" for state, count in counts.items()) or "none"


def _list_hosts(status: Status) -> tuple[str, ...]:
    return tuple(sorted({member.host for member, _ in status.members}))


def _list_components(status: Status) -> tuple[str, ...]:
    return unique(member.component for member, _ in status.members)


def _member_cell(reading: Reading | None) -> Text:
    if reading is None:
        return Text("")
    if not reading.available:
        return Text(NOT_AVAILABLE, "dim")
    marker = STATE_SYMBOLS[reading.state]
    if reading.role:
        label = reading.role
        style = "bold" if reading.role in LEADING_ROLES else ""
    else:
        label = "" if reading.state is State.OK else reading.state_label
        style = marker.style
    return Text.assemble(marker, (f" {label}", style))


def _grid_lines(status: Status) -> tuple[Line, ...]:
    readings = dict(status.members)
    hosts = _list_hosts(status)
    heading = [Text(), *(Text(host, "bold") for host in hosts)]
    rows = [
        [Text(name), *(_member_cell(readings.get(Member(name, host))) for host in hosts)]
        for name in _list_components(status)
    ]
    return columns([heading, *rows], indent=2)


def _component_summary(status: Status) -> tuple[Line, ...]:
    rows = []
    for name in _list_components(status):
        members = [(member, reading) for member, reading in status.members if member.component == name]
        states = [reading.state for _, reading in members if reading.available]
        roles = _roles_cell(members) if states else Text(NOT_AVAILABLE, "dim")
        rows.append([Text(name), _state_counts_cell(states), roles])
    return columns(rows, indent=2)


def _state_counts_cell(states: Iterable[State]) -> Text:
    counts = Counter(sorted(states, key=urgency_key))
    parts = (
        Text(f"{STATE_SYMBOLS[state].symbol} {count}", STATE_SYMBOLS[state].style) for state, count in counts.items()
    )
    return Text("  ").join(parts)


def _roles_cell(members: Iterable[tuple[Member, Reading]]) -> Text:
    hosts_by_role = group_by_key((reading.role, member.host) for member, reading in members if reading.role)
    sorted_roles = sorted(hosts_by_role, key=lambda role: (role not in LEADING_ROLES, role))
    return Text(", ").join(_role_text(role, hosts_by_role[role]) for role in sorted_roles)


def _role_text(role: str, hosts: list[str]) -> Text:
    if role in LEADING_ROLES or len(hosts) == 1:
        return Text(f"{role} {format_list(hosts)}", "bold" if role in LEADING_ROLES else "")
    return Text(f"{len(hosts)} {plural(role)}")


def list_problems(status: Status) -> tuple[Problem, ...]:
    """Return the problems, most urgent first. The members of an unreachable host are reported as one problem."""
    applied = ((member, reading) for member, reading in status.members if reading.facts != NOT_APPLIED)
    by_host = group_by_key((member.host, (member, reading)) for member, reading in applied)
    all_problems = [
        problem for host, readings in sorted(by_host.items()) for problem in _problems_on(host, dict(readings))
    ]
    subjects = (problem.subject for problem in all_problems)
    unreachable_hosts = [
        subject.removeprefix(_HOST_PREFIX) for subject in subjects if subject.startswith(_HOST_PREFIX)
    ]
    if unreachable_hosts:
        other_hosts, has_sites = by_host.keys() - unreachable_hosts, status.term is not None
        advice = advise_on_silent_hosts(unreachable_hosts, other_hosts, has_sites)
        # A remedy that recommends `holdfast apply` gets a --without option for each unreachable host.
        apply_command = " --without ".join((APPLY_REMEDY, *unreachable_hosts))

        def adapt_remedy(problem: Problem) -> str:
            if problem.subject.startswith(_HOST_PREFIX):
                return advice
            if has_lost_majority(unreachable_hosts, other_hosts, has_sites):
                return ""
            # A problem without a known remedy is probably caused by the lost host, and will end with the failover.
            return problem.remedy.replace(APPLY_REMEDY, apply_command) or _WATCH_COMMAND

        all_problems = [replace(problem, remedy=adapt_remedy(problem)) for problem in all_problems]
    all_problems += _list_degrading_warnings(status)
    if not all_problems and status.vip and not status.vip_holder and status.health != HEALTHY:
        remedy = "holdfast logs --app keepalived --since 15m"
        all_problems.append(Problem(status.vip, State.DEGRADED, "no host holds this floating address", remedy))
    return tuple(sorted(all_problems, key=lambda problem: urgency_key(problem.state), reverse=True))


def _list_degrading_warnings(status: Status) -> Iterator[Problem]:
    """Yield a problem for each warning that lowers the cluster's health, although its members serve."""
    names_by_warning = group_by_key(
        ((code, clean(text)), member.name)
        for member, reading in status.members
        for code, text in reading.warnings.items()
        if code in REASON_CODES
    )
    for (code, text), names in names_by_warning.items():
        yield Problem(format_list(names, limit=2), State.DEGRADED, text, advise_on_warning(code))


def _problems_on(host: str, readings: Mapping[Member, Reading]) -> Iterable[Problem]:
    """Yield the problem of each member of a host.

    If the host has several members and all have the same problem, the host is assumed to be unreachable. A single
    problem is then yielded for the whole host.
    """
    readings_by_subject = {member.name: reading for member, reading in readings.items()}
    if len(readings) > 1 and len({(reading.state, reading.reason) for reading in readings.values()}) == 1:
        readings_by_subject = {_HOST_PREFIX + host: next(iter(readings.values()))}
    for subject, reading in readings_by_subject.items():
        if reading.state is not State.OK:
            remedy = _WATCH_COMMAND if reading.state is State.STARTING else clean(name_host(reading.remedy, host))
            yield Problem(subject, reading.state, clean(reading.reason), remedy)


def mode_lines(status: Status) -> Iterable[Line]:
    """Yield a line for each application that is not open to visitors, with the edge hosts that report this."""
    hosts_by_mode = group_by_key(
        ((fact.removeprefix(MODE_FACT_PREFIX), mode), member.host)
        for member, reading in status.members
        for fact, mode in reading.facts.items()
        if fact.startswith(MODE_FACT_PREFIX)
    )
    for (app, mode), hosts in sorted(hosts_by_mode.items()):
        description = clean(MODE_DESCRIPTIONS.get(mode, "{app} is in an unknown mode").format(app=app))
        yield make_line((clean(app), "bold yellow"), f" at {format_list(hosts)}: {description}", indent=2, hang=2)


def _warning_lines(status: Status) -> Iterable[Line]:
    # The other warnings are among the problems.
    texts = (
        (member, "; ".join(text for code, text in reading.warnings.items() if code not in REASON_CODES))
        for member, reading in status.members
    )
    warnings = group_by_key((clean(text), member.name) for member, text in texts if text)
    if warnings:
        yield BLANK
    for warning, names in warnings.items():
        yield make_line(("! ", "yellow"), (format_list(names, limit=4), "bold"), f": {warning}", indent=2, hang=2)


def _upkeep_lines(status: Status) -> Iterable[Line]:
    next_run = (f"next patch run: {clean(status.next_patch_run)}",) if status.next_patch_run else ()
    if notes := (*next_run, *_image_notes(status), *status.reminders):
        yield BLANK
        yield from (make_line((note, "dim"), indent=2, hang=2) for note in notes)


def _image_notes(status: Status) -> Iterator[str]:
    """Yield the age of each image's base. Patching the hosts does not update it."""
    days = ((member.component, reading.facts.get(IMAGE_BASE_FACT, "")) for member, reading in status.members)
    for name, base_days in group_by_key((name, day) for name, day in days if day).items():
        with suppress(ValueError):
            age_days = (datetime.now(UTC).date() - date.fromisoformat(min(base_days))).days
            advice = "; holdfast release --rebuild fetches a newer one" if age_days > _OLD_BASE_DAYS else ""
            yield f"the base of {name}'s image is {counted(max(age_days, 0), 'day')} old{advice}"


def _problem_lines(all_problems: tuple[Problem, ...]) -> Iterable[Line]:
    if not all_problems:
        return
    yield BLANK
    yield make_line((counted(len(all_problems), "problem"), "bold"))
    yield from columns((_problem_row(problem) for problem in all_problems), indent=2)
    for remedy in unique(problem.remedy for problem in all_problems if problem.remedy):
        subjects = format_list([problem.subject for problem in all_problems if problem.remedy == remedy], limit=4)
        yield remedy_line(f"{subjects}: {remedy}")


def _problem_row(problem: Problem) -> tuple[Text, ...]:
    marker = STATE_SYMBOLS[problem.state]
    subject = Text.assemble(marker, " ", (problem.subject, "bold"))
    return subject, Text(problem.state.value, marker.style), Text(problem.reason or "no reason given")


def _violation_lines(violations: tuple[str, ...]) -> Iterable[Line]:
    if not violations:
        return
    yield BLANK
    yield make_line((" SAFETY VIOLATED ", "bold white on red"))
    for violation in violations:
        yield make_line((f"✖ {clean(violation)}", "bold red"), indent=2, hang=2)
    yield remedy_line("keep the evidence before anything is changed: holdfast status -o json")


def traffic_lines(traffic: Iterable[Traffic], with_details: bool = False) -> tuple[Line, ...]:
    """Return a line for each application. ``with_details`` adds one for each trouble, with its paths and hosts."""
    return columns((row for application in traffic for row in _rows(application, with_details)), indent=2)


def format_past_time(now_s: float, age_s: float) -> str:
    """Format the moment ``age_s`` before the Unix time ``now_s`` in local time, with its date unless it is today."""
    now, moment = (datetime.fromtimestamp(time_s).astimezone() for time_s in (now_s, now_s - age_s))
    return f"{moment:%H:%M:%S}" if moment.date() == now.date() else f"{moment:%Y-%m-%d %H:%M}"


def _rows(application: Traffic, with_details: bool) -> Iterator[tuple[Text, Text]]:
    troubles = application.troubles
    if application.is_down:
        state = State.DOWN
    elif application.shared_troubles or application.problems:
        state = State.DEGRADED
    elif application.has_dropped:
        # Far fewer requests arrive than usual, which may or may not be a fault.
        state = State.UNKNOWN
    else:
        state = State.OK
    name = Text.assemble(STATE_SYMBOLS[state], " ", (application.application, "bold"))
    summary = application.describe_load()
    if application.is_unreachable:
        summary += "; this computer cannot connect to the site either"
    if not troubles or (application.problems and not with_details):
        yield name, Text(summary)
    elif with_details:
        yield name, Text(summary)
        for trouble in troubles[:_MAX_DETAILED_TROUBLES]:
            yield Text(), Text(clean(f"{_describe(trouble, application.at_s)}: {_format_location(trouble)}"))
    else:
        yield name, Text(clean(f"{summary}; {_describe(troubles[0], application.at_s)}"))
    for problem in application.problems[:_MAX_PROBLEMS]:
        onset = format_past_time(application.at_s, problem.onset_age_s)
        yield Text(), Text(clean(f"{problem.describe()}, since about {onset}"))
    if (overload := application.overload) and not any(
        overload.describe() in problem.evidence for problem in application.problems[:_MAX_PROBLEMS]
    ):
        onset = format_past_time(application.at_s, overload.onset_age_s)
        yield Text(), Text(clean(f"{overload.describe()}, since about {onset}"))
    if application.headroom_warning:
        yield Text(), Text.assemble(("! ", "yellow"), clean(application.headroom_warning))


def _describe(trouble: Trouble, now_s: float) -> str:
    # If ``usual_share`` is None, no earlier requests are known, so the trouble may be older than the records show.
    precision = "at least" if trouble.usual_share is None else "about"
    return f"{trouble.describe()} since {precision} {format_past_time(now_s, trouble.onset_age_s)}"


def _format_location(trouble: Trouble) -> str:
    return ", ".join(trouble.paths) + (f" on {', '.join(sorted(trouble.servers))}" if trouble.servers else "")
