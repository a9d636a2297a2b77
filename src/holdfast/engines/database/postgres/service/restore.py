"""Point-in-time recovery of the whole cluster: postgres-tool restore FACTS VERB RECORD

hold RECORD     stops this member; no member starts again until one of them has the restored data
restore RECORD  restores the data on this member, which then leads; the others follow it
undo RECORD     cancels an unfinished restore: the former leader leads again, with all its data

RECORD is a `RestoreRecord` as JSON. It stays in the dcs until the restore has ended, and every member reads it
before it starts. The restore is therefore safe even if hosts are cut off, lose power or come back meanwhile.

*Former* data is the data from before the restore. A restore is *accepted* once the dcs records that the cluster
continues with the restored data.
"""

import json
import shutil
import signal
import sys
from collections.abc import Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from operator import attrgetter
from pathlib import Path
from types import FrameType

from holdfast.host import commands, files, records
from holdfast.host.counters import Marks, merge_marks
from holdfast.host.dcs import DcsError
from holdfast.host.errors import HostError
from holdfast.host.waiting import FOREVER, holds_within, wait_until

from . import former_data, roles
from .counters import RunSql, advance_all, decode_marks, encode_marks
from .dcs import CONFIG, LEADER, MARKS, RESTORE, RESTORES, Dcs
from .facts import MemberFacts, read_facts
from .maintenance import leave_strict_mode
from .patroni_api import Json, PatroniApi, list_members
from .recovery import Recovery, read_newest_timeline, recovery_limits
from .restore_note import RestoreRecord
from .sessions import run

# The private folder for the server's socket and log during a restore.
PRIVATE_DIR = Path("/run/postgres-restore")
# Patroni's dcs keys that a restore makes obsolete. Its keys `initialize`, `config` and `history` remain valid.
OUTDATED_KEYS = ("leader", "status", "sync", "failover", "failsafe")
# How long commits wait for a replica to receive the restored data. The wait is limited because rebuilding a replica
# may take hours.
REPLICA_TIMEOUT_S = 60.0
# How long to wait for a member to stop. It must be shorter than the timeout on the operator's side
# (`HOLD_TIMEOUT_S` in `operations.py`).
STOP_TIMEOUT_S = 600.0
# If a leader could not be stopped, the restore waits this long for that leader's lease to expire.
LEASE_TIMEOUT_S = 30.0
# How long to wait for a leader after a restore, and after a rollback.
LEADER_TIMEOUT_S, ROLLBACK_TIMEOUT_S = 120.0, 90.0
STRICT_KEY = "synchronous_mode_strict"


def main(facts_path: str, verb: str, record_json: str) -> None:
    """Run a verb."""
    signal.signal(signal.SIGTERM, on_sigterm)
    facts = read_facts(facts_path)
    action = {"hold": hold, "restore": restore, "undo": undo}[verb]
    action(facts, Dcs(facts), records.parse(RestoreRecord, record_json))


def on_sigterm(_signal: int, _frame: FrameType | None) -> None:
    """Raise HostError, so that SIGTERM is handled like any other failure."""
    raise HostError("the restore was terminated")


# Hold


def hold(facts: MemberFacts, dcs: Dcs, record: RestoreRecord) -> None:
    """Stop this member. From then on the restore record in the dcs decides when it may start."""
    if is_accepted(dcs, record):
        return
    pending_record = dcs.pending_restore()
    identity_of = attrgetter("target_args", "former_leader", "former_timeline")
    if not pending_record or identity_of(pending_record) != identity_of(record):
        dcs.change({RESTORE: record.as_text()})
    # When the unit starts again, `start.py` finds the record, writes the hold file, and keeps Patroni from starting.
    hold_file = Path(facts.hold_file)
    hold_file.unlink(missing_ok=True)
    commands.systemctl("restart", "--no-block", facts.unit).stdout_or_raise()
    wait_until("this member to stop", hold_file.exists, STOP_TIMEOUT_S)
    # Stop the server explicitly, because a stopping Patroni leaves it running while failover is paused.
    stop_server(facts)
    # If an earlier attempt has set the data aside, its sequences are saved and its WAL is archived already. The
    # directory in its place is half restored.
    has_former_data = not former_data.list_former_data(Path(facts.data))
    if has_former_data and record.former_leader in (facts.name, ""):
        save_marks(facts, dcs, record)
    try:
        # Archive the last WAL, which --undo needs.
        if has_former_data:
            prepare_recovery(facts).archive_wal()
    except HostError as error:
        if record.former_leader in (facts.name, "") and not record.without_undo:
            reason = f"the last WAL cannot be archived ({error}), so --undo could not bring the last commits back"
            raise HostError(
                f"{reason}: fix that, or add --without-undo; {try_roll_back(facts, dcs, record)}"
            ) from error
        # Continue anyway: archiving may have failed because of the damage that this restore is meant to repair.
        print(f"--undo may not be able to bring the last commits back: {error}")
        files.replace(facts.archived_marker, str(error))
    else:
        files.replace(facts.archived_marker, "")


def save_marks(facts: MemberFacts, dcs: Dcs, record: RestoreRecord) -> None:
    """Record in the dcs how far this stopped member's sequences have come, if they can be read. Raises DcsError."""
    # Seconds after the leader key has gone, the watcher kills whichever server runs on this data. It does so once.
    for _ in range(2):
        try:
            counters = prepare_recovery(facts).read_counters()
        except HostError as error:
            reason = error
            continue
        # Without a leader, nobody knows whether this member has the last commits.
        marks = merge_marks(read_marks(dcs, record), counters, are_final=record.former_leader == facts.name)
        dcs.change({MARKS: encode_marks(marks, identify_former_data(record))})
        return
    print(f"the sequences cannot be read here, so they may skip the margin: {reason}")


def read_marks(dcs: Dcs, record: RestoreRecord) -> Marks:
    """Return how far the sequences had come before a restore. Raises DcsError."""
    return decode_marks(dcs.read(MARKS), identify_former_data(record))


def identify_former_data(record: RestoreRecord) -> str:
    """Return a text that differs for each restore, and changes if an interrupted one finds a new leader."""
    return f"{record.planned_at} {record.former_timeline}"


def prepare_recovery(facts: MemberFacts) -> Recovery:
    """Create the private folder, and return a `Recovery` for this member's data."""
    PRIVATE_DIR.mkdir(exist_ok=True)
    shutil.chown(PRIVATE_DIR, "postgres", "postgres")
    return Recovery(facts.bin_dir, Path(facts.data), PRIVATE_DIR, facts.archive_program)


def stop_server(facts: MemberFacts) -> None:
    """Stop PostgreSQL if it runs, and wait until its WAL is archived. Raises HostError."""
    pg_ctl = (f"{facts.bin_dir}/pg_ctl", "-D", facts.data)
    # No timeouts: `pg_ctl stop` has its own, and an interrupted `pg_ctl status` would be mistaken for "not running".
    if run(*pg_ctl, "status", timeout_s=FOREVER).ok:
        run(*pg_ctl, "stop", "-s", "-m", "fast", "-t", f"{STOP_TIMEOUT_S:.0f}", timeout_s=FOREVER).stdout_or_raise()
    # A killed server or host leaves this file behind, and other programs would conclude that the server runs.
    Path(facts.data, "postmaster.pid").unlink(missing_ok=True)


# Restore


def restore(facts: MemberFacts, dcs: Dcs, record: RestoreRecord) -> None:
    """Restore the data here, unless that is done already, and make this member the leader. Raises HostError."""
    if not is_accepted(dcs, record):
        dcs.change({RESTORE: record.as_text()})
        refuse_running_leader(dcs)
        try:
            limits = read_current_limits(dcs)
            record = keep_former_data(facts, dcs, record)
            marks = recover(facts, record, limits, read_marks(dcs, record))
            # If no server was running to report the former timeline, derive it: a recovery begins the timeline after
            # the newest one in the archive.
            former_timeline = record.former_timeline or read_newest_timeline(Path(facts.data)) - 1
            record = replace(record, former_timeline=former_timeline)
            keys = prepare_acceptance(facts, dcs, record) | {MARKS: encode_marks(marks)}
        except Exception as error:
            raise HostError(f"{error}; {try_roll_back(facts, dcs, record)}") from error
        # There is no rollback from here on. Even if the dcs does not answer this write, it may have stored the keys,
        # and this member may lead already.
        dcs.change(keys, delete=OUTDATED_KEYS)
        files.remove(facts.corrupt_marker)
    leader = wait_until("a leader with the restored data", dcs.leader, LEADER_TIMEOUT_S)
    print(f"{leader} leads with the restored data; the others follow", flush=True)
    if leader == facts.name:
        set_passwords(facts)
    if not record.is_only_member:
        wait_for_replica(facts)
    dcs.change({}, delete=[RESTORE])


def refuse_running_leader(dcs: Dcs) -> None:
    """Cancel the restore if a leader could not be stopped and still renews its lease. Raises HostError."""
    holds_within(lambda: not dcs.read_keys(LEADER), LEASE_TIMEOUT_S)
    if leader := dcs.read(LEADER):
        dcs.change({}, delete=[RESTORE])
        raise HostError(f"{leader} could not be stopped and still leads: the data is unchanged")


def is_accepted(dcs: Dcs, record: RestoreRecord) -> bool:
    """Return whether the cluster has already accepted the data of this restore.

    An accepted restore must not be repeated, because the writes since then would be lost.
    """
    candidates = [past_record for past_record in dcs.past_restores() if past_record.target_args == record.target_args]
    if record.former_timeline:
        return any(past_record.former_timeline == record.former_timeline for past_record in candidates)
    # If the former timeline is not known yet, the time of planning identifies the restore instead.
    return any(past_record.planned_at == record.planned_at for past_record in candidates)


def keep_former_data(facts: MemberFacts, dcs: Dcs, record: RestoreRecord) -> RestoreRecord:
    """Set this member's data aside for a rollback, unless another member was the leader and still has that data.

    Returns the updated record. Raises HostError.
    """
    if record.former_leader not in (facts.name, ""):
        return record
    stop_server(facts)
    # If an interrupted attempt has already set the data aside, move it back first.
    former_data.settle_former_data(Path(facts.data), dcs)
    try:
        if Path(facts.data).exists():
            former_data.set_aside(Path(facts.data), record)
    except (HostError, OSError) as error:
        if not record.without_undo:
            remedy = "--without-undo overwrites the current data, which is then lost if the restore fails"
            raise HostError(f"the current data cannot be kept during the restore ({error}): {remedy}") from error
        record = replace(record, former_leader="")
    if not former_data.list_former_data(Path(facts.data)):
        record = replace(record, is_irreversible=True)
        dcs.change({RESTORE: record.as_text()})
    return record


def read_current_limits(dcs: Dcs) -> dict[str, str]:
    """Return the cluster's current limits, such as max_connections; see `recovery_limits`. Raises DcsError."""
    config = json.loads(dcs.read_keys(CONFIG)[CONFIG])
    return recovery_limits(config.get("postgresql", {}).get("parameters", {}))


def recover(facts: MemberFacts, record: RestoreRecord, limits: Mapping[str, str], marks: Marks) -> Marks:
    """Bring this member's data to the recovery target, with its sequences past ``marks``; return the new marks.

    Raises HostError, OSError.
    """
    new_marks = dict(marks)

    def advance_counters(run_sql: RunSql) -> None:
        new_marks.update(advance_all(run_sql, marks, is_isolated=True))

    stop_server(facts)
    print("restoring the backup and replaying WAL", flush=True)
    timeline_args = ("--timeline", str(record.timeline)) if record.timeline else ()
    former_timeline = record.former_timeline or read_timeline_on_disk(Path(facts.data))
    recovery = replace(prepare_recovery(facts), parameters=limits, advance_counters=advance_counters)
    print(recovery.run(*record.target_args, *timeline_args, record=replace(record, former_timeline=former_timeline)))
    return new_marks


def read_timeline_on_disk(data: Path) -> int:
    """Return the newest timeline in the former data's history files; 0 if there are none.

    The result is used as the former timeline if no server was running to report that timeline.
    """
    folders = (data, *former_data.list_former_data(data))
    history_files = (path for folder in folders for path in folder.glob("pg_wal/????????.history"))
    return max((int(path.stem, 16) for path in history_files), default=0)


# Accepting the restored data


def prepare_acceptance(facts: MemberFacts, dcs: Dcs, record: RestoreRecord) -> dict[str, str]:
    """Flush the restored data to disk; return the dcs keys that make this member the leader."""
    config = json.loads(dcs.read_keys(CONFIG)[CONFIG])
    if config.get("synchronous_mode") and not record.is_only_member:
        # In strict mode, commits wait until a replica has the restored data too. The marker file keeps the earlier
        # value of that setting. The file is written as the server's user, not as root, because that user owns the
        # folder and could have put a symbolic link there.
        run("tee", facts.strict_marker, stdin_text=json.dumps({STRICT_KEY: config.get(STRICT_KEY)})).stdout_or_raise()
        config[STRICT_KEY] = True
    # Flush before the dcs records the restore. Otherwise a power cut could lose data that the dcs says is in place.
    files.flush(Path(facts.data), Path(facts.strict_marker).parent)
    return build_acceptance_keys(facts.name, record, config, dcs.past_restores())


def build_acceptance_keys(
    name: str, record: RestoreRecord, config: Json, past_restores: Sequence[RestoreRecord]
) -> dict[str, str]:
    """Return the dcs keys that record the restore as accepted, with member ``name`` as the leader."""
    accepted_record = replace(record, accepted_at=datetime.now(UTC).isoformat())
    return {
        CONFIG: json.dumps(config),
        RESTORES: json.dumps([past_record.as_data() for past_record in (*past_restores, accepted_record)]),
        RESTORE: replace(record, next_leader=name).as_text(),
    }


def set_passwords(facts: MemberFacts) -> None:
    """Set the current passwords: data from before a rotation still has the old ones. Raises HostError."""
    try:
        roles.apply(facts, roles.read_roles(facts.roles_file), local_commit=True)
    except HostError as error:
        raise HostError(f"the passwords could not be set: {error}") from error


def wait_for_replica(facts: MemberFacts) -> None:
    """Wait for a replica to stream, for `REPLICA_TIMEOUT_S` at most; then leave strict mode."""
    api = PatroniApi(facts.url, facts.tls)
    if not holds_within(
        lambda: any(member["state"] == "streaming" for member in list_members(api)), REPLICA_TIMEOUT_S
    ):
        print(f"no replica is streaming after {REPLICA_TIMEOUT_S:g} s: the restore continues without one")
    if Path(facts.strict_marker).exists():
        leave_strict_mode(facts, api)


# Rolling back


def undo(facts: MemberFacts, dcs: Dcs, record: RestoreRecord) -> None:
    """Cancel a restore that has not ended."""
    if dcs.pending_restore():
        print(roll_back(facts, dcs, record))


def try_roll_back(facts: MemberFacts, dcs: Dcs, record: RestoreRecord) -> str:
    """Roll back after a failure, and return the outcome as a sentence.

    An error of the rollback is returned instead of raised, so that it does not hide the original failure.
    """
    try:
        return roll_back(facts, dcs, record)
    except (HostError, DcsError, OSError) as error:
        return f"the rollback has failed too ({error}): if the database stays down, run holdfast restore --undo"


def roll_back(facts: MemberFacts, dcs: Dcs, record: RestoreRecord) -> str:
    """Let the former leader lead again, with all its data; return the outcome as a sentence."""
    if former_data.list_former_data(Path(facts.data)):
        stop_server(facts)
        # Move the former data back now. `start.py` does so only after waiting for free disk space, and the restore
        # may have filled the disk.
        former_data.settle_former_data(Path(facts.data), dcs)
    if not record.former_leader:
        if record.is_irreversible:
            return "no member can lead with the former data: restore to another time, or to the latest state"
        dcs.change({}, delete=[RESTORE])
        return "the members start again with the data that they had"
    if facts.name == record.host and facts.name != record.former_leader:
        # This member is half restored, and will be rebuilt from the leader.
        stop_server(facts)
        shutil.rmtree(facts.data, ignore_errors=True)
        files.flush(Path(facts.data), Path(facts.data).parent)
    dcs.change({RESTORE: replace(record, next_leader=record.former_leader).as_text()})
    if not holds_within(lambda: dcs.read(LEADER) == record.former_leader, ROLLBACK_TIMEOUT_S):
        return f"{record.former_leader} has the former data and must start first, but does not lead yet"
    dcs.change({}, delete=[RESTORE])
    return f"the cluster is as it was before, led by {record.former_leader}"


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except (HostError, DcsError, OSError) as error:
        sys.exit(str(error))
