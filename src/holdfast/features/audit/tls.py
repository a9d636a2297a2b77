"""Audit of TLS as visitors see it: protocol versions, trust chain and expiry."""

import socket
import ssl
import warnings
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509

from holdfast.common.domains import requestable_names
from holdfast.common.finding import Finding, Severity
from holdfast.core.contract.kinds import EdgeTerms
from holdfast.core.design.design import Design
from holdfast.features.audit.types import Check, IncompleteCheck, make_finding

CHECK_NAME = "TLS"
TIMEOUT_S = 5.0
MAX_PARALLEL_PROBES = 8
# Let's Encrypt certificates are renewed 30 days before expiry, so one with this little time left was not renewed.
EXPIRY_MARGIN = timedelta(days=14)
DEPRECATED_VERSIONS = {"TLS 1.0": ssl.TLSVersion.TLSv1, "TLS 1.1": ssl.TLSVersion.TLSv1_1}


@dataclass(frozen=True, slots=True)
class Endpoint:
    """A public TLS port. ``name`` is the server name that a visitor requests."""

    host: str
    address: str
    port: int
    name: str


@dataclass(frozen=True, slots=True)
class Handshake:
    """The result of probing an endpoint.

    - ``error``: why no handshake succeeded, or "".
    - ``trust_error``: why browsers reject the certificate, or "".
    - ``signed_by_cluster``: whether the cluster's own CA signed the certificate.
    - ``deprecated_versions``: the deprecated TLS versions that the endpoint accepts.
    """

    endpoint: Endpoint
    error: str = ""
    expires_at: datetime | None = None
    trust_error: str = ""
    signed_by_cluster: bool = False
    deprecated_versions: tuple[str, ...] = ()


def public_endpoints(design: Design) -> tuple[Endpoint, ...]:
    """Return an endpoint for each combination of public TLS port and domain name that visitors can request."""
    # Without a domain, visitors use the floating address, or else the address of a host.
    vip = (design.spec.edge.vip,) if design.spec.edge.vip else ()
    names = requestable_names(design.spec.domains) or vip
    public_ports = {
        (member.host, offer.port)
        for member, declaration in design.declarations.items()
        for offer in declaration.offers
        # Skip the load balancer's plain HTTP port (`live_port`), which only redirects visitors to HTTPS.
        if offer.public and not (isinstance(offer.terms, EdgeTerms) and offer.port == offer.terms.live_port)
    }
    addresses = {host.name: host.external_address for host in design.spec.hosts}
    return tuple(
        Endpoint(host, addresses[host], port, name)
        for host, port in sorted(public_ports)
        for name in names or (addresses[host],)
    )


def probe_endpoints(endpoints: Iterable[Endpoint], ca_file: Path) -> tuple[Handshake, ...]:
    """Try handshakes with each endpoint. ``ca_file`` is the cluster's CA certificate file."""
    with warnings.catch_warnings():
        # These versions are tried precisely because they are deprecated.
        warnings.simplefilter("ignore", DeprecationWarning)
        deprecated_contexts = {name: _context_for_version(version) for name, version in DEPRECATED_VERSIONS.items()}
    cluster_context = ssl.create_default_context(cafile=str(ca_file)) if ca_file.exists() else None
    with ThreadPoolExecutor(max_workers=MAX_PARALLEL_PROBES) as pool:
        return tuple(
            pool.map(lambda endpoint: _probe_endpoint(endpoint, cluster_context, deprecated_contexts), endpoints)
        )


def _probe_endpoint(
    endpoint: Endpoint, cluster_context: ssl.SSLContext | None, deprecated_contexts: dict[str, ssl.SSLContext]
) -> Handshake:
    unverified_context = ssl.create_default_context()
    unverified_context.check_hostname, unverified_context.verify_mode = False, ssl.CERT_NONE
    try:
        certificate = x509.load_der_x509_certificate(_fetch_certificate(endpoint, unverified_context))
    except (OSError, ValueError) as error:
        return Handshake(endpoint, error=str(error) or type(error).__name__)
    trust_error = _handshake_error(endpoint, ssl.create_default_context())
    accepted_versions = tuple(
        name for name, context in deprecated_contexts.items() if not _handshake_error(endpoint, context)
    )
    signed_by_cluster = bool(trust_error and cluster_context and not _handshake_error(endpoint, cluster_context))
    return Handshake(endpoint, "", certificate.not_valid_after_utc, trust_error, signed_by_cluster, accepted_versions)


def _context_for_version(version: ssl.TLSVersion) -> ssl.SSLContext:
    """Return a context that allows only one TLS version and verifies nothing."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_ciphers("ALL:@SECLEVEL=0")
    context.minimum_version = context.maximum_version = version
    return context


def _handshake_error(endpoint: Endpoint, context: ssl.SSLContext) -> str:
    """Return the reason why the handshake fails, or "" if it succeeds."""
    try:
        _fetch_certificate(endpoint, context)
    except ssl.SSLCertVerificationError as error:
        return error.verify_message
    except OSError as error:
        return str(error) or type(error).__name__
    return ""


def _fetch_certificate(endpoint: Endpoint, context: ssl.SSLContext) -> bytes:
    """Perform a handshake and return the server's certificate in DER form. Raises OSError."""
    with (
        socket.create_connection((endpoint.address, endpoint.port), TIMEOUT_S) as tcp_socket,
        context.wrap_socket(tcp_socket, server_hostname=endpoint.name) as tls_socket,
    ):
        return tls_socket.getpeercert(binary_form=True) or b""


def judge_handshakes(handshakes: Iterable[Handshake], now: datetime) -> tuple[Finding, ...]:
    """Return the findings of all handshakes that succeeded."""
    return tuple(
        finding for handshake in handshakes if not handshake.error for finding in _judge_handshake(handshake, now)
    )


def _judge_handshake(handshake: Handshake, now: datetime) -> Iterable[Finding]:
    netloc, host = f"{handshake.endpoint.name}:{handshake.endpoint.port}", handshake.endpoint.host
    if handshake.expires_at and handshake.expires_at < now + EXPIRY_MARGIN:
        is_expired = handshake.expires_at < now
        yield make_finding(
            CHECK_NAME,
            f"end of the certificate of {netloc}",
            Severity.HIGH if is_expired else Severity.MEDIUM,
            f"the certificate of {netloc} {'has expired' if is_expired else 'expires soon and was not renewed'}",
            f"valid until {handshake.expires_at.astimezone(UTC):%Y-%m-%d %H:%M} UTC",
            "holdfast status names the reason; for your own certificate, replace its file and run holdfast apply",
            host,
        )
    elif handshake.trust_error:
        yield make_finding(
            CHECK_NAME,
            f"chain of {netloc}",
            Severity.LOW if handshake.signed_by_cluster else Severity.MEDIUM,
            f"browsers do not trust the certificate of {netloc}",
            f"{handshake.trust_error}{'; it is signed by the internal CA' if handshake.signed_by_cluster else ''}",
            "set `domains` and `acme` in the cluster file, or bring your own certificate",
            host,
        )
    if handshake.deprecated_versions:
        yield make_finding(
            CHECK_NAME,
            f"versions of {netloc}",
            Severity.MEDIUM,
            f"{netloc} accepts deprecated versions of TLS",
            f"a handshake with {' and '.join(handshake.deprecated_versions)} succeeded",
            "holdfast check drift shows who changed the edge's settings; holdfast apply restores them",
            host,
        )


def summarize_checks(handshakes: Iterable[Handshake]) -> Iterable[Check | IncompleteCheck]:
    """Yield the number of endpoints checked, and an `IncompleteCheck` for each one that did not respond."""
    results = tuple(handshakes)
    yield Check(CHECK_NAME, f"{len(results)} public endpoints: TLS versions, trust chain, expiry")
    for handshake in results:
        if handshake.error:
            reason = f"{handshake.endpoint.name}:{handshake.endpoint.port} does not answer: {handshake.error}"
            yield IncompleteCheck(CHECK_NAME, reason, (handshake.endpoint.host,))
