"""A cache whose servers share the data out, beside one that is led: clients speak to all of its servers."""

import re

import pytest

from holdfast.config.errors import SpecError
from holdfast.config.spec import ShardedOptions
from holdfast.core.contract.component import Component
from holdfast.core.contract.context import Declaration, Flow, Offer
from holdfast.core.contract.kinds import CacheShardTerms
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File, Unit
from holdfast.core.design.design import Design, make_design
from holdfast.core.registry import registry
from holdfast.core.status.status import derive_status
from holdfast.testing.drills.faults.catalogue import faults_of
from holdfast.testing.drills.faults.targets import resolve_target
from tests.support.cluster_files import build_spec

TOY = Component(
    name="toy",
    kind="cache",
    options=ShardedOptions,
    declare=lambda _spec, _layer, _host: Declaration((Offer(CacheShardTerms(), 4000),)),
    build=lambda _context: (Unit("toy.service"),),
)
KNOWN = {**registry(), "toy": TOY}
TEXT = """\
name: office
hosts: {a: 10.5.0.1, b: 10.5.0.2, c: 10.5.0.3}
layers:
  app: {hosts: [a], source: shop, command: python3 -m shop}
  cache: {}
  big-pages: {kind: cache, engine: toy, hosts: [b, c]}
"""


def design(text: str = TEXT) -> Design:
    return make_design(build_spec(text, KNOWN), KNOWN)


def environment(made: Design) -> str:
    parts = made.parts[Member("app", "a")]
    return next(part.content for part in parts if isinstance(part, File) and part.path.endswith("app.env"))


def test_an_application_is_told_of_all_its_servers_and_may_connect_to_them() -> None:
    made = design()
    assert 'BIG_PAGES_SERVERS="10.5.0.2:4000,10.5.0.3:4000"\n' in environment(made)
    assert 'CACHE_URL="redis://' in environment(made)
    assert [flow for flow in made.flows if flow.port == 4000] == [
        Flow("a", host, "tcp", 4000, "app uses cache-shard of big-pages") for host in ("b", "c")
    ]


def test_alone_it_needs_no_router() -> None:
    made = design(re.sub("  cache: .*\n", "", TEXT).replace("big-pages:", "cache:"))
    assert 'CACHE_SERVERS="10.5.0.2:4000,10.5.0.3:4000"\n' in environment(made)
    assert "CACHE_URL" not in environment(made)
    assert "haproxy" not in made.components


def test_its_faults_are_aimed_at_a_host_that_has_it() -> None:
    made = design()
    (kill,) = (fault for fault in faults_of(made) if fault.name == "big-pages-kill")
    assert resolve_target(kill.target, made, derive_status(made, {}), lambda names: names[-1]) == ("c",)


@pytest.mark.parametrize(
    ("before", "after", "said"),
    [
        ("{hosts: [a], ", "{environment: {BIG_PAGES_SERVERS: x}, ", "BIG_PAGES_SERVERS is set by the layer itself"),
        ("  cache: {}", "  cache: {engine: toy}", "layer cache is a second cache with engine toy, beside big-pages"),
    ],
)
def test_what_would_be_ambiguous_is_refused(before: str, after: str, said: str) -> None:
    assert before in TEXT
    with pytest.raises(SpecError, match=said):
        design(TEXT.replace(before, after))
