"""Manage this host's cache server: cache-tool server SETTINGS start|await-copy|reload

start       before the server starts: write its configuration file, which names the primary to follow
await-copy  if it started as an empty replica: wait until it has the data, then allow its promotion
reload      make it reread its certificates and passwords

A replica discards its own data and copies its primary's, even if the primary is empty. So a server must not become
the primary if it has no data, or if its disk was reverted to an older state.
"""

import math
import re
import sys
from collections.abc import Mapping
from pathlib import Path

from holdfast.host import commands, files
from holdfast.host.activity import DATA_STALL
from holdfast.host.errors import HostError
from holdfast.host.waiting import polls

from .cache import USER, Cache, query_all, read_cache

# Log messages which show that the server could not read its data at its previous start.
DAMAGE_PATTERN = (
    "Bad file format reading|Unrecoverable error|MANIFEST FILE ERROR|Unable to obtain the AOF file"
    "|Unexpected end of file"
)
# How long a former primary waits for an election to end before it starts as the primary again.
ELECTION_TIMEOUT_S = 4.0
# How long a server that is about to start as the primary waits for the other servers to answer.
PEERS_TIMEOUT_S = 30.0
# How long one run of await-copy waits for the data.
COPY_TIMEOUT_S = 300.0
# The append-only file has no replication offset, so copies are compared by the time of their last write. A replica
# publishes that time in its option availability-zone, which accepts any text, appears in INFO, and cannot be set by
# applications.
WRITTEN_AT_PREFIX = "written-at-"
# Servers that lose power together have written their files within this time of each other.
WRITE_TOLERANCE_S = 5


def start(cache: Cache) -> None:
    """Write the server's configuration file. Raises HostError if it must not start yet; systemd then tries again."""
    settings = cache.settings
    leadership, reason = cache.find_primary()
    primary = leadership.primary
    if primary == settings.local_address:
        primary, reason = await_successor(cache, reason)
    if primary == settings.local_address and not cache.has_data():
        require_empty_peers(cache)
        files.remove(cache.no_data_marker)
    elif primary == settings.local_address:
        require_current_copy(cache)
    if primary != settings.local_address or settings.servers == [settings.local_address]:
        # Quarantine damaged data only on a replica, which can copy it again, or on a single server. A primary with
        # replicas must not start empty, because they would be emptied too.
        # `quarantine_setting` in `engines/damaged_data.py` explains the arguments.
        no_test_program = ""
        arguments = (
            settings.server_unit,
            USER,
            settings.data_folder,
            DAMAGE_PATTERN,
            no_test_program,
            "appendonlydir",
        )
        commands.run((settings.quarantine_program, *arguments), DATA_STALL, stdout=None, stderr=None)
    lines = [f"include {settings.config_folder}/holdfast.conf", *read_saved_maxmemory(cache)]
    if primary != settings.local_address:
        lines.append(f"replicaof {primary} {settings.port}")
        if cache.has_data():
            lines.append(f"availability-zone {WRITTEN_AT_PREFIX}{last_write_time(cache)}")
        else:
            cache.write_file(cache.no_data_marker, "")
            lines.append("replica-priority 0")
    cache.write_file(cache.server_file, "\n".join(lines) + "\n")
    role = "primary" if primary == settings.local_address else f"replica of {primary}"
    print(f"starting as {role} ({reason})")


def read_saved_maxmemory(cache: Cache) -> list[str]:
    """Return the ``maxmemory`` line that `sizing.py` last saved, in a list; [] if the cluster file sets the size."""
    if not cache.settings.memory_claims or not files.is_file(cache.server_file):
        return []
    with files.open_for_reading(cache.server_file) as file:
        return re.findall(r"(?m)^maxmemory \w+$", file.read().decode(errors="replace"))


def require_empty_peers(cache: Cache) -> None:
    """Check that this server may start as an empty primary.

    Raises HostError if another server has data or is the primary, or if at least half of all servers do not answer.
    """
    silent_peers = cache.other_servers
    for _ in polls(PEERS_TIMEOUT_S, interval_s=0.2):
        answers = query_all(cache.info, cache.other_servers)
        for address, fields in answers.items():
            has_keys = fields.get("loading") == "1" or any(name.startswith("db") for name in fields)
            if has_keys or fields.get("role") == "master":
                raise HostError(f"this server is empty and {address} is not: waiting for the sentinels to fail over")
        silent_peers = [address for address in cache.other_servers if not answers[address]]
        if not silent_peers:
            return
    if 2 * len(silent_peers) >= len(cache.settings.servers):
        raise HostError(
            f"this server is empty, and {', '.join(silent_peers)} may have the data: start the cache server there"
        )


def last_write_time(cache: Cache) -> int:
    """Return the Unix time at which this server last wrote its append-only file; 0 without one."""
    paths = Path(cache.settings.data_folder).glob("appendonlydir/*")
    return int(max((path.lstat().st_mtime for path in paths), default=0))


def require_current_copy(cache: Cache) -> None:
    """Check that this server's data are recent enough for it to start as the primary.

    Its disk may have been reverted while all hosts were off, so that no sentinel elected another primary. The
    check passes if any replica made its last write at about the same time as this server. Otherwise it raises
    HostError if a replica has later writes, or if there are several replicas and none answers.
    """
    written_at = last_write_time(cache)
    # With only two servers, each must be able to start while the other is dead.
    needs_answer = len(cache.other_servers) > 1
    replicas_ahead_s: list[float] = []
    for _ in polls(PEERS_TIMEOUT_S if needs_answer else 0, interval_s=0.2):
        answers = [fields for fields in query_all(cache.info, cache.other_servers).values() if fields]
        if any(fields.get("role") == "master" for fields in answers):
            raise HostError("another server has been promoted meanwhile")
        replicas_ahead_s = [_seconds_ahead(fields, written_at) for fields in answers]
        if any(abs(difference_s) <= WRITE_TOLERANCE_S for difference_s in replicas_ahead_s):
            return
        if len(answers) == len(cache.other_servers):
            break
    if any(difference_s > 0 for difference_s in replicas_ahead_s):
        raise HostError("this server's data are older than a replica's: waiting for the sentinels to fail over")
    if needs_answer and not replicas_ahead_s:
        raise HostError(f"{', '.join(cache.other_servers)} may have newer data: start the cache server there")


def _seconds_ahead(replica: Mapping[str, str], written_at: int) -> float:
    """Return how many seconds after ``written_at`` a replica last wrote, given its INFO fields.

    Returns 0 if the replica has been connected to a primary at any time since its start, because the time that it
    published at its start is then outdated. Otherwise returns minus infinity if the replica started empty.
    """
    has_been_connected = replica.get("master_link_down_since_seconds") != "-1"
    if has_been_connected:
        return 0
    zone = replica.get("availability_zone", "")
    if zone.startswith(WRITTEN_AT_PREFIX):
        return int(zone.removeprefix(WRITTEN_AT_PREFIX)) - written_at
    return -math.inf


def await_copy(cache: Cache) -> None:
    """Wait until this replica has saved the primary's data, then allow its promotion. Raises HostError."""
    address, port = cache.settings.local_address, cache.settings.port
    for _ in polls(COPY_TIMEOUT_S, interval_s=0.3):
        fields = cache.info(address)
        is_current = fields.get("master_link_status") == "up" or fields.get("role") == "master"
        # The copied data is on disk once the append-only file has been rewritten.
        if is_current and fields["aof_rewrite_in_progress"] == fields["aof_rewrite_scheduled"] == "0":
            cache.ask(address, port, "operator", "CONFIG", "SET", "replica-priority", "100", timeout_s=5)
            files.remove(cache.no_data_marker)
            return
    raise HostError("this replica has not yet saved a copy of the primary's data")


def await_successor(cache: Cache, reason: str) -> tuple[str, str]:
    """Wait while the sentinels may be electing another primary. Return the primary to use, and the reason.

    ``reason`` says why this server was chosen as the primary. It is returned if no other server takes over.
    """
    for _ in polls(ELECTION_TIMEOUT_S, interval_s=0.2):
        if primary := cache.find_running_primary(cache.other_servers):
            return primary, "it is already the primary"
        if not is_being_replaced(cache):
            break
    return cache.settings.local_address, reason


def is_being_replaced(cache: Cache) -> bool:
    """Return whether any sentinel considers the primary down or is failing it over."""
    answers = query_all(cache.sentinel_fields, cache.settings.sentinels).values()
    flags = ",".join(fields.get("flags", "") for fields in answers)
    return "down" in flags or "failover" in flags


def reload(cache: Cache) -> None:
    """Reload certificates and passwords. Setting a file name again makes the server reread it. Raises HostError."""
    address, port, tls = cache.settings.local_address, cache.settings.port, f"{cache.settings.config_folder}/tls"
    tls_files = {"tls-cert-file": "host.crt", "tls-key-file": "host.key", "tls-ca-cert-file": "ca.crt"}
    arguments = [argument for option, name in tls_files.items() for argument in (option, f"{tls}/{name}")]
    # The server still presents its old certificate, which may have expired, so that certificate is not verified.
    # This is safe, because the connection does not leave this host.
    cache.ask(address, port, "operator", "CONFIG", "SET", *arguments, timeout_s=5, options=["--insecure"])
    cache.ask(address, port, "operator", "ACL", "LOAD", timeout_s=5)


if __name__ == "__main__":
    action = {"start": start, "await-copy": await_copy, "reload": reload}[sys.argv[2]]
    action(read_cache(sys.argv[1]))
