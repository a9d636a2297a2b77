"""What the answers of its probes mean."""

from holdfast.model.probes import Output, Reading, State


def read_code(output: Output) -> Reading:
    """Read the status of an answer. After a start a server first reads what it had written: 503."""
    code = output.stdout.strip()
    if output.exit_code:
        return Reading(State.DOWN, reason=output.stderr.strip() or "no answer")
    if code == "503":
        return Reading(State.STARTING, reason="reads what it had written before")
    return Reading(State.OK) if code == "200" else Reading(State.DOWN, reason=f"answers {code or 'nothing'}")


def read_refusal(output: Output) -> Reading:
    """Read the answer to somebody without a certificate: who asks for one is there."""
    if "certificate required" in output.stderr:
        return Reading(State.OK)
    return Reading(State.DOWN, reason=output.stderr.strip() or "lets in whoever asks")
