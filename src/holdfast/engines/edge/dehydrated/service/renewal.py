"""One renewal run on one host: get the cluster's certificate from a peer, or order it for all hosts.

Hosts take turns by Lamport's one-bit algorithm: raise a flag, then check the flags of the others. The flag is a file
lock, so it is released when its process or its host dies. The algorithm needs no leader and no dcs, so it also works
with two hosts and across two sites.
"""

import time
from collections.abc import Callable
from enum import Enum, auto

from holdfast.host import locks
from holdfast.host.errors import HostError, TimedOutError
from holdfast.host.waiting import polls

from . import authority, exchange
from .certificates import DUE_FRACTION, URGENT_FRACTION
from .exchange import Survey
from .names import Names, NameSelection, classify_names, exists_in_dns
from .settings import AcmeSettings

# How long to wait for an unreachable host before ordering. It may have the certificate, and only be booting or in the
# middle of an apply.
UNREACHABLE_WAIT_S = 60.0
TURN_TIMEOUT_S = 1200.0
SURVEY_INTERVAL_S, RETRY_S = 5.0, 15.0


class Turn(Enum):
    """The next action of a host that has raised its flag."""

    ORDER = auto()
    WAIT = auto()
    GIVE_WAY = auto()


def decide_turn(host: str, peer_survey: Survey, waited_s: float) -> Turn:
    """Return the host's next action. If two hosts see each other's flag, the one whose name sorts last gives way."""
    if any(other < host for other in peer_survey.ordering_peers):
        return Turn.GIVE_WAY
    if peer_survey.ordering_peers or (peer_survey.unreachable_peers and waited_s < UNREACHABLE_WAIT_S):
        return Turn.WAIT
    return Turn.ORDER


def is_due(peer_survey: Survey, host_count: int, now: float) -> bool:
    """Return whether to renew. A host that reaches fewer than half of the edge hosts renews only when urgent."""
    if not peer_survey.certificate:
        return True
    is_in_minority = 2 * len(peer_survey.unreachable_peers) > host_count
    return peer_survey.certificate.remaining_fraction(now) <= (URGENT_FRACTION if is_in_minority else DUE_FRACTION)


def renew(settings: AcmeSettings) -> str:
    """Renew the certificate if needed. Returns a message about domains that it does not cover, or "".

    Raises HostError.
    """
    selection, orders = _plan_orders(settings, exchange.survey_peers(settings))
    if not orders:
        return _describe_missing_names(selection)
    for _ in polls(TURN_TIMEOUT_S, RETRY_S):
        with locks.hold_lock(settings.ordering_lock, TURN_TIMEOUT_S):
            if (message := _take_turn(settings)) is not None:
                return message
    raise TimedOutError(f"other edge hosts have been ordering a certificate for {TURN_TIMEOUT_S:g} s")


def _take_turn(settings: AcmeSettings) -> str | None:
    """Order a certificate, unless another host has done so meanwhile.

    Returns the same message as `renew`, or None if this host must give way to another.
    """
    for waited_s in polls(TURN_TIMEOUT_S, SURVEY_INTERVAL_S):
        peer_survey = exchange.survey_peers(settings)
        selection, orders = _plan_orders(settings, peer_survey)
        if not orders:
            return _describe_missing_names(selection)
        match decide_turn(settings.host, peer_survey, waited_s):
            case Turn.GIVE_WAY:
                break
            case Turn.ORDER:
                refusal = _order_with_fallback(settings, orders)
                # This installs the new certificate, and sends it to the peers.
                exchange.survey_peers(settings)
                if refusal:
                    return f"the certificate was refused for {', '.join(selection.new_names)}: {refusal}"
                return _describe_missing_names(selection)
    return None


def _plan_orders(settings: AcmeSettings, peer_survey: Survey) -> tuple[NameSelection, tuple[Names, ...]]:
    now, certificate = time.time(), peer_survey.certificate
    # The generation changes when a host is replaced or the secrets are rotated, for example after a break-in. A
    # certificate of another generation is replaced at once: an intruder may have planted it, or may know its key.
    is_distrusted = certificate is not None and certificate.bundle.generation != settings.generation
    # With DNS-01 a name does not have to resolve yet.
    resolves: Callable[[str], bool | None] = (lambda _: True) if settings.dns else exists_in_dns
    covered_names = certificate.covered_domains(settings.names) if certificate else ()
    has_time = certificate is not None and certificate.remaining_fraction(now) > URGENT_FRACTION
    selection = classify_names(settings.names, covered_names, has_time and not is_distrusted, resolves)
    return selection, selection.plan_orders(is_distrusted or is_due(peer_survey, len(settings.peers) + 1, now))


def _order_with_fallback(settings: AcmeSettings, orders: tuple[Names, ...]) -> str:
    """Try the first order, and the second if it fails. Returns the first one's error, or "". Raises HostError."""
    try:
        authority.order_certificate(settings, orders[0])
    except HostError as error:
        if len(orders) == 1:
            raise
        authority.order_certificate(settings, orders[1])
        return str(error)
    return ""


def _describe_missing_names(selection: NameSelection) -> str:
    unresolved_names = ", ".join(selection.unresolved_names)
    if not selection.retained_names and not selection.new_names:
        return f"none of the domains resolves: {unresolved_names}"
    return f"cannot resolve {unresolved_names}: the certificate covers the other domains" if unresolved_names else ""
