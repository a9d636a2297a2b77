"""What the answers of its probes mean."""

import csv
import io
from collections.abc import Collection, Sequence

from holdfast.model.probes import Output, Reading, State

# Farms of a database with a name of its own have that after a hyphen.
_NAMES = {"sql_leader": "leader", "sql_replicas": "replicas", "cache_primary": "cache"}


def read_haproxy(output: Output, all_write: Collection[str] = ()) -> Reading:
    """Read the statistics: which servers of each farm are up. ``all_write``: farms in which every server leads."""
    if output.exit_code or not output.stdout.startswith("# pxname"):
        return Reading(State.DOWN, reason=output.silence)
    farms = _farms(output.stdout)
    up = {farm: sorted(name for name, is_up in servers.items() if is_up) for farm, servers in farms.items()}
    used = {farm: servers[:1] if farm in all_write else servers for farm, servers in up.items()}
    wrong = "; ".join(sentence for farm in up if (sentence := _complaint(farm, used[farm], len(farms[farm]))))
    facts = {_called(farm): ", ".join(servers) for farm, servers in up.items()}
    # No illness of the balancer: the application says itself what ails it.
    if out := _out_of_use(output.stdout):
        facts["out of use"] = out
    return Reading(State.DEGRADED if wrong else State.OK, reason=wrong, facts=facts)


def _called(farm: str) -> str:
    """Return a farm's name in speech: ``leader``, or ``newsdb leader`` of a database called newsdb."""
    kind, _, layer = farm.partition("-")
    return layer if layer and kind == "cache_primary" else f"{layer} {_NAMES[kind]}".strip()


def _farms(text: str) -> dict[str, dict[str, bool]]:
    """Return for every farm its servers (backups left out) and whether each is up."""
    found: dict[str, dict[str, bool]] = {}
    for row in csv.DictReader(io.StringIO(text.removeprefix("# "))):
        if (
            row["pxname"].partition("-")[0] in _NAMES
            and row["svname"] not in ("FRONTEND", "BACKEND")
            and row["bck"] == "0"
        ):
            found.setdefault(row["pxname"], {})[row["svname"]] = _is_up(row["status"])
    return found


def _is_up(status: str) -> bool:
    # A server that is up while its check is paused shows the second.
    return status.startswith(("UP", "no check"))


def _out_of_use(text: str) -> str:
    """Return the application servers that get no requests."""
    rows = csv.DictReader(io.StringIO(text.removeprefix("# ")))
    return ", ".join(
        f"{row['pxname'].removeprefix('web_')} on {row['svname']}"
        for row in rows
        if row["pxname"].startswith("web_") and row["svname"] != "BACKEND" and not _is_up(row["status"])
    )


def _complaint(farm: str, up: list[str], total: int) -> str:
    kind, _, layer = farm.partition("-")
    if kind == "sql_replicas":
        # A single server is the leader and has no replica.
        return "" if up or total == 1 else f"no {layer or 'database'} replica is reachable"
    what = f"{layer or 'database'} leader" if kind == "sql_leader" else f"{layer or 'cache'} primary"
    if not up:
        return f"no {what} is reachable"
    return "" if len(up) == 1 else f"{' and '.join(up)} both say they are the {what}"


def read_relays(output: Output, units: Sequence[str]) -> Reading:
    """Read the state of each relay's unit."""
    if len(states := output.stdout.split()) != len(units):
        return Reading(State.UNKNOWN, reason=output.silence)
    if ended := [unit for unit, state in zip(units, states, strict=True) if state != "active"]:
        return Reading(State.DEGRADED, reason=f"{ended[0]} does not run: applications without TLS have no database")
    return Reading(State.OK)


def read_drained(output: Output) -> Reading:
    """Read which servers an operator or an apply has taken out of use."""
    *out, last = output.stdout.split() or [""]
    if last != "listed":
        return Reading(State.UNKNOWN, reason=output.stderr.strip() or "the servers out of use cannot be listed")
    if out:
        names = ", ".join(out)
        return Reading(State.DEGRADED, reason=f"taken out of use: {names}", facts={"drained": names})
    return Reading(State.OK)
