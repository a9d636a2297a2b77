"""The faults that drills can inject into PostgreSQL's processes, sessions, slots, pages and certificates."""

from holdfast.common.quoting import python_argv, shell_argv
from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.faults import Evidence, Fault, Injection, Milestone
from holdfast.core.contract.probes import Output
from holdfast.engines.database.postgres.names import api_url, own_names
from holdfast.engines.database.postgres.service.pinned import AS_POSTGRES, SUPERUSER_SESSION
from holdfast.engines.fault_injections import (
    expect_output,
    expire_certificate,
    hang_unit,
    kill_unit,
    on_each_member,
    recent_journal_command,
    reload_unit,
    run_transient_unit,
    swap_file,
)

# SUPERUSER_SESSION keeps user-defined functions from shadowing PostgreSQL's built-in ones.
_PSQL = (*AS_POSTGRES, "env", f"PGOPTIONS={SUPERUSER_SESSION}", "psql", "-XqAt", "-v", "ON_ERROR_STOP=1")
_SESSIONS_UNIT = "holdfast-drill-sessions.service"
_EXPECT_RECOVERY = "writes are back within the promised time, and nothing acknowledged is lost"
_EXPECT_NO_IMPACT = "writes continue: the leader is not affected"

# Signals the postmaster of a data folder. Arguments: signal, data folder, exit code if no postmaster runs.
_SIGNAL_POSTMASTER = """
pid=$(head -n 1 "$2/postmaster.pid" 2> /dev/null)
[ -n "$pid" ] && [ "$(cat "/proc/$pid/comm" 2> /dev/null)" = postgres ] || exit "$3"
kill -s "$1" "$pid"
"""
_SHOW_PROCESS_STATE = """
pid=$(head -n 1 "$1/postmaster.pid") && sed -n 's/^State:[[:space:]]*//p' "/proc/$pid/status"
"""
# Kills an application's oldest session, as the OOM killer would. The arguments are a command that prints its PID.
_KILL_BACKEND = """
pid=$("$@") || exit 1
[ -n "$pid" ] || { echo "no application is connected here" >&2; exit 1; }
kill -s KILL "$pid"
"""
_OLDEST_BACKEND = """select pid from pg_stat_activity where backend_type = 'client backend' and usename = 'app'
    order by backend_start limit 1"""
# Opens sessions until only the administrators' reserved connections are free, as a leaking application would.
_EXHAUST_SESSIONS = """
import sys, time, psycopg2
connect = lambda: psycopg2.connect(sys.argv[1], dbname="postgres", application_name="holdfast-drill")
control_session = connect()
control_session.autocommit = True
cursor = control_session.cursor()
cursor.execute("select current_setting('max_connections')::int"
               " - current_setting('superuser_reserved_connections')::int"
               " - current_setting('reserved_connections')::int")
(limit,) = cursor.fetchone()
sessions = []
while True:
    cursor.execute("select count(*) from pg_stat_activity where backend_type in ('client backend')")
    (used,) = cursor.fetchone()
    try:
        sessions.extend(connect() for _ in range(limit - used))
    except psycopg2.OperationalError:
        pass
    time.sleep(0.5)
"""
_COUNT_SESSIONS = """select count(*) filter (where application_name = 'holdfast-drill') || ' of '
    || current_setting('max_connections') from pg_stat_activity"""
_MAKE_SLOT = "select pg_create_physical_replication_slot('holdfast_drill', true)"
_DROP_SLOT = "select pg_drop_replication_slot(slot_name) from pg_replication_slots where slot_name = 'holdfast_drill'"
_SHOW_SLOT = """select coalesce(wal_status, 'unknown') || ' ' || pg_wal_lsn_diff(pg_current_wal_lsn(), restart_lsn)
    from pg_replication_slots where slot_name = 'holdfast_drill'"""
# Runs a command, and then prints a unit's recent journal. Patroni drops an unknown slot within a second, and the
# journal is then the only evidence that the slot existed.
_SHOW_WITH_JOURNAL = 'unit=$1; shift; "$@"; journalctl --quiet --no-pager --output=cat --since=-20s --unit="$unit"'
# Flips 8 bytes in the middle of the first page of the application's largest table. The original page is saved
# beside the data for inspection. It is not put back, as the server may have written to the page since.
_CORRUPT_PAGE = """
import os, subprocess, sys
data, saved_page = sys.argv[1:3]
query = ("select pg_relation_filepath(relid) from pg_stat_user_tables where pg_relation_size(relid) >= 8192"
         " order by pg_relation_size(relid) desc limit 1")
path = subprocess.run([*sys.argv[3:], "-c", query], capture_output=True, text=True, check=True).stdout
if not path.strip():
    sys.exit("the application has no table with data yet")
with open(os.path.join(data, path.strip()), "r+b") as file:
    page = file.read(8192)
    with open(saved_page, "wb") as copy:
        copy.write(path.strip().encode() + b"\\n" + page)
    file.seek(4096)
    file.write(bytes(byte ^ 255 for byte in page[4096:4104]))
    os.fsync(file.fileno())
"""
_COMPARE_PAGE = """
import os, sys
data, saved_page = sys.argv[1:3]
name, page = open(saved_page, "rb").read().split(b"\\n", 1)
current = open(os.path.join(data, name.decode()), "rb").read(8192)
print(sum(a != b for a, b in zip(page, current)), "bytes differ in page 0 of", name.decode())
"""
# Replaces pg_rewind with a script that passes --help and --version to the real program, and otherwise fails.
_FAILING_REWIND = """
set -eu
real="$1.before-drill"
printf '#!/bin/sh\\ncase "$1" in --help | --version) exec %s "$1" ;; esac\\n' "$real" > "$1"
printf 'echo "a drill: this pg_rewind fails" >&2\\nexit 1\\n' >> "$1"
"""
# Rebuilds the member from the leader, the usual repair of a damaged replica. Does nothing if no page was damaged.
_REBUILD = """
import json, os, ssl, sys, time, urllib.request
saved_page, url, tls = sys.argv[1:4]
if not os.path.exists(saved_page):
    sys.exit(0)
context = ssl.create_default_context(cafile=f"{tls}/ca.crt")
context.load_cert_chain(f"{tls}/api/host.crt", f"{tls}/api/host.key")
def request(path, data=None):
    with urllib.request.urlopen(urllib.request.Request(url + path, data), timeout=10, context=context) as answer:
        return answer.read()
if json.loads(request("/patroni"))["role"] in ("primary", "master"):
    sys.exit("this member leads now: switch over, then rebuild it")
old_start = json.loads(request("/patroni")).get("postmaster_start_time")
request("/reinitialize", b'{"force": true}')
end = time.monotonic() + 90
while time.monotonic() < end:
    time.sleep(0.5)
    try:
        state = json.loads(request("/patroni"))
    except OSError:
        continue
    if state.get("replication_state") == "streaming" and state.get("postmaster_start_time") != old_start:
        os.unlink(saved_page)
        sys.exit(0)
sys.exit("the rebuild did not end within 90 s")
"""

# The messages in the journal that mark the phases of a failover. An empty unit stands for the member's main unit.
MILESTONES = (
    # A replica logs the first message when the leader key has expired and it asks the other members for their WAL
    # positions. A leader logs the second message when its own server has crashed.
    Milestone("detect", unit="", pattern=r"Got response from \S+ https?://|Primary crashed"),
    Milestone("elect", unit="", pattern=r"promoted self to leader by acquiring session lock"),
    # This does not match a starting replica, which is "ready to accept read-only connections".
    Milestone("promote", unit="", pattern=r"database system is ready to accept connections"),
)


def faults(contexts: tuple[Context, ...]) -> tuple[Fault, ...]:
    """Return the faults of this engine."""
    contexts_by_host = {context.host.name: context for context in contexts}
    return (*_process_faults(contexts_by_host), *_session_faults(contexts_by_host), *_data_faults(contexts_by_host))


def _process_faults(contexts_by_host: dict[str, Context]) -> tuple[Fault, ...]:
    return (
        Fault(
            name="postgres-postmaster-kill",
            title="kill the postmaster on {hosts}; Patroni keeps running",
            target="leader",
            promise=_EXPECT_RECOVERY,
            diagnosis="PostgreSQL on {hosts} was killed by signal 9; Patroni noticed at once",
            injections=on_each_member(contexts_by_host, _kill_postmaster),
            codes=("A1",),
        ),
        Fault(
            name="postgres-backend-kill",
            title="kill one session of an application on {hosts}",
            target="leader",
            promise=_EXPECT_RECOVERY,
            diagnosis="an operator or the OOM killer killed a session on {hosts}, so PostgreSQL reset all sessions",
            injections=on_each_member(contexts_by_host, _kill_backend),
            codes=("A2",),
        ),
        Fault(
            name="postgres-postmaster-hang",
            title="suspend the postmaster on {hosts}: existing sessions work, new ones hang",
            target="leader",
            promise=_EXPECT_RECOVERY
            if _fails_over_early(contexts_by_host)
            else "existing sessions continue; new ones hang, because Patroni does not fail over",
            diagnosis="PostgreSQL on {hosts} accepts connections but starts no sessions; it keeps the leader key",
            injections=on_each_member(contexts_by_host, _hang_postmaster),
            codes=("A3",),
        ),
        Fault(
            name="postgres-patroni-kill",
            title="kill Patroni on {hosts}; PostgreSQL keeps running",
            target="leader",
            promise="Patroni restarts and adopts the running PostgreSQL; nothing acknowledged is lost",
            diagnosis="Patroni on {hosts} was killed by signal 9 while its PostgreSQL stayed up",
            injections=on_each_member(
                contexts_by_host, lambda context: kill_unit(context.host.name, own_names(context).unit, whom="main")
            ),
            codes=("A4",),
        ),
        Fault(
            name="postgres-patroni-hang",
            title="suspend Patroni on {hosts}: PostgreSQL keeps running without its supervisor",
            target="leader",
            promise=_EXPECT_RECOVERY,
            diagnosis="Patroni on {hosts} let the leader key expire while PostgreSQL stayed up; a replica took over",
            injections=on_each_member(
                contexts_by_host, lambda context: hang_unit(context.host.name, own_names(context).unit, whom="main")
            ),
            codes=("A4",),
            hold_s=40.0,
        ),
    )


def _fails_over_early(contexts_by_host: dict[str, Context]) -> bool:
    """Return whether early failover is active. Without it, a hung postmaster goes undetected."""
    return any(
        context.options.fails_over_early(context.spec, context.layer.hosts) for context in contexts_by_host.values()
    )


def _kill_postmaster(context: Context) -> Injection:
    inject = shell_argv(_SIGNAL_POSTMASTER, "KILL", own_names(context).data, "1")
    # The postmaster's children notice its death, and Patroni logs it.
    evidence = Evidence(recent_journal_command(own_names(context).unit), read_crash)
    return Injection(context.host.name, (inject,), heal=(), evidence=(evidence,))


def _psql_command(context: Context, sql: str) -> tuple[str, ...]:
    return (*_PSQL, "-d", own_names(context).conninfo(), "-c", " ".join(sql.split()))


def read_crash(output: Output) -> str:
    """Return the journal's evidence that the postmaster was killed, or ""."""
    phrases = ("postgres not running", "doesn't seem to be running", "crashed", "not accepting connections")
    lines = [line for line in output.stdout.splitlines() if any(phrase in line for phrase in phrases)]
    return f"the journal says: {lines[0]}" if lines and not output.exit_code else ""


def _kill_backend(context: Context) -> Injection:
    inject = shell_argv(_KILL_BACKEND, *_psql_command(context, _OLDEST_BACKEND))
    read_kill = expect_output("was terminated by signal 9", "a session was terminated by signal 9")
    evidence = Evidence(recent_journal_command(own_names(context).unit), read_kill)
    return Injection(context.host.name, (inject,), heal=(), evidence=(evidence,))


def _hang_postmaster(context: Context) -> Injection:
    data_dir = own_names(context).data
    read_stopped = expect_output("T (stopped)", "the postmaster is stopped (state T)")
    evidence = Evidence(shell_argv(_SHOW_PROCESS_STATE, data_dir), read_stopped)
    inject = shell_argv(_SIGNAL_POSTMASTER, "STOP", data_dir, "1")
    heal = shell_argv(_SIGNAL_POSTMASTER, "CONT", data_dir, "0")
    return Injection(context.host.name, (inject,), (heal,), (evidence,))


def _session_faults(contexts_by_host: dict[str, Context]) -> tuple[Fault, ...]:
    return (
        Fault(
            name="postgres-sessions",
            title="open sessions on {hosts} until only the reserved connections are left",
            target="leader",
            promise="existing sessions continue; new ones are refused with a clear error; the leader does not change",
            diagnosis="the connections of {hosts} are used up by idle sessions of one client",
            injections=on_each_member(contexts_by_host, _exhaust_sessions),
            codes=("B8",),
        ),
        Fault(
            name="postgres-slot",
            title="make a replication slot on {hosts} that nobody reads",
            target="leader",
            promise="the slot does not fill the disk: Patroni drops unknown slots, and known ones have a size limit",
            diagnosis="a replication slot on {hosts} keeps WAL that nobody reads",
            injections=on_each_member(contexts_by_host, _make_slot),
            codes=("B9",),
        ),
    )


def _exhaust_sessions(context: Context) -> Injection:
    evidence = Evidence(_psql_command(context, _COUNT_SESSIONS), read_sessions)
    argv = ("python3", "-Xutf8", "-c", _EXHAUST_SESSIONS, f"port={own_names(context).port}")
    return run_transient_unit(context.host.name, _SESSIONS_UNIT, ("--uid=postgres",), argv, evidence)


def read_sessions(output: Output) -> str:
    """Return evidence if the drill's sessions take at least half of `max_connections`, or ""."""
    session_count, _, limit = output.stdout.strip().partition(" of ")
    is_exhausted = (
        output.exit_code == 0 and session_count.isdigit() and limit.isdigit() and 2 * int(session_count) >= int(limit)
    )
    return f"{session_count} of {limit} connections are idle sessions of the drill" if is_exhausted else ""


def _make_slot(context: Context) -> Injection:
    make_slot, drop_slot, show_slot = (_psql_command(context, sql) for sql in (_MAKE_SLOT, _DROP_SLOT, _SHOW_SLOT))
    evidence = Evidence(shell_argv(_SHOW_WITH_JOURNAL, own_names(context).unit, *show_slot), read_slot)
    return Injection(context.host.name, (make_slot,), (drop_slot,), (evidence,))


def read_slot(output: Output) -> str:
    """Return evidence that the slot exists, or that Patroni has already dropped it; "" if there is none."""
    first_line = output.stdout.splitlines()[0] if output.stdout else ""
    status, _, retained_bytes = first_line.partition(" ")
    if retained_bytes.isdigit():
        return f"the slot is {status} and keeps {int(retained_bytes):,} bytes of WAL"
    return "Patroni dropped the slot" if "slot 'holdfast_drill'" in output.stdout and not output.exit_code else ""


def _data_faults(contexts_by_host: dict[str, Context]) -> tuple[Fault, ...]:
    return (
        Fault(
            name="postgres-data",
            title="delete all data of the database on {hosts}",
            target="leader",
            promise="another member takes over, and the old leader is rebuilt from it; nothing acknowledged is lost",
            diagnosis="the data directory on {hosts} was deleted: Patroni has rebuilt it from the leader",
            injections=on_each_member(contexts_by_host, _delete_data),
            codes=("D10",),
        ),
        Fault(
            name="postgres-page",
            title="flip 8 bytes in a page of the application's largest table on {hosts}",
            target="replica",
            promise=_EXPECT_NO_IMPACT,
            diagnosis="page 0 of one table is damaged on {hosts} only: rebuild that replica from the leader",
            injections=on_each_member(contexts_by_host, _corrupt_page),
            codes=("D7",),
        ),
        Fault(
            name="postgres-rewind",
            title="make pg_rewind fail on {hosts}",
            target="everyone",
            promise="an old leader that cannot be rewound is rebuilt automatically, and follows the new leader",
            diagnosis="pg_rewind failed on {hosts}, so that member was rebuilt from the leader",
            injections=on_each_member(contexts_by_host, _break_rewind),
            codes=("D9",),
            hold_s=150.0,
        ),
        Fault(
            name="postgres-certificate",
            title="make {hosts} present an expired certificate",
            target="replica",
            promise=_EXPECT_NO_IMPACT,
            diagnosis="the certificate of PostgreSQL and Patroni on {hosts} has expired",
            injections=on_each_member(contexts_by_host, _install_expired_certificate),
            codes=("E6",),
        ),
    )


def _break_rewind(context: Context) -> Injection:
    path = f"{own_names(context).bin_dir}/pg_rewind"
    evidence = Evidence((path, "--dry-run"), read_rewind)
    return swap_file(
        context.host.name, path, (shell_argv(_FAILING_REWIND, path),), after_healing=(), evidence=evidence
    )


def read_rewind(output: Output) -> str:
    """Return evidence that pg_rewind is the drill's failing version, or ""."""
    return "pg_rewind fails whenever it is used" if output.exit_code == 1 and "a drill:" in output.stderr else ""


def _delete_data(context: Context) -> Injection:
    names = own_names(context)
    read_rebuild = expect_output("bootstrap from leader", "Patroni found no data, and rebuilds the member")
    evidence = Evidence(recent_journal_command(names.unit), read_rebuild)
    # Patroni rebuilds the member by itself, so there is nothing to heal.
    return Injection(context.host.name, (("rm", "-rf", names.data),), heal=(), evidence=(evidence,))


def _corrupt_page(context: Context) -> Injection:
    names = own_names(context)
    data_dir, saved_page = names.data, f"{names.data}.page-before-drill"
    inject = python_argv(_CORRUPT_PAGE, data_dir, saved_page, *_PSQL, "-d", names.conninfo("app"))
    evidence = Evidence(python_argv(_COMPARE_PAGE, data_dir, saved_page), read_damage)
    heal = python_argv(_REBUILD, saved_page, api_url(context), names.tls)
    return Injection(context.host.name, (inject,), (heal,), (evidence,))


def read_damage(output: Output) -> str:
    """Return evidence that bytes of the page differ from the saved copy, or ""."""
    count = output.stdout.split(" ", 1)[0]
    return output.stdout.strip() if output.exit_code == 0 and count.isdigit() and int(count) else ""


def _install_expired_certificate(context: Context) -> Injection:
    names = own_names(context)
    address = f"{context.host.address}:{names.port}"
    files = f"{names.tls}/host.crt", f"{names.tls}/host.key"
    return expire_certificate(context.host.name, *files, (reload_unit(names.unit),), address, "-starttls", "postgres")
