"""Run the server: galera-tool run FACTS

This program first recovers this member's position, which is the number of the last commit in its data. It waits until
the cluster runs or this member may bootstrap it, and then execs the server. If backups are configured, the database
never starts empty unless `seed.py` or an operator confirms that it is new.

A *history* is the life of a cluster between two restores, and is identified by the cluster's UUID.
"""

import os
import re
import sys
import time
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import replace
from pathlib import Path
from typing import NoReturn

from holdfast.host import commands, disks, files, records
from holdfast.host.activity import DATA_STALL
from holdfast.host.errors import HostError, TimedOutError
from holdfast.host.waiting import FOREVER, polls

from .counters import advance_all
from .datadir import CLEARED_MARKER, check_space, clear, has_databases, list_contents
from .decision import BUSY, READY, RESTORING, RUNS, Decision, decide, ended_histories
from .facts import (
    ABANDONED_HISTORY_FILE,
    DATA,
    FORCED_BOOTSTRAP_FILE,
    GCACHE_PAGES,
    INCOMPLETE_MARKER_FOLDER,
    LAST_VIEW,
    NAMES,
    OBSOLETE_DATA_FILE,
    RUNTIME,
    SEED_PROGRESS_FILE,
    SEED_WANTED,
    SITE_CONNECTION,
    SST_RECEIVED_FILE,
    SST_REFUSED,
    START_EMPTY_FILE,
    ForcedBootstrap,
    GaleraFacts,
    load_last_view,
    read_damage,
    read_facts,
    read_membership_record,
    read_options,
)
from .peers import fetch_states
from .restore_journal import read_ended_histories, read_last_restore, write_ended_histories
from .roles import REPLICA
from .session import DisconnectedError, Session
from .sizing import measure_variables, server_options
from .state import DONE, NO_CLUSTER, RESTORED, SEED, MemberState, Restore, SeedingProgress, dump_without_none
from .unreadable import has_two_sound_members, quarantine_unreadable_data

SERVER = ("/usr/sbin/mariadbd", *NAMES.defaults_options)
LOG_FILTER = NAMES.log_filter
BOOTSTRAP = "--wsrep-new-cluster"
# Bash sources this file before it runs the SST script, so that the script finds our wrapper of `mariadb-backup`.
# Setting PATH in this program would not work, because the server puts /usr/bin at the front of PATH.
SST_ENVIRONMENT = f"{NAMES.sst_wrappers}/environment"
# Debian runs this same command when it installs the package.
INSTALL = (
    "/usr/bin/mariadb-install-db",
    *NAMES.defaults_options,
    f"--user={NAMES.user}",
    "--rpm",
    "--cross-bootstrap",
    "--disable-log-bin",
    "--skip-test-db",
)
INSTALL_TIMEOUT_S = 3600.0
RECOVER = ("--wsrep-recover", "--disable-log-error")
# These options start a server that no client can reach and that changes nothing by itself.
ALONE_SOCKET = RUNTIME / "alone.sock"
START_ALONE = (
    *("--wsrep-on=OFF", "--wsrep-provider=none", "--skip-networking", "--skip-log-bin", "--skip-slave-start"),
    *("--event-scheduler=OFF", "--default-time-zone=SYSTEM"),
    *(f"--socket={ALONE_SOCKET}", f"--pid-file={RUNTIME / 'alone.pid'}"),
)
# As its init file, this one stops such a server at once.
SHUTDOWN_FILE = RUNTIME / "shutdown.sql"
POLL_S, RETRY_S = 0.5, 10.0
# A server that exits within `EARLY_EXIT_S` of its start has not joined the cluster. After `MAX_FAILED_STARTS` such
# exits in a row, `holdfast status` reports them.
EARLY_EXIT_S, MAX_FAILED_STARTS = 60.0, 3
# A message that does not change is repeated after this time.
REMIND_S = 60.0


def main(facts: GaleraFacts) -> None:
    """Wait for this member's turn, and exec the server to join or bootstrap. Raises HostError, OSError."""
    previous_state = records.read_or(MemberState, facts.starting_file, MemberState())
    failed_starts = count_failed_starts(previous_state, time.monotonic())
    starting_state = MemberState(BUSY, reason=describe_start(failed_starts))
    # A member that could not start says so until it gets further. Otherwise each retry would look like a transfer.
    retrying_state = previous_state if previous_state.reason.startswith("cannot start") else starting_state
    publish_state(facts, retrying_state)
    # The marker files of an earlier start do not apply to this one.
    for path in (FORCED_BOOTSTRAP_FILE, START_EMPTY_FILE, SEED_WANTED, SST_RECEIVED_FILE, OBSOLETE_DATA_FILE):
        path.unlink(missing_ok=True)
    wait_for_restore(facts)
    wait_for_free_space(facts)
    publish_state(facts, retrying_state)
    initialize_if_incomplete(DATA)
    reset_replication(DATA)
    sizing_options = server_options(measure_variables(facts), read_options(facts.parameters_file))
    cluster, position = recover_or_rebuild(facts, sizing_options, failed_starts)
    start_position = f"{cluster}:{position}"
    own_ended_histories = read_ended_histories(facts)
    if cluster in own_ended_histories and is_restored(cluster, restore := read_last_restore()):
        # The restored data becomes a new cluster, which gets its UUID when it starts.
        cluster, start_position = f"restored {restore.planned_at}", f"{NO_CLUSTER}:-1"
    print(f"has position {position} of cluster {cluster}", flush=True)
    ready_state = MemberState(READY, cluster=cluster, position=position, ended_histories=own_ended_histories)
    if view := load_last_view():
        _, view_id, _ = view
        was_synced = view_id == read_membership_record(facts).synced_view_id
        ready_state = replace(ready_state, last_view=view, was_synced=was_synced)
    options = wait_for_turn(facts, replace(ready_state, damage=read_damage()))
    # Galera would use this file to bootstrap by itself, but only `decision.py` may decide on a bootstrap.
    LAST_VIEW.unlink(missing_ok=True)
    # A joining server writes its pid file only after the state transfer. So publish our pid, which exec preserves.
    joiner_pid = None if BOOTSTRAP in options else os.getpid()
    publish_state(
        facts, replace(starting_state, failed_starts=failed_starts, started_s=time.monotonic(), joiner_pid=joiner_pid)
    )
    os.environ["BASH_ENV"] = SST_ENVIRONMENT
    argv = [LOG_FILTER, *SERVER, f"--wsrep-start-position={start_position}", *sizing_options, *options]
    os.execv(argv[0], argv)  # noqa: S606


def publish_state(facts: GaleraFacts, state: MemberState) -> None:
    """Write the state that `status.py` serves until the server answers."""
    records.write(facts.starting_file, dump_without_none(state))


def is_restored(cluster: str, restore: Restore) -> bool:
    """Return whether the data of ``cluster`` was put in place by the last restore on this host.

    Checking the phase is not enough, because ``restore`` remains this host's last restore even after a later restore
    on another host has made the data obsolete.
    """
    return restore.phase in (RESTORED, DONE) and cluster == restore.target.history


def wait_for_restore(facts: GaleraFacts) -> None:
    """Wait while this member restores a backup. There is no timeout: only the operator can judge the duration."""
    for _ in polls(FOREVER, POLL_S):
        if (restore := read_last_restore()).phase != RESTORING:
            return
        if restore.request == SEED:
            # This restore was filling an empty cluster. Ask `seed.py` to resume it, as no operator may be present.
            SEED_WANTED.touch()
        publish_state(facts, MemberState(RESTORING, reason="is restoring a backup"))


def wait_for_free_space(facts: GaleraFacts) -> None:
    """Wait until an operator frees space on a full disk. A member with a full disk would block the others."""
    # First delete what a killed server leaves behind: its temporary tables, and the changes that it had yet to apply.
    for path in (DATA / "ibtmp1", *DATA.glob(GCACHE_PAGES)):
        path.unlink(missing_ok=True)
    # An interrupted ALTER TABLE leaves a copy of the table. The server removes that copy when it starts, so its space
    # counts as free.
    freed_mib = sum(path.stat().st_size for path in DATA.glob("*/#sql-*.ibd")) // disks.MIB
    for _ in polls(FOREVER, 2 * POLL_S):
        if not (reason := disks.describe_full_disk(DATA, disks.START_FREE_MIB - freed_mib)):
            return
        publish_state(facts, MemberState(BUSY, reason=f"waits for free disk space: {reason}"))


def count_failed_starts(previous: MemberState, now_s: float) -> int:
    """Return how many starts in a row have failed. ``previous`` is the state that the last start published."""
    has_exited_early = previous.started_s is not None and now_s - previous.started_s < EARLY_EXIT_S
    return previous.failed_starts + 1 if has_exited_early else 0


def describe_start(failed_starts: int) -> str:
    """Describe a server that does not answer yet, given how many of its starts have failed in a row."""
    if failed_starts < MAX_FAILED_STARTS:
        # `readings.py` recognizes this state by the first word, also on members that run an older version.
        return "starts, and catches up with the other members"
    return f"has exited soon after starting, {failed_starts} times in a row"


def initialize_if_incomplete(data_dir: Path, install: tuple[str, ...] = INSTALL) -> None:
    """Install an empty database if the data is incomplete or missing. A state transfer replaces it later.

    Raises OSError, TimedOutError.
    """
    marker = data_dir / INCOMPLETE_MARKER_FOLDER
    # After a reboot an unrelated process may have the pid in this file. The SST script would wait for it to exit.
    (data_dir / "wsrep_sst.pid").unlink(missing_ok=True)
    if marker.exists() or is_half_installed(data_dir):
        print("the data directory is incomplete: making an empty database until the state transfer", flush=True)
        clear(data_dir)
        for path in list_contents(data_dir):
            files.remove(path)
    if not (data_dir / "ibdata1").exists():
        files.make_folder(marker, 0o700)
        result = commands.run(install, INSTALL_TIMEOUT_S, stdout=None, stderr=None)
        # `recover_position` reports any other failure, with the server's own message.
        if result.timed_out:
            raise TimedOutError(result.failure)
        files.flush(data_dir)
        files.remove(marker)
    files.remove(data_dir / CLEARED_MARKER)


def is_half_installed(data_dir: Path) -> bool:
    """Return whether the installation of the initial database was interrupted. Raises OSError.

    Debian's package does not repeat an interrupted installation.
    """
    is_unused = not has_databases(data_dir) and not (data_dir / "grastate.dat").exists()
    # `INSTALL` writes this file last.
    upgrade_info = data_dir / "mariadb_upgrade_info"
    return (
        is_unused and (data_dir / "ibdata1").exists() and not (upgrade_info.exists() and upgrade_info.stat().st_size)
    )


def reset_replication(data_dir: Path) -> None:
    """Delete the files of the replication connection to the other site. Raises OSError.

    The server does not flush its master info file, and refuses to start with one that a power cut has left empty.
    Nothing is lost: `site.py` sets the connection up again, and takes the position from the binlog.
    """
    if connection_files := sorted(data_dir.glob(f"*-{SITE_CONNECTION}.*")):
        for path in (data_dir / "multi-master.info", *connection_files):
            files.remove(path)


def recover_position(*options: str) -> tuple[str, int]:
    """Return the cluster and the position of the data on this host, even after a crash. Raises HostError."""
    return _parse_position(commands.run((*SERVER, *RECOVER, *options), DATA_STALL))


def _parse_position(result: commands.Result) -> tuple[str, int]:
    match = re.search(r"Recovered position:\s*([0-9a-f-]{36}):(-?\d+)", result.stderr)
    if not result.ok or not match:
        raise HostError(f"the data cannot be read: {extract_error(result.stderr)}")
    return match[1], int(match[2])


def recover_or_rebuild(facts: GaleraFacts, options: Sequence[str], failed_starts: int) -> tuple[str, int]:
    """Like `recover_position`, but replace unreadable data by an empty database if that is safe."""
    # A recovery does not open the system tables. If every start fails beside a sound cluster, they may be damaged.
    tries_to_start = failed_starts >= MAX_FAILED_STARTS and has_two_sound_members(facts)

    def open_data(data_dir: Path) -> commands.Result:
        argv = (*SERVER, *options, f"--datadir={data_dir}")
        recovery = commands.run((*argv, *RECOVER), DATA_STALL)
        if not recovery.ok or not tries_to_start:
            return recovery
        files.replace(SHUTDOWN_FILE, "SHUTDOWN;\n")
        start = commands.run((*argv, *START_ALONE, f"--init-file={SHUTDOWN_FILE}"), DATA_STALL)
        return recovery if start.ok else start

    def install(data_dir: Path) -> None:
        commands.run((*INSTALL, f"--datadir={data_dir}"), INSTALL_TIMEOUT_S)

    try:
        return _parse_position(open_data(DATA))
    except HostError as error:
        try:
            quarantine_unreadable_data(facts, open_data, install)
        except HostError as doubt:
            raise HostError(f"{error}; it is not replaced automatically, as {doubt}") from doubt
        print(f"{error}; this member gets a new copy", flush=True)
    initialize_if_incomplete(DATA)
    return recover_position(*options)


def extract_error(stderr: str) -> str:
    """Return the server's first error message without its timestamp, or else its last line of output."""
    errors = [line.partition("[ERROR] ")[2] for line in stderr.splitlines() if "[ERROR] " in line]
    last_line = stderr.splitlines()[-1] if stderr else "no output"
    return next((error for error in errors if error != "Aborting"), last_line)


def wait_for_turn(facts: GaleraFacts, own_state: MemberState) -> list[str]:
    """Wait until the cluster runs or this member may bootstrap it; return the server options to start with."""
    logged_reason, logged_s = "", 0.0
    # A missing member may have the newest data, so only an operator may end this wait.
    for _ in polls(FOREVER, POLL_S):
        forced_bootstrap = records.read_or(ForcedBootstrap, FORCED_BOOTSTRAP_FILE, ForcedBootstrap())
        own_state = replace(own_state, lost_members=forced_bootstrap.lost_members)
        member_states = fetch_states(facts, facts.other_members)
        answers = member_states | {facts.host: own_state}
        decision = decide(facts.host, facts.members, answers)
        seed = None
        if decision.action == "forget":
            files.remove(LAST_VIEW)
            own_state, decision = replace(own_state, last_view=None), Decision("wait", decision.reason)
        if decision.action == "join" and SST_REFUSED.exists() and (refusal := check_space(DATA)):
            decision = Decision("wait", f"needs a full state transfer, and cannot keep its old data: {refusal}")
        may_have_backups = facts.store_program and not START_EMPTY_FILE.exists()
        if decision.action == "start" and own_state.is_empty and may_have_backups:
            SEED_WANTED.touch()
            seed = records.read_or(SeedingProgress, SEED_PROGRESS_FILE, SeedingProgress())
            decision = Decision("wait", describe_seeding(seed, facts.host))
        else:
            SEED_WANTED.unlink(missing_ok=True)
        if decision.reason != logged_reason or time.monotonic() - logged_s > REMIND_S:
            print(f"{decision.action}: {decision.reason}", flush=True)
            logged_reason, logged_s = decision.reason, time.monotonic()
        if decision.action != "wait":
            break
        publish_state(facts, replace(own_state, reason=decision.reason, seed=seed))
    SST_REFUSED.unlink(missing_ok=True)
    if decision.action == "join":
        # Save the histories that the running members report as ended. Saving them earlier would be wrong, because
        # a restore can still be rolled back until the cluster runs with the restored data.
        histories = ended_histories(answer for answer in answers.values() if answer.phase == RUNS)
        write_ended_histories(facts.ended_histories_file, own_state.ended_histories | histories)
        if own_state.cluster in histories:
            OBSOLETE_DATA_FILE.touch()
        return donor_options(member_states)
    # The operator may have forced the start on another host.
    is_forced = any(answer.lost_members for answer in answers.values()) or (
        ABANDONED_HISTORY_FILE.exists() and ABANDONED_HISTORY_FILE.read_text() == own_state.cluster
    )
    if is_forced:
        publish_state(
            facts, MemberState(BUSY, reason="starts, and skips the ids that lost members may have given out")
        )
        skip_lost_ids(facts)
    allow_bootstrap(new_uuid=is_forced)
    return [BOOTSTRAP, f"--wsrep-start-position={NO_CLUSTER}:-1"] if is_forced else [BOOTSTRAP]


def skip_lost_ids(facts: GaleraFacts) -> None:
    """Advance the id counters before a bootstrap without members that may have had later commits.

    The binlog does not show this change. That is safe because a new history begins, of which all other members and
    the backups need a full copy. Raises HostError.
    """
    sizing_options = server_options(measure_variables(facts), read_options(facts.parameters_file))
    argv = (*SERVER, *sizing_options, *START_ALONE, "--init-file=/dev/null")
    with commands.spawn(argv, DATA_STALL) as server, closing(Session(str(ALONE_SOCKET))) as session:
        for _ in polls(FOREVER, POLL_S):
            if server.poll() is not None:
                raise HostError("the server has exited before its id counters could be advanced")
            with suppress(DisconnectedError, TimedOutError):
                session.query("SELECT 1")
                break
        advance_all(session, {})
        server.terminate()
        server.wait()


def describe_seeding(seed: SeedingProgress, host: str) -> str:
    """Describe the progress of seeding, which fills an empty cluster from its backups."""
    if seed.error is not None:
        remedy = f"to ignore its backups and start empty, run this on {host}: touch {START_EMPTY_FILE}"
        return f"the database has no data yet: {seed.error}; {remedy}"
    return f"restores {seed.backup_description}" if seed.backup_description else "has no data, and looks for backups"


def donor_options(member_states: Mapping[str, MemberState]) -> list[str]:
    """Return the server option that selects the donor of a state transfer.

    Replicas are preferred to the writer. Corrupt members are ruled out if any undamaged member serves.
    """
    intact = [name for name, state in member_states.items() if state.role and not state.damage]
    if intact and any(state.damage for state in member_states.values()):
        replicas_first = sorted(intact, key=lambda name: member_states[name].role != REPLICA)
        return [f"--wsrep-sst-donor={','.join(replicas_first)}"]
    replicas = [name for name in intact if member_states[name].role == REPLICA]
    # The trailing comma allows any other donor.
    return [f"--wsrep-sst-donor={','.join(replicas)},"] if replicas else []


def allow_bootstrap(*, new_uuid: bool) -> None:
    """Mark this member as safe to bootstrap, because `decision.py` has found that it has the newest data.

    Galera by itself sets that mark only on the member that was the last to stop.

    ``new_uuid`` gives the cluster another UUID, which is needed when a member was declared lost. That member may have
    commits whose numbers the cluster will now reuse. With the old UUID, it could rejoin as if it had the same data.
    """
    path = DATA / "grastate.dat"
    if path.exists():
        text = re.sub(r"safe_to_bootstrap:\s*0", "safe_to_bootstrap: 1", path.read_text())
        files.replace(path, re.sub(r"uuid:.*", f"uuid: {NO_CLUSTER}", text) if new_uuid else text, 0o660)


def give_up(facts: GaleraFacts, reason: str) -> NoReturn:
    """Publish why this member cannot start, and exit after a pause, so that the reason can be read before a retry."""
    publish_state(facts, MemberState(BUSY, reason=f"cannot start: {reason}"))
    print(reason, flush=True)
    time.sleep(RETRY_S)
    sys.exit(1)


if __name__ == "__main__":
    member_facts = read_facts(sys.argv[1])
    try:
        main(member_facts)
    except (HostError, OSError) as error:
        give_up(member_facts, str(error))
