"""The fault specific to memcached: all servers are flushed at once."""

from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.faults import Evidence, Fault, Injection
from holdfast.core.contract.probes import Output
from holdfast.engines.cache.memcached.build import PORT
from holdfast.engines.cache.memcached.probes import STATS_SCRIPT
from holdfast.engines.cache.memcached.readings import parse_counters
from holdfast.engines.fault_injections import on_each_host

# Arguments: address, port.
_FLUSH = r"""
exec 3<> "/dev/tcp/$1/$2" || exit 1
printf 'flush_all\r\n' >&3
read -r -t 2 answer <&3
[ "$answer" = $'OK\r' ]
"""


def faults(contexts: tuple[Context, ...]) -> tuple[Fault, ...]:
    """Return the fault of this engine."""
    addresses = {context.host.name: context.host.address for context in contexts}
    return (
        Fault(
            name="memcached-flush",
            title="empty the cache on {hosts} at once",
            target="everyone",
            promise="customers are served within the promised time, although all cached data must be recreated",
            diagnosis="the cache on {hosts} was emptied: the first request for each key is a cache miss",
            injections=on_each_host(addresses, lambda host: _inject_flush(host, addresses[host])),
            codes=("H2",),
        ),
    )


def _inject_flush(host: str, address: str) -> Injection:
    # "drill" becomes the script's $0.
    arguments = ("drill", address, str(PORT))
    evidence = Evidence(("bash", "-c", STATS_SCRIPT, *arguments), read_flush_count)
    return Injection(host, inject=(("bash", "-c", _FLUSH, *arguments),), heal=(), evidence=(evidence,))


def read_flush_count(output: Output) -> str:
    """Report how many times the server was flushed; "" if never."""
    flush_count = parse_counters(output.stdout).get("cmd_flush", "0")
    return f"its counter cmd_flush is at {flush_count}" if flush_count != "0" and not output.exit_code else ""
