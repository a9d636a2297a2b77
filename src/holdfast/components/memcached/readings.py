"""What the answers of its probes mean."""

from holdfast.model.probes import Output, Reading, State


def counters(text: str) -> dict[str, str]:
    """Return the counters of an answer to ``stats``."""
    rows = (line.split(maxsplit=2) for line in text.splitlines() if line.startswith("STAT "))
    return {row[1]: row[2] for row in rows if len(row) == 3}


def read_stats(output: Output) -> Reading:
    """Read the counters; a server that is busy with others says so."""
    if "Too many open connections" in output.stdout:
        return Reading(State.DEGRADED, reason="it refuses new clients: all its connections are in use")
    found = counters(output.stdout)
    if output.exit_code or "limit_maxbytes" not in found:
        refused = "Connection refused" in output.stderr
        return Reading(State.DOWN, reason="nothing listens on its port" if refused else "it does not answer")
    facts = {"items": "curr_items", "bytes": "bytes", "limit_bytes": "limit_maxbytes", "evictions": "evictions"}
    return Reading(State.OK, facts={name: found[counter] for name, counter in facts.items()})
