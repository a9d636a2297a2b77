"""Certificates for the tests of the edge's public certificate."""

from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from holdfast.core.contract.parts import Certificate
from holdfast.engines.edge.dehydrated.service.certificates import Bundle
from holdfast.state import authority as pki


def bundle(*names: str, age_days: float = 0) -> Bundle:
    """Return a certificate that lives for 45 days."""
    key, begin = ec.generate_private_key(ec.SECP256R1()), datetime.now(UTC) - timedelta(days=age_days)
    subject = x509.Name.from_rfc4514_string("CN=test")
    made = x509.CertificateBuilder(subject, subject, key.public_key(), 1, begin, begin + timedelta(days=45))
    made = made.add_extension(x509.SubjectAlternativeName(map(x509.DNSName, names)), critical=False)
    pem = serialization.Encoding.PEM
    private = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    return Bundle("", made.sign(key, hashes.SHA256()).public_bytes(pem).decode(), private.decode())


def identity(folder: Path, signer: pki.CertifiedKey, address: str) -> Path:
    """Write the files by which an edge host proves itself to the others."""
    made = pki.issue_certificate(signer, Certificate("acme", "host", ("host",), (address,)), pki.now())
    folder.mkdir(parents=True)
    for name, text in (("ca.crt", signer.certificate), ("host.crt", made.certificate), ("host.key", made.key)):
        (folder / name).write_text(text)
    return folder
