"""One renewal run on one host: get the cluster's certificate from a peer, or order it for all hosts.

Hosts take turns by Lamport's one-bit algorithm: raise a flag, then check the flags of the others. The flag is a file
lock, so it is released when its process or its host dies. The algorithm needs no leader and no dcs, so it also works
with two hosts and across two sites.
"""

import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum, auto

from holdfast.host import files, locks
from holdfast.host.errors import HostError, TimedOutError
from holdfast.host.waiting import polls

from . import authority, exchange, renewal_info, store
from .backoff import backoff_file, read_backoff, record_failure
from .certificates import DUE_FRACTION, URGENT_FRACTION
from .exchange import Survey
from .names import NameSelection, classify_names, exists_in_dns, find_addresses
from .settings import AcmeSettings

# How long to wait for an unreachable host before ordering. It may have the certificate, and only be booting or in the
# middle of an apply.
UNREACHABLE_WAIT_S = 60.0
TURN_TIMEOUT_S = 1200.0
SURVEY_INTERVAL_S, RETRY_S = 5.0, 15.0
# For how long one run goes on ordering without the names that were refused.
ORDERS_TIMEOUT_S = 2400.0
# A name that has a certificate is left out only after this many refusals in one run, because one may be chance.
REFUSALS_TO_DROP = 2


@dataclass(frozen=True, slots=True)
class OrderPlan:
    """The names for the next certificate, whether the present one is due, and whether it is about to end."""

    selection: NameSelection
    is_due: bool
    is_urgent: bool

    @property
    def needs_order(self) -> bool:
        """Whether there is something to order."""
        return bool(self.selection.plan_order(self.is_due))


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


def renew(settings: AcmeSettings, is_scheduled: bool = False) -> str:
    """Renew the certificate if needed. Returns a message about domains that it does not cover, or "".

    After failed orders, a run that ``is_scheduled`` only repeats their reason until its delay is over. Raises
    HostError.
    """
    if certificate := store.find_best_certificate(settings):
        renewal_info.fetch_renewal_info(settings, certificate)
    peer_survey = exchange.survey_peers(settings)
    plan = _plan_order(settings, peer_survey)
    if not plan.needs_order:
        files.remove(backoff_file(settings))
        return _describe_missing_names(plan.selection)
    backoff = read_backoff(settings, _list_circumstances(settings, peer_survey, plan))
    if is_scheduled and backoff.is_waiting(time.time()):
        return backoff.reason
    try:
        message = _order_in_turn(settings)
    except HostError as error:
        record_failure(settings, backoff, str(error))
        raise
    if message:
        record_failure(settings, backoff, message)
    return message


def _list_circumstances(settings: AcmeSettings, peer_survey: Survey, plan: OrderPlan) -> set[str]:
    """Return the facts that decide whether an order succeeds, or how much depends on it."""
    issued_s = peer_survey.certificate.not_before_s if peer_survey.certificate else 0
    # An apply writes the settings and the keys into the folder of the TLS identity.
    applied_s = max(path.stat().st_mtime for path in (settings.config_file, *settings.tls_dir.iterdir()))
    names = () if settings.dns else settings.names
    addresses = (f"{name} at {address}" for name in names for address in find_addresses(name) or ())
    return {f"issued {issued_s}, due {plan.is_due}, urgent {plan.is_urgent}", f"applied {applied_s}", *addresses}


def _order_in_turn(settings: AcmeSettings) -> str:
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
        plan = _plan_order(settings, peer_survey)
        if not plan.needs_order:
            return _describe_missing_names(plan.selection)
        match decide_turn(settings.host, peer_survey, waited_s):
            case Turn.GIVE_WAY:
                break
            case Turn.ORDER:
                refusals = _order_accepted_names(settings, plan)
                # This installs the new certificate, and sends it to the peers.
                exchange.survey_peers(settings)
                return "; ".join(filter(None, (*refusals, _describe_missing_names(plan.selection))))
    return None


def _plan_order(settings: AcmeSettings, peer_survey: Survey) -> OrderPlan:
    now, certificate = time.time(), peer_survey.certificate
    # The generation changes when a host is replaced or the secrets are rotated, for example after a break-in. A
    # certificate of another generation is replaced at once: an intruder may have planted it, or may know its key.
    is_distrusted = certificate is not None and certificate.bundle.generation != settings.generation
    # With DNS-01 a name does not have to resolve yet.
    resolves: Callable[[str], bool | None] = (lambda _: True) if settings.dns else exists_in_dns
    covered_names = certificate.covered_domains(settings.names) if certificate else ()
    has_time = certificate is not None and certificate.remaining_fraction(now) > URGENT_FRACTION
    selection = classify_names(settings.names, covered_names, has_time and not is_distrusted, resolves)
    return OrderPlan(selection, is_distrusted or is_due(peer_survey, len(settings.peers) + 1, now), not has_time)


def _order_accepted_names(settings: AcmeSettings, plan: OrderPlan) -> list[str]:
    """Order a certificate, and again without each name that is refused. Returns the refusals. Raises HostError.

    A name that has a certificate keeps it, and so blocks the order, until the renewal is urgent.
    """
    selection, refusals, refusal_counts = plan.selection, list[str](), Counter[str]()
    for _ in polls(ORDERS_TIMEOUT_S, SURVEY_INTERVAL_S):
        try:
            authority.order_certificate(settings, selection.plan_order(plan.is_due))
        except HostError as error:
            blamed = error.blamed_names if isinstance(error, authority.OrderError) else ()
            # If the authority names none, a new name is the likeliest cause.
            suspects = [name for name in selection.retained_names + selection.new_names if name in blamed]
            if not (suspects := suspects or list(selection.new_names)):
                raise
            refusal = f"the certificate was refused for {', '.join(suspects)}: {error}"
            dropped_names = [name for name in suspects if name in selection.new_names]
            if not dropped_names and not plan.is_urgent:
                raise HostError(f"{refusal}; repair that domain, or remove it from the cluster file") from error
            refusal_counts.update(suspects)
            dropped_names += [name for name in suspects if refusal_counts[name] >= REFUSALS_TO_DROP]
            refusals += [refusal] if dropped_names else []
            selection = selection.without(dropped_names)
            if not selection.plan_order(plan.is_due):
                raise HostError("; ".join(refusals)) from error
        else:
            return refusals
    raise TimedOutError("; ".join((*refusals, f"no order succeeded within {ORDERS_TIMEOUT_S:g} s")))


def _describe_missing_names(selection: NameSelection) -> str:
    unresolved_names = ", ".join(selection.unresolved_names)
    if not selection.retained_names and not selection.new_names:
        return f"none of the domains resolves: {unresolved_names}"
    return f"cannot resolve {unresolved_names}: the certificate covers the other domains" if unresolved_names else ""
