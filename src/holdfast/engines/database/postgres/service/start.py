"""Prepare the start of Patroni: postgres-tool start FACTS VARIABLE HOST:PORT…

The program does the following, in this order:

- It removes a stale postmaster.pid. After a power cut another process may have that PID, and PostgreSQL would refuse
  to start.
- It removes a killed server's temporary files, and waits while the disk is full, because a rewind would fail.
- It disables a data directory whose rewind was interrupted, because the data may be inconsistent. The member is
  then rebuilt.
- It waits during a restore, so that no member starts with the data that is being replaced. It then deletes the data
  that the restore has set aside, or puts it back.
- It removes the remains of an interrupted bootstrap. The other members would otherwise wait forever for that
  bootstrap to end.
- It holds back a former leader whose disk was reverted to an earlier state, until another member leads. The former
  leader is then rebuilt.
- It writes this host's ``shared_buffers``.
- It sets VARIABLE in Patroni's environment file to the list of dcs members (HOST:PORT…). A member that answers is
  put first, because a starting Patroni contacts only the first one.
"""

import json
import shutil
import ssl
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from holdfast.host import disks, files, peers
from holdfast.host.dcs import DcsError
from holdfast.host.waiting import holds_within, polls

from . import former_data, wal
from .dcs import CONFIG, INITIALIZE, LEADER, RESTORE, Dcs
from .facts import MemberFacts, read_facts
from .postmaster import remove_stale_pid_file
from .sizing import write_local_config

# The timeout of each wait. It must be shorter than the unit's start timeout. After a timeout, this program
# fails, and systemd restarts it.
TIMEOUT_S = 25.0
# At first only the nearest dcs member, which is the first in the list, is asked. After this time all are asked.
NEAREST_ONLY_S = 8.0
REQUEST_TIMEOUT_S = 1.5
# How long to wait for another member to lead, and to record in the dcs where its timeline began.
HISTORY_TIMEOUT_S = 5.0


def find_responsive_endpoint(endpoints: Sequence[str], context: ssl.SSLContext) -> str | None:
    """Return a dcs member that answers, preferably the first; None if none answers before the timeout."""
    for waited_s in polls(TIMEOUT_S, 0.25):
        candidates = endpoints if waited_s >= NEAREST_ONLY_S else endpoints[:1]
        for endpoint in candidates:
            with suppress(*peers.PEER_ERRORS):
                peers.get(object, endpoint, "/version", context, REQUEST_TIMEOUT_S)
                return endpoint
    return None


def remove_interrupted_bootstrap(facts: MemberFacts, dcs: Dcs) -> None:
    """Remove the data of an interrupted bootstrap, and let the cluster start over. Raises DcsError."""
    marker = Path(facts.bootstrap_marker)
    if marker.exists():
        print("the bootstrap of the cluster was interrupted: starting over")
        shutil.rmtree(facts.data, ignore_errors=True)
        # Patroni leaves this key empty until the bootstrap has ended, and then writes the system identifier.
        if dcs.read_keys(INITIALIZE).get(INITIALIZE) == "":
            dcs.change({}, delete=[INITIALIZE])
        files.flush(Path(facts.data))
        files.remove(marker)


def disable_interrupted_rewind(data: Path) -> None:
    """Move pg_control away after an interrupted rewind; `maintenance.py` rebuilds the member once another one leads.

    pg_rewind flushes pg_control before all other files, so the data can look complete although it is not. A second
    rewind would not repair it.

    The wrapper of pg_rewind creates the marker file and deletes postmaster.opts. So if postmaster.opts exists, a
    server has run since, and the marker is outdated.
    """
    marker, control_file = Path(f"{data}.rewinding"), data / "global" / "pg_control"
    if marker.exists() and control_file.exists() and not (data / "postmaster.opts").exists():
        print(f"a rewind was interrupted: moving {control_file} away, so that this member is rebuilt")
        files.move(control_file, control_file.with_suffix(".disabled"))
    files.remove(marker)


def find_written_lsn(facts: MemberFacts, dcs: Dcs, control: wal.ControlData) -> int | None:
    """Return the LSN up to which, according to the dcs, this member flushed WAL as a leader. Raises DcsError.

    Returns 0 if the dcs has no such record, and None if a successor has not yet recorded where it took over.
    """
    raw_values = dcs.read_keys(CONFIG, LEADER, "sync", "status", "history")
    leader = raw_values.pop(LEADER, "")
    keys = {name: json.loads(text) for name, text in raw_values.items() if text}
    if "standby_cluster" in keys.get(CONFIG, {}):
        return 0
    if (leader or keys.get("sync", {}).get("leader")) == facts.name:
        # This member is still the last leader. "optime" is Patroni's name for the leader's last reported LSN.
        return int(keys.get("status", {}).get("optime", 0))
    if not control.was_primary:
        return 0
    end_lsn_by_timeline: dict[int, int] = {timeline: lsn for timeline, lsn, *_ in keys.get("history", ())}
    return end_lsn_by_timeline.get(control.timeline, None if leader else 0)


def disable_reverted_leader(facts: MemberFacts, dcs: Dcs) -> None:
    """Disable the data of a former leader if some of its own WAL is missing. Raises DcsError, HostError.

    This happens when its disk is reverted to a snapshot. Such a member lacks committed rows, but crash recovery would
    hide that by writing new WAL at the same positions. The data is disabled only once another member leads. Until
    then this program exits, so that Patroni does not start.
    """
    data = Path(facts.data)
    if len(facts.member_urls) < 2 or (data / "postmaster.pid").exists() or not (control := wal.read_control(facts)):
        return
    holds_within(lambda: find_written_lsn(facts, dcs, control) is not None, HISTORY_TIMEOUT_S)
    if not wal.ends_before(facts, control, find_written_lsn(facts, dcs, control) or 0):
        return
    print("this member lacks WAL that it wrote as the leader: its disk was reverted to an earlier state", flush=True)
    dcs.remove_if(LEADER, facts.name)
    if not holds_within(lambda: dcs.leader() not in ("", facts.name), HISTORY_TIMEOUT_S):
        sys.exit("not starting until another member leads; if none is elected, see holdfast runbook")
    files.move(data / "global/pg_control", data / "global/pg_control.disabled")


def wait_for_restore(facts: MemberFacts, dcs: Dcs, deadline: float) -> None:
    """Wait until this member may start; exit at the monotonic time ``deadline``."""
    if not holds_within(lambda: may_start(facts, dcs), deadline - time.monotonic(), 0.5):
        sys.exit("not starting yet: a restore is in progress, or the dcs does not answer")
    Path(facts.hold_file).unlink(missing_ok=True)
    facts.archived_marker.unlink(missing_ok=True)


def may_start(facts: MemberFacts, dcs: Dcs) -> bool:
    """Return whether this member may start now.

    Returns False while the dcs does not answer. That delays nothing, because Patroni cannot work without the dcs.
    """
    try:
        restore = dcs.pending_restore()
        if restore and restore.must_wait(facts.name, dcs.leader()):
            # The hold file tells the health probe why this member waits, and whether its last WAL was archived.
            has_tried_archiving = facts.archived_marker.exists()
            archive_error = facts.archived_marker.read_text() if has_tried_archiving else ""
            hold_state = {"held": restore.as_data(), "archived": has_tried_archiving, "unarchived": archive_error}
            files.replace(Path(facts.hold_file), json.dumps(hold_state))
            return False
        if restore and restore.next_leader != facts.name:
            # The restored member leads. Delete the restore's record, so that no member waits again after a failover.
            dcs.change({}, delete=[RESTORE])
    except DcsError as error:
        print(error)
        return False
    return True


def remove_temporary_files(data: Path) -> None:
    """Remove a killed server's temporary files, as its next start would: they may be filling the disk."""
    if not (data / "postmaster.pid").exists():
        shutil.rmtree(data / "base/pgsql_tmp", ignore_errors=True)


def main(facts_path: str, variable: str, *endpoints: str) -> None:
    """Prepare the start of Patroni."""
    facts = read_facts(facts_path)
    remove_stale_pid_file(Path(facts.data))
    remove_temporary_files(Path(facts.data))
    if not holds_within(lambda: not disks.describe_full_disk(Path(facts.data)), TIMEOUT_S, 1.0):
        sys.exit(f"not starting yet: {disks.describe_full_disk(Path(facts.data))}")
    deadline = time.monotonic() + TIMEOUT_S
    disable_interrupted_rewind(Path(facts.data))
    responsive_endpoint = find_responsive_endpoint(endpoints, peers.client_tls_context(f"{facts.tls}/dcs"))
    if responsive_endpoint is None:
        sys.exit(f"no dcs member answers: {', '.join(endpoints)}")
    ordered_endpoints = list(dict.fromkeys((responsive_endpoint, *endpoints)))
    dcs = Dcs(replace(facts, dcs_endpoints=ordered_endpoints))
    wait_for_restore(facts, dcs, deadline)
    former_data.settle_former_data(Path(facts.data), dcs)
    remove_interrupted_bootstrap(facts, dcs)
    disable_reverted_leader(facts, dcs)
    write_local_config(facts)
    Path(facts.runtime_dir, "environment").write_text(f"{variable}={','.join(ordered_endpoints)}\n")


if __name__ == "__main__":
    main(*sys.argv[1:])
