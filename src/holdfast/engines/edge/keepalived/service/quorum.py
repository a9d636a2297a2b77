"""Decide from the edge hosts' reports whether a host may hold the floating address. No I/O."""

from collections.abc import Mapping
from dataclasses import dataclass

from .gateway import GatewayVerdict

# A host gives up the address to a rival only if the rival has held it for at least this long. A more recent conflict
# may already be over: two holders that receive each other's VRRP advertisements (adverts) settle it within
# milliseconds, but on a slow link the peers' reports lag behind.
RIVAL_MIN_HELD_S = 1.0


@dataclass(frozen=True, slots=True)
class EdgeView:
    """One edge host's current view of the others.

    - ``held_s``: how long this host has held the address, or None on a standby.
    - ``receives_adverts``: whether another host's adverts arrive.
    - ``peer_reports``: maps each peer that answers to ``{holder: seconds held}``. A peer lists itself if it holds the
      address, and every host whose adverts it receives.
    - ``host_count``: the number of edge hosts seen recently, including this one.
    - ``gateway_verdict``: the result of pinging the gateway. It is used only if no peer answers.
    - ``peers_with_uplink``: the peers whose uplink (a separate public interface) works. It is empty unless this
      host has lost its own uplink.
    """

    held_s: float | None
    receives_adverts: bool
    peer_reports: Mapping[str, Mapping[str, float]]
    host_count: int
    gateway_verdict: GatewayVerdict = GatewayVerdict.UNKNOWN
    peers_with_uplink: tuple[str, ...] = ()


def reason_to_yield(own_name: str, view: EdgeView) -> str:
    """Return the reason why a host must not hold the address now, or "" if it may.

    While adverts arrive, keepalived decides correctly by itself. The exception is an uplink that passes no traffic
    although its link is up, which keepalived does not notice.
    """
    if view.peers_with_uplink:
        peer = view.peers_with_uplink[0]
        return f"the gateway does not answer this host, but it answers {peer}: visitors cannot reach this host"
    if view.held_s is None and view.receives_adverts:
        return ""
    if reason := _isolation_reason(view):
        return reason
    for reporter, holders in sorted(view.peer_reports.items()):
        for holder, held_s in sorted(holders.items()):
            if holder == own_name:
                continue
            # A standby yields to any holder. Of two holders, the newer one keeps the address, because
            # clients follow the latest gratuitous ARP. The host names break a tie.
            is_rival_newer = view.held_s is not None and (held_s, holder) < (view.held_s, own_name)
            if view.held_s is None or (is_rival_newer and held_s >= RIVAL_MIN_HELD_S):
                source = "by its own report" if reporter == holder else f"reported by {reporter}"
                return f"{holder} holds the address ({source}), but its adverts do not arrive here"
    return ""


def _isolation_reason(view: EdgeView) -> str:
    if not view.peer_reports:
        match view.gateway_verdict:
            case GatewayVerdict.SILENT:
                return "this host reaches neither another edge host nor the gateway: it is cut off"
            case GatewayVerdict.ELSEWHERE:
                return "this host reaches no other edge host, and the gateway routes the address elsewhere"
            case GatewayVerdict.REACHABLE:
                return ""
    # Without a verdict from the gateway, a host may serve if it and the peers that it reaches are at least half of
    # the edge hosts. Exactly half is enough, because two holders are better than none.
    reached_count, peer_count = len(view.peer_reports), view.host_count - 1
    if 2 * (1 + reached_count) < view.host_count:
        return f"this host reaches only {reached_count} of {peer_count} other edge hosts: it is cut off"
    return ""
