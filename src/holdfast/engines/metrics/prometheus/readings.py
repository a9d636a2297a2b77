"""Turn the HTTP responses of Prometheus, Alertmanager and the node exporter into health states."""

from holdfast.core.contract.probes import Answer, Reading, State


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
