"""The hook that leads customers to a host or a site."""

import json
from pathlib import Path

import pytest

from holdfast.config.errors import SpecError
from holdfast.config.options.announce import Announce
from holdfast.core.contract.member import Member
from holdfast.engines.edge.announcer.build import make_settings
from holdfast.engines.edge.announcer.service.announce import main
from holdfast.host.hooks import masked_last_line
from tests.support.cluster_files import build_design, build_spec
from tests.support.sites import FILE, design


@pytest.mark.slow
def test_a_site_announces_once_in_each_of_its_terms_and_until_that_works(tmp_path: Path) -> None:
    key, term, calls, file = (tmp_path / name for name in ("key", "term", "calls", "settings"))
    command = f'grep -q good "$HOLDFAST_KEY_FILE"; echo $HOLDFAST_SITE $HOLDFAST_TERM $HOLDFAST_ADDRESS >> {calls}'
    designed = make_settings(design().contexts[Member("nginx", "z")], Announce(command=command, dry_run="true"))
    file.write_text(json.dumps(designed | {"state": str(tmp_path), "key": str(key), "in_charge": str(term)}))
    key.write_text("expired")
    assert main("announce", str(file)) == 0
    term.write_text("2\n")
    assert main("announce", str(file)) == 1
    key.write_text("good")
    for number in "224":
        term.write_text(number)
        assert main("announce", str(file)) == 0
    assert calls.read_text() == "south 2 10.92.0.11\nsouth 4 10.92.0.11\n"


def test_a_hook_that_prints_its_key_does_not_get_it_into_the_status() -> None:
    assert masked_last_line("trying\nbad token 'abcDEF123+/456'\n", "Token: abcDEF123+/456\n") == "bad token '***'"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("announce", "said"),
    [
        ("{key: k}", "one of `provider`, `command` and `dns`"),
        ("{provider: hetzner}", "a `key` for `provider`"),
        ("{provider: hetzner, key: k, endpoint: 'https://192.0.2.1/v1'}", "without a path"),
        ("{provider: hetzner, key: k, endpoint: 'http://192.0.2.1'}", "an `endpoint` with https://"),
        ("{command: move, dry_run: show, endpoint: 'https://192.0.2.1'}", "a `provider` for its `endpoint`"),
        ("{provider: hetzner, key: k}", "no address to move"),
        ("{dns: 192.0.2.53, key: k, is_here: look}", "a `command` for `is_here`"),
        ("{command: move}", "`command` and `dry_run` together"),
        ("{dns: 192.0.2.53}", "a `key` for `dns`"),
        ("{dns: 192.0.2.53, key: k}", "no name to update"),
        ("{command: move, dry_run: show}", "a and b would each direct traffic"),
    ],
)
def test_a_hook_that_cannot_work_is_refused(announce: str, said: str) -> None:
    with pytest.raises(SpecError, match=said):
        build_spec(FILE.replace("vip: 10.91.0.100", f"announce: {announce}"))


def test_a_hook_that_can_ask_moves_only_what_is_elsewhere(tmp_path: Path) -> None:
    where, calls, file = (tmp_path / name for name in ("where", "calls", "settings"))
    hook = Announce(command=f"echo z | tee {where} >> {calls}", is_here=f"grep -qx z {where}", dry_run="true")
    designed = make_settings(design().contexts[Member("nginx", "z")], hook)
    file.write_text(json.dumps(designed | {"state": str(tmp_path), "key": str(file), "in_charge": ""}))
    assert main("announce", str(file)) == 1, "exit code 2 is no answer"
    for found, moves in (("a", 1), ("z", 1), ("b", 2)):
        where.write_text(found)
        assert main("announce", str(file)) == 0
        assert len(calls.read_text().split()) == moves


@pytest.mark.slow
@pytest.mark.parametrize(("south", "by_term"), [("203.0.113.7", True), ("203.0.113.8", False)])
def test_sites_take_turns_only_at_an_address_that_they_share(south: str, by_term: bool) -> None:
    text = FILE.replace("vip: 10.91.0.100", "vip: 203.0.113.7, announce: {provider: hetzner, key: k}")
    context = build_design(text.replace("standby: true", f"standby: true, vip: {south}")).contexts[
        Member("announcer", "z")
    ]
    assert context.spec.edge.announce
    assert bool(make_settings(context, context.spec.edge.announce)["in_charge"]) is by_term


def test_dns_names_the_public_addresses_of_hosts_in_a_tunnel() -> None:
    text = """name: shop
wireguard: true
sites: {north: {}, south: {standby: true}}
hosts: {a: 203.0.113.11, b: 203.0.113.12, z: {public: 198.51.100.11, site: south}}
layers:
  edge: {announce: {dns: 192.0.2.53, key: k}}
  app: {source: shop, command: serve, domains: [shop.example.org]}
"""
    context = build_design(text).contexts[Member("announcer", "a")]
    assert context.spec.edge.announce
    assert make_settings(context, context.spec.edge.announce)["addresses"] == ["203.0.113.11", "203.0.113.12"]
