"""Interpret the output of the probes of the metrics layer."""

from holdfast.model.probes import Output, Reading, State


def read_http_status(output: Output) -> Reading:
    """Interpret an HTTP status code. After a start, a server returns 503 while it loads its data."""
    code = output.stdout.strip()
    if output.exit_code:
        return Reading(State.DOWN, reason=output.stderr.strip() or "no answer")
    if code == "503":
        return Reading(State.STARTING, reason="is loading its stored data")
    return Reading(State.OK) if code == "200" else Reading(State.DOWN, reason=f"answers {code or 'nothing'}")


def read_refusal(output: Output) -> Reading:
    """Interpret a request without a client certificate: an exporter that demands one is healthy."""
    if "certificate required" in output.stderr:
        return Reading(State.OK)
    return Reading(State.DOWN, reason=output.stderr.strip() or "accepts clients without a certificate")
