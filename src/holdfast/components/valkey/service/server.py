"""This host's server: cache-tool server FACTS start|reload

start   before it starts: write its start file, which says whom it follows
reload  let it read its certificates and passwords again
"""

import sys

from holdfast.host import commands
from holdfast.host.waiting import polls

from .cache import USER, Cache, carry_out, everywhere

# What it could not read the last time.
UNREADABLE = (
    "Bad file format reading|Unrecoverable error|MANIFEST FILE ERROR|Unable to obtain the AOF file"
    "|Unexpected end of file"
)
# How long a server that may just be replaced waits for its successor before it leads again.
ELECTION_TIMEOUT_S = 4.0
# It may have to copy all data to another disk.
PUT_ASIDE_TIMEOUT_S = 86400.0


def start(cache: Cache) -> None:
    """Write the server's start file."""
    facts = cache.facts
    found, why = cache.find_primary()
    primary = found.primary
    if primary == facts.own:
        primary, why = own_turn_or_successor(cache, why)
    lines = [f"include {facts.folder}/holdfast.conf"]
    if primary != facts.own:
        lines.append(f"replicaof {primary} {facts.port}")
    cache.put(cache.server_file, "\n".join(lines) + "\n")
    if primary != facts.own or facts.data == [facts.own]:
        # Who leads has them, too. One that leads itself must not begin without: its replicas would do the same.
        argv = (facts.put_aside, facts.server, USER, facts.state, UNREADABLE, "", "appendonlydir")
        commands.run(argv, PUT_ASIDE_TIMEOUT_S, stdout=None, stderr=None)
    print(f"starting as {'primary' if primary == facts.own else 'replica of ' + primary} ({why})")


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
    files = {"tls-cert-file": "host.crt", "tls-key-file": "host.key", "tls-ca-cert-file": "ca.crt"}
    names = [word for option, name in files.items() for word in (option, f"{tls}/{name}")]
    # It still shows its old certificate, which may have expired; that nobody else answers here is sure enough.
    cache.ask(own, port, "operator", "CONFIG", "SET", *names, timeout_s=5, options=["--insecure"])
    cache.ask(own, port, "operator", "ACL", "LOAD", timeout_s=5)


if __name__ == "__main__":
    carry_out({"start": start, "reload": reload}[sys.argv[2]], sys.argv[1])
