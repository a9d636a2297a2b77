"""The replication backlog takes nothing from the room for data, and the host reserves both."""

import pytest

from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File
from holdfast.engines.cache.valkey.spec import new_defaults
from holdfast.engines.memory_claims import memory_claims
from tests.support.cluster_files import build_design

TEXT = "name: shop\nhosts: {a: 10.5.0.1, b: 10.5.0.2, c: 10.5.0.3}\nlayers: {cache: {%s}}\n"


@pytest.mark.parametrize(
    ("options", "limit_mb", "backlog_mb"),
    [("maxmemory: 4096kb", 5, 1), ("maxmemory: 32mb", 36, 4), ("maxmemory: 2gb", 2080, 32), ("", 256, 32)],
)
def test_the_backlog_is_added_to_a_size_from_the_file(options: str, limit_mb: int, backlog_mb: int) -> None:
    design = build_design(TEXT % options)
    text = "".join(part.content for part in design.parts[Member("valkey", "a")] if isinstance(part, File))
    assert f"\nmaxmemory {limit_mb * 2**20}\n" in text
    assert f"\nrepl-backlog-size {backlog_mb}mb\n" in text
    assert memory_claims(design.spec, "a")["cache"]["least_mb"] == limit_mb
    effects = [default.effect for default in new_defaults(design.spec, design.spec.layers["cache"])]
    assert any(f"{backlog_mb} MB more" in effect for effect in effects) == bool(options)


def test_a_server_without_replicas_needs_no_backlog() -> None:
    parts = build_design(TEXT % "maxmemory: 32mb, hosts: [a]").parts[Member("valkey", "a")]
    assert any("\nmaxmemory 32mb\n" in part.content for part in parts if isinstance(part, File))
