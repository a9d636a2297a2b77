"""The user's own certificate: looked at when the cluster file is read, in every state that such files have."""

import os
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    KeySerializationEncryption,
    NoEncryption,
    PrivateFormat,
)

from holdfast.config.errors import SpecError
from holdfast.config.load import load, tree_of, weaknesses

TEXT = """\
name: shop
hosts: {a: 192.0.2.11, b: 192.0.2.12}
layers:
  edge: {hosts: [a, b], vip: 192.0.2.100, server_name: shop.example.org, certificate: crt, key: key}
  app: {hosts: [a, b], source: src, command: x}
"""
CERTIFICATE, KEY = "cluster.yaml:4:87: ", "cluster.yaml:4:97: "


def key_pem(key: ec.EllipticCurvePrivateKey, lock: KeySerializationEncryption | None = None) -> bytes:
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, lock or NoEncryption())


def certificate(
    key: ec.EllipticCurvePrivateKey,
    name: str = "shop.example.org",
    begin_d: int = -1,
    end_d: int = 90,
    by: str = "ca",
) -> bytes:
    issuer, subject = (x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, each)]) for each in (by, "self"))
    now = datetime.now(UTC)
    made = (
        x509.CertificateBuilder(issuer, subject, key.public_key(), x509.random_serial_number())
        .not_valid_before(now + timedelta(days=begin_d))
        .not_valid_after(now + timedelta(days=end_d))
        .add_extension(x509.SubjectAlternativeName([x509.DNSName(name)]), critical=False)
    )
    return made.sign(key, hashes.SHA256()).public_bytes(Encoding.PEM)


OWN, OTHER = ec.generate_private_key(ec.SECP256R1()), ec.generate_private_key(ec.SECP256R1())
GOOD = certificate(OWN)


@pytest.fixture
def file(tmp_path: Path) -> Path:
    """A good cluster file with a good certificate."""
    (tmp_path / "src").mkdir()
    (tmp_path / "src" / "x.py").write_text("print()\n")
    (tmp_path / "crt").write_bytes(GOOD)
    (tmp_path / "key").write_bytes(key_pem(OWN))
    (tmp_path / "cluster.yaml").write_text(TEXT)
    return tmp_path / "cluster.yaml"


def refused(file: Path) -> str:
    with pytest.raises(SpecError) as caught:
        load(file)
    (fault,) = caught.value.problems
    return str(fault).removeprefix(f"{file.parent}/")


def test_a_certificate_must_have_the_names_of_all_sites(file: Path) -> None:
    file.write_text(TEXT.replace("source: src", "source: src, domains: [shop.example.org, news.example.org]"))
    (finding,) = weaknesses(file, load(file))
    assert finding.message.startswith("the certificate is for shop.example.org, not for news.example.org")


def test_a_self_signed_certificate_is_fine_only_behind_a_load_balancer(file: Path) -> None:
    (file.parent / "crt").write_bytes(certificate(OWN, by="self"))
    (finding,) = weaknesses(file, load(file))
    assert "self-signed" in finding.message
    file.write_text(TEXT.replace("vip: 192.0.2.100", "trusted_proxies: [192.0.2.5]"))
    assert weaknesses(file, load(file)) == ()


def test_a_good_certificate_is_fine(file: Path) -> None:
    assert weaknesses(file, load(file)) == ()


@pytest.mark.parametrize(
    ("name", "content", "said"),
    [
        ("crt", b"", CERTIFICATE + "this file holds no certificate in PEM form"),
        ("crt", GOOD[:200], CERTIFICATE + "this file holds no certificate in PEM form"),
        ("crt", b"\x30\x82\x01\xff\x00", CERTIFICATE + "this file holds no certificate in PEM form"),
        ("crt", b"x" * 2**21, CERTIFICATE + "certificate of layer edge: 'crt' has 2097152 bytes; at most 1048576"),
        ("crt", key_pem(OWN), CERTIFICATE + "this file holds no certificate in PEM form; it holds a private key"),
        ("crt", certificate(OTHER) + GOOD, CERTIFICATE + "the first certificate of this file does not match the"),
        ("key", GOOD, KEY + "this file holds no private key in PEM form"),
        ("key", key_pem(OTHER), KEY + "this key does not match the certificate"),
        ("key", key_pem(OWN, BestAvailableEncryption(b"x")), KEY + "this key has a passphrase"),
    ],
)
def test_a_file_that_is_not_what_it_should_be(file: Path, name: str, content: bytes, said: str) -> None:
    (file.parent / name).write_bytes(content)
    assert refused(file).startswith(said)


@pytest.mark.parametrize(
    ("kind", "said"),
    [
        ("none", "'crt' does not exist"),
        ("pipe", "'crt' is a device or pipe, not a file"),
        ("device", "'crt' is a device or pipe, not a file"),
        ("folder", "'crt' is a directory, not a file"),
        ("loop", "'crt' cannot be read: too many levels of symbolic links"),
    ],
)
def test_what_is_no_file_is_never_waited_for(file: Path, kind: str, said: str) -> None:
    path = file.parent / "crt"
    path.unlink()
    match kind:
        case "pipe":
            os.mkfifo(path)
        case "device":
            path.symlink_to("/dev/zero")
        case "folder":
            path.mkdir()
        case "loop":
            path.symlink_to(path)
    assert refused(file).startswith(f"{CERTIFICATE}certificate of layer edge: {said}")


@pytest.mark.parametrize(
    ("content", "said"),
    [
        (certificate(OWN, begin_d=-9, end_d=-1), "the certificate expired on"),
        (certificate(OWN, end_d=5), "the certificate expires on"),
        (certificate(OWN, begin_d=1), "the certificate becomes valid at"),
        (
            certificate(OWN, name="other.example.org"),
            "the certificate is for other.example.org, not for shop.example",
        ),
    ],
)
def test_a_certificate_that_browsers_refuse_is_a_weakness(file: Path, content: bytes, said: str) -> None:
    (file.parent / "crt").write_bytes(content)
    (finding,) = weaknesses(file, load(file))
    assert finding.message.startswith(said)
    assert finding.location == "layers.edge.certificate"


def test_a_wildcard_certificate_is_for_every_name_below(file: Path) -> None:
    (file.parent / "crt").write_bytes(certificate(OWN, name="*.example.org"))
    assert not weaknesses(file, load(file))


def test_a_key_for_logging_in_may_lie_on_another_computer(file: Path) -> None:
    file.write_text(TEXT + "ssh: {key: id}\n")
    assert [each.location for each in weaknesses(file, load(file))] == ["ssh.key"]
    (file.parent / "id").symlink_to("/dev/zero")
    assert refused(file).startswith("cluster.yaml:6:12: ssh.key: 'id' is a device or pipe")


def test_no_release_has_the_cluster_file_or_a_key_that_it_names(file: Path) -> None:
    """People keep them where the application is, and a site may serve all that is there."""
    file.write_text(TEXT.replace("source: src", "source: .").replace("layers:", "ssh: {key: src/login}\nlayers:"))
    for name in ("cluster.yaml~", ".cluster.yaml.swp", "key.bak", "#key#", "src/login", "src/login.old"):
        (file.parent / name).write_bytes(key_pem(OWN))
    (file.parent / "src/another name of the key").hardlink_to(file.parent / "key")
    (file.parent / "src/monkey.bak").write_text("no secret")
    spec = load(file)
    tree = tree_of(file, spec, spec.sources["app"])
    assert [name for name, _, _ in tree] == ["src/monkey.bak", "src/x.py"]
    (finding,) = weaknesses(file, spec)
    assert finding.location == "layers.app.source"
    file.write_text(file.read_text() + "# It says more now.\n")
    assert load(file).sources == spec.sources, "what is no part of a release makes no new one"
