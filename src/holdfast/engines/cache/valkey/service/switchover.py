"""Switch over to a replica without losing an acknowledged write: cache-tool handover SETTINGS [ADDRESS]"""

import re
import sys
import time
from contextlib import suppress
from functools import partial
from itertools import pairwise

from holdfast.host.errors import HostError, TimedOutError
from holdfast.host.waiting import holds_within, polls, retry_call, wait_until

from .cache import Cache, query_all, read_cache

POLL_S = 0.05
# The timeout for replies that the switchover depends on. It is long, so that a busy host does not count as dead.
ANSWER_TIMEOUT_S = 10.0
# The sentinels promote the replica with the lowest priority number.
PREFERRED_PRIORITY, DEFAULT_PRIORITY = "1", "100"
MAX_LEAVING_MS = "5000"
# The pause ends with the demotion, and must never end before it. If this program dies, the sentinels fail over.
MAX_PAUSE_MS = "60000"
# A pause also stalls the sentinels' connections, so after this time they may be failing over by themselves.
UNNOTICED_PAUSE_S = 1.0
# The preparation is repeated for this long, while the primary serves.
PREPARE_FOR_S = 90.0
# While this key exists, the routers' checks fail.
LEAVING_KEY = "holdfast:leaving"
# They notice it within the first time, and close their sessions within the second.
NOTICE_S, CLOSE_S = 0.6, 1.0
# A sentinel does not act for 30 s after its clock has jumped or its process has stalled (TILT mode).
TILT_TIMEOUT_S = 35.0


def read_replica_offsets(server_info: dict[str, str]) -> dict[str, int]:
    """Return the offset of each online replica by address, from the primary's INFO fields."""
    lines = [text for name, text in server_info.items() if re.fullmatch(r"slave\d+", name)]
    fields = [dict(pair.split("=", 1) for pair in line.split(",")) for line in lines]
    return {replica["ip"]: int(replica["offset"]) for replica in fields if replica["state"] == "online"}


def prefer_replica(cache: Cache, target: str) -> None:
    """Make the sentinels choose ``target`` by giving it the lowest priority number. Raises HostError."""
    command = ("CONFIG", "SET", "replica-priority", PREFERRED_PRIORITY)
    cache.ask(target, cache.settings.port, "operator", *command, timeout_s=ANSWER_TIMEOUT_S)

    def all_see_preference() -> bool:
        return all(query_all(partial(sees_preference, cache, target), cache.settings.sentinels).values())

    wait_until(f"all sentinels to see that {target} is preferred", all_see_preference, 15, POLL_S)


def sees_preference(cache: Cache, target: str, sentinel: str) -> bool:
    """Return whether a sentinel has seen the new priority of ``target``; also True if the sentinel is unreachable."""
    command = ("SENTINEL", "REPLICAS", cache.settings.group)
    try:
        lines = cache.ask(sentinel, cache.settings.sentinel_port, "operator", *command).splitlines()
    except HostError:
        return True
    # The reply lists the replicas one after another, with field names and values on alternate lines.
    fields = list(pairwise(lines))
    if ("ip", target) not in fields:
        return False
    later_fields = fields[fields.index(("ip", target)) :]
    return next(value for name, value in later_fields if name == "slave-priority") == PREFERRED_PRIORITY


def switch_over(cache: Cache, target: str = "") -> None:
    """Have the sentinels promote a replica, and make this host's server follow it. Raises HostError."""
    own_address, port = cache.settings.local_address, cache.settings.port
    own_info = partial(cache.info, own_address, ANSWER_TIMEOUT_S)
    server_info = wait_until("this host's server to answer", own_info, ANSWER_TIMEOUT_S, POLL_S)
    if server_info.get("role") != "master":
        print("this host is not the primary of the cache: no switchover is needed")
        return
    offsets = read_replica_offsets(server_info)
    if not offsets:
        raise HostError("no replica follows this primary: there is none to promote")
    # Always pick a target, because the sentinels might choose a replica that has not caught up.
    target = target or max(offsets, key=lambda address: offsets[address])
    sentinels = wait_until("a sentinel that can act", partial(find_acting_sentinels, cache), TILT_TIMEOUT_S, 0.5)
    try:
        prepare(cache, target)
        send_clients_away(cache)
        promote(cache, target, sentinels)
    finally:
        cache.ask(own_address, port, "operator", "CLIENT", "UNPAUSE", timeout_s=ANSWER_TIMEOUT_S)
        readmit_clients(cache, target)
        reset_priority = ("CONFIG", "SET", "replica-priority", DEFAULT_PRIORITY)
        cache.ask(target, port, "operator", *reset_priority, timeout_s=ANSWER_TIMEOUT_S)

    def sentinels_agree() -> bool:
        answers = query_all(cache.sentinel_fields, cache.settings.sentinels).values()
        return all(fields.get("ip") != own_address for fields in answers)

    wait_until("all sentinels to agree on the new primary", sentinels_agree, 20, POLL_S)
    wait_until("this host to be a replica", lambda: own_info().get("master_link_status") == "up", 20, POLL_S)


def prepare(cache: Cache, target: str) -> None:
    """Do all that needs no pause, and try again if the servers are too slow. Raises HostError."""

    def attempt() -> None:
        prefer_replica(cache, target)
        wait_for_replica(cache, target)

    try:
        retry_call(attempt, (TimedOutError,), PREPARE_FOR_S, interval_s=1.0)
    except TimedOutError as error:
        advice = "The primary has kept serving. Run the same command again when the servers are less busy"
        raise HostError(f"{error}. {advice}") from None


def wait_for_replica(cache: Cache, target: str) -> None:
    """Wait until ``target`` has all that the primary has accepted so far, or is promoted. Raises TimedOutError."""
    own_info = partial(cache.info, cache.settings.local_address, ANSWER_TIMEOUT_S)
    offset = wait_until(
        "the primary's offset", lambda: own_info().get("master_repl_offset"), ANSWER_TIMEOUT_S, POLL_S
    )

    # Query the replica directly, because the primary learns its offset only once a second.
    def has_caught_up() -> bool:
        fields = cache.info(target, ANSWER_TIMEOUT_S)
        return fields.get("role") == "master" or int(fields.get("slave_repl_offset", 0)) >= int(offset)

    wait_until(f"{target} to catch up", has_caught_up, ANSWER_TIMEOUT_S, POLL_S)


def find_acting_sentinels(cache: Cache) -> list[str]:
    """Return the sentinels that answer and are not in TILT mode, this host's first.

    One in that mode accepts the order to fail over, but carries it out later, when writes are no longer paused.
    """

    def is_acting(address: str) -> bool:
        with suppress(HostError):
            command, port = ("INFO", "sentinel"), cache.settings.sentinel_port
            return "sentinel_tilt:0" in cache.ask(address, port, "probe", *command, timeout_s=ANSWER_TIMEOUT_S)
        return False

    addresses = [address for address, acts in query_all(is_acting, cache.settings.sentinels).items() if acts]
    return sorted(addresses, key=lambda address: address != cache.settings.local_address)


def send_clients_away(cache: Cache) -> None:
    """Make the routers close their sessions and hold new ones, so that no write meets the pause and is then refused.

    The key expires, so the clients return even if this program is killed.
    """
    own_address, port = cache.settings.local_address, cache.settings.port
    ask = partial(cache.ask, own_address, port, "operator", timeout_s=ANSWER_TIMEOUT_S)
    # A primary that is full or busy is switched over all the same.
    with suppress(HostError):
        ask("SET", LEAVING_KEY, "1", "PX", MAX_LEAVING_MS)
        time.sleep(NOTICE_S)
        holds_within(lambda: not re.search(r" user=(app|default) ", ask("CLIENT", "LIST")), CLOSE_S, POLL_S)


def readmit_clients(cache: Cache, target: str) -> None:
    """Let the routers use the primary again: ``target`` as soon as a replica follows it, or else this server."""
    for _ in polls(int(MAX_LEAVING_MS) / 1000, POLL_S):
        for address in (target, cache.settings.local_address):
            with suppress(HostError):
                cache.ask(address, cache.settings.port, "operator", "DEL", LEAVING_KEY)
                return


def promote(cache: Cache, target: str, sentinels: list[str]) -> None:
    """Promote a replica while writes are paused, after it has received all writes accepted before the pause.

    The server's own FAILOVER command is not used, for two reasons. The primary learns the replicas' offsets only once
    a second, which stalled writes for 0.15 to 1.05 s in measurements. And the sentinels mistake the role change for a
    failure and promote again, which stalled writes for another 0.1 s.

    A slow promotion is not called off. The sentinels would carry it out all the same, and the writes that this server
    accepted meanwhile would be lost.
    """
    own_address, port = cache.settings.local_address, cache.settings.port
    cache.ask(own_address, port, "operator", "CLIENT", "PAUSE", MAX_PAUSE_MS, "WRITE", timeout_s=ANSWER_TIMEOUT_S)
    paused_at_s = time.monotonic()
    wait_for_replica(cache, target)

    def is_promoted() -> bool:
        return cache.info(target, ANSWER_TIMEOUT_S).get("role") == "master"

    # An order that arrived after the sentinels' own failover would replace the new primary.
    is_noticed = time.monotonic() - paused_at_s > UNNOTICED_PAUSE_S
    if not (is_noticed and holds_within(is_promoted, ANSWER_TIMEOUT_S, POLL_S)):
        try:
            ask_any_sentinel(cache, sentinels, "SENTINEL", "FAILOVER", cache.settings.group)
        except HostError:
            # They also refuse the order while a failover is under way.
            if not holds_within(is_promoted, ANSWER_TIMEOUT_S, POLL_S):
                raise
    wait_until(f"{target} to be promoted", is_promoted, ANSWER_TIMEOUT_S, POLL_S)
    # Demote this server before the pause ends, so that it refuses the pending writes instead of losing them.
    cache.ask(own_address, port, "operator", "REPLICAOF", target, str(port), timeout_s=ANSWER_TIMEOUT_S)
    print(f"{target} is the primary of the cache now")


def ask_any_sentinel(cache: Cache, sentinels: list[str], *command: str) -> str:
    """Send a command to each sentinel in turn until one accepts it. Raises the last HostError if none does."""
    last_error = HostError("there is no sentinel")
    for address in sentinels:
        try:
            return cache.ask(address, cache.settings.sentinel_port, "operator", *command, timeout_s=ANSWER_TIMEOUT_S)
        except HostError as error:
            last_error = error
    raise last_error


if __name__ == "__main__":
    switch_over(read_cache(sys.argv[1]), *sys.argv[2:])
