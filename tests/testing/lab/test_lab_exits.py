"""A lab uses no real storage, mail service, alert receiver, authority, name server or provider."""

from pathlib import Path

import pytest

from holdfast.common.errors import UsageError
from holdfast.core.opening import open_cluster
from holdfast.state.vault import FOLDER, LAB_KEY_FILE
from holdfast.testing.lab.command import lab_up
from holdfast.testing.lab.exits import find_lab_exits
from holdfast.testing.lab.plan import Topology
from tests.support.cluster_files import build_spec
from tests.support.lab import acme, command_provider, site_traffic
from tests.support.lab.providers import PAGES, furnished, spec_on_page

OWN = "acme_server: 'https://10.90.45.1:14000/dir'"


def found(text: str) -> list[str]:
    return [each.split()[0].strip("`") for each in find_lab_exits(build_spec(text), lambda _: "secret")]


def test_the_files_of_the_lab_s_own_tests_stay_inside() -> None:
    for text in (acme.SPEC, command_provider.SPEC, site_traffic.SPEC, *map(spec_on_page, PAGES)):
        assert found(text) == []


@pytest.mark.parametrize(
    ("options", "refused"),
    [
        ("acme_server: ''", ["acme"]),
        ("acme_server: 'https://10.90.45.1.example.org/dir'", ["acme"]),
        (f"{OWN}, acme_dns: {{server: 10.90.45.1, key: k}}", []),
        (f"{OWN}, acme_dns: {{server: 10.1.1.53, key: k}}", ["acme_dns"]),
        (f"{OWN}, acme_dns: {{command: set-record}}", ["acme_dns"]),
        (f"{OWN}, announce: {{provider: hetzner, key: k}}", ["announce"]),
        (f"{OWN}, announce: {{command: move 10.90.45.100, dry_run: look, key: k}}", ["announce"]),
        (f"{OWN}, announce: {{command: 'curl https://api.example.org', dry_run: look}}", ["announce"]),
        (f"{OWN}, announce: {{command: 'true', dry_run: 'true'}}", []),
    ],
)
def test_what_leads_outside_is_named(options: str, refused: list[str]) -> None:
    assert found(acme.SPEC.replace(OWN, options)) == refused


def test_a_lab_never_gets_the_key_of_the_real_certificate() -> None:
    text = "name: shop\nhosts: {a: 10.0.0.11}\nlayers:\n  edge: {certificate: shop.crt, key: shop.key}\n"
    assert found(f"{text}  app: {{package: shop, command: shop}}\n") == ["certificate"]


def test_it_is_refused_before_a_lab_is_made_and_when_it_is_added_later(tmp_path: Path) -> None:
    file = furnished(tmp_path, spec_on_page(Topology.LAYER2).replace("{vip:", "{acme: o@example.org, vip:")).file
    with pytest.raises(UsageError, match="would order real certificates"):
        lab_up(file, network=Topology.LAYER2)
    key = tmp_path / FOLDER / LAB_KEY_FILE
    assert not key.exists()
    open_cluster(file)
    key.parent.mkdir(parents=True, exist_ok=True)
    key.touch()
    with pytest.raises(UsageError, match="would order real certificates"):
        open_cluster(file)


SERVICES = """
name: shop
hosts: {a: 10.0.0.11, b: 10.0.0.12, c: 10.0.0.13}
mail: {server: SERVER, sender: web@example.org}
layers:
  database: {}
  backup:
    to:
      - s3: {endpoint: 'SERVER:9000', bucket: backups, access_key: a, secret_key: k}
      - sftp: {server: SERVER, user: a, path: /a, key: k, known_hosts: k}
  metrics:
    heartbeat: url
    alerts:
      - slack: url
      - teams: url
      - webhook: url
      - mail: {to: [a@b.org], server: 'SERVER:25', sender: a@b.org}
"""


@pytest.mark.parametrize(("server", "count"), [("10.0.0.1", 0), ("10.0.1.1", 8), ("10.0.0.1.example.org", 8)])
def test_every_service_must_be_in_the_lab(server: str, count: int) -> None:
    spec = build_spec(SERVICES.replace("SERVER", server))
    texts = {"k": "secret", "url": f"https://10.0.0.1@{server}/secret\n"}
    objections = list(find_lab_exits(spec, texts.__getitem__))
    assert len(objections) == count
    assert "secret" not in "".join(objections)
