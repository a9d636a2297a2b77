"""Certificates: who may sign what, and how a server renews its own without anybody; `openssl` decides."""

import json
import os
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import serialization

from holdfast.core.contract.parts import Certificate, File, value_mark
from holdfast.core.manifest import serialize_for_act, serialize_for_look
from holdfast.core.service import act, certificates, look
from holdfast.engines.system.pki.build import CERTIFICATES_DIR
from holdfast.engines.system.pki.service import renew
from holdfast.host import certificates as stored
from holdfast.host.errors import HostError
from holdfast.host.files import digest_of
from holdfast.state import authority
from holdfast.state.authority import (
    CertifiedKey,
    constrain_authority,
    issue_certificate,
    new_authority,
    new_issuer,
    now,
    renew_authority,
)
from tests.support.tls import accepts

WANTED = Certificate("pki/host/a", "a", ("a", "localhost"), ("10.0.0.1", "127.0.0.1"))
OTHER = Certificate("pki/host/b", "b", ("b", "localhost"), ("10.0.0.2", "127.0.0.1"))
Data = dict[str, Any]


def loaded(pem: str) -> x509.Certificate:
    return x509.load_pem_x509_certificate(pem.encode())


# The authorities


def test_a_certificate_is_for_server_and_client_and_names_its_host(tmp_path: Path) -> None:
    root = new_authority("toy", now())
    pair = issue_certificate(root, WANTED, now())
    found = loaded(pair.certificate).extensions
    names = found.get_extension_for_class(x509.SubjectAlternativeName).value
    assert names.get_values_for_type(x509.DNSName) == ["a", "localhost"]
    assert {str(each) for each in names.get_values_for_type(x509.IPAddress)} == {"10.0.0.1", "127.0.0.1"}
    assert len(list(found.get_extension_for_class(x509.ExtendedKeyUsage).value)) == 2
    assert accepts(tmp_path, root, pair.certificate)


@pytest.mark.parametrize(
    ("names", "good"),
    [
        (WANTED, True),
        (Certificate("x", "a", ("a",), ("10.0.0.1",)), True),
        (OTHER, False),
        (Certificate("x", "a", ("b",), ("10.0.0.1",)), False),
        (Certificate("x", "a", ("a",), ("10.0.0.2",)), False),
        (Certificate("x", "a", ("a",), ("fd00::1",)), False),
        # No name but the common one, which a few old clients still look at.
        (Certificate("x", "b"), False),
    ],
)
def test_a_host_can_sign_for_itself_only(names: Certificate, good: bool, tmp_path: Path) -> None:
    root = new_authority("toy", now())
    issuer = new_issuer(root, WANTED, now())
    assert accepts(tmp_path, root, issue_certificate(issuer, names, now()).certificate + issuer.certificate) is good


def test_a_host_cannot_make_another_authority(tmp_path: Path) -> None:
    root = new_authority("toy", now())
    issuer = new_issuer(root, WANTED, now())
    for second, names in ((new_issuer(issuer, OTHER, now()), WANTED), (new_issuer(issuer, WANTED, now()), OTHER)):
        leaf = issue_certificate(second, names, now())
        assert not accepts(tmp_path, root, leaf.certificate + second.certificate + issuer.certificate)


def test_what_people_import_is_good_for_the_names_in_use_only(tmp_path: Path) -> None:
    root = new_authority("toy", now())
    shown = CertifiedKey(constrain_authority(root, (WANTED,), "", now()), root.key)
    strange = Certificate("x", "bank.example", ("bank.example",), ("10.0.0.9",))
    issuer = new_issuer(root, WANTED, now())
    renewed = issue_certificate(issuer, WANTED, now()).certificate + issuer.certificate
    chains = (
        issue_certificate(root, WANTED, now()).certificate,
        renewed,
        issue_certificate(root, strange, now()).certificate,
    )
    assert [accepts(tmp_path, shown, chain) for chain in chains] == [True, True, False]
    # It stays as it was imported, until a name comes or goes.
    assert constrain_authority(root, (WANTED,), shown.certificate, now()) == shown.certificate
    assert accepts(
        tmp_path, CertifiedKey(constrain_authority(root, (WANTED, strange), shown.certificate, now()), ""), chains[2]
    )


@pytest.mark.parametrize(("years", "same"), [(0, True), (7.5, True), (8.5, False)])
def test_the_authority_is_signed_anew_in_time(years: float, same: bool) -> None:
    root = new_authority("toy", now())
    assert (renew_authority(root, now() + timedelta(days=365 * years)) == root) is same


def test_an_issuer_is_made_anew_for_other_names_and_with_its_authority() -> None:
    first, second = new_authority("toy", now()), new_authority("toy", now())
    issuer = new_issuer(first, WANTED, now())
    assert authority.can_renew(issuer, WANTED, first)
    assert not authority.can_renew(issuer, OTHER, first)
    assert not authority.can_renew(issuer, WANTED, second)
    assert not authority.can_renew(issuer, WANTED, renew_authority(first, now() + timedelta(days=365 * 8.5)))


# On a server


class Host:
    """A server's files in a temporary folder, where an apply and the daily renewal take turns."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.root = new_authority("toy", now())
        self.issuer = new_issuer(self.root, WANTED, now())
        self.ca = folder / "ca.crt"
        self.ca.write_text(self.root.certificate)
        self.reloaded: list[str] = []
        pem = File(str(folder / "host.pem"), f"{value_mark('pki/host/a.crt')}\n{value_mark('pki/host/a.key')}\n")
        self.parts = (WANTED, pem)

    def values(self, made: datetime) -> dict[str, str]:
        marks = {f"pki/host/a.{kind}": value_mark(f"pki/host/a.{kind}") for kind in ("crt", "key")}
        fresh = issue_certificate(self.root, WANTED, made)
        return marks | {"pki/host/a.pem": fresh.pem, f"{WANTED.issuer}.pem": self.issuer.pem}

    def apply(self, made: datetime | None = None) -> None:
        """Do all that a look finds; the certificate is from another day, if wanted."""
        values = self.values(made or now())
        wanted = [part for part in self.parts if self.states()[serialize_for_look(part, values)["key"]] != "same"]
        parts = [serialize_for_act(part, values) for part in wanted]
        for part in parts:
            part |= {"unit": "engine.service", "effect": "reload"} if part["kind"] == "file" else {}
        act.answer({"remove": [], "stop": [], "members": [{"name": "pki@a", "parts": parts}]})

    def look(self) -> Data:
        return look.answer({"parts": [serialize_for_look(part, self.values(now())) for part in self.parts]})

    def states(self) -> dict[str, str]:
        return {key: found["state"] for key, found in self.look()["states"].items()}

    def served(self) -> str:
        return (self.folder / "host.pem").read_text()

    def days_left(self) -> int:
        return (loaded(self.served()).not_valid_after_utc - now()).days


@pytest.fixture
def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Host:
    if os.geteuid() != 0:
        pytest.skip("certificates and their keys are given to root")
    made = Host(tmp_path)
    ledger, folder = tmp_path / "state" / "ledger.json", tmp_path / "state" / "certificates"
    monkeypatch.setattr("holdfast.host.ledger.LEDGER", ledger)
    monkeypatch.setattr("holdfast.core.service.exclusive.LOCK", tmp_path / "act.lock")
    monkeypatch.setattr(stored, "FOLDER", folder)
    monkeypatch.setattr(act, "apply_units", lambda ledger, *_: ledger["owed"].clear())
    for name, path in {
        "FAILURE_FILE": folder / "failure",
        "AUTHORITIES": made.ca,
        "APPLY_LOCK": tmp_path / "lock",
    }.items():
        monkeypatch.setattr(renew, name, path)

    def reload(ledger: Data, unit: str) -> None:
        made.reloaded.append(ledger["owed"].pop(unit))

    monkeypatch.setattr(renew, "reload", reload)
    return made


def test_the_design_and_the_server_mean_the_same_folder() -> None:
    assert str(stored.FOLDER) == CERTIFICATES_DIR


def test_an_apply_brings_a_certificate_and_then_leaves_it_alone(host: Host) -> None:
    assert set(host.states().values()) == {"absent"}
    host.apply()
    assert set(host.states().values()) == {"same"}
    key = serialization.load_pem_private_key(host.served().encode(), None)
    assert key.public_key() == loaded(host.served()).public_key()


@pytest.mark.parametrize("age_days", [61, 365])
def test_a_host_renews_what_ends_soon_and_an_apply_sees_no_difference(host: Host, age_days: int) -> None:
    host.apply(now() - timedelta(days=age_days))
    before = host.served()
    assert renew.main() == 0
    assert host.served() != before
    assert host.days_left() >= 89
    assert accepts(host.folder, host.root, host.served())
    assert host.reloaded == ["reload"]
    found = host.look()
    assert {each["state"] for each in found["states"].values()} == {"same"}
    # What the ledger knows is what is there: neither drift nor a file that was "changed by hand".
    written = {path: entry["sha256"] for path, entry in found["ledger"]["files"].items()}
    assert written == {path: digest_of(Path(path)) for path in written}


def test_on_most_days_nothing_happens(host: Host) -> None:
    host.apply(now() - timedelta(days=59))
    before = host.served()
    assert renew.main() == 0
    assert (host.served(), host.reloaded) == (before, [])


@pytest.mark.slow
def test_an_apply_renews_what_the_host_could_not(host: Host) -> None:
    host.apply(now() - timedelta(days=61))
    found = host.look()["states"]
    assert found["certificate:pki/host/a"]["reason"].startswith("expires ")
    assert found[f"file:{host.folder}/host.pem"]["reason"] == "its certificate is reissued"
    host.apply()
    assert host.days_left() >= 89


@pytest.mark.parametrize("damaged", [False, True], ids=["all can be read", "one is damaged"])
def test_each_certificate_is_judged_by_its_own_end(host: Host, tmp_path: Path, damaged: bool) -> None:
    parts = []
    for name, age_days in (("good", 1), ("due", 61), ("ended", 91)):
        pem = issue_certificate(host.root, WANTED, now() - timedelta(days=age_days))
        own, issuer = stored.certificate_paths(name)
        own.parent.mkdir(parents=True, exist_ok=True)
        own.write_text("junk" if damaged and name == "ended" else pem.key + pem.certificate)
        issuer.write_text("issuer")
        parts.append({"key": name, "name": name, "issuer": digest_of(issuer), "renew_s": 30 * 86400.0})
    found = certificates.inspect_certificates(parts)
    assert found["good"] == {}
    assert found["due"]["reason"].startswith("expires ")
    assert found["ended"]["reason"].startswith("cannot be read" if damaged else "expires ")


def test_a_renewal_that_was_cut_off_is_finished_by_the_next(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    host.apply(now() - timedelta(days=61))
    before, whole = host.served(), renew.update_file

    def cut_off(*_: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(renew, "update_file", cut_off)
    with pytest.raises(KeyboardInterrupt):
        renew.main()
    assert host.served() == before
    monkeypatch.setattr(renew, "update_file", whole)
    assert renew.main() == 0
    assert host.served() != before
    assert host.reloaded == ["reload"]


def test_a_reload_that_failed_is_told_and_tried_again(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    host.apply(now() - timedelta(days=61))
    good = renew.reload

    def refuse(*_: object) -> None:
        raise HostError("systemctl reload-or-restart engine.service: it does not want to")

    monkeypatch.setattr(renew, "reload", refuse)
    assert renew.main() == 1
    assert "it does not want to" in renew.FAILURE_FILE.read_text()
    monkeypatch.setattr(renew, "reload", good)
    assert renew.main() == 0
    assert host.reloaded == ["reload"]
    assert not renew.FAILURE_FILE.exists()


def test_a_file_that_somebody_else_changed_is_left_to_an_apply(host: Host) -> None:
    host.apply(now() - timedelta(days=61))
    (host.folder / "host.pem").write_text("by hand\n")
    assert renew.main() == 0
    assert host.served() == "by hand\n"
    assert host.states()[f"file:{host.folder}/host.pem"] == "differs"


def test_a_certificate_that_nobody_would_accept_is_not_used(host: Host) -> None:
    host.apply(now() - timedelta(days=61))
    before = host.served()
    host.ca.write_text(new_authority("toy", now()).certificate)
    assert renew.main() == 1
    assert host.served() == before
    assert "openssl verify" in json.dumps(renew.FAILURE_FILE.read_text())
