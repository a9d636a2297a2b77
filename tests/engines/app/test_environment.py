"""References in the option ``environment``, and the variables that it may override."""

from dataclasses import replace
from datetime import UTC, datetime
from io import StringIO
from ipaddress import IPv4Network
from pathlib import Path

import pytest

from holdfast.common.debian import STABLE
from holdfast.config.load import load
from holdfast.config.options.folders import builder_id
from holdfast.config.spec import Spec
from holdfast.core.contract.parts import fill_values
from holdfast.core.design.design import make_design, weaknesses
from holdfast.engines.app.recipes import recipe
from holdfast.state.authority import now
from holdfast.state.rotation import Phase
from holdfast.state.staging_copies import Staging
from holdfast.state.vault import Vault
from holdfast.testing.lab.cluster_copy import rewrite_for_lab
from tests.support.applications import file
from tests.support.cli import Desk
from tests.support.cluster_files import build_spec, cluster_file

PROGRAM, IMAGE = "source: web, command: serve", "image: example.org/web:1"
LOGIN = "LOGIN: '@@DB_USER@@:@@DB_PASSWORD@@@@@DB_HOST@@'"


def text_of(environment: str, options: str = PROGRAM) -> str:
    app = f"app: {{{options}, secrets: [SALT], environment: {{{environment}}}}}"
    return cluster_file(f"edge: {{}}, {app}, database: {{}}, cache: {{}}", hosts="a")


def spec_of(environment: str, options: str = PROGRAM) -> Spec:
    return replace(build_spec(text_of(environment, options)), secret_variables={"app": ("TOKEN",)})


def variables(spec: Spec, member: str = "app@a", name: str = "app") -> dict[str, str]:
    lines = file(make_design(spec), member, f"/etc/holdfast/{name}.env").replace("@@=@@", "@").splitlines()
    return {line.partition("=")[0]: line.partition("=")[2][1:-1] for line in lines}


@pytest.mark.parametrize(
    ("entry", "value"),
    [
        (LOGIN, "app:@@database/app@@@127.0.0.1"),
        ("DB_HOST: '@@DB_HOST@@:@@DB_PORT@@'", "127.0.0.1:5000"),
        ("REDIS: '@@CACHE_USER@@ @@CACHE_PASSWORD@@ @@CACHE_PORT@@'", "app @@cache/app@@ 5002"),
        ("APP_KEY: 'base64:@@SALT@@'", "base64:@@app/salt@@"),
        ("TOKEN: 'Bearer @@TOKEN@@'", "Bearer @@given/app/token@@"),
        ("TOKEN: none", "@@given/app/token@@"),
        ("HOST: example.org", "example.org"),
        ("BIND: '@@HOST@@:@@PORT@@', HOST: example.org, PORT: 443", "10.5.0.1:8000"),
        ("USE_TLS: False", "False"),
        ("USE_TLS: true", "true"),
    ],
)
def test_a_value_arrives_without_a_finding(entry: str, value: str) -> None:
    assert variables(spec_of(entry))[entry.partition(":")[0]] == value
    assert not [finding for finding in weaknesses(spec_of(entry)) if "environment" in finding.location]


def test_a_secret_is_quoted_once_and_never_taken_for_a_reference(tmp_path: Path) -> None:
    design = make_design(spec_of("AUTH: '$ @@TOKEN@@ @@pki/ca.key@@'"))
    values = Vault(tmp_path / "vault.json", {"given/app/token": '"\\\n@@SALT@@'}).values_for(design, now())
    text = fill_values(file(design, "app@a", "/etc/holdfast/app.env"), values)
    assert 'AUTH="\\$ \\"\\\\\n@@SALT@@ @@pki/ca.key@@"\n' in text
    assert 'TOKEN="\\"\\\\\n@@SALT@@"\n' in text


def test_a_rewritten_file_keeps_the_spelling_of_a_boolean() -> None:
    copy = rewrite_for_lab(text_of("USE_TLS: False"), Path("/shop/cluster.yaml"), IPv4Network("10.77.0.0/24"))
    assert variables(build_spec(copy.text))["USE_TLS"] == "False"


def test_a_reference_follows_a_rotation() -> None:
    found = variables(replace(spec_of(LOGIN), rotation=Phase.ACCEPT))
    assert found["LOGIN"] == f"{found['DB_USER']}:{found['DB_PASSWORD']}@127.0.0.1"
    assert found["DB_USER"] != "app"


def test_a_staging_copy_gets_nothing_of_production() -> None:
    spec = spec_of(f"{LOGIN}, PORT: 8000, AUTH: '@@TOKEN@@', REDIS: '@@CACHE_URL@@'")
    found = variables(replace(spec, stagings={"app": Staging("s.example.org", "a")}), "staging@a", "app-staging_app")
    assert found["LOGIN"] == "app:@@app-staging_app/database/app@@@127.0.0.1"
    assert found["PORT"] != "8000"
    assert not {"AUTH", "REDIS"} & found.keys()


def test_no_secret_reaches_a_build_or_the_command_line_of_a_container() -> None:
    build = recipe(spec_of(f"{LOGIN}, MODE: fast", f"{PROGRAM}, build: [make]").layers["app"], STABLE, lambda _: "")
    assert build
    assert build.environment == {"MODE": "fast"}
    assert "LOGIN" not in file(make_design(spec_of(LOGIN, IMAGE)), "app@a", "/etc/systemd/system/app.service")


@pytest.mark.parametrize("options", [IMAGE, PROGRAM])
def test_a_build_has_the_firewall_rules_of_its_application(options: str) -> None:
    design = make_design(spec_of("", options))
    (table,) = design.hook_results(lambda engine: engine.releases.build_rules, "app").values()
    chain = table[table.index("chain of-app {") :].removesuffix("}\n")
    assert chain in file(design, "firewall@a", "/etc/holdfast/outgoing.nft")
    assert f"skuid {builder_id(design.spec.layers['app'])} jump of-app" in table
    assert 'skuid "' not in table, "no user exists before the first apply"


def test_php_listens_where_the_edge_expects_it() -> None:
    design = make_design(spec_of("HOST: example.org, PORT: 443", "source: web, php: ."))
    assert "Listen 10.5.0.1:8000" in file(design, "app@a", "/etc/app/apache.conf")


@pytest.mark.parametrize("entry", ["PORT: 3000", "HOST: localhost"])
def test_an_address_that_the_edge_does_not_use_is_reported(entry: str) -> None:
    assert f"layers.app.environment.{entry[:4]}" in [finding.location for finding in weaknesses(spec_of(entry))]


@pytest.mark.slow
def test_a_declared_secret_is_not_taken_for_a_misspelling(desk: Desk) -> None:
    Path("cluster.yaml").write_text(text_of("DB_PASS: '@@DB_PASS@@'", "source: examples/shop, command: serve"))
    findings = desk.holdfast("check")[1]
    assert "the secret DB_PASS has not been set" in findings
    assert "holdfast secret set DB_PASS" in findings
    assert "did you mean" not in findings


@pytest.mark.slow
def test_an_unknown_reference_is_refused_until_the_secret_is_set(desk: Desk) -> None:
    Path("cluster.yaml").write_text(text_of("LOGIN: '@@DB_PASWORD@@'", "source: examples/shop, command: serve"))
    code, findings, _ = desk.holdfast("check")
    assert (code, "DB_PASWORD" in findings) == (0, True), "without a vault, as in CI, it may be a secret"
    assert desk.holdfast("plan")[0]
    Vault(Path(".holdfast/vault.json"), {"given/other/db_pasword": "of another application"}).save()
    assert desk.holdfast("check")[0] == 0, "before the first apply, secrets may still be missing"
    assert desk.holdfast("plan")[0]
    vault = Vault.beside(Path("cluster.yaml"))
    vault.values_for(make_design(load(Path("cluster.yaml"))), datetime.now(UTC))
    vault.save()
    for command in (["check"], ["plan"], ["apply", "-y"], ["release", "-y"]):
        code, _, error = desk.holdfast(*command)
        assert code
        assert "cluster.yaml:3:" in error
        assert "'DB_PASSWORD'?" in error
    assert "DB_PASWORD" not in desk.holdfast("status")[2]
    desk.monkeypatch.setattr("sys.stdin", StringIO("a secret"))
    assert desk.holdfast("secret", "set", "DB_PASWORD")[0] == 0
    assert desk.holdfast("check")[0] == 0
