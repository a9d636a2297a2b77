"""Interpret a host's status file about both sites: the site in charge, which takes writes, and the standby site."""

from collections.abc import Iterator, Mapping, Sequence

from holdfast.core.contract.hooks import site_state
from holdfast.core.contract.hooks.site_state import SiteView
from holdfast.core.contract.probes import Answer, Reading, State
from holdfast.core.contract.warnings import Code
from holdfast.host import records

# A database's lag is measured with a heartbeat, which the site in charge writes and the standby site reads. Writing,
# reading and reporting it each take up to a second, so only a delay longer than `MAX_LAG_S` counts as lag.
MAX_LAG_S = 10.0
# Files may lag longer, because they are copied in passes, and a pass may have to examine every file.
MAX_FILES_LAG_S = 600.0
LayerHosts = Mapping[str, Sequence[str]]


def read_site(
    answer: Answer,
    site: str,
    local_layers: LayerHosts,
    remote_layers: LayerHosts,
    file_layers: Sequence[str] = (),
    cache_layers: Sequence[str] = (),
) -> Reading:
    """Interpret a host's `SiteView`. The age of the view is measured with that host's own clock.

    ``local_layers`` and ``remote_layers`` map each replicated layer to its hosts at this site and at the other
    site. ``file_layers`` names the layers that hold shared folders. The keys of ``cache_layers`` move only during a
    switch, so these have no lag.
    """
    if not answer.get("view"):
        return Reading(State.DOWN, reason=f"does not run: {answer.get('error', 'it has written no status file')}")
    now, view = answer["now"], records.load(SiteView, answer["view"])
    if now - view.at > site_state.FRESH_S:
        return Reading(
            State.DOWN, reason=f"has not updated its status for {now - view.at:.0f} s: it would miss a site switch"
        )
    is_active_site = view.term.site == site
    standby_layers = remote_layers if is_active_site else local_layers
    writing_layers = [
        name
        for name, hosts in local_layers.items()
        if any(report.accepts_writes for report in view.reports(name, hosts).values())
    ]
    if view.term.lost and not is_active_site:
        # When a site returns after a forced failover, its shared folders are still writable for a few seconds. That
        # is not reported, because its applications do not run while the other site is in charge.
        writing_layers = [name for name in writing_layers if name not in file_layers]
    # After a loss no keys are coming, and a cache that is down must not hold up the switch.
    awaited_layers = [name for name in local_layers if not (view.term.lost and name in cache_layers)]
    standby_problems = "; ".join(_not_ready_reasons(view, standby_layers, file_layers, cache_layers))
    facts = {
        site_state.TERM_FACT: str(view.term.number),
        site_state.SITE_FACT: view.term.site,
        site_state.WRITING_FACT: ", ".join(writing_layers),
        site_state.NOT_WRITING_FACT: ", ".join(name for name in awaited_layers if name not in writing_layers),
        site_state.NOT_READY_FACT: standby_problems,
        "standby ready": "0" if standby_problems else "1",
        **dict(_lag_facts(view, standby_layers)),
        **dict(_transaction_facts(view, local_layers)),
    }
    if is_active_site and not view.in_charge:
        reason = "serves nothing until a majority of the hosts at each site confirms that this site is in charge"
        remedy = f"if the other site is off: holdfast site switch {site} --lost OTHER_SITE"
        return Reading(State.DEGRADED, reason=reason, facts=facts, remedy=remedy)
    # Problems at the standby site are only a warning, so that they do not block changes to the site in charge.
    warning = f"the standby site is not ready: {standby_problems}"
    warnings = {Code.STANDBY_SITE_NOT_READY: warning} if standby_problems else {}
    return Reading(State.OK, "active host" if is_active_site else "standby host", facts=facts, warnings=warnings)


def _lag_facts(view: SiteView, standby_layers: LayerHosts) -> Iterator[tuple[str, str]]:
    for layer, hosts in standby_layers.items():
        reports = view.reports(layer, hosts).values()
        if replayed_until := max((report.complete_until for report in reports), default=0.0):
            yield site_state.COMPLETE_UNTIL_PREFIX + layer, f"{replayed_until:.3f}"
            yield site_state.BEHIND_PREFIX + layer, f"{max(view.at - replayed_until, 0.0):.1f}"


def _transaction_facts(view: SiteView, local_layers: LayerHosts) -> Iterator[tuple[str, str]]:
    for layer, hosts in local_layers.items():
        if count := max((report.transactions for report in view.reports(layer, hosts).values()), default=0):
            yield site_state.TRANSACTIONS_PREFIX + layer, str(count)


def _not_ready_reasons(
    view: SiteView, standby_layers: LayerHosts, file_layers: Sequence[str], cache_layers: Sequence[str]
) -> Iterator[str]:
    for layer, hosts in standby_layers.items():
        reports = view.reports(layer, hosts)
        max_lag_s = MAX_FILES_LAG_S if layer in file_layers else MAX_LAG_S
        for host in hosts:
            if host not in reports:
                yield f"no report from {layer} on {host}"
            elif not reports[host].is_following or reports[host].term != view.term.number:
                failure = "cannot take over" if layer in cache_layers else "does not replicate"
                yield f"{layer} on {host} {failure} from the site in charge"
            elif layer not in cache_layers and view.at - reports[host].complete_until > max_lag_s:
                yield f"{layer} on {host} is more than {max_lag_s:.0f} s behind"
