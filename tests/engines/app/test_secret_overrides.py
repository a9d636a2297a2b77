"""A secret takes the place of a layer's variable only if the cluster file says so."""

import io
from dataclasses import replace

import pytest

from holdfast.common.errors import Exit
from holdfast.config.validation.references import find_reference_problems
from holdfast.core.design.design import Design
from holdfast.engines.app.environment import environment_variables
from tests.support.cli import Desk
from tests.support.cluster_files import build_spec, cached_design

FILE = """\
name: shop
hosts: {a: 10.0.0.11}
layers:
  app: {source: site, command: serve, OPTIONS}
  database: {engine: ENGINE}
  cache: {}
"""


def design_with(secret: str, options: str, engine: str = "postgres") -> Design:
    spec = build_spec(FILE.replace("OPTIONS", options).replace("ENGINE", engine))
    return cached_design(replace(spec, secret_variables={"app": (secret,)}))


@pytest.mark.parametrize(
    ("secret", "options", "engine"),
    [
        ("DATABASE_URL", "", "postgres"),
        ("DATABASE_URL", "", "galera"),
        ("DB_HOST", "", "galera"),
        ("CACHE_URL", "", "postgres"),
        ("PORT", "", "postgres"),
        ("REDIS_URL", "environment: {REDIS_URL: '@@CACHE_URL@@'}", "postgres"),
        ("CACHE_HOST", "environment: {REDIS_HOST: '@@CACHE_HOST@@'}", "postgres"),
        ("DATABASE_URL", "environment: {DATABASE_URL: '@@DATABASE_URL@@&pool=5'}", "postgres"),
        ("OTHER", "secrets: [DB_PASSWORD]", "postgres"),
    ],
)
def test_a_silent_override_is_refused(secret: str, options: str, engine: str) -> None:
    assert len(find_reference_problems(design_with(secret, options, engine))) == 1


@pytest.mark.parametrize(
    ("secret", "options"),
    [
        ("DATABASE_URL", "database: none"),
        ("DATABASE_URL", "environment: {DATABASE_URL: '@@DATABASE_URL@@'}"),
        ("DB_PASSWORD", "environment: {DB_PASSWORD: unset}"),
        ("SECRET_KEY", "secrets: [SECRET_KEY]"),
        ("CACHE_HOST", ""),
    ],
)
def test_an_override_that_the_file_allows_reaches_the_application(secret: str, options: str) -> None:
    design = design_with(secret, options)
    assert find_reference_problems(design) == []
    assert f"given/app/{secret.lower()}" in environment_variables(design.context_of("app"))[secret]


@pytest.mark.slow
def test_it_is_refused_when_it_is_set_and_when_the_layer_comes_later(desk: Desk) -> None:
    def set_database_url() -> int:
        desk.monkeypatch.setattr("sys.stdin", io.StringIO("postgres://old.example.org/shop"))
        return desk.holdfast("secret", "set", "DATABASE_URL")[0]

    assert (set_database_url(), desk.holdfast("secret", "list")[1]) == (Exit.USAGE, "no secrets are set\n")
    file = desk.folder / "cluster.yaml"
    text = file.read_text()
    file.write_text(text.replace("command:", "database: none, command:"))
    assert set_database_url() == Exit.OK
    file.write_text(text)
    for command in (("check",), ("apply", "-y"), ("release", "-y")):
        exit_code, _, said = desk.holdfast(*command)
        assert (exit_code != Exit.OK, "holdfast secret remove DATABASE_URL" in said) == (True, True)
    assert desk.holdfast("secret", "remove", "DATABASE_URL")[0] == desk.holdfast("check")[0] == Exit.OK
