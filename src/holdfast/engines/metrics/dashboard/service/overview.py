"""The cluster's present state. The metrics layer judges the requests, and `Judgement` the whole, as for `status`."""

import time
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from holdfast.common.grouping import group_by_key
from holdfast.common.text import counted
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import SEVERITY, Reading, State
from holdfast.core.contract.warnings import DEGRADING_CODES, Code
from holdfast.core.status.judgement import NOT_KNOWN, UNKNOWN, UNREACHABLE, Judgement, is_sick
from holdfast.core.status.remedies import advise_on_silent_hosts, name_host
from holdfast.host.probe_runner import load_function

from .parameters import QueryParameters
from .sources import Sample, Sources, SourceUnavailableError

JsonObject = dict[str, Any]
# The samples of each metric, by its name without "holdfast_".
Snapshot = Mapping[str, Sequence[Sample]]

SNAPSHOT_QUERY = (
    '{job="host", file=~"|.*members.prom", __name__=~"up|node_textfile_mtime_seconds|'
    'holdfast_(member_(state|role|reason|warning)|application_.+|judged_time_seconds)"}'
)
# The exporter goes on serving a file that nobody renews. Members are checked once a minute.
JUDGEMENT_LASTS_S, HEALTH_CHECK_LASTS_S = 90, 240
IS_CHECKED = f'on (host) (time() - node_textfile_mtime_seconds{{file=~".*members.prom"}} < {HEALTH_CHECK_LASTS_S})'
# Hosts are not checked at the same moment, so every change of roles looks like two leaders, or none, for a while.
# Roles conflict only if each was claimed before the other's last check, and still is.
CLAIMS_QUERY = (
    "holdfast_member_claim and holdfast_member_claim offset 2m"
    ' and on (host) (time() - node_textfile_mtime_seconds{file=~".*members.prom"} < 100)'
)
HOLDERS_QUERY = 'last_over_time(holdfast_member_role{role="holder"}[2m])'
# A server that has only just started knows of no holder either.
WATCHED_QUERY = "count(holdfast_member_state offset 2m)"


def overview(sources: Sources, _parameters: QueryParameters) -> JsonObject:
    """Return the state of the applications, hosts and members, and the alerts that are about to fire.

    Raises SourceUnavailableError while an update has not yet brought the list of members.
    """
    if not (site := sources.settings["site"]):
        raise SourceUnavailableError("this console waits for holdfast apply to finish its update")
    now_s, failure = time.time(), ""
    try:
        samples, pending = sources.samples(SNAPSHOT_QUERY), sources.pending_alerts()
        violations, lacks_holder = _find_violations(sources), _lacks_holder(sources)
    except SourceUnavailableError as error:
        # The logs may still be there.
        samples, pending, violations, lacks_holder, failure = [], [], (), False, str(error)
    snapshot = group_by_key((sample[0]["__name__"].removeprefix("holdfast_"), sample) for sample in samples)
    judges = [sample for sample in snapshot.get("judged_time_seconds", ()) if sample[1] > now_s - JUDGEMENT_LASTS_S]
    judge = max(judges, key=lambda sample: sample[1])[0] if judges else {}
    verdicts = {
        name: [sample for sample in series if sample[0]["host"] == judge.get("host")]
        for name, series in snapshot.items()
    }
    reachable = {labels["host"] for labels, up in snapshot.get("up", ()) if up}
    checked_s = {labels["host"]: time_s for labels, time_s in snapshot.get("node_textfile_mtime_seconds", ())}
    checked = {host for host in reachable if checked_s.get(host, 0) > now_s - HEALTH_CHECK_LASTS_S}
    silent = sources.settings["hosts"].keys() - reachable
    readings = _read_members(snapshot, [Member(*pair) for pair in site["members"]], reachable, checked)
    applications = [_describe_application(name, verdicts) for name in sources.settings["applications"]]
    # A judge leaves out the applications without visitors.
    states = {each["name"]: each["state"] for each in applications if each["state"] != UNKNOWN or not judge}
    has_requests = any(application["requests"] for application in applications)
    headline = Judgement(readings, site["vital"], violations, lacks_holder, states, has_requests).headline
    members = [_describe_member(member, reading) for member, reading in readings.items() if member.host in checked]
    advice = _explain(failure, violations, lacks_holder and headline.tone == "bad")
    examined = (judge.get("examined", "no requests"), f"{len(members)} services on {counted(len(checked), 'host')}")
    hosts = [
        {"name": name, "zone": zone, "answers": name in reachable, "checked": name in checked}
        for name, zone in sources.settings["hosts"].items()
    ]
    return {
        "cluster": sources.settings["cluster"],
        "now": now_s,
        "headline": (NOT_KNOWN if failure else headline)._asdict(),
        # During an outage, a phone needs the space for the cause.
        "detail": advice or ("" if headline.tone == "bad" else f"Examined: {'; '.join(examined)}."),
        "has_logs": bool(sources.settings["logs"]),
        "applications": applications,
        "hosts": [] if failure else hosts,
        "host_remedy": advise_on_silent_hosts(silent, reachable, site["has_sites"]) if silent and reachable else "",
        "members": members,
        "pending": [describe_alert(alert, alert["activeAt"]) for alert in pending],
    }


def _explain(failure: str, violations: tuple[str, ...], lacks_holder: bool) -> str:
    """Return what to do about the faults that no alert covers, or ""."""
    if failure:
        return f"No metrics server answers ({failure}). Run holdfast status."
    if violations:
        return "Keep the evidence before anything is changed: holdfast status -o json"
    return "To see why nobody has taken it: holdfast logs --app keepalived --since 15m" if lacks_holder else ""


def _find_violations(sources: Sources) -> tuple[str, ...]:
    claims = [labels for labels, _ in sources.samples(CLAIMS_QUERY)]
    violations: list[str] = []
    for name, call in sources.settings["site"]["violations"].items():
        own = (claim for claim in claims if claim["member"] == name)
        readings = {Member(name, claim["host"]): Reading(State.OK, claim["role"], facts=claim) for claim in own}
        violations += load_function(call)(readings)
    return tuple(violations)


def _lacks_holder(sources: Sources) -> bool:
    if not sources.settings["site"]["has_vip"] or sources.samples(HOLDERS_QUERY):
        return False
    return bool(sources.samples(WATCHED_QUERY))


def _read_members(
    snapshot: Snapshot, members: Sequence[Member], reachable: set[str], checked: set[str]
) -> dict[Member, Reading]:
    """Return the reading of every member of the design. One without a current health check is unknown."""
    no_answer, not_checked = Reading(State.DOWN, facts=UNREACHABLE), Reading(State.UNKNOWN, reason="not checked yet")
    readings = {member: not_checked if member.host in reachable else no_answer for member in members}
    for name in ("state", "role", "reason", "warning"):
        for labels, number in snapshot.get(f"member_{name}", ()):
            member = Member(labels["member"], labels["host"])
            if member.host not in checked or not (reading := readings.get(member)):
                continue
            if name == "state":
                reading = Reading(SEVERITY[max(int(number), 0)], available=number >= 0)
            elif name == "role":
                reading = replace(reading, role=labels["role"])
            elif name == "reason":
                reading = replace(reading, reason=labels["reason"], remedy=labels.get("remedy", ""))
            elif code := Code.__members__.get(labels["code"]):
                reading = replace(reading, warnings={**reading.warnings, code: labels["warning"]})
            readings[member] = reading
    return readings


def _describe_member(member: Member, reading: Reading) -> JsonObject:
    return {
        "member": member.component,
        "host": member.host,
        "state": reading.state_label,
        "role": reading.role,
        "reason": reading.reason,
        "remedy": name_host(reading.remedy, member.host),
        "is_sick": is_sick(reading),
        "warnings": [
            {"code": code.name, "text": text, "serious": code in DEGRADING_CODES}
            for code, text in reading.warnings.items()
        ],
    }


def _describe_application(name: str, verdicts: Snapshot) -> JsonObject:
    def select(metric: str) -> list[JsonObject]:
        samples = verdicts.get(f"application_{metric}", ())
        found: list[JsonObject] = [{**labels, "value": value} for labels, value in samples]
        return sorted((row for row in found if row["application"] == name), key=lambda row: int(row.get("rank", 0)))

    return {
        "name": name,
        "state": next((row["state"] for row in select("state")), UNKNOWN),
        "problems": select("problem"),
        "causes": select("cause"),
        "requests": next((row["value"] for row in select("requests_per_second")), None),
        "failures": next((row["value"] for row in select("failures_per_second")), None),
        "turned_away": next((row["value"] for row in select("turned_away_per_second")), None),
        "notes": [row["what"] for row in select("note")],
        "median_s": next((row["value"] for row in select("response_seconds") if row["quantile"] == "0.5"), None),
    }


def describe_alert(alert: Mapping[str, Any], since: str) -> JsonObject:
    """Return an alert of the metrics servers or of the alert servers as the page needs it."""
    annotations = alert["annotations"]
    return {
        "labels": alert["labels"],
        **{name: annotations.get(name, "") for name in ("what", "cause")},
        "remedy": name_host(annotations.get("remedy", ""), alert["labels"].get("host", "that host")),
        "topic": annotations.get("runbook", "").rpartition(" ")[2],
        "since": since,
        "urgent": alert["labels"].get("severity") == "critical",
    }
