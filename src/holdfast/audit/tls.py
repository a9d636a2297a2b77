"""TLS as visitors meet it: versions, who signed, until when."""

import socket
import ssl
import warnings
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509

from holdfast.audit.result import AuditFinding, Check, Severity, Unknown
from holdfast.design.design import Design
from holdfast.model.domains import visited
from holdfast.model.terms import EntryTerms

NAME = "TLS"
TIMEOUT_S = 5.0
AT_ONCE = 8
# Let's Encrypt's are renewed 30 days before their end: what has less was not renewed.
SOON = timedelta(days=14)
OLD = {"TLS 1.0": ssl.TLSVersion.TLSv1, "TLS 1.1": ssl.TLSVersion.TLSv1_1}


@dataclass(frozen=True, slots=True)
class Endpoint:
    """A port that speaks TLS with everybody; ``name``: that by which a visitor asks for it."""

    host: str
    address: str
    port: int
    name: str


@dataclass(frozen=True, slots=True)
class Handshake:
    """What an endpoint showed: its certificate's expiry, why browsers refuse it ("" if not), deprecated versions.

    ``own``: the cluster's own CA signed it. ``error``: why no handshake succeeded.
    """

    endpoint: Endpoint
    error: str = ""
    expires: datetime | None = None
    refused: str = ""
    own: bool = False
    old: tuple[str, ...] = ()


def endpoints(design: Design) -> tuple[Endpoint, ...]:
    """Return every endpoint that is open to everybody, by each name of an application."""
    names = visited(design.spec.domains) or ((design.spec.entry.vip,) if design.spec.entry.vip else ())
    found = {
        (member.host, offer.port)
        for member, declared in design.declarations.items()
        for offer in declared.offers
        # The entry has a second port without TLS, which leads to the first.
        if offer.public and not (isinstance(offer.terms, EntryTerms) and offer.port == offer.terms.live_port)
    }
    hosts = {host.name: host.external_address for host in design.spec.hosts}
    return tuple(
        Endpoint(host, hosts[host], port, name) for host, port in sorted(found) for name in names or (hosts[host],)
    )


def handshake_all(found: Iterable[Endpoint], authority: Path) -> tuple[Handshake, ...]:
    """Try a handshake with each endpoint; ``authority``: the file of the cluster's own CA."""
    with warnings.catch_warnings():
        # That these versions are old is why they are tried.
        warnings.simplefilter("ignore", DeprecationWarning)
        old = {name: _only(version) for name, version in OLD.items()}
    own = ssl.create_default_context(cafile=str(authority)) if authority.exists() else None
    with ThreadPoolExecutor(max_workers=AT_ONCE) as pool:
        return tuple(pool.map(lambda endpoint: _handshake(endpoint, own, old), found))


def _handshake(endpoint: Endpoint, own: ssl.SSLContext | None, old: dict[str, ssl.SSLContext]) -> Handshake:
    anybody = ssl.create_default_context()
    anybody.check_hostname, anybody.verify_mode = False, ssl.CERT_NONE
    try:
        certificate = x509.load_der_x509_certificate(_certificate(endpoint, anybody))
    except (OSError, ValueError) as error:
        return Handshake(endpoint, error=str(error) or type(error).__name__)
    refused = _refusal(endpoint, ssl.create_default_context())
    spoken = tuple(name for name, context in old.items() if not _refusal(endpoint, context))
    signed = bool(refused and own and not _refusal(endpoint, own))
    return Handshake(endpoint, "", certificate.not_valid_after_utc, refused, signed, spoken)


def _only(version: ssl.TLSVersion) -> ssl.SSLContext:
    """Return a context that speaks one version and verifies nothing."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_ciphers("ALL:@SECLEVEL=0")
    context.minimum_version = context.maximum_version = version
    return context


def _refusal(endpoint: Endpoint, context: ssl.SSLContext) -> str:
    """Return why the handshake fails, "" when it succeeds."""
    try:
        _certificate(endpoint, context)
    except ssl.SSLCertVerificationError as error:
        return error.verify_message
    except OSError as error:
        return str(error) or type(error).__name__
    return ""


def _certificate(endpoint: Endpoint, context: ssl.SSLContext) -> bytes:
    """Shake hands; return the certificate. Raises OSError."""
    with (
        socket.create_connection((endpoint.address, endpoint.port), TIMEOUT_S) as plain,
        context.wrap_socket(plain, server_hostname=endpoint.name) as secured,
    ):
        return secured.getpeercert(binary_form=True) or b""


def judge(handshakes: Iterable[Handshake], now: datetime) -> tuple[AuditFinding, ...]:
    """Return what is wrong with handshakes."""
    return tuple(finding for each in handshakes if not each.error for finding in _findings(each, now))


def _findings(each: Handshake, now: datetime) -> Iterable[AuditFinding]:
    endpoint, hosts = f"{each.endpoint.name}:{each.endpoint.port}", (each.endpoint.host,)
    if each.expires and each.expires < now + SOON:
        over = each.expires < now
        yield AuditFinding(
            NAME,
            f"end of the certificate of {endpoint}",
            Severity.HIGH if over else Severity.MEDIUM,
            f"the certificate of {endpoint} {'has expired' if over else 'expires soon and was not renewed'}",
            f"valid until {each.expires.astimezone(UTC):%Y-%m-%d %H:%M} UTC",
            "holdfast status names the reason; for your own certificate, replace its file and run holdfast apply",
            hosts,
        )
    elif each.refused:
        yield AuditFinding(
            NAME,
            f"chain of {endpoint}",
            Severity.LOW if each.own else Severity.MEDIUM,
            f"browsers do not trust the certificate of {endpoint}",
            f"{each.refused}{'; it is signed by the internal CA' if each.own else ''}",
            "set domains and acme in the cluster file, or bring your own certificate",
            hosts,
        )
    if each.old:
        yield AuditFinding(
            NAME,
            f"versions of {endpoint}",
            Severity.MEDIUM,
            f"{endpoint} accepts deprecated versions of TLS",
            f"a handshake with {' and '.join(each.old)} succeeded",
            "holdfast diff shows who changed the edge's settings; holdfast apply restores them",
            hosts,
        )


def checks(handshakes: Iterable[Handshake]) -> Iterable[Check | Unknown]:
    """Yield how many endpoints were checked, and which did not answer."""
    found = tuple(handshakes)
    yield Check(NAME, f"{len(found)} public names and ports: versions, chain, expiry")
    for each in found:
        if each.error:
            why = f"{each.endpoint.name}:{each.endpoint.port} does not answer: {each.error}"
            yield Unknown(NAME, why, (each.endpoint.host,))
