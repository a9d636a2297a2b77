"""Turn the HTTP responses of Prometheus, Alertmanager and the node exporter into health states."""

import json

from holdfast.core.contract.probes import Answer, Reading, State
from holdfast.core.contract.warnings import Code, by_code

# The fact that names the applications' jobs which must not be scraped now.
PAUSED_JOBS = "paused jobs"
# The applications that have metrics of their own, and those of them that Prometheus may scrape now.
ALL_TARGETS, ACTIVE_TARGETS = "/etc/prometheus/applications.json", "/var/lib/prometheus-targets/applications.json"
_EXPORT_WARNINGS = {
    "behind": (Code.EXPORT_FAILING, "metrics wait for {remote_name}, which is away or too slow"),
    "refused": (Code.EXPORT_FAILING, "{remote_name} has refused metrics"),
    "failing": (Code.SCRAPE_FAILING, "the metrics of {job} are missing, malformed or too many"),
    "paused": (Code.SCRAPE_FAILING, "{job} keeps making new series, so it is not scraped for up to three hours"),
}


def read_http_status(answer: Answer) -> Reading:
    """Interpret an HTTP status code. After a start, a server returns 503 while it loads its data."""
    if "error" in answer:
        return Reading(State.DOWN, reason=answer["error"])
    if answer["status"] == 503:
        return Reading(State.STARTING, reason="is loading its stored data")
    return Reading(State.OK) if answer["status"] == 200 else Reading(State.DOWN, reason=f"answers {answer['status']}")


def read_refusal(answer: Answer) -> Reading:
    """Interpret the answer to a request without a client certificate. A healthy exporter refuses the request."""
    if "certificate required" in answer.get("error", ""):
        return Reading(State.OK)
    return Reading(State.DOWN, reason=answer.get("error", "accepts clients without a certificate"))


def read_exports(answer: Answer) -> Reading:
    """Interpret the result of `export.problems_query`. Its problems harm no customer, so they are warnings."""
    if (reading := read_http_status(answer)).state is not State.OK:
        return reading
    problems = [series["metric"] for series in json.loads(answer["body"])["data"]["result"]]
    warnings = []
    for labels in problems:
        code, text = _EXPORT_WARNINGS[labels["problem"]]
        warnings.append((code, text.format_map(labels)))
    paused_jobs = " ".join(labels["job"] for labels in problems if labels["problem"] == "paused")
    return Reading(State.OK, warnings=by_code(warnings), facts={PAUSED_JOBS: paused_jobs} if paused_jobs else {})
