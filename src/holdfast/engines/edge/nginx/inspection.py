"""Find signs of overload in nginx's open connections, for `holdfast diagnose`."""

from holdfast.core.contract.hooks.inspection import Observation, Strength, Suspect
from holdfast.core.contract.probes import Answer

# A client with this many connections is suspicious, because a browser opens at most six to a site.
MANY_CONNECTIONS = 200
# nginx counts as overloaded if this many connections are waiting to be accepted.
LONG_QUEUE = 20


def read_edge(answer: Answer, host: str, port: int) -> Observation:
    """Return the number of connections and any signs of overload, from the answer of `service/inspection.py`."""
    command = f"holdfast host exec {host} -- ss -tan sport = :{port}"
    suspects = []
    for client, count in answer["top_client"]:
        if count >= MANY_CONNECTIONS:
            summary = f"the client {client} holds {count} connections to the edge of {host}"
            suspects.append(Suspect(Strength.WEAK, summary, next_command=command))
    if answer["queued"] >= LONG_QUEUE:
        summary = f"the edge of {host} does not keep up: {answer['queued']} connections wait to be accepted"
        suspects.append(Suspect(Strength.SATURATED, summary, next_command=command))
    figures = (f"{answer['connections']} open",) if answer["connections"] else ()
    return Observation(figures, tuple(suspects))
