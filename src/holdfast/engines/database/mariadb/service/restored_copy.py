"""Point-in-time recovery into a copy beside the database: galera-tool restored_copy FACTS TARGET

The command opens a copy for operators to inspect. TARGET is a `state.RecoveryTarget` as JSON.
"""

import re
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from holdfast.core.contract.thresholds import DATA_TIMEOUT_S
from holdfast.engines.backup.schedule import format_utc_second
from holdfast.host import records
from holdfast.host.errors import HostError
from holdfast.host.restored_copies import RestoredCopy
from holdfast.host.waiting import polls, wait_until

from .archive_progress import FOLDER, update_progress
from .catalog import CatalogEntry, binlogs_after, choose_base_backup, lacks_binlog, restorable_until
from .facts import COPIES, LARGE_PACKETS, NAMES, USER, GaleraFacts, read_facts_as_root
from .state import RecoveryTarget
from .store import AS_SERVER_USER, download, query_tool, read_catalog, run_as_server_user

_ISOLATED_SERVER = ("/usr/sbin/mariadbd", "--no-defaults", "--skip-networking", "--skip-log-bin")
SERVER_COMMAND = (
    *_ISOLATED_SERVER,
    "--wsrep-on=OFF",
    "--event-scheduler=OFF",
    # This confines file access from SQL to a folder in which only root can write, so no statement can create a file.
    f"--secure-file-priv={FOLDER}",
    "--performance-schema=OFF",
    # Packets can be large: a row event contains the whole row, and for an update it contains the row twice.
    LARGE_PACKETS,
    "--innodb-buffer-pool-size=256M",
    # The copy must accept all statements in the binlog. The cluster may have run them under more lenient settings
    # than it has today, so the copy uses the lenient values.
    "--innodb-strict-mode=OFF",
    "--system-versioning-alter-history=KEEP",
    # Commits need not be durable, because the copy can be recreated at any time.
    "--innodb-flush-log-at-trx-commit=0",
)
# This command prints the last transaction in a copy. The server must be configured as a cluster member to do that,
# but it joins no cluster.
PRINT_POSITION_COMMAND = (
    *_ISOLATED_SERVER,
    "--binlog-format=ROW",
    "--wsrep-on=ON",
    "--wsrep-provider=/usr/lib/galera/libgalera_smm.so",
    "--wsrep-cluster-address=gcomm://",
    "--wsrep-gtid-mode=ON",
    "--wsrep-recover",
)
START_TIMEOUT_S, STOP_TIMEOUT_S = 120.0, 600.0


class ReplayError(HostError):
    """The copy failed to replay the transaction ``number``."""

    def __init__(self, number: int, started_at: float, reason: str) -> None:
        super().__init__(
            f"transaction {number} (at {format_utc_second(started_at)}) cannot be replayed ({reason}); "
            "all earlier transactions can be restored"
        )
        self.number = number


def restored_copy_at(folder: Path) -> RestoredCopy:
    """Return the copy in a folder."""
    return RestoredCopy(folder, run_as_server_user, stop)


def recover(facts: GaleraFacts, folder: Path, target: RecoveryTarget, catalog: Sequence[CatalogEntry]) -> int:
    """Recover into an empty folder, and leave a server running there.

    Returns the last transaction that was recovered. Raises HostError.
    """
    base = choose_base_backup(catalog, target)
    if base.fault:
        print(f"backup {base.id} {base.fault}; using it anyway: no clean backup can reach the target", flush=True)
    download(facts, base, "mbstream", "--extract", "--directory", str(folder), folder=target.folder)
    run_as_server_user("mariadb-backup", "--prepare", "--use-memory=256M", f"--target-dir={folder}")
    number = read_position(facts, folder)
    print(f"restored the backup of {format_utc_second(base.started_at)} from {base.repository}", flush=True)
    start(facts, folder)
    for binlog in binlogs_after(catalog, base, number):
        file = folder / binlog.name
        download(facts, binlog, "dd", f"of={file}", "status=none", folder=target.folder)
        result = query_tool("binlog_files", "replay", str(file), str(folder), str(number), records.to_json(target))
        run_as_server_user("rm", "--", str(file))
        if "failed" in result:
            raise ReplayError(result["failed"], result["at"], result["why"])
        number = int(result["number"])
        if result["reached"]:
            return number
    if lacks_binlog(catalog, base, target, number):
        remedy = (
            f"choose {format_utc_second(restorable_until(catalog, base))} or earlier, or a time after the next backup"
        )
        raise HostError(f"part of the binlog before the recovery target is missing: {remedy}")
    return number


def read_position(facts: GaleraFacts, folder: Path) -> int:
    """Return the last transaction in the files of a copy. Raises HostError."""
    output = run_as_server_user("sh", "-c", '"$0" "$@" 2>&1', *PRINT_POSITION_COMMAND, *server_options(facts, folder))
    # The position is printed as UUID:SEQNO,DOMAIN-SERVER_ID-NUMBER. The pattern captures NUMBER.
    match = re.search(r"Recovered position:\s*[0-9a-f-]{36}:-?\d+,\d+-\d+-(\d+)", output)
    if not match:
        raise HostError("cannot determine the last transaction of the backup")
    return int(match[1])


def server_options(facts: GaleraFacts, folder: Path) -> tuple[str, ...]:
    """Return the options of a copy's server. Its data, socket and pid file all lie in the copy's folder."""
    paths = (f"--datadir={folder}", f"--socket={folder / 'socket'}", f"--pid-file={folder / 'pid'}")
    return (*facts.copy_options, *paths)


def start(facts: GaleraFacts, folder: Path) -> None:
    """Start a server on a copy, reachable only through its socket. Raises HostError."""
    log_option = f"--log-error={folder / 'server.log'}"
    # The server is detached from this process. Otherwise it would remain as a zombie, and `stop` would wait for it.
    run_as_server_user(
        "sh", "-c", '"$0" "$@" >/dev/null 2>&1 &', *SERVER_COMMAND, *server_options(facts, folder), log_option
    )
    for _ in polls(START_TIMEOUT_S, 0.2):
        with suppress(HostError):
            run_sql(folder / "socket", "SELECT 1", START_TIMEOUT_S)
            return
    raise HostError(f"the copy does not start: {run_as_server_user('tail', '-n', '3', str(folder / 'server.log'))}")


def stop(folder: Path) -> None:
    """Stop the server of a copy, if it runs, and wait until it exits. Raises HostError."""
    pid = run_as_server_user("sh", "-c", 'cat "$0" 2>/dev/null || true', str(folder / "pid"))
    if not is_server_of(pid, folder):
        return
    run_as_server_user("kill", pid)
    wait_until("the server of the copy to stop", lambda: not Path("/proc", pid).exists(), STOP_TIMEOUT_S, 0.1)


def is_server_of(pid: str, folder: Path) -> bool:
    """Return whether a process is a copy's server. After a power cut, the recorded pid may belong to any process."""
    try:
        arguments = Path("/proc", pid, "cmdline").read_bytes().split(b"\0") if pid.isdigit() else []
    except OSError:
        return False
    return f"--datadir={folder}".encode() in arguments


def run_sql(socket: Path, statement: str, timeout_s: float = DATA_TIMEOUT_S, user: str = USER) -> str:
    """Run a statement on the server at ``socket``, and return the client's output. Raises HostError."""
    options = ("--no-defaults", f"--socket={socket}", f"--user={user}", "--skip-column-names", "--batch")
    return run_as_server_user("mariadb", *options, "--execute", statement, timeout_s=timeout_s)


def build_dump_command(socket: Path, *arguments: str) -> tuple[str, ...]:
    """Return the command that runs mariadb-dump on the server at ``socket``."""
    return (*AS_SERVER_USER, "mariadb-dump", "--no-defaults", f"--socket={socket}", LARGE_PACKETS, *arguments)


@contextmanager
def temporary_copy(
    facts: GaleraFacts, name: str, target: RecoveryTarget, catalog: Sequence[CatalogEntry]
) -> Iterator[Path]:
    """Run a copy for the duration of the block; yield its socket. Raises HostError."""
    backup_bytes = choose_base_backup(catalog, target).data_bytes
    with restored_copy_at(COPIES / name).restoring_temporarily(backup_bytes) as folder:
        recover(facts, folder, target, catalog)
        yield folder / "socket"


def open_copy(facts: GaleraFacts, target: RecoveryTarget) -> None:
    """Recover a copy, and leave its server running as a systemd unit. Raises HostError."""
    copy = restored_copy_at(COPIES / "open")
    catalog, _ = read_catalog(facts, target.folder)
    server_argv = (*SERVER_COMMAND, *server_options(facts, copy.folder))
    backup_bytes = choose_base_backup(catalog, target).data_bytes
    with copy.restoring_and_serving(backup_bytes, NAMES.copy_unit, server_argv, f"User={USER}") as folder:
        recover(facts, folder, target, catalog)
        stop(folder)
    update_progress(copy_opened_at=time.time())


if __name__ == "__main__":
    open_copy(read_facts_as_root(sys.argv[1]), records.parse(RecoveryTarget, sys.argv[2]))
