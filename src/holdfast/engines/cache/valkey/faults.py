"""The Valkey-specific faults that drills can inject, and the sentinel log lines that mark the steps of a failover."""

from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.faults import Fault, Hypervisor, Injection, Milestone, Targets
from holdfast.engines.cache.valkey.names import DEFAULT_NAMES, names_of
from holdfast.engines.cache.valkey.spec import sentinel_hosts
from holdfast.engines.fault_injections import hang_unit, keep_down, on_each_host

MILESTONES = (
    Milestone("detect", DEFAULT_NAMES.sentinel, r"\+sdown master "),
    Milestone("elect", DEFAULT_NAMES.sentinel, r"\+elected-leader master "),
    Milestone("promote", DEFAULT_NAMES.sentinel, r"\+(promoted-slave|switch-master) "),
)


def faults(contexts: tuple[Context, ...]) -> tuple[Fault, ...]:
    """Return the faults that can be injected into a cache. ``contexts`` has one entry for each of its hosts."""
    contexts_by_host = {context.host.name: context for context in contexts}
    sentinel_unit = names_of(contexts[0].layer).sentinel if contexts else ""

    def stop_sentinel_majority(_targets: Targets, _hypervisor: Hypervisor | None) -> tuple[Injection, ...]:
        hosts = sentinel_hosts(contexts[0].spec, contexts[0].layer) if contexts else ()
        return tuple(keep_down(host, sentinel_unit) for host in hosts[: len(hosts) // 2 + 1])

    return (
        Fault(
            "valkey-sentinels-down",
            title="kill more than half of all sentinels and keep them from starting",
            target="everyone",
            promise="the cache keeps serving; without a majority there is no failover, and status says so",
            diagnosis="more than half of the sentinels are down: the cache serves but cannot fail over",
            injections=stop_sentinel_majority,
            codes=("A10",),
        ),
        Fault(
            "valkey-sentinel-pause",
            title="pause the sentinel on {hosts}: when it resumes, it distrusts its clock and does not vote (TILT)",
            target="cache_primary",
            promise="nothing changes for clients",
            diagnosis="the sentinel on {hosts} was paused, and stays in TILT mode for 30 s afterwards",
            injections=on_each_host(contexts_by_host, lambda host: hang_unit(host, sentinel_unit)),
            hold_s=10.0,
        ),
    )
