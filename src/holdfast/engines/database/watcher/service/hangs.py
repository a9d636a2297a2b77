"""Detect a hung database: its process exists but serves no new sessions, which Patroni does not notice.

There are two checks:

- The *greeting* opens a connection and sends the protocol's first message. The server replies to that message before
  it looks at accounts, locks, limits or disks, so a timeout means that the process itself is stuck.
- The *login* is a full login with a tiny write.

A hung database is killed with all its processes. Its manager (Patroni) treats that as a crash and fails over. No
acknowledged commit is lost, because each is already on the disks of the leader and of a replica.
"""

import os
import socket
import time
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, NamedTuple

from holdfast.common.stored_keys import stored_keys
from holdfast.host import commands, killing, records

from .local import LocalDatabase
from .settings import COMMAND_TIMEOUT_S, STATE_DIR
from .values import DatabaseRole

# A database that does not answer a greeting within HUNG_S may be hung. (An overloaded host can stall for 2 s;
# HUNG_S is more than twice that.) A second greeting, on a new connection, then confirms the hang if
# it gets no answer within GREETING_RETRY_S.
GREETING_EVERY_S, HUNG_S, GREETING_RETRY_S = 1.0, 5.0, 1.0
# The wait for a reply is divided into slices of this length, and is measured by counting them instead of by the
# clock. So if the whole machine freezes, that counts as only one slice, however long it lasts.
SLICE_S = 0.25
# A login that is slow or refused is not a failure. Only one that times out is.
LOGIN_EVERY_S, LOGIN_RETRY_S, LOGIN_TIMEOUT_S, MAX_LOGIN_FAILURES = 10.0, 0.5, 5.0, 3
# The host itself is slow if running `true` at low priority, or a tiny disk write, takes longer than this.
SLOW_CPU_S, SLOW_DISK_S = 0.5, 1.0
# If the database's role was last read from the dcs (etcd) longer ago than this, the dcs is presumably down. The
# database is then not killed, because no replica could take over.
ROLE_MAX_AGE_S = 6.0
# If the database hangs again within this time of being killed, another kill would not help.
MIN_KILL_INTERVAL_S = 300.0
KILL_FILE = STATE_DIR / "killed.json"


@stored_keys(killed_at="at", reason="why")
class Kill(NamedTuple):
    """When (Unix time) and why the database was killed."""

    killed_at: float
    reason: str


def reason_to_spare(role: DatabaseRole, now: float, killed_ago_s: float) -> str:
    """Return why a hung database must not be killed, or "" if it may be. ``now`` is on the monotonic clock."""
    if not role.observed_at or now - role.observed_at > ROLE_MAX_AGE_S:
        return "the dcs does not answer, so nobody could take over"
    if role.is_paused:
        return "an operator has paused automatic failover"
    if not role.leader:
        return "there is no leader, and the election may need this database"
    if not role.is_dispensable:
        return "no replica could take over" if role.is_leader else "commits depend on this replica"
    if killed_ago_s < MIN_KILL_INTERVAL_S:
        return f"it was killed recently, and may be killed at most once in {MIN_KILL_INTERVAL_S:.0f} s"
    return ""


def read_last_kill() -> Kill | None:
    """Return the last kill; None if there was none, or its record cannot be read."""
    try:
        return records.read(Kill, KILL_FILE)
    except (OSError, records.MalformedError):
        return None


def seconds_since_last_kill() -> float:
    """Return the seconds since the last kill, including kills by an earlier process of this service."""
    previous_kill = read_last_kill()
    # Use abs(), so that a clock that was set back does not prevent all further kills.
    return abs(time.time() - previous_kill.killed_at) if previous_kill else MIN_KILL_INTERVAL_S


# Greetings


def watch_greetings(local: LocalDatabase) -> None:
    """Greet the database once a second, and kill it if it does not reply. Runs forever in its own thread."""
    while True:
        time.sleep(GREETING_EVERY_S)
        pid = local.pid
        if pid == 0 or answers_greeting(local, pid, HUNG_S) or answers_greeting(local, pid, GREETING_RETRY_S):
            record_success(local, "greeting")
        elif local.pid == pid:
            kill_database(
                local, pid, "greeting", f"has answered no new connection for {HUNG_S + GREETING_RETRY_S:g} s"
            )


def answers_greeting(local: LocalDatabase, pid: int, timeout_s: float) -> bool:
    """Return whether the database replies in time. Also True if it has exited, because that is not a hang."""
    database, remaining_s = local.settings.database, timeout_s
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as connection:
        connection.settimeout(SLICE_S)
        is_sent = False
        while remaining_s > 0 and local.pid == pid:
            started_at = time.monotonic()
            try:
                if not is_sent:
                    connection.connect(database.socket)
                    connection.sendall(bytes.fromhex(database.greeting_hex))
                    is_sent = True
                connection.recv(1)
            except (BlockingIOError, TimeoutError):
                # The listen queue is full, or there is no reply yet.
                time.sleep(max(0.0, SLICE_S - (time.monotonic() - started_at)))
            except OSError:
                # Refused or gone: the database is stopping or starting, which its manager handles.
                return True
            else:
                return True
            remaining_s -= SLICE_S
    return local.pid != pid


# Logins


def watch_logins(local: LocalDatabase) -> None:
    """Test logins while this host leads, and kill the database if they hang. Runs forever in its own thread."""
    failure_count = known_pid = 0
    while True:
        time.sleep(LOGIN_RETRY_S if failure_count else LOGIN_EVERY_S)
        pid = local.pid
        # The count of failures starts over if the database was restarted in the meantime.
        was_restarted = failure_count > 0 and pid != known_pid
        should_check = local.role.is_leader and pid and not was_restarted
        has_timed_out = should_check and not completes_login(local)
        failure_count = failure_count + 1 if has_timed_out else 0
        known_pid = pid
        if failure_count == 0:
            record_success(local, "login")
        elif failure_count >= MAX_LOGIN_FAILURES and local.pid == pid:
            symptom = f"has served none of {MAX_LOGIN_FAILURES} logins within {LOGIN_TIMEOUT_S:g} s each"
            kill_database(local, pid, "login", symptom)


def completes_login(local: LocalDatabase) -> bool:
    """Return whether a login with a tiny write finishes in time, successfully or not."""
    return not commands.run((local.settings.database.login_program,), LOGIN_TIMEOUT_S).timed_out


# Reacting to a hang


def record_success(local: LocalDatabase, check: str) -> None:
    """Record that a check has passed, and log the recovery if it was failing."""
    if local.failing_checks.pop(check, None):
        local.log(f"the database answers again ({check})")


def kill_database(local: LocalDatabase, pid: int, check: str, symptom: str) -> bool:
    """Kill a database that fails ``check``, or log why it is spared. Return whether it was killed.

    ``symptom`` completes a sentence that begins with "the database".
    """
    reason = (
        reason_to_spare(local.role, time.monotonic(), seconds_since_last_kill())
        or killing.describe_debugger(pid)
        or describe_slow_host()
    )
    if reason:
        failing_since, previous_message = local.failing_checks.get(check, (time.time(), ""))
        message = f"the database {symptom}, but is left alone: {reason}"
        local.failing_checks[check] = (failing_since, message)
        if message != previous_message:
            local.log(message)
        return False
    outcome = "a replica takes over" if local.role.is_leader else "it is restarted"
    message = f"the database (process {pid}) {symptom}: killing it, so that {outcome}"
    # Record the kill first: if this service dies halfway, the next process must not kill again at once.
    _record_kill(message)
    local.kill_count += 1
    local.log(message)
    local.log(killing.kill_with_children(pid, Path(local.settings.database.pid_file)))
    return True


def _record_kill(reason: str) -> None:
    STATE_DIR.mkdir(parents=True, exist_ok=True)
    # The file is not flushed, because the disk may be the cause of the hang.
    KILL_FILE.write_text(records.to_json(Kill(time.time(), reason)))


def describe_slow_host() -> str:
    """Describe what is slow on this host, or return "". On a slow host, a timeout does not prove a hang."""
    started_at = time.monotonic()
    # This service has a raised priority. nice lowers the test program's priority to below that of the database.
    commands.run(("nice", "-n", "15", "true"), COMMAND_TIMEOUT_S)
    if time.monotonic() - started_at > SLOW_CPU_S:
        return "this host's CPU is overloaded"
    started_at = time.monotonic()
    if not _can_write():
        return "a small test write to this host's disk failed"
    return "this host's disk is slow" if time.monotonic() - started_at > SLOW_DISK_S else ""


def _can_write() -> bool:
    try:
        STATE_DIR.mkdir(parents=True, exist_ok=True)
        with (STATE_DIR / "probe").open("wb") as file:
            file.write(os.urandom(4096))
            file.flush()
            os.fsync(file.fileno())
    except OSError:
        return False
    return True


def hang_status(local: LocalDatabase) -> dict[str, Any]:
    """Return the status fields for a current hang and for the last kill."""
    status: dict[str, Any] = {"hang": None, "killed": None}
    if hang := next(iter(local.failing_checks.copy().values()), None):
        failing_since, message = hang
        status["hang"] = {"since": format_time(failing_since), "why": message}
    if last_kill := read_last_kill():
        status["killed"] = {**records.dump(last_kill), "since": format_time(last_kill.killed_at)}
    return status


def format_time(unix_time: float) -> str:
    """Return a time as the status file shows it."""
    return datetime.fromtimestamp(unix_time, UTC).isoformat(timespec="seconds")
