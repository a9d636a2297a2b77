"""Who leads the cache, who follows, and whether the sentinels could agree on another."""

from collections.abc import Mapping

from holdfast.components.valkey.names import FIRST, names_of
from holdfast.components.valkey.readings import PRIMARY, read_sentinel, read_sentinel_only, read_server
from holdfast.components.valkey.spec import sentinel_hosts
from holdfast.model.component import Context
from holdfast.model.member import Member
from holdfast.model.probes import REQUEST_S, Held, Probe, Reading, State, Watch


def probes(context: Context) -> tuple[Probe, ...]:
    """Ask the server where data is kept, and the sentinel where there is one."""
    here, names = context.host.name, names_of(context.layer)
    ask = names.script("probe")
    server = Probe("server", (ask, "server"), read_server, (names.server,), REQUEST_S)
    keeps_data = here in context.layer.hosts
    # On a host with data the server's role is the member's; alone, the sentinel's is.
    reader = read_sentinel if keeps_data else read_sentinel_only
    sentinel = Probe("sentinel", (ask, "sentinel"), reader, (names.sentinel,), REQUEST_S)
    return (
        *((server,) if keeps_data else ()),
        *((sentinel,) if here in sentinel_hosts(context.spec, context.layer) else ()),
    )


def watches(context: Context) -> tuple[Watch, ...]:
    """Whether this host's server is a primary that accepts writes."""
    if context.host.name not in context.layer.hosts:
        return ()
    return (
        Watch(
            f"{_name(context)} primary",
            "accepts the cache's writes",
            names_of(context.layer).program("watch"),
            "?",
            read_accepting,
        ),
    )


def _name(context: Context) -> str:
    return context.layer.name or FIRST.group


def read_accepting(answer: str) -> Held | None:
    """Read one answer: the role, and how many good replicas it has (0: it refuses writes; ``-``: it never does)."""
    role, _, good = answer.partition(" ")
    if role not in ("master", "slave") or not good:
        return None
    return Held(role == "master" and good != "0")


def violations(readings: Mapping[Member, Reading]) -> tuple[str, ...]:
    """Two primaries that both accept writes: what one of them accepts will be lost."""
    leading = [
        member.host
        for member, reading in sorted(readings.items())
        if reading.role == PRIMARY and reading.facts.get("accepts_writes") == "yes"
    ]
    return (f"the caches of {' and '.join(leading)} accept writes at once",) if len(leading) > 1 else ()


def irreplaceable(others: Mapping[Member, Reading]) -> str:
    """Say why a member cannot be replaced: another one has the data, and a majority of sentinels is there."""
    if not any(reading.role == PRIMARY for reading in others.values()):
        return "no other member is the primary, so the data may be on its disk alone"
    there = [member.host for member, reading in others.items() if reading.state not in (State.DOWN, State.UNKNOWN)]
    needed = (len(others) + 1) // 2 + 1
    if len(there) >= needed:
        return ""
    return f"{needed} other sentinels must agree on who leads, and only {', '.join(there)} answers"
