"""Two sites in the file and in the design."""

from functools import cache

import pytest

from holdfast.design.design import Design, make_design
from holdfast.design.errors import SpecError
from holdfast.design.parse import parse
from holdfast.model.member import Member
from holdfast.model.spec import Spec

FILE = """
name: shop
sites: {north: {}, south: {standby: true}}
hosts: {a: 10.91.0.11, b: 10.91.0.12, c: 10.91.0.13, z: {address: 10.92.0.11, site: south}}
layers:
  edge: {vip: 10.91.0.100, hosts: [a, b]}
  app: {source: shop, command: shop}
  database: {}
  cache: {}
"""


def spec_of(text: str) -> Spec:
    return parse(text, "cluster.yaml", lambda *_: "0" * 64)


@cache
def design() -> Design:
    return make_design(spec_of(FILE))


def test_a_member_sees_its_own_site_as_the_cluster() -> None:
    north, south = (design().contexts[Member("etcd", host)] for host in "az")
    assert [host.name for host in north.peers] == ["a", "b", "c"]
    assert [host.name for host in south.peers] == ["z"]
    assert (north.spec.entry.vip, south.spec.entry.vip) == ("10.91.0.100", None)
    assert south.spec.layers["edge"].hosts == ("z",)
    assert south.spec.at("north") == north.spec


@pytest.mark.slow
@pytest.mark.parametrize(
    ("old", "new", "said"),
    [
        ("standby: true", "", "one of them is the standby"),
        ("site: south", "site: sooth", "site sooth of host z is not in sites"),
        (", site: south", "", "site south has no host"),
        ("10.92.0.11", "10.91.0.14", "overlap"),
        ("10.91.0.13", "10.92.0.13", "outside the network 10.91.0.0/24"),
        ("standby: true", "standby: true, vip: 10.91.0.9", "outside the network 10.92.0.0/24"),
        ("cache: {}", "cache: {engine: memcached}", "cannot follow to a second site"),
    ],
)
def test_what_cannot_be_two_sites_is_refused(old: str, new: str, said: str) -> None:
    with pytest.raises(SpecError, match=said):
        spec_of(FILE.replace(old, new))
