"""The user's own certificate and key: whether they are what they should be, before a server gets them."""

from collections.abc import Iterator, Mapping
from datetime import datetime, timedelta

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat, load_pem_private_key

from holdfast.model.domains import covers
from holdfast.model.spec import EntryOptions, Finding, Layer, Problem

# Long enough to get a new one.
SOON = timedelta(days=30)
# OpenSSL refuses smaller ones at Debian's level of security.
RSA_BITS_MIN = 2048


def faults(
    texts: Mapping[str, str], layer: Layer, wanted: tuple[str, ...], now: datetime
) -> tuple[Problem | Finding, ...]:
    """Return what is wrong with a certificate and its key, or soon will be."""
    try:
        chain = x509.load_pem_x509_certificates(texts["certificate"].encode())
    except ValueError:
        return (_wrong(layer, "certificate", "this file holds no certificate in PEM form", _other_form(texts)),)
    own = chain[0].public_key()
    if isinstance(own, rsa.RSAPublicKey) and own.key_size < RSA_BITS_MIN:
        message = f"the certificate's key has {own.key_size} bits: TLS needs {RSA_BITS_MIN} or more"
        return (_wrong(layer, "certificate", message, "get one for a new key"),)
    if wrong := _key(chain, texts["key"], layer):
        return (wrong,)
    return (*_time(chain[0], layer, now), *_names(chain[0], layer, wanted), *_issuer(chain[0], layer))


def _wrong(layer: Layer, key: str, message: str, hint: str) -> Problem:
    return Problem(("layers", layer.name, key), message, hint)


def _other_form(texts: Mapping[str, str]) -> str:
    if "PRIVATE KEY-----" in texts["certificate"]:
        return "it holds a private key: is it the file for key?"
    return "it begins with -----BEGIN CERTIFICATE-----; openssl x509 makes it from other forms"


def _key(chain: list[x509.Certificate], text: str, layer: Layer) -> Problem | None:
    """Return what is wrong with the private key."""
    try:
        key = _spki(load_pem_private_key(text.encode(), None))
    except TypeError:
        return _wrong(
            layer, "key", "this key has a passphrase, which a server cannot enter", "remove it with openssl pkey"
        )
    except (ValueError, UnsupportedAlgorithm):
        return _wrong(
            layer, "key", "this file holds no private key in PEM form", "it has a line with BEGIN … PRIVATE KEY"
        )
    fitting = [number for number, each in enumerate(chain) if _spki(each) == key]
    if not fitting:
        return _wrong(layer, "key", "this key does not match the certificate", "give the one that it was made for")
    if fitting[0]:
        hint = "put the server's own certificate before those of its authorities"
        return _wrong(layer, "certificate", "the first certificate of this file is not the one of the key", hint)
    return None


def _spki(holder: object) -> bytes:
    key = holder.public_key()  # type: ignore[attr-defined]  # certificates and private keys of every kind have it
    return bytes(key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo))


def _time(certificate: x509.Certificate, layer: Layer, now: datetime) -> Iterator[Finding]:
    begin, end = certificate.not_valid_before_utc, certificate.not_valid_after_utc
    if now > end:
        what = f"the certificate expired on {end:%Y-%m-%d}: browsers refuse the site"
    elif now < begin:
        what = f"the certificate is valid from {begin:%Y-%m-%d %H:%M} UTC on: until then browsers refuse the site"
    elif end - now < SOON:
        what = f"the certificate ends on {end:%Y-%m-%d}: from then on browsers refuse the site"
    else:
        return
    yield Finding(what, f"layers.{layer.name}.certificate", "replace the file, and run apply")


def _issuer(certificate: x509.Certificate, layer: Layer) -> Iterator[Finding]:
    # A load balancer may show visitors a certificate of its own.
    if certificate.issuer == certificate.subject and not EntryOptions.of(layer).balanced:
        what = "the certificate is self-signed: browsers refuse the site"
        yield Finding(what, f"layers.{layer.name}.certificate", "get one from a CA, or use acme instead")


def _names(certificate: x509.Certificate, layer: Layer, wanted: tuple[str, ...]) -> Iterator[Finding]:
    try:
        found = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        names = [name.lower() for name in found.get_values_for_type(x509.DNSName)]
    except (ValueError, x509.ExtensionNotFound):
        names = []
    missing = [each for each in wanted if not covers(names, each.lower())]
    if missing:
        given = ", ".join(names[:5]) or "no name"
        what = f"the certificate is for {given}, not for {', '.join(missing)}: browsers refuse the site"
        yield Finding(what, f"layers.{layer.name}.certificate", "get one that has all names of the sites")
