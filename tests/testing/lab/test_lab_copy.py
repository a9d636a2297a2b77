"""A copy of a cluster file for a lab leads nowhere near production."""

from pathlib import Path

import pytest

from holdfast.common.errors import Exit
from holdfast.config.load import load, tree_of
from tests.support.cli import Desk

PRODUCTION = """
name: shop
hosts: {a: 192.0.2.11, b: {address: 192.0.2.12, zone: rack2, public: 203.0.113.12, ssh: ops-b}, c: 192.0.2.13}
ssh: {user: ops, jump: ops-bastion}
time_servers: [192.0.2.1]
layers:
  edge: {vip: 192.0.2.100, acme: ops@example.org, interface: bond0}
  app: {source: app, command: run, domains: [shop.example.org], environment: {RATE: 1.50},
        settings: {/etc/shop/shop.ini: shop.ini}}
  database: {}
  backup: {to: [{hosts: [c]}]}
  metrics: {alerts: [{slack: slack.url}], heartbeat: beat.url}
"""


@pytest.fixture
def desk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Desk:
    (tmp_path / "app").mkdir()
    for name, text in {"app/run": "", "shop.ini": "[shop]", "cluster.yaml": PRODUCTION}.items():
        (tmp_path / name).write_text(text)
    return Desk(tmp_path, monkeypatch, capsys)


def test_the_copy_needs_no_secret_and_names_nothing_of_production(desk: Desk) -> None:
    for _ in range(2):
        code, _, said = desk.holdfast("lab", "copy", "trial")
        assert code == Exit.OK, said
    assert "layers.backup.to" in said
    copy = desk.folder / "trial/cluster.yaml"
    assert [word for word in ("192.0.2", "203.0", "ops", "bond0", " to:", ".url") if word in copy.read_text()] == []
    assert "RATE: 1.50" in copy.read_text()
    spec = load(copy)
    assert (spec.host("b").address, spec.edge.vip) == ("10.77.0.12", "10.77.0.100")


def test_the_copy_of_a_tunnel_leads_to_no_public_address(desk: Desk) -> None:
    hosts = "{a: 203.0.113.2, b: {public: 198.51.100.3}}"
    (desk.folder / "cluster.yaml").write_text(f"name: x\nwireguard: true\nhosts: {hosts}\nlayers: {{cache: {{}}}}\n")
    assert desk.holdfast("lab", "copy", "trial", "--network", "172.30.0.0/16")[0] == Exit.OK
    assert {(host.address[:7], host.public) for host in load(desk.folder / "trial/cluster.yaml").hosts} == {
        ("172.30.", "")
    }


@pytest.mark.parametrize(
    ("words", "why"),
    [
        ((".",), "is not empty"),
        (("trial", "--network", "192.0.0.0/16"), "would make the real servers"),
        (("trial", "--network", "10.77.0.0/30"), "too small"),
        (("trial", "--network", "near"), "Invalid value"),
    ],
)
def test_a_copy_that_would_do_harm_is_refused(desk: Desk, words: tuple[str, ...], why: str) -> None:
    before = desk.files()
    code, _, said = desk.holdfast("lab", "copy", *words)
    assert code == Exit.USAGE
    assert why in said
    assert desk.files() == before


def test_a_cache_that_is_split_by_application_can_be_copied(desk: Desk) -> None:
    text = PRODUCTION.replace("  app: {", "  cache: {hosts: [a, b, c]}\n  store: {kind: app, ")
    (desk.folder / "cluster.yaml").write_text(text)
    assert desk.holdfast("lab", "copy", "trial")[0] == Exit.OK
    assert "cache.store" in load(desk.folder / "trial/cluster.yaml").layers


def test_production_s_keys_stay_out_of_the_lab_s_release(desk: Desk) -> None:
    layers = "{edge: {certificate: tls/shop.crt, key: tls/shop.key}, app: {source: ., command: run, exclude: [app]}}"
    (desk.folder / "cluster.yaml").write_text(f"name: shop\nhosts: {{a: 192.0.2.11}}\nlayers: {layers}\n")
    (desk.folder / "tls").mkdir()
    for name in ("shop.crt", "shop.key", "shop.key.bak"):
        (desk.folder / "tls" / name).write_text("production's")
    copy = desk.folder.with_name(f"{desk.folder.name}-trial") / "cluster.yaml"
    assert desk.holdfast("lab", "copy", str(copy.parent))[0] == Exit.OK
    spec = load(copy)
    assert [name for name, *_ in tree_of(copy, spec, spec.sources["app"])] == ["shop.ini"]
