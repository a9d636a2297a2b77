"""The cluster's certificate authorities (CAs), and the issuers with which servers renew their certificates.

An *issuer* is an intermediate CA that is restricted to the names and addresses of one certificate.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address, ip_network

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from holdfast.core.contract.parts import Certificate
from holdfast.host.certificates import BACKDATE, LIFETIME

# The lifetime of issued certificates is in `host/certificates.py`, because servers need it too.
AUTHORITY_LIFETIME = timedelta(days=3650)
AUTHORITY_RENEW_BEFORE = timedelta(days=730)


@dataclass(frozen=True, slots=True)
class CertifiedKey:
    """A certificate and its private key (both PEM)."""

    certificate: str
    key: str

    @property
    def pem(self) -> str:
        """Key and certificate in one text, so that a single file replaces both atomically."""
        return self.key + self.certificate


def new_authority(cluster: str, now: datetime, purpose: str = "") -> CertifiedKey:
    """Return a new CA for a cluster, or for one ``purpose`` within that cluster.

    The key uses the curve P-256, which keeps the TLS handshakes of frequent health checks cheap.
    """
    name = f"Holdfast CA of {cluster}" + (f" for {purpose}" if purpose else "")
    return _make_self_signed_ca(_x509_name(name), ec.generate_private_key(ec.SECP256R1()), now)


def new_successor_authority(authority: CertifiedKey, now: datetime) -> CertifiedKey:
    """Return a replacement CA with a new key.

    Clients look CAs up by name, so the two CAs need different names. A random number is added to the new one's name.
    """
    subject = _load_certificate(authority.certificate).subject
    number = x509.NameAttribute(NameOID.SERIAL_NUMBER, f"{x509.random_serial_number():x}"[:8])
    name = x509.Name([*subject.get_attributes_for_oid(NameOID.COMMON_NAME), number])
    return _make_self_signed_ca(name, ec.generate_private_key(ec.SECP256R1()), now)


def renew_authority(authority: CertifiedKey, now: datetime) -> CertifiedKey:
    """Return the CA, signed again if it expires soon, or may not sign intermediate CAs.

    The key and the name stay the same. A client that trusts the old CA certificate therefore accepts certificates
    that were signed directly by the new one, and vice versa.
    """
    ca = _load_certificate(authority.certificate)
    can_delegate = ca.extensions.get_extension_for_class(x509.BasicConstraints).value.path_length != 0
    if can_delegate and ca.not_valid_after_utc - now > AUTHORITY_RENEW_BEFORE:
        return authority
    return _make_self_signed_ca(ca.subject, _load_private_key(authority), now)


def _make_self_signed_ca(
    name: x509.Name, key: ec.EllipticCurvePrivateKey, now: datetime, constraints: x509.NameConstraints | None = None
) -> CertifiedKey:
    builder = (
        _prepare_certificate(name, name, key.public_key(), now, AUTHORITY_LIFETIME)
        .add_extension(x509.BasicConstraints(ca=True, path_length=1), critical=True)
        .add_extension(_key_usage(is_ca=True), critical=True)
    )
    if constraints:
        builder = builder.add_extension(constraints, critical=True)
    return CertifiedKey(_certificate_pem(builder.sign(key, hashes.SHA256())), _key_pem(key))


def constrain_authority(
    authority: CertifiedKey, certificates: Iterable[Certificate], current_pem: str, now: datetime
) -> str:
    """Return a CA certificate for users to import, valid only for the names in ``certificates``.

    The result has the CA's key and name. ``current_pem`` is the certificate that users have now; it is returned
    unchanged if it is still correct.
    """
    ca, constraints = _load_certificate(authority.certificate), _name_constraints(*certificates)
    if current_pem:
        current = _load_certificate(current_pem)
        same_constraints = current.extensions.get_extension_for_class(x509.NameConstraints).value == constraints
        same_key = current.public_key() == ca.public_key()
        if same_constraints and same_key and current.not_valid_after_utc >= ca.not_valid_after_utc:
            return current_pem
    return _make_self_signed_ca(ca.subject, _load_private_key(authority), now, constraints).certificate


def cross_sign(newer: CertifiedKey, authority: CertifiedKey, now: datetime) -> str:
    """Return the certificate of the CA ``newer``, cross-signed by the older CA ``authority``.

    With it in the chain, clients that trust only the older CA accept the newer CA's certificates.
    """
    builder = _prepare_child_certificate(
        authority, _load_certificate(newer.certificate).subject, _load_private_key(newer), now, LIFETIME, is_ca=True
    )
    return _sign(builder, authority)


def new_issuer(authority: CertifiedKey, requested: Certificate, now: datetime) -> CertifiedKey:
    """Return an intermediate CA that can sign only the names and addresses of the ``requested`` certificate."""
    key = ec.generate_private_key(ec.SECP256R1())
    builder = _prepare_child_certificate(
        authority, _x509_name(f"Holdfast issuer of {requested.name}"), key, now, AUTHORITY_LIFETIME, is_ca=True
    )
    return CertifiedKey(
        _sign(builder.add_extension(_name_constraints(requested), critical=True), authority), _key_pem(key)
    )


def can_renew(issuer: CertifiedKey, requested: Certificate, authority: CertifiedKey) -> bool:
    """Return whether an issuer can still renew the ``requested`` certificate.

    It must permit the same names, be signed by ``authority``, and not expire before that CA does.
    """
    certificate = _load_certificate(issuer.certificate)
    ca = _load_certificate(authority.certificate)
    try:
        certificate.verify_directly_issued_by(ca)
    except (ValueError, InvalidSignature):
        return False
    return (
        certificate.extensions.get_extension_for_class(x509.NameConstraints).value == _name_constraints(requested)
        and certificate.not_valid_after_utc >= ca.not_valid_after_utc
    )


def issue_certificate(authority: CertifiedKey, requested: Certificate, now: datetime) -> CertifiedKey:
    """Return a certificate for server and client use, signed by the authority itself."""
    key = ec.generate_private_key(ec.SECP256R1())
    uses = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH])
    builder = (
        _prepare_child_certificate(authority, _x509_name(requested.common_name), key, now, LIFETIME, is_ca=False)
        .add_extension(uses, critical=False)
        .add_extension(x509.SubjectAlternativeName(_subject_alt_names(requested)), critical=False)
    )
    return CertifiedKey(_sign(builder, authority), _key_pem(key))


def _prepare_child_certificate(
    authority: CertifiedKey,
    subject: x509.Name,
    key: ec.EllipticCurvePrivateKey,
    now: datetime,
    lifetime: timedelta,
    is_ca: bool,
) -> x509.CertificateBuilder:
    """Return an unsigned certificate that ``authority`` is to sign.

    With ``is_ca``, the certificate is an intermediate CA that cannot sign further CAs.
    """
    signer_key_id = x509.AuthorityKeyIdentifier.from_issuer_public_key(_load_private_key(authority).public_key())
    return (
        _prepare_certificate(
            subject, _load_certificate(authority.certificate).subject, key.public_key(), now, lifetime
        )
        .add_extension(x509.BasicConstraints(ca=is_ca, path_length=0 if is_ca else None), critical=True)
        .add_extension(_key_usage(is_ca=is_ca), critical=True)
        .add_extension(signer_key_id, critical=False)
    )


def _sign(builder: x509.CertificateBuilder, authority: CertifiedKey) -> str:
    return _certificate_pem(builder.sign(_load_private_key(authority), hashes.SHA256()))


def _load_certificate(pem: str) -> x509.Certificate:
    return x509.load_pem_x509_certificate(pem.encode())


def _prepare_certificate(
    subject: x509.Name, signer: x509.Name, key: ec.EllipticCurvePublicKey, now: datetime, lifetime: timedelta
) -> x509.CertificateBuilder:
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(signer)
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - BACKDATE)
        .not_valid_after(now + lifetime)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key), critical=False)
    )


def _load_private_key(pair: CertifiedKey) -> ec.EllipticCurvePrivateKey:
    key = serialization.load_pem_private_key(pair.key.encode(), password=None)
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        raise ValueError("the authority's key is not an elliptic-curve key")
    return key


def _x509_name(common_name: str) -> x509.Name:
    # X.509 allows 64 characters. Keep the end, which distinguishes the CAs of a cluster with a long name.
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name[-64:])])


def _subject_alt_names(requested: Certificate) -> list[x509.GeneralName]:
    dns = [x509.DNSName(name) for name in sorted(set(requested.dns))]
    addresses = [x509.IPAddress(ip_address(address)) for address in sorted(set(requested.addresses))]
    return [*dns, *addresses]


def _name_constraints(*certificates: Certificate) -> x509.NameConstraints:
    # A name constraint also permits all subdomains, so a wildcard needs no entry of its own.
    names = {name.removeprefix("*.") for certificate in certificates for name in certificate.dns}
    addresses = {address for certificate in certificates for address in certificate.addresses}
    dns = [x509.DNSName(name) for name in sorted(names)]
    networks = [x509.IPAddress(ip_network(address)) for address in sorted(addresses)]
    return x509.NameConstraints(permitted_subtrees=[*dns, *networks], excluded_subtrees=None)


def _key_usage(is_ca: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=True,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=is_ca,
        crl_sign=is_ca,
        encipher_only=False,
        decipher_only=False,
    )


def _certificate_pem(certificate: x509.Certificate) -> str:
    return certificate.public_bytes(serialization.Encoding.PEM).decode()


def _key_pem(key: ec.EllipticCurvePrivateKey) -> str:
    no_encryption = serialization.NoEncryption()
    return key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, no_encryption).decode()


def now() -> datetime:
    """Return the current time in UTC."""
    return datetime.now(UTC)
