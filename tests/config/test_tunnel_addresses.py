"""Addresses with `wireguard: true`, and hosts that are refused without it."""

from ipaddress import IPv4Address

import pytest

from holdfast.config.errors import SpecError
from holdfast.config.spec import Spec
from tests.support.cluster_files import build_spec

THREE = "a: 203.0.113.2, b: 198.51.100.7, c: {public: 203.0.113.90, zone: west}"
SITES = "sites: {north: {}, south: {standby: true}}"


def read(hosts: str, more: str = "wireguard: true") -> Spec:
    return build_spec(f"name: shop\nhosts: {{{hosts}}}\nlayers: {{database: {{}}}}\n{more}\n")


def test_a_bare_address_is_the_public_one_and_the_other_follows_from_the_name() -> None:
    spec = read(THREE)
    assert spec.wireguard
    assert [host.public for host in spec.hosts] == ["203.0.113.2", "198.51.100.7", "203.0.113.90"]
    # These very ones: a running cluster has them.
    assert [host.address for host in spec.hosts] == ["10.213.143.182", "10.213.211.120", "10.213.236.226"]


def test_no_other_host_and_no_new_public_address_moves_a_host() -> None:
    alone = read("b: 203.0.113.77").host("b").address
    assert read(THREE).host("b").address == alone
    assert read(f"{THREE}, aa: {{public: 203.0.113.3, address: 10.213.0.1}}").host("b").address == alone
    assert (
        read(f"{THREE}, z: {{public: 203.0.113.4, site: south}}", f"wireguard: true\n{SITES}").host("b").address
        == alone
    )


def test_each_site_has_a_network_of_its_own() -> None:
    spec = read(f"{THREE}, z: {{public: 203.0.113.4, site: south}}", f"wireguard: true\n{SITES}")
    assert [str(site.network) for site in spec.sites] == ["10.213.0.0/16", "10.214.0.0/16"]
    assert IPv4Address(spec.host("z").address) in spec.sites[1].network


def test_a_given_network_or_address_is_used() -> None:
    assert all(
        each.address.startswith("10.9.8.") for each in read(THREE, "wireguard: true\nnetwork: 10.9.8.0/24").hosts
    )
    assert str(read("a: {public: 203.0.113.2, address: 10.9.8.1}").network) == "10.9.8.0/24"


def test_one_server_talks_to_nobody_and_needs_no_tunnel() -> None:
    assert read("a: 203.0.113.2", "").host("a").address == "203.0.113.2"


@pytest.mark.parametrize(
    ("hosts", "more", "words"),
    [
        (
            "a: 203.0.113.2, b: 198.51.100.7, c: 9.9.9.9",
            "",
            "a, b, c would talk over public .* write `wireguard: true`",
        ),
        ("a: 10.0.0.2, z: {address: 203.0.113.4, site: south}", SITES, "z would talk over public addresses"),
        ("a: {public: 203.0.113.2}", "", "missing key 'address' in host a"),
        ("a: {address: 10.213.0.1}", "wireguard: true", "missing key 'public' in host a"),
        ("a: {address: 203.0.113.2, public: 203.0.113.2}", "wireguard: true", "must be private"),
        (
            f"{THREE}, d: 203.0.113.2",
            "wireguard: true",
            "duplicate public address 203.0.113.2: host a already has it",
        ),
        (
            "a: {public: 203.0.113.2, address: 10.213.211.120}, b: 203.0.113.3, c: 203.0.113.4",
            "wireguard: true",
            "give it another",
        ),
    ],
)
def test_one_fault_is_told_with_its_place(hosts: str, more: str, words: str) -> None:
    with pytest.raises(SpecError, match=f"^cluster.yaml:2:.*{words}.*$"):
        read(hosts, more)


def test_a_floating_address_inside_the_tunnel_is_refused() -> None:
    layers = "edge: {vip: 10.213.0.100}, app: {source: shop, command: shop}"
    with pytest.raises(SpecError, match=r"^cluster.yaml:4:\d+: vip 10.213.0.100 lies inside the tunnel.*$"):
        build_spec(f"name: shop\nwireguard: true\nhosts: {{{THREE}}}\nlayers: {{{layers}}}\n")
