"""Turn the output of memcached's probe into a reading."""

from holdfast.core.contract.probes import Output, Reading, State


def parse_counters(text: str) -> dict[str, str]:
    """Parse the response to ``stats`` into counters by name."""
    rows = (line.split(maxsplit=2) for line in text.splitlines() if line.startswith("STAT "))
    return {row[1]: row[2] for row in rows if len(row) == 3}


def read_stats(output: Output) -> Reading:
    """Return the reading for the response to ``stats``; a server that is out of connections is degraded."""
    if "Too many open connections" in output.stdout:
        return Reading(State.DEGRADED, reason="it refuses new clients: all its connections are in use")
    stats = parse_counters(output.stdout)
    if output.exit_code or "limit_maxbytes" not in stats:
        is_refused = "Connection refused" in output.stderr
        return Reading(State.DOWN, reason="nothing listens on its port" if is_refused else "it does not answer")
    counter_by_fact = {
        "items": "curr_items",
        "bytes": "bytes",
        "limit_bytes": "limit_maxbytes",
        "evictions": "evictions",
    }
    return Reading(State.OK, facts={name: stats[counter] for name, counter in counter_by_fact.items()})
