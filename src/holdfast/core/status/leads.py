"""Choose the most likely cause of the present trouble, from the data that `examination.py` has collected.

A *lead* is a finding that may explain the trouble, and its *weight* is a score on the scale in
`core/contract/hooks/diagnosis.py`. The *onset* is the time at which requests began to fail or slow down. A *stage* is
a position on the path of a request, numbered from the edge inward. A log *template* stands for all log lines that
differ only in their values.

No rule here is specific to one fault. A lead weighs more if it was measured directly, lies at a later stage, or began
close to the onset. The small numbers that are added to weights only rank leads of similar strength.

Servers use this module too, so it imports only the standard library.
"""

import re
import shlex
from collections.abc import Iterable, Iterator
from dataclasses import replace

from holdfast.common.grouping import group_by_key
from holdfast.common.text import format_list
from holdfast.core.contract.hooks.diagnosis import (
    DECISIVE,
    EFFECT,
    HOST_DOWN,
    NEW_ERROR,
    SATURATED,
    SICK_SERVICE,
    UNSAFE,
    UNUSUAL,
    Lead,
    Verdict,
    rank_leads,
)
from holdfast.core.contract.hooks.inspection import Place, Stage, Strength
from holdfast.core.contract.hooks.log_templates import Severity
from holdfast.core.contract.hooks.traffic import Traffic, format_roughly
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Reading, State
from holdfast.core.status.examination import (
    CHANGE_HORIZON_S,
    DEFAULT_ONSET_AGE_S,
    ONSET_MARGIN_S,
    Change,
    Examination,
    LogSummary,
)
from holdfast.core.status.remedies import (
    REASON_CODES,
    advise_on_silent_hosts,
    advise_on_warning,
    has_lost_majority,
    name_host,
)
from holdfast.core.status.symptom import COINCIDENCE_S, MISMATCH_PENALTY, Symptom, find_symptom

# The weight of a change made at the onset. A decisive measurement outweighs it only if its stage is past the router.
CHANGE_AT_ONSET = DECISIVE + Stage.ROUTER
# The weight of a surge of requests. It outweighs the queues that the surge causes, but not an unhealthy service.
NEW_LOAD = SICK_SERVICE - 4
# While no request is affected, a weak suspect is mentioned only if it has lasted this long.
LASTING_S = 10.0
# The weight of a host on which several services fail together. It outweighs each of them, but no measurement of why.
SICK_HOST = SICK_SERVICE + Stage.FILES + 1
# The weight of a weak sign that a service is slow. It outweighs an edit or a restart at the onset.
SLOW_SERVICE = EFFECT - 11
# A release is mentioned if it went live at most this long before the onset. A rare page shows its fault late.
RELEASE_HORIZON_S = 6 * 3600

_WEIGHTS_BY_STRENGTH = {
    Strength.DECISIVE: DECISIVE,
    Strength.SLOWING: SICK_SERVICE,
    Strength.SATURATED: SATURATED,
    Strength.WEAK: UNUSUAL,
}
_REMEDIES = {
    "release": "holdfast release rollback --app {application}",
    "drift": "holdfast check drift shows the change; holdfast apply undoes it",
    "override": "remove that file, then run systemctl daemon-reload and restart the unit",
}
_EDGE_LIMITS = {
    "413": "they are larger than `max_body_size`",
    "429": "the client exceeds `requests_per_minute` or its connection limit",
    "507": "too little disk space is left for uploads",
}
# The likely reason, and the advice, when an application itself gives one of these statuses. Few programs log them.
_OWN_REFUSALS = {
    "413": ("they exceed its own limit for uploads", "raise that limit in the application's settings"),
    "419": ("their sessions or form tokens are lost", "check that all hosts share the application's sessions"),
    "429": (
        "they exceed its own rate limit, not the edge's",
        "raise it, and let it take the address from X-Forwarded-For: otherwise all visitors count as one",
    ),
    "503": (
        "it may have been left in its own maintenance mode",
        "end that mode; an update that broke off often leaves a file such as .maintenance behind",
    ),
}
# A statement that runs this often for each request is sent in a loop.
LOOP_CALLS_PER_REQUEST = 100
# systemd logs these lines for every timer.
_ROUTINE_LINE = re.compile(
    r"^(Starting|Finished|Created slice) |Deactivated successfully|Consumed .* CPU time|unmet condition"
)
# A server logs these lines when a client, often a health check, has given up. They are effects, never causes.
_HANG_UP = re.compile(
    r"(?i)reset by peer|broken ?pipe|\beof\b|eoferror|aborted connection|to client lost|closed the connection"
)
# An application's server logs these lines while requests take too long, whatever the reason.
_CONGESTION = re.compile(r"AH01075: Error dispatching|reached (pm\.)?max_children|seems busy|WORKER TIMEOUT")


def weigh_leads(examination: Examination) -> Verdict:
    """Return the most likely cause, if any lead weighs enough, and the other leads in order of relevance."""
    traffic = examination.traffic
    symptom = find_symptom(examination)
    leads = _merge_hosts(
        (
            *_weigh_silent_hosts(symptom, examination),
            *_weigh_members(symptom, examination),
            *_weigh_sick_hosts(symptom, examination),
            *_weigh_suspects(symptom, examination),
            *_weigh_logs(symptom, examination.logs),
            *_weigh_changes(symptom, examination),
            *_weigh_surges(symptom, traffic),
            *_weigh_overloads(traffic),
            *_weigh_repeated_statements(symptom, examination),
            *_weigh_refusals(traffic),
            *_weigh_own_refusals(examination),
            *_weigh_unreachable_vip(traffic),
        )
    )
    has_affected_requests = any(application.shared_troubles for application in traffic)
    min_cause_weight = EFFECT - MISMATCH_PENALTY if has_affected_requests else EFFECT
    cause = leads.pop(0) if leads and leads[0].weight >= min_cause_weight else None
    release = None if _is_only_crowded(traffic) else _find_preceding_release(symptom, examination)
    if release and cause and cause.summary == release.summary:
        release = None
    others = (lead for lead in leads if not release or lead.summary != release.summary)
    return Verdict(cause, tuple(sorted(others, key=_is_effect)), symptom.components, release)


def _is_effect(lead: Lead) -> bool:
    """Return whether a lead says little more than the symptoms do, such as a queue in front of the application."""
    return lead.kind in ("member", "measurement") and lead.stage <= Stage.ROUTER and lead.weight < NEW_ERROR


def _merge_hosts(leads: Iterable[Lead]) -> list[Lead]:
    """Return the leads, heaviest first. Leads whose summaries differ only in host and numbers are merged."""

    def strip_host_and_numbers(lead: Lead) -> str:
        host = re.escape(lead.hosts[0]) if lead.hosts else "$"
        # A number that is part of a name, an address or a path is kept.
        return re.sub(rf"\b{host}\b|(?<![\w.:/-])\d+(\.\d)?(?![\w.:/-])", "", lead.summary)

    return [
        replace(group[0], hosts=tuple(dict.fromkeys(host for lead in group for host in lead.hosts)))
        for group in group_by_key((strip_host_and_numbers(lead), lead) for lead in rank_leads(leads)).values()
    ]


def _weigh_silent_hosts(symptom: Symptom, examination: Examination) -> Iterator[Lead]:
    """Yield one lead for the hosts that do not answer.

    The cluster can serve without one host. If requests keep failing, they probably do so for another reason.
    """
    if not (silent_hosts := sorted(examination.silent_hosts)):
        return
    other_hosts = {member.host for member, _ in examination.members}
    if symptom.onset_age_s is None or has_lost_majority(silent_hosts, other_hosts, examination.has_sites):
        weight = HOST_DOWN
    else:
        weight = DECISIVE - 1 if symptom.is_slow or symptom.onset_age_s <= COINCIDENCE_S else NEW_ERROR
    host_findings = (found for _, stage, found in examination.observations if stage is Stage.HOST)
    if any(suspect.strength is Strength.SLOWING for found in host_findings for suspect in found.suspects):
        # A host seems silent if its link drops large packets. That finding says more.
        weight = min(weight, SICK_SERVICE)
    summary = f"host {silent_hosts[0]} does not answer"
    evidence = (examination.silent_hosts[silent_hosts[0]],)
    advice = advise_on_silent_hosts(silent_hosts, other_hosts, examination.has_sites)
    yield Lead(weight, "member", Stage.HOST, tuple(silent_hosts), summary, evidence, advice)


def _weigh_members(symptom: Symptom, examination: Examination) -> Iterator[Lead]:
    for violation in examination.violations:
        command = "keep the evidence before anything is changed: holdfast status -o json"
        yield Lead(UNSAFE, "member", Stage.DATABASE, (), f"SAFETY VIOLATED: {violation}", (), command)
    for member, reading in examination.members:
        stage, hosts = symptom.stage_of(member.component), (member.host,)
        if reading.state is not State.OK:
            # Quote the log only if a cause was found on the host, such as a stopped unit. Otherwise the line may be
            # minutes old, and `_weigh_logs` reports the current errors.
            reason, _, log_line = reading.reason.partition("; its log says: ")
            quote = log_line if reading.has_cause else ""
            summary = f"{member.name} is {reading.state}: {reason}" + (f"; its log says: {quote}" if quote else "")
            weight = _weigh_member(symptom, examination, member, reading)
            yield Lead(weight, "member", stage, hosts, summary, (), name_host(reading.remedy, member.host))
        elif symptom.onset_age_s is None:
            # These warnings explain why the cluster is not healthy, but they explain no failed request.
            for code in (code for code in reading.warnings if code in REASON_CODES):
                summary = f"{member.component} on {member.host}: {reading.warnings[code]}"
                yield Lead(EFFECT, "member", stage, hosts, summary, (), advise_on_warning(code))


def _weigh_sick_hosts(symptom: Symptom, examination: Examination) -> Iterator[Lead]:
    """Yield a lead for the only host on which several services suffer, if nothing on it explains that.

    Services that do not depend on each other rarely fail together, unless their host or its network is at fault.
    """
    sick = [
        (member, reading)
        for member, reading in examination.members
        if reading.state in (State.DOWN, State.DEGRADED) and _stands_alone(symptom.places[member.component])
    ]
    hosts = {member.host for member, _ in sick}
    if len(sick) < 2 or len(hosts) > 1 or len({member.host for member, _ in examination.members}) < 2:
        return
    if examination.silent_hosts or any(reading.has_cause for _, reading in sick):
        return
    host, names = hosts.pop(), format_list([member.component for member, _ in sick], limit=5)
    summary = f"{names} suffer together on {host}, and on no other host: that points to {host} or its network"
    measured = [
        suspect
        for member, stage, observation in examination.observations
        for suspect in observation.suspects
        if member.host == host and stage is Stage.HOST
    ]
    measured.sort(key=lambda suspect: -suspect.strength)
    evidence = (*(suspect.summary for suspect in measured[:2]), f"{sick[0][0].name}: {sick[0][1].reason}")
    command = measured[0].next_command if measured else f"holdfast logs --host {host} --level warning --since 15m"
    # The other hosts serve meanwhile, so this explains errors only if requests wait for this host, or run on it.
    servers = {name for each in examination.traffic for trouble in each.shared_troubles for name in trouble.servers}
    weight = SICK_HOST if symptom.is_slow or servers <= {host} else EFFECT + Stage.HOST
    yield Lead(weight, "member", Stage.HOST, (host,), summary, evidence, command)


def _stands_alone(place: Place) -> bool:
    """Return whether a component is a store, whose health depends on no other service of its host."""
    return place.is_dcs or Stage.ROUTER < place.stage < Stage.HOST


def _weigh_member(symptom: Symptom, examination: Examination, member: Member, reading: Reading) -> int:
    place = symptom.places[member.component]
    stage = place.stage
    has_healthy_leader = any(
        other.component == member.component and peer.state is State.OK and peer.role in place.leading_roles
        for other, peer in examination.members
    )
    # An unknown state proves nothing, because a probe times out whenever its host is busy.
    is_certain = reading.state in (State.DOWN, State.DEGRADED) and not reading.minor_failed_units
    has_lost_peer = reading.state is State.DEGRADED and bool(examination.silent_hosts)
    # The edge, applications and routers also fail whenever a service that they depend on fails, so their failure
    # counts as independent only if a cause was found on their host.
    is_independent = reading.has_cause or ((stage > Stage.ROUTER or place.is_dcs) and not has_lost_peer)
    is_path_healthy = all(
        peer.state is State.OK or symptom.stage_of(other.component) is Stage.HOST
        for other, peer in examination.members
    )
    if symptom.onset_age_s and not place.is_vital:
        # No request depends on backups or metrics.
        return UNUSUAL
    if not (is_certain and is_independent):
        # An application or edge that is degraded, but not down, usually has a fault of its own.
        is_own_fault = is_certain and stage <= Stage.APPLICATION and reading.state is State.DEGRADED
        weight = NEW_ERROR if is_own_fault else EFFECT
    elif stage is Stage.HOST and symptom.onset_age_s and is_path_healthy:
        # A fault of the system, such as a missing firewall, that no service on the path of requests has noticed.
        weight = EFFECT + stage
    elif has_healthy_leader and symptom.onset_age_s and not _has_failed_at_onset(symptom, examination, member):
        # The component still has a healthy leader, so this member's failure hardly affects requests.
        weight = EFFECT + stage
    elif has_healthy_leader and symptom.onset_age_s and not reading.has_cause:
        # A replica that failed at the onset may be a victim too.
        weight = SICK_SERVICE - 1
    else:
        weight = SICK_SERVICE + stage
    return weight - symptom.penalty_for(member.component)


def _has_failed_at_onset(symptom: Symptom, examination: Examination, member: Member) -> bool:
    """Return whether a member began to log errors at the onset. It may have been the leader until then."""
    return any(
        Member(log.component, log.host) == member
        and log.severity is Severity.ERROR
        and symptom.is_at_onset(log.first_age_s)
        and _is_novel(symptom, log)
        for log in examination.logs
    )


def _weigh_suspects(symptom: Symptom, examination: Examination) -> Iterator[Lead]:
    """Yield the suspects: the possible causes that the components' own measurements have found."""
    for member, inspected_stage, observation in examination.observations:
        for suspect in observation.suspects:
            stage = inspected_stage if suspect.stage is None else suspect.stage
            weight = _WEIGHTS_BY_STRENGTH[suspect.strength]
            if suspect.strength is Strength.SLOWING and not symptom.is_slow:
                weight = SATURATED
            if suspect.strength in (Strength.SATURATED, Strength.SLOWING):
                if stage <= Stage.APPLICATION:
                    # A queue at the application is usually the effect of a slow service that it depends on.
                    weight = EFFECT
                if not symptom.is_slow:
                    weight -= MISMATCH_PENALTY
                if symptom.is_absent:
                    weight = UNUSUAL + 10
            is_usually_brief = stage in (Stage.APPLICATION, Stage.OUTSIDE, Stage.HOST)
            is_brief = is_usually_brief if suspect.age_s is None else suspect.age_s < LASTING_S
            if suspect.strength is Strength.WEAK:
                if is_brief and symptom.is_absent:
                    continue
                is_wait = stage is Stage.OUTSIDE or (stage in (Stage.DATABASE, Stage.CACHE) and suspect.age_s)
                if is_wait and symptom.onset_age_s and symptom.is_slow:
                    # While requests are slow, a slow service is a possible cause if there is no better one.
                    weight = SLOW_SERVICE
            if inspected_stage is Stage.HOST and stage is not Stage.HOST:
                # A service that keeps its host busy knows better why it does.
                weight -= 1
            if symptom.is_at_onset(suspect.age_s):
                weight += 3
            weight += stage - symptom.penalty_for(member.component)
            texts = suspect.summary, suspect.evidence, suspect.next_command
            yield Lead(weight, "measurement", stage, (member.host,), *texts, suspect.age_s)


def _weigh_repeated_statements(symptom: Symptom, examination: Examination) -> Iterator[Lead]:
    """Yield a lead for each statement that runs far more often than slow applications get requests.

    Each call is quick, so the database does not look slow: the time goes into the round trips.
    """
    affected = [application for application in examination.traffic if application.shared_troubles]
    request_rate = sum(max(application.rate, application.usual_rate or 0) for application in affected)
    if not (request_rate and symptom.is_slow):
        return
    names = format_list([application.application for application in affected])
    for member, stage, observation in examination.observations:
        for totals in observation.statements:
            if (calls := totals.calls_per_s / request_rate) >= LOOP_CALLS_PER_REQUEST:
                summary = (
                    f"a statement of {totals.database} on {member.host} runs {format_roughly(calls)} times "
                    f"for each request to {names}: {totals.text}"
                )
                evidence = (f"{totals.calls_per_s:.0f} calls/s",)
                advice = "a page may send it once for each row: fetch the rows together, or show fewer on a page"
                weight = SATURATED + stage - symptom.penalty_for(member.component)
                yield Lead(weight, "measurement", stage, (member.host,), summary, evidence, advice)


def _weigh_logs(symptom: Symptom, logs: Iterable[LogSummary]) -> Iterator[Lead]:
    """Yield a lead for each log template that is new or much more frequent since the onset."""
    groups = group_by_key(((log.source, re.sub(r"\d+", "", log.message)), log) for log in logs)
    for group in groups.values():
        log = _sum_over_hosts(group)
        stage = symptom.stage_of(log.component)
        is_noise = _ROUTINE_LINE.search(log.message) or (
            stage is not Stage.APPLICATION and _HANG_UP.search(log.message)
        )
        if is_noise or not _is_novel(symptom, log):
            continue
        if (weight := _weigh_log(symptom, log, stage)) is not None:
            minutes = max(log.first_age_s, 0) / 60 + 2
            command = f"holdfast logs --host {log.host} --unit {shlex.quote(log.source)} --since {minutes:.0f}m"
            if log.source.startswith("/"):
                command = f"holdfast host exec {log.host} -- tail {shlex.quote(log.source)}"
            summary = f"{log.source.removesuffix('.service')} logs: {log.message}"
            evidence = (f"{log.count} times" if log.count > 1 else "once",)
            hosts = tuple(dict.fromkeys((log.host, *(other.host for other in group))))
            yield Lead(weight, "log", stage, hosts, summary, evidence, command, log.first_age_s)


def _sum_over_hosts(logs: list[LogSummary]) -> LogSummary:
    """Merge the hosts' summaries of one template. The result names the host that logged the most lines."""
    return replace(
        max(logs, key=lambda log: log.count),
        count=sum(log.count for log in logs),
        moment_count=max(log.moment_count for log in logs),
        first_age_s=max(log.first_age_s for log in logs),
        last_age_s=min(log.last_age_s for log in logs),
        earlier_rate=sum(log.earlier_rate for log in logs),
        pause_s=min((log.pause_s for log in logs if log.pause_s is not None), default=None),
    )


def _is_novel(symptom: Symptom, log: LogSummary) -> bool:
    """Return whether a template is new, much more frequent than before the onset, or back after a long pause."""
    period_s = (symptom.onset_age_s or DEFAULT_ONSET_AGE_S) + ONSET_MARGIN_S
    # Lines that come together, as those of a job do on all hosts, are one event.
    event_rate = log.moment_count / period_s
    if log.pause_s is None:
        # No such line was found before the onset. That is significant only if enough of the earlier log was read:
        # five minutes, or enough to expect two such events at the present rate.
        return log.baseline_s >= 300 or log.baseline_s * event_rate >= 2
    # At the present rate, at least four events would have been logged during the pause.
    has_resumed = log.pause_s >= 20 and log.pause_s * event_rate >= 4
    is_more_frequent = log.count / period_s >= 4 * log.earlier_rate
    was_long_absent = log.pause_s >= 10 * period_s
    return (log.moment_count >= 3 and (has_resumed or is_more_frequent)) or was_long_absent


def _weigh_log(symptom: Symptom, log: LogSummary, stage: Stage) -> int | None:
    """Return the weight of a novel template; None if it is of no interest."""
    span_s = log.first_age_s - log.last_age_s
    # The lines are still coming if the latest one is at most 10 s, or three average intervals, old.
    is_ongoing = log.count >= 3 and log.last_age_s <= max(10, 3 * span_s / log.count)
    if stage is Stage.ROUTER and (log.severity < Severity.ERROR or symptom.onset_age_s is None):
        return None
    if symptom.onset_age_s is None:
        return UNUSUAL + log.severity if is_ongoing and log.severity > Severity.PLAIN else None
    is_at_onset = symptom.is_at_onset(log.first_age_s)
    if _CONGESTION.search(log.message):
        return SLOW_SERVICE - symptom.penalty_for(log.component)
    if log.severity is Severity.PLAIN:
        return UNUSUAL - symptom.penalty_for(log.component) if is_at_onset else None
    adjustments = (
        # A router's errors are mostly about failures of other members.
        {Stage.ROUTER: -8, Stage.HOST: 0}.get(stage, stage),
        0 if is_ongoing else -10,
        0 if log.severity is Severity.ERROR else -4,
        0 if is_at_onset else -3,
        # An error that makes requests fail is logged about once for each failed request.
        0 if log.count >= symptom.affected_count / 4 else -5,
    )
    return NEW_ERROR + sum(adjustments) - symptom.penalty_for(log.component)


def _weigh_changes(symptom: Symptom, examination: Examination) -> Iterator[Lead]:
    """Yield leads for changes before the onset, and for manual edits (drift) and unit overrides still in place."""
    onset_age_s = symptom.onset_age_s
    new_errors = (log for log in examination.logs if log.severity is Severity.ERROR and log.pause_s is None)
    first_error_age_s = max((log.first_age_s for log in new_errors if log.count >= 3), default=0.0)
    for change in examination.changes:
        is_still_in_place = change.kind in ("drift", "override")
        penalty = symptom.penalty_for(change.component)
        before_onset_s = change.age_s - (onset_age_s or 0)
        # The older the onset, the less exactly it is known.
        tolerance_s = COINCIDENCE_S + (onset_age_s or 0) / 8
        # Restarts and file edits are frequent and take effect at once, so they count only shortly before the onset.
        horizon_s = 3 * tolerance_s if change.kind in ("start", "edit") else CHANGE_HORIZON_S
        if not is_still_in_place and (onset_age_s is None or not -tolerance_s <= before_onset_s <= horizon_s):
            continue
        # Drift or an override takes effect only when its unit is restarted, so allow more time until the onset.
        max_delay_s = 2 * tolerance_s if is_still_in_place else tolerance_s
        is_at_onset = onset_age_s is not None and -tolerance_s <= before_onset_s <= max_delay_s
        # Log lines have exact times. A change after the first errors may be an attempt at a repair.
        is_at_onset = is_at_onset and change.age_s >= first_error_age_s - 2 * COINCIDENCE_S
        is_at_onset = is_at_onset and not _is_only_crowded(examination.traffic)
        effects = tuple(_find_effects(change, examination)) if is_still_in_place else ()
        if effects or (is_at_onset and change.kind in _REMEDIES):
            weight = CHANGE_AT_ONSET - 3 * penalty
        elif is_at_onset:
            weight = EFFECT - 10 if change.kind == "start" else EFFECT - 9
        elif is_still_in_place:
            # The change is older than the onset, but may have done harm only now, under load or after a restart.
            weight = (EFFECT + 2 if onset_age_s and before_onset_s <= CHANGE_HORIZON_S else UNUSUAL) - penalty
        else:
            weight = -round(abs(before_onset_s))
        timing = ("the trouble began at about the same time",) if is_at_onset else ()
        yield _describe_change(symptom, change, weight, (*timing, *effects[:2]))


def _describe_change(symptom: Symptom, change: Change, weight: int, evidence: tuple[str, ...] = ()) -> Lead:
    application = symptom.places[change.component].application if change.kind == "release" else ""
    summary = f"{application}: {change.description}" if application else change.description
    remedy = _REMEDIES.get(change.kind, "holdfast show history").format(application=application)
    stage = symptom.stage_of(change.component)
    return Lead(weight, "change", stage, (change.host,), summary, evidence, remedy, change.age_s)


def _find_preceding_release(symptom: Symptom, examination: Examination) -> Lead | None:
    """Return the live release of a troubled application, if it reached its first host before the trouble began."""
    troubled = {member.component for member, reading in examination.members if reading.state is not State.OK}
    if symptom.onset_age_s is not None:
        applications = {each.application for each in examination.traffic if each.shared_troubles}
        troubled = {name for name, place in symptom.places.items() if place.application in applications}
    onset_age_s = symptom.onset_age_s or 0
    releases = group_by_key(
        ((change.component, change.description), change)
        for change in examination.changes
        if change.kind == "release" and change.component in troubled
    )
    firsts = (max(changes, key=lambda change: change.age_s) for changes in releases.values())
    preceding = [change for change in firsts if -COINCIDENCE_S <= change.age_s - onset_age_s <= RELEASE_HORIZON_S]
    if not preceding:
        return None
    return _describe_change(symptom, min(preceding, key=lambda change: change.age_s), UNUSUAL)


def _find_effects(change: Change, examination: Examination) -> Iterator[str]:
    """Yield the likely effects of a change: suspects that name the overridden unit, and an unhealthy member."""
    # The description of an override begins with the name of its unit.
    subject = f"{change.description.split()[0]} on {change.host} "
    for _, _, observation in examination.observations:
        yield from (suspect.summary for suspect in observation.suspects if suspect.summary.startswith(subject))
    member = Member(change.component, change.host)
    reading = dict(examination.members).get(member)
    if reading and reading.state is not State.OK and change.age_s <= CHANGE_HORIZON_S:
        yield f"{member.name} is {reading.state}"


def _weigh_refusals(traffic: Iterable[Traffic]) -> Iterator[Lead]:
    """Yield a lead for each limit at which the edge refuses requests, without passing them to any server."""
    for application in traffic:
        for trouble in application.troubles:
            if not trouble.servers and trouble.statuses and (limit := _EDGE_LIMITS.get(trouble.statuses[0])):
                summary = f"the edge itself refuses requests to {application.application}: {limit}"
                yield Lead(SICK_SERVICE, "measurement", Stage.EDGE, (), summary, (), "holdfast runbook")


def _weigh_own_refusals(examination: Examination) -> Iterator[Lead]:
    """Yield a lead for each telling status that an application itself gives. An error in its log says more."""
    for application in examination.traffic:
        name = application.application
        readings = [
            reading
            for member, reading in examination.members
            if examination.places[member.component].application == name
        ]
        # A host's proxy answers 503 too, in the place of an application that is gone.
        is_answering = all(reading.state is State.OK or reading.facts.get("status") == "503" for reading in readings)
        for trouble in application.shared_troubles:
            if is_answering and trouble.servers and trouble.statuses and trouble.statuses[0] in _OWN_REFUSALS:
                reason, advice = _OWN_REFUSALS[trouble.statuses[0]]
                summary = f"{name} itself refuses requests with {trouble.statuses[0]}: {reason}"
                evidence = tuple(reading.reason for reading in readings if reading.reason)[:1]
                yield Lead(EFFECT + 2, "measurement", Stage.APPLICATION, (), summary, evidence, advice)


def _weigh_unreachable_vip(traffic: Iterable[Traffic]) -> Iterator[Lead]:
    if any(application.is_unreachable for application in traffic):
        summary = "requests have stopped arriving, and this computer cannot connect to the floating address either"
        command = "check the route to that address, and the firewalls of the provider and of the hosts"
        yield Lead(SATURATED, "measurement", Stage.EDGE, (), summary, (), command)


def _weigh_overloads(traffic: Iterable[Traffic]) -> Iterator[Lead]:
    """Yield a lead for each application that turns requests away.

    Without a crowd, the places are full because requests take longer or a server is missing. So whatever explains
    that weighs more.
    """
    for application in traffic:
        if not (overload := application.overload):
            continue
        name, evidence = application.application, (overload.describe(),)
        if overload.is_crowd:
            summary, weight = f"more requests arrive than {name} can serve", NEW_LOAD
        else:
            summary, weight = f"{name} is full, although hardly more requests arrive than before", EFFECT + 1
        if application.state != "busy":
            weight = UNUSUAL
        remedy = "add a server, or make the busiest pages cheaper: holdfast runbook visitorsturnedaway"
        yield Lead(weight, "surge", Stage.EDGE, (), summary, evidence, remedy, overload.onset_age_s)


def _is_only_crowded(traffic: Iterable[Traffic]) -> bool:
    """Return whether a crowd explains all trouble. A change at the same time cannot have made it come."""
    troubled = [application for application in traffic if application.shared_troubles]
    return bool(troubled) and all(
        each.state == "busy" and each.overload and each.overload.is_crowd for each in troubled
    )


def _weigh_surges(symptom: Symptom, traffic: Iterable[Traffic]) -> Iterator[Lead]:
    """Yield a lead for each application that has a surge of requests, or a new client that sends a large share.

    Such a client matters even without a surge, because a few slow requests can occupy all workers.
    """
    command = "the edge's option `requests_per_minute` limits each client; see holdfast runbook"
    # If requests are turned away, the rate of the others says little.
    for application in (each for each in traffic if not each.overload):
        client, share = application.new_client or ("", 0.0)
        source = f"{share * 100:.0f} % come from {client}, which sent few or none before"
        if application.is_surging and application.usual_rate:
            factor = application.rate / application.usual_rate
            summary = f"{application.application} gets {factor:.0f} times as many requests as before"
            summary = f"{summary}; {source}" if client else summary
        elif client and application.shared_troubles:
            summary = f"of the requests to {application.application}, {source}"
        else:
            continue
        weight_in_trouble = NEW_LOAD if symptom.is_slow else NEW_LOAD - MISMATCH_PENALTY
        weight = weight_in_trouble if symptom.onset_age_s else UNUSUAL
        yield Lead(weight, "surge", Stage.EDGE, (), summary, (), command)
