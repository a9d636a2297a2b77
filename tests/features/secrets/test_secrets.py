"""Secrets that an operator gives to an application: known to the vault and to the application, and to nobody else."""

import io
import json
from datetime import UTC, datetime
from pathlib import Path

import pytest

from holdfast.common.errors import Exit
from holdfast.config.load import load, recipe_of
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File
from holdfast.core.design.design import make_design
from holdfast.core.manifest import render_content
from holdfast.core.service.variables import variable_digests
from holdfast.state.vault import Vault, VaultError
from tests.support.cli import Desk

KEY = 'sk_"live$\\ %i x`y'


def environment(folder: Path) -> str:
    """The environment file of the application as it travels to a server."""
    file = folder / "cluster.yaml"
    design = make_design(load(file))
    parts = {part.path: part for part in design.parts[Member("app", "a")] if isinstance(part, File)}
    return render_content(parts["/etc/holdfast/app.env"], Vault.beside(file).values_for(design, datetime.now(UTC)))


def give(desk: Desk, text: str, *words: str) -> tuple[int, str, str]:
    desk.monkeypatch.setattr("sys.stdin", io.StringIO(text))
    return desk.holdfast("secret", "set", *words)


def test_a_secret_reaches_the_application_and_no_output(desk: Desk) -> None:
    code, printed, said = give(desk, f"{KEY}\n", "STRIPE_KEY")
    assert code == Exit.OK
    listed = desk.holdfast("secret", "list", "-o", "json")[1]
    assert json.loads(listed)["secrets"] == {"app": ["STRIPE_KEY"]}
    applied = "".join(map(str, desk.holdfast("apply", "-y")))
    assert "live$" not in printed + said + listed + applied
    assert "STRIPE_KEY" in variable_digests(environment(desk.folder)), "a plan can name it"
    assert 'STRIPE_KEY="sk_\\"live\\$\\\\ %i x\\`y"\n' in environment(desk.folder)
    assert desk.holdfast("secret", "remove", "STRIPE_KEY")[0] == Exit.OK
    assert desk.holdfast("apply", "-y")[0] == Exit.OK
    assert "STRIPE_KEY" not in environment(desk.folder)


@pytest.mark.parametrize(
    ("text", "words", "why"),
    [
        ("", ("KEY",), "no value was given for KEY"),
        ("x", ("key",), "capital letters"),
        ("x", ("KEY", "--app", "news"), "no application news"),
    ],
)
def test_what_makes_no_sense_changes_nothing(desk: Desk, text: str, words: tuple[str, ...], why: str) -> None:
    before = desk.files()
    code, _, said = give(desk, text, *words)
    assert (code, desk.files()) == (Exit.USAGE, before)
    assert why in said


def test_what_installs_an_application_gets_what_the_file_names_and_no_more(desk: Desk) -> None:
    """Packages bring commands of their own, which run where the application is installed."""
    file = desk.folder / "cluster.yaml"
    for name in ("STRIPE_KEY", "NPM_TOKEN"):
        give(desk, "secret", name)
    (desk.folder / "examples/shop/requirements.txt").write_text("django\n")
    file.write_text(file.read_text().replace("  app: {", "  app: {build_secrets: [NPM_TOKEN, OTHER], "))
    spec = load(file)
    found = recipe_of(file, spec, spec.sources["app"])
    assert found
    assert found.secrets == ("NPM_TOKEN", "OTHER")
    vault = Vault.beside(file)
    assert vault.operator_secrets_of("app", found.secrets[:1]) == {"NPM_TOKEN": "secret"}
    with pytest.raises(VaultError, match="OTHER is not set: run holdfast secret set OTHER --app app"):
        vault.operator_secrets_of("app", found.secrets)
