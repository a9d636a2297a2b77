"""Parse and rank certificates. The thresholds for renewal are fractions of a certificate's lifetime."""

import base64
import re
import ssl
from collections.abc import Collection, Iterable
from dataclasses import dataclass, field

from holdfast.common.domains import covers
from holdfast.host import commands

# A certificate is renewed when this much of its lifetime is left: 30 of 90 days, 15 of 45.
DUE_FRACTION = 1 / 3
# With only this much left, the renewal is urgent. Neither unreachable hosts nor a name that is missing from DNS may
# then delay it.
URGENT_FRACTION = 1 / 6
TIMEOUT_S = 60.0


@dataclass(frozen=True, slots=True)
class Bundle:
    """A certificate with its chain and its key.

    ``authority`` and ``generation`` are the values that `AcmeSettings` had when the certificate was ordered.
    """

    authority: str
    chain: str
    key: str = field(repr=False)
    generation: str = ""


@dataclass(frozen=True, slots=True)
class IssuedCertificate:
    """An intact bundle with its certificate's names and validity period, in seconds since 1970.

    ``certificate_id`` names it to its authority, and ``is_recalled`` says that the authority wants it replaced early.
    """

    bundle: Bundle
    names: frozenset[str]
    not_before_s: float
    not_after_s: float
    certificate_id: str = ""
    is_recalled: bool = False

    def remaining_fraction(self, now: float) -> float:
        """Return the remaining fraction of the lifetime, which is negative after expiry, and 0 after a recall."""
        if self.is_recalled:
            return 0.0
        return (self.not_after_s - now) / max(self.not_after_s - self.not_before_s, 1)

    def covered_domains(self, domains: Iterable[str]) -> tuple[str, ...]:
        """Return those of ``domains`` that the certificate is valid for."""
        return tuple(name for name in domains if covers(self.names, name))


def parse_bundle(bundle: Bundle) -> IssuedCertificate | None:
    """Parse a bundle. Returns None if it is damaged or its key does not match. Raises TimedOutError."""
    fields = ("-dates", "-serial", "-ext", "subjectAltName,authorityKeyIdentifier", "-pubkey")
    stdout = _run_openssl(bundle.chain, "x509", "-noout", *fields)
    public_key = _run_openssl(bundle.key, "pkey", "-pubout", "-passin", "pass:")
    dates = re.findall(r"^not(?:Before|After)=(.*)$", stdout, re.MULTILINE)
    if not dates or not public_key or public_key not in stdout:
        return None
    begin, end = map(ssl.cert_time_to_seconds, dates)
    names = frozenset(re.findall(r"dns:([^\s,]+)", stdout.lower()))
    return IssuedCertificate(bundle, names, begin, end, _make_certificate_id(stdout))


def _make_certificate_id(openssl_output: str) -> str:
    """Return the ID of RFC 9773, section 4.1, or "" if the certificate does not name its issuer's key."""
    issuer_key = re.search(r"Authority Key Identifier:\s+(?:keyid:)?((?:[\dA-F]{2}:)+[\dA-F]{2})", openssl_output)
    serial = re.search(r"^serial=([\dA-F]+)$", openssl_output, re.MULTILINE)
    if not issuer_key or not serial:
        return ""
    number = int(serial[1], 16)
    # As in DER, the serial number has room for a sign bit.
    parts = (bytes.fromhex(issuer_key[1].replace(":", "")), number.to_bytes(number.bit_length() // 8 + 1))
    return ".".join(base64.urlsafe_b64encode(part).decode().rstrip("=") for part in parts)


def _run_openssl(pem: str, *args: str) -> str:
    result = commands.run(("openssl", *args), TIMEOUT_S, stdin_data=pem)
    # A timeout must raise an error. If it were taken for a damaged certificate, a new one would be ordered.
    if result.ok or result.timed_out:
        return result.stdout_or_raise()
    return ""


def choose_best_certificate(
    candidates: Iterable[IssuedCertificate],
    authority: str,
    domains: Collection[str],
    now: float,
    generation: str = "",
) -> IssuedCertificate | None:
    """Return the certificate to serve, or None if no candidate is usable.

    The criteria, most important first: it is of the current ``generation`` (see `AcmeSettings`), its renewal is
    not urgent, it covers the most domains, and it is the newest.

    Coverage ranks above age, because two hosts can have different domains if one has missed an apply. If the
    newest certificate always won, each host would adopt the other's, find domains missing, and order yet another.
    """

    def rank(certificate: IssuedCertificate) -> tuple[bool, bool, int, float, str]:
        return (
            certificate.bundle.generation == generation,
            certificate.remaining_fraction(now) > URGENT_FRACTION,
            len(certificate.covered_domains(domains)),
            certificate.not_before_s,
            certificate.bundle.chain,
        )

    usable_certificates = (
        certificate
        for certificate in candidates
        if certificate.bundle.authority == authority and certificate.covered_domains(domains)
    )
    return max(usable_certificates, key=rank, default=None)
