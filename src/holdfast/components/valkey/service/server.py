"""This host's server: cache-tool server FACTS start|await-copy|reload

start       before it starts: write its start file, which says whom it follows
await-copy  let the sentinels promote a replica that started empty, once it has the data
reload      let it read its certificates and passwords again

Replicas take over whatever their primary has, even nothing. So a server must not become the primary without a copy,
or with one that has gone back in time.
"""

import math
import re
import sys
from collections.abc import Mapping
from pathlib import Path

from holdfast.host import commands, files
from holdfast.host.activity import DATA_STALL
from holdfast.host.errors import Failed
from holdfast.host.waiting import polls

from .cache import USER, Cache, carry_out, everywhere

# What it could not read the last time.
UNREADABLE = (
    "Bad file format reading|Unrecoverable error|MANIFEST FILE ERROR|Unable to obtain the AOF file"
    "|Unexpected end of file"
)
# How long a server that may just be replaced waits for its successor before it leads again.
ELECTION_TIMEOUT_S = 4.0
# How long a server that is to lead waits for all others, and one run of await-copy for the data.
PEERS_TIMEOUT_S, COPY_TIMEOUT_S = 30.0, 300.0
# The append-only file has no replication offset, so copies are compared by the time of their last write. A replica
# publishes that as its availability zone: a free text that INFO shows, and that applications cannot set.
WRITTEN_AT = "written-at-"
# Servers that lose power together have written their files within this time of each other.
WRITE_TOLERANCE_S = 5


def start(cache: Cache) -> None:
    """Write the server's start file. Raises Failed if it must not start yet; systemd then tries again."""
    facts = cache.facts
    found, why = cache.find_primary()
    primary = found.primary
    if primary == facts.own:
        primary, why = own_turn_or_successor(cache, why)
    if primary == facts.own and not cache.has_copy():
        require_empty_peers(cache)
        files.remove(cache.no_copy_file)
    elif primary == facts.own:
        require_current_copy(cache)
    if primary != facts.own or facts.data == [facts.own]:
        # Who leads has them, too. One that leads itself must not begin without: its replicas would do the same.
        argv = (facts.put_aside, facts.server, USER, facts.state, UNREADABLE, "", "appendonlydir")
        commands.run(argv, DATA_STALL, stdout=None, stderr=None)
    lines = [f"include {facts.folder}/holdfast.conf", *remembered_size(cache)]
    if primary != facts.own:
        lines.append(f"replicaof {primary} {facts.port}")
        if cache.has_copy():
            lines.append(f"availability-zone {WRITTEN_AT}{last_write_time(cache)}")
        else:
            cache.put(cache.no_copy_file, "")
            lines.append("replica-priority 0")
    cache.put(cache.server_file, "\n".join(lines) + "\n")
    print(f"starting as {'primary' if primary == facts.own else 'replica of ' + primary} ({why})")


def remembered_size(cache: Cache) -> list[str]:
    """Return the line with the ``maxmemory`` that `sizing.py` has set last; none if the cluster file sets it."""
    if not cache.facts.claims or not files.is_file(cache.server_file):
        return []
    with files.reading(cache.server_file) as file:
        return re.findall(r"(?m)^maxmemory \w+$", file.read().decode(errors="replace"))


def require_empty_peers(cache: Cache) -> None:
    """Raise Failed unless an empty server may lead: no other one has data, and with it they are a majority."""
    others = [address for address in cache.facts.data if address != cache.facts.own]
    silent = others
    for _ in polls(PEERS_TIMEOUT_S, interval_s=0.2):
        answers = dict(zip(others, everywhere(cache.info, others), strict=True))
        for address, fields in answers.items():
            has_keys = fields.get("loading") == "1" or any(name.startswith("db") for name in fields)
            if has_keys or fields.get("role") == "master":
                raise Failed(f"this server is empty and {address} is not: waiting for the sentinels to fail over")
        silent = [address for address in others if not answers[address]]
        if not silent:
            return
    if 2 * len(silent) >= len(cache.facts.data):
        raise Failed(f"this server is empty, and {', '.join(silent)} may have the data: start the cache there")


def last_write_time(cache: Cache) -> int:
    """Return the Unix time at which this server last wrote its append-only file; 0 without one."""
    return int(max((path.lstat().st_mtime for path in Path(cache.facts.state).glob("appendonlydir/*")), default=0))


def require_current_copy(cache: Cache) -> None:
    """Raise Failed if a replica has later writes than this server and none agrees with it, or if none answers.

    Its disk may have been reverted while all servers were off, so that no sentinel could replace it.
    """
    others = [address for address in cache.facts.data if address != cache.facts.own]
    written_at = last_write_time(cache)
    # Of two servers, one must be able to start while the other is dead.
    needs_answer = len(others) > 1
    leads_s: list[float] = []
    for _ in polls(PEERS_TIMEOUT_S if needs_answer else 0, interval_s=0.2):
        answers = [fields for fields in everywhere(cache.info, others) if fields]
        if any(fields.get("role") == "master" for fields in answers):
            raise Failed("another server has been promoted meanwhile")
        leads_s = [_lead_s(fields, written_at) for fields in answers]
        if any(abs(lead_s) <= WRITE_TOLERANCE_S for lead_s in leads_s):
            return
        if len(answers) == len(others):
            break
    if any(lead_s > 0 for lead_s in leads_s):
        raise Failed("this server's data are older than a replica's: waiting for the sentinels to fail over")
    if needs_answer and not leads_s:
        raise Failed(f"{', '.join(others)} may have newer data: start the cache there")


def _lead_s(replica: Mapping[str, str], written_at: int) -> float:
    """Return from a replica's INFO by how much its last write is later than a Unix time.

    That is 0 if it has followed a primary since its start, and minus infinity if it has started empty.
    """
    if replica.get("master_link_down_since_seconds") != "-1":
        return 0
    zone = replica.get("availability_zone", "")
    if zone.startswith(WRITTEN_AT):
        return int(zone.removeprefix(WRITTEN_AT)) - written_at
    return -math.inf


def await_copy(cache: Cache) -> None:
    """Wait until this replica has saved the primary's data, then allow its promotion. Raises Failed."""
    own, port = cache.facts.own, cache.facts.port
    for _ in polls(COPY_TIMEOUT_S, interval_s=0.3):
        fields = cache.info(own)
        is_current = fields.get("master_link_status") == "up" or fields.get("role") == "master"
        if is_current and fields["aof_rewrite_in_progress"] == fields["aof_rewrite_scheduled"] == "0":
            cache.ask(own, port, "operator", "CONFIG", "SET", "replica-priority", "100", timeout_s=5)
            files.remove(cache.no_copy_file)
            return
    raise Failed("this replica has no copy yet")


def own_turn_or_successor(cache: Cache, why: str) -> tuple[str, str]:
    """Return whom to follow when this host is said to lead: perhaps its successor is being elected now."""
    others = [address for address in cache.facts.data if address != cache.facts.own]
    for _ in polls(ELECTION_TIMEOUT_S, interval_s=0.2):
        answers = zip(others, everywhere(cache.info, others), strict=True)
        leading = [address for address, answer in answers if answer.get("role") == "master"]
        if leading:
            return leading[0], "it leads already"
        if not is_being_replaced(cache):
            break
    return cache.facts.own, why


def is_being_replaced(cache: Cache) -> bool:
    """Tell whether another sentinel holds this host's server for dead: then it is about to be replaced."""
    flags = [fields.get("flags", "") for fields in everywhere(cache.sentinel_fields, cache.facts.sentinels)]
    return any("down" in each or "failover" in each for each in flags)


def reload(cache: Cache) -> None:
    """Setting a file name, even the same one, makes the server read the file again. Raises Failed."""
    own, port, tls = cache.facts.own, cache.facts.port, f"{cache.facts.folder}/tls"
    tls_files = {"tls-cert-file": "host.crt", "tls-key-file": "host.key", "tls-ca-cert-file": "ca.crt"}
    names = [word for option, name in tls_files.items() for word in (option, f"{tls}/{name}")]
    # It still shows its old certificate, which may have expired; that nobody else answers here is sure enough.
    cache.ask(own, port, "operator", "CONFIG", "SET", *names, timeout_s=5, options=["--insecure"])
    cache.ask(own, port, "operator", "ACL", "LOAD", timeout_s=5)


if __name__ == "__main__":
    carry_out({"start": start, "await-copy": await_copy, "reload": reload}[sys.argv[2]], sys.argv[1])
