"""Give a member a new copy of the data: postgres-tool rebuild FACTS requested | after-rewind CONNINFO

The old data directory is moved to a quarantine folder. Patroni then finds no data, and clones the leader.
`maintenance.py` does the same automatically for a member that can no longer follow the leader. Such a member is
recognised without reading the server's log, because clients can make PostgreSQL log any text.
"""

import signal
import sys
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from holdfast.host import files, quarantine
from holdfast.host.errors import HostError
from holdfast.host.waiting import polls

from . import wal
from .dynamic_config import STANDBY_KEY
from .facts import MemberFacts, read_facts
from .patroni_api import Json, PatroniApi, describe_error, is_corrupt, is_leading_or_streaming, is_running_leader
from .postmaster import PID_LINE, read_pid_file_number, send_signal
from .roles import build_login
from .sessions import psql

# How long a replica is observed before it counts as stuck. A healthy replica connects sooner: it asks for WAL every
# second, and the leader frees the slot of a dead connection after 5 s.
STUCK_S = 15.0
POLL_S, TIMEOUT_S = 0.7, 20.0


class Donor(NamedTuple):
    """A server that this member can replicate from: its system identifier, and its timeline and LSN."""

    system_id: str
    timeline: int
    lsn: int


def find_rebuild_obstacle(cluster: Json, name: str) -> str:
    """Return why a member must not discard its data now, or "". ``cluster``: Patroni's ``/cluster``, or {}."""
    other_members = [member for member in cluster.get("members", ()) if member["name"] != name]
    cloning_names = [member["name"] for member in other_members if member["state"] == "creating replica"]
    if cluster.get("pause"):
        return "Patroni is paused"
    if not any(is_running_leader(member) and not is_corrupt(member) for member in other_members):
        return "no other member leads with intact data: this may be the last good copy"
    return f"{cloning_names[0]} is being copied" if cloning_names else ""


def identify_donor(facts: MemberFacts, address: str) -> Donor:
    """Query a server's identifier and WAL position over a replication connection. Raises HostError."""
    conninfo, env = build_login(facts, address, "replicator")
    row = psql(facts.bin_dir, ("-d", f"{conninfo} replication=true"), "IDENTIFY_SYSTEM;", TIMEOUT_S, env)
    system_id, timeline, lsn, _ = row.split("|")
    return Donor(system_id, int(timeline), wal.parse_lsn(lsn))


def find_donor(facts: MemberFacts, api: PatroniApi) -> Donor:
    """Return the leader that this member would be copied from. Raises HostError or OSError if there is none."""
    cluster = api.request("/cluster")
    if not (obstacle := find_rebuild_obstacle(cluster, facts.name)):
        return identify_donor(facts, next(filter(is_running_leader, cluster["members"]))["host"])
    # A standby site has no leader if the data of all its members is unusable. A member without a valid control file
    # is then copied from the other site instead.
    other_site = api.request("/config").get(STANDBY_KEY, {}).get("host")
    if other_site and not cluster.get("pause") and not wal.read_control(facts):
        return identify_donor(facts, other_site)
    raise HostError(f"this member cannot be rebuilt now: {obstacle}")


def is_rebuild_candidate(facts: MemberFacts, status: Json) -> bool:
    """Return whether a member has data but neither leads nor streams, and is not paused, rewinding or cloning."""
    if not status or is_leading_or_streaming(status) or status.get("xlog", {}).get("paused"):
        return False
    # A rewind creates the marker file and deletes postmaster.opts. The server's next start recreates postmaster.opts.
    is_rewinding = Path(f"{facts.data}.rewinding").exists() and not Path(facts.data, "postmaster.opts").exists()
    return not is_rewinding and status["state"] != "creating replica" and any(Path(facts.data).glob("*"))


def find_rebuild_reason(facts: MemberFacts, api: PatroniApi, donor: Donor, stagger_s: float) -> str:
    """Observe this member, and return why it can never follow the donor; "" if it still might.

    ``stagger_s`` is added to the observation time. Each member has a different value, so that two members never
    begin a rebuild at the same moment. Raises HostError, OSError.
    """
    control = wal.read_control(facts)
    replayed_lsns, awaited_segments = set(), []
    for _ in polls(stagger_s + (STUCK_S if control else POLL_S), POLL_S):
        status = api.try_get("/patroni")
        if not is_rebuild_candidate(facts, status):
            return ""
        if "xlog" in status:
            replayed_lsns.add(status["xlog"]["replayed_location"])
        awaited_segments.append(wal.find_awaited_segment(Path(facts.data)))
    if wal.read_control(facts) != control or len(replayed_lsns) > 1:
        # The member has made progress while it was observed.
        return ""
    if not control:
        return "its control file is damaged, or was moved away to keep it from starting"
    timeline = max(control.timeline, status.get("timeline") or 0)
    position = (timeline, max(replayed_lsns, default=control.checkpoint_lsn))
    if control.system_id != donor.system_id or position >= (donor.timeline, donor.lsn):
        raise HostError("not rebuilding this member, although it does not replicate: the leader has no newer data")
    if is_stalled(awaited_segments):
        return "neither the leader nor the archive has the WAL that it needs next"
    has_usable_wal = replayed_lsns or any(awaited_segments) or wal.has_checkpoint(facts, control)
    return "" if has_usable_wal else "its own WAL is gone or damaged"


def is_stalled(awaited_segments: list[str]) -> bool:
    """Return whether replay waited for the same segment in the first and the last third of the samples.

    Each sample is the name of the segment that replay was waiting for, or "" if replay was not waiting.
    """
    third = len(awaited_segments) // 3
    early_segment = max(awaited_segments[:third], default="")
    return early_segment != "" and early_segment == max(awaited_segments[-third:])


def rebuild_if_stuck(facts: MemberFacts, api: PatroniApi, stagger_s: float) -> None:
    """Rebuild this member if it is beyond repair. Raises HostError or OSError if that is not known to be safe."""
    donor = find_donor(facts, api)
    reason = find_rebuild_reason(facts, api, donor, stagger_s)
    # If the leader's timeline has changed meanwhile, there was a failover, and the member may be able to follow the
    # new leader.
    if reason and find_donor(facts, api).timeline == donor.timeline:
        quarantine_data(facts, reason)


def quarantine_data(facts: MemberFacts, reason: str, *, may_delete: bool = False) -> None:
    """Move the data to the quarantine and stop its server. Raises OSError.

    If a new copy would not fit beside the old data, this raises NoSpaceError. With ``may_delete``, it deletes the old
    data instead.
    """
    data = Path(facts.data)
    folder, is_kept = quarantine.default_path(data), True
    try:
        old_data = quarantine.move_in(data, folder)
    except quarantine.NoSpaceError:
        if not may_delete:
            raise
        old_data, is_kept = quarantine.add_entry(folder) / data.name, False
        files.move(data, old_data)
    # Stop the server only after the move, or Patroni would start it again.
    with suppress(FileNotFoundError, ProcessLookupError, PermissionError, ValueError, IndexError, HostError):
        send_signal(read_pid_file_number(old_data, PID_LINE), old_data, signal.SIGQUIT)
    # Writing fails if `maintenance.py` has not yet created the file's folder. That is harmless, because the reason is
    # only displayed by `holdfast status`.
    with suppress(OSError):
        facts.rebuild_reason_file.write_text(reason)
    if not is_kept:
        files.remove(old_data.parent)
    outcome = f"is in {old_data}" if is_kept else "was deleted, because the disk cannot hold both copies"
    print(f"rebuilding this member, as {reason}; its old data {outcome}", flush=True)


def rebuild_on_request(facts: MemberFacts) -> None:
    """Rebuild this member, even if its own Patroni does not answer. Raises HostError, OSError."""
    apis = (PatroniApi(url, facts.tls) for name, url in facts.member_urls.items() if name != facts.name)
    if not (api := next((api for api in apis if api.try_get("/cluster")), None)):
        raise HostError("this member cannot be rebuilt now: no other member answers")
    # Called only as a check: it raises an error if there is no leader to copy from.
    find_donor(facts, api)
    if Path(facts.data).exists():
        quarantine_data(facts, "an operator asked for it", may_delete=True)


def rebuild_after_rewind(facts: MemberFacts, conninfo: str) -> None:
    """Rebuild this member after pg_rewind has failed. Raises HostError, OSError.

    ``conninfo`` connects to the server that was the source of the rewind. Nothing is done unless that server is
    still a primary, and has the same system identifier as this member.
    """
    query = "SELECT system_identifier FROM pg_control_system() WHERE NOT pg_is_in_recovery();"
    control = wal.read_control(facts)
    if control and control.system_id == psql(facts.bin_dir, ("-d", conninfo), query, TIMEOUT_S, {}):
        quarantine_data(facts, "it could not be rewound")


def main(facts_path: str, verb: str, conninfo: str = "") -> None:
    """Run a verb, as the server's system user."""
    if verb == "requested":
        rebuild_on_request(read_facts(facts_path))
    elif verb == "after-rewind":
        rebuild_after_rewind(read_facts(facts_path), conninfo)
    else:
        sys.exit(__doc__)


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except (HostError, OSError) as error:
        sys.exit(describe_error(error))
