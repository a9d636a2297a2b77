"""The vault and the cluster's own certificate authority."""

import json
import stat
from datetime import timedelta
from pathlib import Path

import pytest

from holdfast.core.design.design import make_design
from holdfast.state.authority import now
from holdfast.state.vault import Vault, VaultError
from tests.support.toy_engines import TOYS, spec

DESIGN = make_design(spec(), TOYS)


def test_values_stay_the_same_once_saved(tmp_path: Path) -> None:
    vault = Vault.beside(tmp_path / "cluster.yaml")
    values = vault.values_for(DESIGN, now())
    vault.save()
    again = Vault.beside(tmp_path / "cluster.yaml")
    kept = again.values_for(DESIGN, now())
    # A certificate is made for the server that needs one, and kept there.
    assert {name for name in values if kept[name] != values[name]} == {f"pki/{host}.pem" for host in "abc"}
    assert not again.has_unsaved_changes
    assert again.id == vault.id
    assert len(values["store/admin"]) == 32
    assert values["store/admin"].isalnum()


def test_the_vault_is_for_its_owner_only_and_the_ca_for_everybody(tmp_path: Path) -> None:
    vault = Vault.beside(tmp_path / "cluster.yaml")
    vault.values_for(DESIGN, now())
    vault.save()
    assert stat.S_IMODE(vault.path.stat().st_mode) == 0o600
    assert stat.S_IMODE(vault.path.parent.stat().st_mode) == 0o700
    assert "BEGIN CERTIFICATE" in (vault.path.parent / "ca.crt").read_text()
    assert [path.name for path in vault.path.parent.iterdir() if path.name.startswith("tmp")] == []


def test_years_later_only_what_signs_is_made_anew(tmp_path: Path) -> None:
    vault = Vault.beside(tmp_path / "cluster.yaml")
    before = vault.values_for(DESIGN, now())
    after = vault.values_for(DESIGN, now() + timedelta(days=8.5 * 365))
    changed = {name for name in before if before[name] != after[name] and not name.endswith(".pem")}
    issuers = {f"pki/{host}/issuer.{kind}" for host in "abc" for kind in ("crt", "key")}
    assert changed == issuers | {"pki/ca.crt", "pki/people.crt"}


def test_a_broken_vault_is_an_error_that_names_the_file(tmp_path: Path) -> None:
    (tmp_path / ".holdfast").mkdir()
    (tmp_path / ".holdfast" / "vault.json").write_text("{")
    with pytest.raises(VaultError, match=r"vault\.json cannot be read"):
        Vault.beside(tmp_path / "cluster.yaml")


def test_what_must_be_hidden_is_known(tmp_path: Path) -> None:
    vault = Vault.beside(tmp_path / "cluster.yaml")
    values = vault.values_for(DESIGN, now())
    vault.save()
    hidden = vault.secret_names()
    assert hidden[values["store/admin"]] == "store/admin"
    assert values["pki/a/issuer.key"] in hidden
    assert values["pki/a/issuer.crt"] not in hidden
    assert json.loads(vault.path.read_text())["vault/id"] not in hidden
