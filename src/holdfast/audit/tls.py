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
from holdfast.model.terms import EntryTerms

NAME = "TLS"
ANSWER_S = 5.0
AT_ONCE = 8
# Let's Encrypt's are renewed 30 days before their end: what has less was not renewed.
SOON = timedelta(days=14)
OLD = {"TLS 1.0": ssl.TLSVersion.TLSv1, "TLS 1.1": ssl.TLSVersion.TLSv1_1}


@dataclass(frozen=True, slots=True)
class Door:
    """A port that speaks TLS with everybody; ``name``: that by which a visitor asks for it."""

    host: str
    address: str
    port: int
    name: str


@dataclass(frozen=True, slots=True)
class Greeting:
    """How a door greets: its certificate's end, why browsers refuse it ("" if not), and old versions that it speaks.

    ``own``: the cluster's own CA signed it. ``silence``: why it does not greet at all.
    """

    door: Door
    silence: str = ""
    ends: datetime | None = None
    refused: str = ""
    own: bool = False
    old: tuple[str, ...] = ()


def doors(design: Design) -> tuple[Door, ...]:
    """Return every door that is open to everybody, by each name of an application."""
    names = design.spec.domains or ((design.spec.entry.vip,) if design.spec.entry.vip else ())
    found = {
        (member.host, offer.port)
        for member, declared in design.declarations.items()
        for offer in declared.offers
        # The entry has a second port without TLS, which leads to the first.
        if offer.public and not (isinstance(offer.terms, EntryTerms) and offer.port == offer.terms.live_port)
    }
    hosts = {host.name: host.address for host in design.spec.hosts}
    return tuple(
        Door(host, hosts[host], port, name) for host, port in sorted(found) for name in names or (hosts[host],)
    )


def greet_all(found: Iterable[Door], authority: Path) -> tuple[Greeting, ...]:
    """Knock at doors; ``authority``: the file of the cluster's own CA."""
    with warnings.catch_warnings():
        # That these versions are old is why they are tried.
        warnings.simplefilter("ignore", DeprecationWarning)
        old = {name: _only(version) for name, version in OLD.items()}
    own = ssl.create_default_context(cafile=str(authority)) if authority.exists() else None
    with ThreadPoolExecutor(max_workers=AT_ONCE) as pool:
        return tuple(pool.map(lambda door: _greeting(door, own, old), found))


def _greeting(door: Door, own: ssl.SSLContext | None, old: dict[str, ssl.SSLContext]) -> Greeting:
    anybody = ssl.create_default_context()
    anybody.check_hostname, anybody.verify_mode = False, ssl.CERT_NONE
    try:
        certificate = x509.load_der_x509_certificate(_shaken(door, anybody))
    except (OSError, ValueError) as error:
        return Greeting(door, silence=str(error) or type(error).__name__)
    refused = _refusal(door, ssl.create_default_context())
    spoken = tuple(name for name, context in old.items() if not _refusal(door, context))
    signed = bool(refused and own and not _refusal(door, own))
    return Greeting(door, "", certificate.not_valid_after_utc, refused, signed, spoken)


def _only(version: ssl.TLSVersion) -> ssl.SSLContext:
    """Return a context that speaks one version and believes everything."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_ciphers("ALL:@SECLEVEL=0")
    context.minimum_version = context.maximum_version = version
    return context


def _refusal(door: Door, context: ssl.SSLContext) -> str:
    """Return why no connection comes about, "" when one does."""
    try:
        _shaken(door, context)
    except ssl.SSLCertVerificationError as error:
        return error.verify_message
    except OSError as error:
        return str(error) or type(error).__name__
    return ""


def _shaken(door: Door, context: ssl.SSLContext) -> bytes:
    """Shake hands; return the certificate. Raises OSError."""
    with (
        socket.create_connection((door.address, door.port), ANSWER_S) as plain,
        context.wrap_socket(plain, server_hostname=door.name) as secured,
    ):
        return secured.getpeercert(binary_form=True) or b""


def judge(greetings: Iterable[Greeting], now: datetime) -> tuple[AuditFinding, ...]:
    """Return what is wrong with greetings."""
    return tuple(finding for each in greetings if not each.silence for finding in _findings(each, now))


def _findings(each: Greeting, now: datetime) -> Iterable[AuditFinding]:
    door, hosts = f"{each.door.name}:{each.door.port}", (each.door.host,)
    if each.ends and each.ends < now + SOON:
        over = each.ends < now
        yield AuditFinding(
            NAME,
            f"end of the certificate of {door}",
            Severity.HIGH if over else Severity.MEDIUM,
            f"the certificate of {door} {'has ended' if over else 'ends soon and was not renewed'}",
            f"good until {each.ends.astimezone(UTC):%Y-%m-%d %H:%M} UTC",
            "holdfast status names the reason; your own certificate: exchange its file, then holdfast apply",
            hosts,
        )
    elif each.refused:
        yield AuditFinding(
            NAME,
            f"chain of {door}",
            Severity.LOW if each.own else Severity.MEDIUM,
            f"browsers do not trust the certificate of {door}",
            f"{each.refused}{'; the cluster has signed it itself' if each.own else ''}",
            "name domains and acme in the cluster file, or bring your own certificate",
            hosts,
        )
    if each.old:
        yield AuditFinding(
            NAME,
            f"versions of {door}",
            Severity.MEDIUM,
            f"{door} speaks versions of TLS that are given up",
            f"a connection with {' and '.join(each.old)} came about",
            "holdfast diff shows who changed the edge's settings; holdfast apply brings them back",
            hosts,
        )


def checks(greetings: Iterable[Greeting]) -> Iterable[Check | Unknown]:
    """Yield how many doors were looked at, and which did not answer."""
    found = tuple(greetings)
    yield Check(NAME, f"{len(found)} public names and ports: versions, chain, end")
    for each in found:
        if each.silence:
            why = f"{each.door.name}:{each.door.port} does not answer: {each.silence}"
            yield Unknown(NAME, why, (each.door.host,))
