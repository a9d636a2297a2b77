"""Health of a member as Patroni tells it: role, timeline, lag, what is wrong in one sentence."""

from collections.abc import Mapping
from functools import partial

from holdfast.components.postgres.accounts import render_drift_query
from holdfast.components.postgres.names import AS_POSTGRES, api_url, own_names
from holdfast.components.postgres.readings import read_postgres
from holdfast.model.component import Context
from holdfast.model.member import Member
from holdfast.model.probes import Held, Probe, Reading, Watch
from holdfast.model.templates import render

# One session over the local socket, kept open; it ends with its server (ON_ERROR_STOP: also with a refused question).
_AS_SUPERUSER = (*AS_POSTGRES, "env", "PGAPPNAME=holdfast-watch")
_SESSION = ("-XqAt", "-v", "ON_ERROR_STOP=1", "-d")
# A leader commits a message, which waits for replicas as a client's write does: deposed, it does not answer.
# The timeline is the beginning of the name of the file that the message is written to.
_QUESTION = """select case when pg_is_in_recovery() then 'replica' else 'leader '
    || ('x' || left(pg_walfile_name(pg_logical_emit_message(true, 'holdfast', '')), 8))::bit(32)::int end;"""


def probes(context: Context) -> tuple[Probe, ...]:
    """Ask this member for its own state, for its view of the cluster, and for what keeps it from following."""
    # The text itself travels: a file would be missing on servers that an older version has set up.
    names = own_names(context)
    script = render(__package__, "probe.sh.j2", names=names, drift=render_drift_query(context))
    argv = ("sh", "-c", script, "postgres-probe", api_url(context), names.data)
    rebuild = f"holdfast replace {context.host.name} --layer {context.layer.name}"
    read = partial(read_postgres, patronictl=names.patronictl, rebuild=rebuild, is_alone=len(context.peers) == 1)
    return (Probe("postgres", argv, read, units=(names.unit, *((names.guard,) if context.peers[1:] else ()))),)


def watches(context: Context) -> tuple[Watch, ...]:
    """Whether this member acknowledges a commit.

    Its opinion does not count, nor Patroni's: a leader that wakes from a freeze cannot know yet that it was replaced.
    """
    question = " ".join(_QUESTION.split())
    # Not by Debian's wrapper in Perl: a session is opened again and again while a server is down, and others start.
    names = own_names(context)
    argv = (*_AS_SUPERUSER, f"{names.programs}/psql", *_SESSION, names.conninfo())
    layer = context.layer.name
    return (Watch(f"{layer} leader", f"leads the {layer}", argv, question, read_leading),)


def read_leading(answer: str) -> Held | None:
    """Read one answer: ``leader`` with its timeline, or ``replica``."""
    role, _, timeline = answer.partition(" ")
    if role == "leader" and timeline.isdigit():
        return Held(True, f"timeline {timeline}")
    return Held(False) if answer == "replica" else None


def violations(readings: Mapping[Member, Reading]) -> tuple[str, ...]:
    """Two members that accept writes: acknowledged data of one of them will be lost."""
    leaders = [(member, reading) for member, reading in sorted(readings.items()) if reading.role == "leader"]
    if len(leaders) < 2:
        return ()
    names = " and ".join(
        f"{member.name} (timeline {reading.facts.get('timeline', '?')})" for member, reading in leaders
    )
    return (f"two database leaders: {names}",)


def irreplaceable(others: Mapping[Member, Reading]) -> str:
    """Say why a member cannot be replaced: without a leader among the others it may have the only whole copy."""
    if any(reading.role in ("leader", "standby leader") for reading in others.values()):
        return ""
    return "no other member leads, so the newest data may be on its disk alone"
