"""Validate the user's own certificate and key before they are sent to a server."""

from collections.abc import Iterator, Mapping
from datetime import datetime, timedelta

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.asymmetric.types import PrivateKeyTypes
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat, load_pem_private_key

from holdfast.common.domains import covers
from holdfast.common.finding import Finding
from holdfast.config.spec import EdgeOptions, Layer, Problem

# Warn this long before a certificate expires, which leaves time to get a new one.
EXPIRY_WARNING = timedelta(days=30)
# OpenSSL rejects smaller keys at Debian's security level.
RSA_BITS_MIN = 2048


def check_certificate(
    texts: Mapping[str, str], layer: Layer, required_names: tuple[str, ...], now: datetime
) -> tuple[Problem | Finding, ...]:
    """Return current and upcoming problems with a certificate and its key.

    ``texts`` maps the options ``certificate`` and ``key`` to the contents of their files.
    """
    try:
        chain = x509.load_pem_x509_certificates(texts["certificate"].encode())
    except ValueError:
        message = "this file holds no certificate in PEM form"
        return (Problem(("layers", layer.name, "certificate"), message, _format_hint(texts)),)
    if key_error := _check_key(chain, texts["key"]):
        option, message, hint = key_error
        return (Problem(("layers", layer.name, option), message, hint),)
    return (
        *_check_validity(chain[0], layer, now),
        *_check_names(chain[0], layer, required_names),
        *_check_issuer(chain[0], layer),
    )


def _format_hint(texts: Mapping[str, str]) -> str:
    if "PRIVATE KEY-----" in texts["certificate"]:
        return "it holds a private key: did you mean to set the option `key` to this file?"
    return "a PEM file begins with -----BEGIN CERTIFICATE-----; openssl x509 converts other formats"


def _check_key(chain: list[x509.Certificate], key_pem: str) -> tuple[str, str, str] | None:
    """Return (option, message, hint) if the key is weak, is unreadable, or does not match ``chain[0]``."""
    public_key = chain[0].public_key()
    if isinstance(public_key, rsa.RSAPublicKey) and public_key.key_size < RSA_BITS_MIN:
        message = f"the certificate's key has {public_key.key_size} bits: TLS needs {RSA_BITS_MIN} or more"
        return "certificate", message, "get a certificate for a new, longer key"
    try:
        supplied_key = _public_key_der(load_pem_private_key(key_pem.encode(), None))
    except TypeError:
        return "key", "this key has a passphrase, which a server cannot enter", "remove it with openssl pkey"
    except (ValueError, UnsupportedAlgorithm):
        return "key", "this file holds no private key in PEM form", "a PEM key has a line with BEGIN … PRIVATE KEY"
    chain_keys = list(map(_public_key_der, chain))
    if supplied_key not in chain_keys:
        return "key", "this key does not match the certificate", "give the key that the certificate was issued for"
    if supplied_key != chain_keys[0]:
        hint = "put the server's own certificate before those of its authorities"
        return "certificate", "the first certificate of this file does not match the key", hint
    return None


def _public_key_der(certificate_or_key: x509.Certificate | PrivateKeyTypes) -> bytes:
    return certificate_or_key.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)


def _check_validity(certificate: x509.Certificate, layer: Layer, now: datetime) -> Iterator[Finding]:
    valid_from, valid_until = certificate.not_valid_before_utc, certificate.not_valid_after_utc
    if now > valid_until:
        message = f"the certificate expired on {valid_until:%Y-%m-%d}: browsers refuse the site"
    elif now < valid_from:
        message = (
            f"the certificate becomes valid at {valid_from:%Y-%m-%d %H:%M} UTC: until then browsers refuse the site"
        )
    elif valid_until - now < EXPIRY_WARNING:
        message = f"the certificate expires on {valid_until:%Y-%m-%d}: from then on browsers refuse the site"
    else:
        return
    yield Finding(message, f"layers.{layer.name}.certificate", "replace the file, and run holdfast apply")


def _check_issuer(certificate: x509.Certificate, layer: Layer) -> Iterator[Finding]:
    # A self-signed certificate is acceptable behind a load balancer, which may show visitors a different one.
    if certificate.issuer == certificate.subject and not EdgeOptions.of(layer).is_behind_balancer:
        message = "the certificate is self-signed: browsers refuse the site"
        yield Finding(message, f"layers.{layer.name}.certificate", "get one from a CA, or use `acme` instead")


def _check_names(certificate: x509.Certificate, layer: Layer, required_names: tuple[str, ...]) -> Iterator[Finding]:
    try:
        alternative_names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        names = [name.lower() for name in alternative_names.get_values_for_type(x509.DNSName)]
    except (ValueError, x509.ExtensionNotFound):
        names = []
    missing_names = [name for name in required_names if not covers(names, name.lower())]
    if missing_names:
        covered_names = ", ".join(names[:5]) or "no name"
        message = (
            f"the certificate is for {covered_names}, not for {', '.join(missing_names)}: browsers refuse the site"
        )
        yield Finding(message, f"layers.{layer.name}.certificate", "get a certificate that covers all these names")
