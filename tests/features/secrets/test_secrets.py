"""Secrets that an operator gives to an application: known to the vault and to the application, and to nobody else."""

import io
import json
import subprocess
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
from holdfast.engines.app.service.oci_hook import add_variables
from holdfast.engines.app.units import variables_program
from holdfast.state.vault import Vault, VaultError
from tests.support.cli import Desk, Settled
from tests.support.fake_machine import Machine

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
        ("x", ("1key",), "not a valid variable name"),
        ("x", ("KEY=1",), "give only the name"),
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


DOTENV = "low=1\nLOW=2\nEMPTY=\nTEXT='a\n$b'\nDATABASE_URL=postgres://old.example.org/db\nDEBUG=true\n"


def import_secrets(desk, text, *words):
    desk.monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(text.encode())))
    return desk.holdfast("secret", "import", *words)


def test_values_from_heroku_and_from_windows_are_stored_as_written(desk):
    assert import_secrets(desk, '{"PEPPER": "a\\\\b it\'s!", "DATABASE_URL": "postgres://old/db"}')[0] == Exit.OK
    assert give(desk, "\ufeffhunter2\r\n", "KEY")[0] == Exit.OK
    file = desk.folder / "cluster.yaml"
    assert load(file).secret_variables == {"app": ("KEY", "PEPPER")}
    assert Vault.beside(file).operator_secrets_of("app", ("KEY", "PEPPER")) == {
        "KEY": "hunter2",
        "PEPPER": "a\\b it's!",
    }


def test_imported_variables_reach_the_process_natively_and_in_a_container(desk):
    file = desk.folder / "cluster.yaml"
    file.write_text(file.read_text().replace("  app: {", "  app: {environment: {DEBUG: false}, "))
    code, _, said = import_secrets(desk, DOTENV)
    assert (code, "provides them: DATABASE_URL" in said, "): DEBUG" in said) == (Exit.OK, True, True)
    assert give(desk, "", "none", "--empty")[0] == Exit.OK
    text = environment(desk.folder)
    assert "old.example.org" not in text
    (desk.folder / "app.env").write_text(text)
    (desk.folder / "with-variables").write_text(variables_program().content)
    native = subprocess.check_output(("sh", "-c", "sh with-variables env -0 3<app.env"), text=True).split("\0")
    container = {}
    add_variables(container, text)
    for variables in (native, container["env"]):
        assert {"low=1", "LOW=2", "EMPTY=", "none=", "TEXT=a\n$b", "DEBUG=false"} <= set(variables)
    assert Vault.beside(file).operator_secrets_of("app", ("EMPTY", "low")) == {"EMPTY": "", "low": "1"}
    assert desk.holdfast("secret", "remove", "low")[0] == Exit.OK
    assert load(file).secret_variables == {"app": ("EMPTY", "LOW", "TEXT", "none")}


@pytest.mark.parametrize(
    ("text", "words", "why"),
    [
        ("", (), "standard input has no variable"),
        ("A=1\nhunter2\n", (), "standard input:2:1: "),
        ("", ("missing.env",), "missing.env: no such file"),
        ("A=hunter2\n", ("--apply",), "add --yes"),
    ],
)
def test_an_import_that_fails_stores_nothing(desk, text, words, why):
    desk.machines["a"].live = "an earlier release"
    before = desk.files()
    code, printed, said = import_secrets(desk, text, *words)
    assert (code != Exit.OK, why in said, "hunter2" in printed + said, desk.files()) == (True, True, False, before)


def test_a_secret_goes_live_with_one_command(desk):
    state = Settled._state

    def with_real_environment(machine, part):
        return (Machine._state if part["key"] == "file:/etc/holdfast/app.env" else state)(machine, part)

    def act(machine, member, part):
        if part["key"] == "file:/etc/holdfast/app.env":
            machine.files[part["path"]] = part["content"]

    desk.monkeypatch.setattr(Settled, "_state", with_real_environment)
    desk.monkeypatch.setattr(Settled, "_do", act)
    assert give(desk, "one", "token", "--apply", "-y")[0] == Exit.OK
    assert all('token="one"' in machine.files["/etc/holdfast/app.env"] for machine in desk.machines.values())
    assert desk.holdfast("plan", "--exit-code")[0] == Exit.OK
    assert desk.holdfast("secret", "remove", "token", "--apply", "-y")[0] == Exit.OK
    assert not any("token" in machine.files["/etc/holdfast/app.env"] for machine in desk.machines.values())
    assert desk.holdfast("plan", "--exit-code")[0] == Exit.OK
