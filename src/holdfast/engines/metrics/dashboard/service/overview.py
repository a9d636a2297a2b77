"""The cluster's present state. The metrics layer judges the requests and finds the causes; this reads its verdict."""

import time
from collections.abc import Mapping, Sequence
from typing import Any

from holdfast.common.grouping import group_by_key
from holdfast.core.contract.warnings import DEGRADING_CODES

from .parameters import QueryParameters
from .sources import Sample, Sources, SourceUnavailableError

JsonObject = dict[str, Any]
# The samples of each metric, by its name without "holdfast_".
Snapshot = Mapping[str, Sequence[Sample]]

SNAPSHOT_QUERY = (
    '{job="host", file=~"|.*members.prom", __name__=~"up|node_textfile_mtime_seconds|'
    'holdfast_(member_(state|role|reason|warning)|application_.+|judged_time_seconds)"}'
)
# The meaning of each value of the metric holdfast_member_state.
STATES = {-1: "unavailable", 0: "ok", 1: "starting", 2: "degraded", 3: "unknown", 4: "down"}
SERIOUS_WARNINGS = {code.name for code in DEGRADING_CODES}
# The exporter goes on serving a file that nobody renews. Members are checked once a minute.
JUDGEMENT_LASTS_S, HEALTH_CHECK_LASTS_S = 90, 240


def overview(sources: Sources, _parameters: QueryParameters) -> JsonObject:
    """Return the state of the applications, hosts and members, and the alerts that are about to fire."""
    now_s, failure = time.time(), ""
    try:
        samples, pending = sources.samples(SNAPSHOT_QUERY), sources.pending_alerts()
    except SourceUnavailableError as error:
        # The logs may still be there.
        samples, pending, failure = [], [], str(error)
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
    members = _list_members(snapshot, checked)
    hosts = [
        {"name": name, "zone": zone, "answers": name in reachable, "checked": name in checked}
        for name, zone in sources.settings["hosts"].items()
    ]
    vital_states = group_by_key((member["member"], member["state"]) for member in members if member["vital"])
    return {
        "cluster": sources.settings["cluster"],
        "now": now_s,
        "failure": failure,
        "has_logs": bool(sources.settings["logs"]),
        "examined": judge.get("examined", ""),
        "applications": [_describe_application(name, verdicts) for name in sources.settings["applications"]],
        "down_everywhere": [name for name, states in vital_states.items() if set(states) == {"down"}],
        "hosts": [] if failure else hosts,
        "members": members,
        "pending": [describe_alert(alert, alert["activeAt"]) for alert in pending],
    }


def _list_members(snapshot: Snapshot, hosts: set[str]) -> list[JsonObject]:
    by_member: dict[tuple[str, str], JsonObject] = {
        (labels["member"], labels["host"]): {
            "member": labels["member"],
            "host": labels["host"],
            "vital": labels["vital"] == "true",
            "state": STATES[int(number)],
            "is_sick": number > 0,
            "warnings": [],
        }
        for labels, number in snapshot.get("member_state", ())
        if labels["host"] in hosts
    }
    for name in ("role", "reason", "warning"):
        for labels, _ in snapshot.get(f"member_{name}", ()):
            member = by_member.get((labels["member"], labels["host"]), {"warnings": []})
            member |= {key: labels[key] for key in ("role", "reason", "remedy") if key in labels}
            if name == "warning":
                is_serious = labels["code"] in SERIOUS_WARNINGS
                member["warnings"].append({"code": labels["code"], "text": labels["warning"], "serious": is_serious})
                member["is_sick"] = member.get("is_sick") or is_serious
    return [by_member[key] for key in sorted(by_member)]


def _describe_application(name: str, verdicts: Snapshot) -> JsonObject:
    def select(metric: str) -> list[JsonObject]:
        samples = verdicts.get(f"application_{metric}", ())
        found: list[JsonObject] = [{**labels, "value": value} for labels, value in samples]
        return sorted((row for row in found if row["application"] == name), key=lambda row: int(row.get("rank", 0)))

    return {
        "name": name,
        "state": next((row["state"] for row in select("state")), "unknown"),
        "problems": select("problem"),
        "causes": select("cause"),
        "requests": next((row["value"] for row in select("requests_per_second")), None),
        "failures": next((row["value"] for row in select("failures_per_second")), None),
        "median_s": next((row["value"] for row in select("response_seconds") if row["quantile"] == "0.5"), None),
    }


def describe_alert(alert: Mapping[str, Any], since: str) -> JsonObject:
    """Return an alert of the metrics servers or of the alert servers as the page needs it."""
    annotations = alert["annotations"]
    return {
        "labels": alert["labels"],
        **{name: annotations.get(name, "") for name in ("what", "cause", "remedy")},
        "topic": annotations.get("runbook", "").rpartition(" ")[2],
        "since": since,
        "urgent": alert["labels"].get("severity") == "critical",
    }
