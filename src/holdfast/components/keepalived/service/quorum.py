"""Who may hold the address, by what the edge hosts know of one another. Pure."""

from collections.abc import Mapping
from dataclasses import dataclass

from .gateway import Witness

# Two holders that hear each other agree within milliseconds. On a slow line, what others tell of them is older.
SETTLED_S = 1.0


@dataclass(frozen=True, slots=True)
class EdgeView:
    """What one edge host knows at a moment.

    ``held_s``: for how long it has held the address, None: it does not. ``hears``: whether another's adverts arrive.
    ``told``: what each host that answers says: whom it knows as a holder (itself, or by adverts), and for how long.
    ``known``: how many edge hosts there were lately, this one included. ``witness``: what the gateway shows to a host
    that nobody answers. ``better``: who reaches its gateway, while this host has lost its uplink.
    """

    held_s: float | None
    hears: bool
    told: Mapping[str, Mapping[str, float]]
    known: int
    witness: Witness = Witness.UNKNOWN
    better: tuple[str, ...] = ()


def why_not(own: str, view: EdgeView) -> str:
    """Return why a host may not hold the address now, "" when it may.

    As long as adverts arrive, keepalived itself knows what to do, but for an uplink that is dead and has a carrier.
    """
    if view.better:
        return f"the gateway does not answer this host, but it answers {view.better[0]}: visitors cannot get here"
    if view.held_s is None and view.hears:
        return ""
    if why := _cut_off(view):
        return why
    for by, holders in sorted(view.told.items()):
        for holder, held_s in sorted(holders.items()):
            # Neighbours believe who spoke last, so the younger one of two holders stays.
            younger = view.held_s is None or (held_s >= SETTLED_S and (held_s, holder) < (view.held_s, own))
            if holder != own and younger:
                heard = "it says so itself" if by == holder else f"{by} hears it"
                return f"{holder} holds the address ({heard}), but its adverts do not arrive here"
    return ""


def _cut_off(view: EdgeView) -> str:
    if not view.told and view.witness is not Witness.UNKNOWN:
        return {
            Witness.SILENT: "this host reaches neither another edge host nor the gateway: it is cut off",
            Witness.ELSEWHERE: "this host reaches no other edge host, and the gateway finds the address elsewhere",
        }.get(view.witness, "")
    # Without that witness the larger part serves. Of two, each is a half: both may serve, rather than nobody.
    reached, others = len(view.told), view.known - 1
    few = 2 * (1 + reached) < view.known
    return f"this host reaches only {reached} of {others} other edge hosts: it is cut off" if few else ""
