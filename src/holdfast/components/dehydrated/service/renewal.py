"""One round of one host: get the cluster's certificate from the others, or order it for all.

Hosts take turns by Lamport's one-bit algorithm: raise a flag, then look at those of the others. It needs no leader
and no dcs, so it works with two hosts and across sites, and the flag of a dead host falls with it.
"""

import time
from collections.abc import Callable
from enum import Enum, auto

from holdfast.host import locks
from holdfast.host.errors import Failed, TimedOut
from holdfast.host.waiting import polls

from . import authority, exchange
from .certificates import DUE, URGENT
from .exchange import Survey
from .names import Choice, Names, in_dns, sorted_out
from .settings import Settings

# A silent host may have what is wanted, and be booting or in the middle of an apply.
SILENCE_S = 60.0
TURN_TIMEOUT_S = 1200.0
LOOK_S, RETRY_S = 5.0, 15.0


class Turn(Enum):
    """What a host does that has raised its flag."""

    ORDER = auto()
    WAIT = auto()
    GIVE_WAY = auto()


def turn(host: str, found: Survey, waited_s: float) -> Turn:
    """Return what to do. Of two hosts that see each other's flag, the first by name keeps its own up."""
    if any(other < host for other in found.ordering):
        return Turn.GIVE_WAY
    return Turn.WAIT if found.ordering or (found.silent and waited_s < SILENCE_S) else Turn.ORDER


def is_due(found: Survey, hosts: int, now: float) -> bool:
    """Tell whether to renew. A host that hears less than half leaves it to the others for as long as it can."""
    return not found.held or found.held.left(now) <= (URGENT if 2 * len(found.silent) > hosts else DUE)


def renew(settings: Settings) -> str:
    """Do what is needed; return what the certificate still lacks, "" for nothing. Raises Failed."""
    choice, orders = _needed(settings, exchange.survey(settings))
    if not orders:
        return _lack(choice)
    for _ in polls(TURN_TIMEOUT_S, RETRY_S):
        with locks.locked(settings.flag, TURN_TIMEOUT_S):
            if (lack := _take_turn(settings)) is not None:
                return lack
    raise TimedOut(f"other edge hosts have been ordering for {TURN_TIMEOUT_S:g} s")


def _take_turn(settings: Settings) -> str | None:
    """Order, unless another host has meanwhile; None when this one must give way."""
    for waited_s in polls(TURN_TIMEOUT_S, LOOK_S):
        found = exchange.survey(settings)
        choice, orders = _needed(settings, found)
        if not orders:
            return _lack(choice)
        match turn(settings.host, found, waited_s):
            case Turn.GIVE_WAY:
                break
            case Turn.ORDER:
                refusal = _order(settings, orders)
                exchange.survey(settings)
                return f"not for {', '.join(choice.new)}: {refusal}" if refusal else _lack(choice)
    return None


def _needed(settings: Settings, found: Survey) -> tuple[Choice, tuple[Names, ...]]:
    now, held = time.time(), found.held
    # An intruder may have its key, or may have planted it. It is shown only until there is a new one.
    is_distrusted = held is not None and held.bundle.generation != settings.generation
    # With DNS-01 a name need not lead anywhere yet.
    exists: Callable[[str], bool | None] = (lambda _: True) if settings.dns else in_dns
    present, lasts = (held.covered(settings.names), held.left(now) > URGENT) if held else ((), False)
    choice = sorted_out(settings.names, present, lasts and not is_distrusted, exists)
    return choice, choice.orders(is_distrusted or is_due(found, len(settings.peers) + 1, now))


def _order(settings: Settings, orders: tuple[Names, ...]) -> str:
    """Return why the first order was refused if the second one was needed, else "". Raises Failed."""
    try:
        authority.order(settings, orders[0])
    except Failed as error:
        if not orders[1:]:
            raise
        authority.order(settings, orders[1])
        return str(error)
    return ""


def _lack(choice: Choice) -> str:
    unknown = ", ".join(choice.unknown)
    if not choice.kept + choice.new:
        return f"DNS knows none of the domains: {unknown}"
    return f"DNS does not know {unknown}: the certificate is for the others" if unknown else ""
