"""Which of several certificates is the best, and when it is due. Times are fractions of its lifetime."""

import re
import ssl
from collections.abc import Collection, Iterable
from dataclasses import dataclass, field

from holdfast.host import commands
from holdfast.model.domains import covers

# With so much left, a certificate is renewed: 30 of 90 days, 15 of 45.
DUE = 1 / 3
# With so much left, nothing may stand in the way any longer: neither silent hosts, nor a name that is gone.
URGENT = 1 / 6
TIMEOUT_S = 60.0


@dataclass(frozen=True, slots=True)
class Bundle:
    """A certificate with its chain and its key, and the authority and generation that it was ordered with."""

    authority: str
    chain: str
    key: str = field(repr=False)
    generation: str = ""


@dataclass(frozen=True, slots=True)
class Issued:
    """A bundle that is whole, and what its certificate says. Times are seconds since 1970."""

    bundle: Bundle
    names: frozenset[str]
    begin: float
    end: float

    def left(self, now: float) -> float:
        """Return the part of its lifetime that is left; below 0 when it has expired."""
        return (self.end - now) / max(self.end - self.begin, 1)

    def covered(self, wanted: Iterable[str]) -> tuple[str, ...]:
        """Return those of some names that it is good for."""
        return tuple(name for name in wanted if covers(self.names, name))


def examined(bundle: Bundle) -> Issued | None:
    """Return what a bundle says; None when it is damaged, or its key is another one. Raises TimedOut."""
    said = _openssl(bundle.chain, "x509", "-noout", "-dates", "-ext", "subjectAltName", "-pubkey")
    public_key = _openssl(bundle.key, "pkey", "-pubout", "-passin", "pass:")
    dates = re.findall(r"^not(?:Before|After)=(.*)$", said, re.MULTILINE)
    if not dates or not public_key or public_key not in said:
        return None
    begin, end = map(ssl.cert_time_to_seconds, dates)
    return Issued(bundle, frozenset(re.findall(r"dns:([^\s,]+)", said.lower())), begin, end)


def _openssl(pem: str, *words: str) -> str:
    done = commands.run(("openssl", *words), TIMEOUT_S, feed=pem)
    # A timeout is no reason to think that there is no certificate, and to order one.
    return done.checked() if done.ok or done.timed_out else ""


def best(
    found: Iterable[Issued], authority: str, wanted: Collection[str], now: float, generation: str = ""
) -> Issued | None:
    """Return the one to show: it is of this generation, lasts, has most names, and is the newest, in this order.

    Names come before age, or a host that has missed an apply and the others would take turns to order for their own.
    """

    def rank(each: Issued) -> tuple[bool, bool, int, float, str]:
        return (
            each.bundle.generation == generation,
            each.left(now) > URGENT,
            len(each.covered(wanted)),
            each.begin,
            each.bundle.chain,
        )

    usable = (each for each in found if each.bundle.authority == authority and each.covered(wanted))
    return max(usable, key=rank, default=None)
