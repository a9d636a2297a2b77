"""memcached: what it is told, what it costs, and what its answers mean."""

from ipaddress import IPv4Network
from pathlib import PurePath

import pytest

from holdfast.config.errors import SpecError
from holdfast.config.validation.refusals import refuse_unsafe_applications
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File
from holdfast.core.contract.probes import Output, Reading, State
from holdfast.core.design.design import Design, weaknesses
from holdfast.core.status.judgement import DEGRADED
from holdfast.core.status.status import derive_status
from holdfast.engines.cache.memcached.faults import read_flush_count
from holdfast.testing.drills.faults.catalogue import scenarios
from holdfast.testing.lab.cluster_copy import rewrite_for_lab
from tests.support.cluster_files import build_design

TEXT = """\
name: office
hosts: {a: 10.5.0.1, b: 10.5.0.2, c: 10.5.0.3}
layers:
  app: {hosts: [a], source: shop, command: python3 -m shop}
  cache: {}
  pages: {kind: cache, engine: memcached, maxmemory: 2gb, hosts: [b, c], unencrypted: true}
"""
SILENT = TEXT.replace(", unencrypted: true", "")
TUNNELLED = "wireguard: true\n" + SILENT.replace("10.5.0.", "198.51.100.")


def settings(made: Design, member: Member) -> list[str]:
    parts = made.parts[member]
    text = next(part.content for part in parts if isinstance(part, File) and part.path == "/etc/memcached.conf")
    return [line for line in text.splitlines() if not line.startswith("#")]


def test_it_listens_on_its_own_address_with_the_memory_it_was_given() -> None:
    told = settings(build_design(TEXT), Member("pages", "c"))
    assert {"-l 10.5.0.3", "-p 11211", "-U 0", "-m 2048"} <= set(told)


def test_memory_is_a_size() -> None:
    with pytest.raises(SpecError, match="maxmemory of layer pages must be a size such as 256mb"):
        build_design(TEXT.replace("2gb", "2tb"))


def refusal_of(text, folder):
    """Return why `check` refuses a file; "" if it does not. Other commands accept it, as a design is made."""
    (folder / "cluster.yaml").write_text(text)
    try:
        refuse_unsafe_applications(folder / "cluster.yaml", build_design(text))
    except SpecError as error:
        return str(error)
    return ""


@pytest.mark.parametrize(("app", "cache"), [("a", "b"), ("a", "a, b"), ("a, b", "a"), ("a, b", "a, b")])
def test_traffic_between_hosts_is_refused_with_the_ways_out(app, cache, tmp_path):
    said = refusal_of(SILENT.replace("[a]", f"[{app}]").replace("[b, c]", f"[{cache}]"), tmp_path)
    assert "app would reach pages on another host without encryption" in said
    for way_out in ("engine: valkey", "`wireguard: true`", "one host", "`unencrypted: true`"):
        assert way_out in said


@pytest.mark.parametrize(
    "text", [SILENT.replace("[b, c]", "[a]"), SILENT.replace("[a]", "[a], cache: cache"), TUNNELLED]
)
def test_no_line_is_needed_where_nothing_could_be_read(text, tmp_path):
    assert refusal_of(text, tmp_path) == ""


def test_the_copy_for_a_lab_is_valid_without_the_tunnel(tmp_path):
    copy = rewrite_for_lab(TUNNELLED, PurePath("/office/cluster.yaml"), IPv4Network("10.9.0.0/24"))
    assert not build_design(copy.text).spec.wireguard
    assert refusal_of(copy.text, tmp_path) == ""


def test_check_says_what_a_server_takes_with_it() -> None:
    (found,) = (each for each in weaknesses(build_design(TEXT).spec) if "no copies" in each.message)
    assert "loses 1/2 of the keys" in found.message
    assert found.location == "b, c"


def test_a_cluster_without_it_is_degraded_and_not_down() -> None:
    made = build_design(TEXT)
    readings = {
        each: Reading(State.DOWN if each.component == "pages" else State.OK, reason="killed") for each in made.members
    }
    assert derive_status(made, readings).health == DEGRADED


def test_the_drill_empties_every_server_and_no_other_host() -> None:
    made = build_design(TEXT)
    (drill,) = (each for each in scenarios(made) if each.name == "pages-flush")
    assert [(each.fault, each.target) for each in drill.faults] == [("pages-flush", "everyone")]


@pytest.mark.parametrize(
    ("output", "evidence"),
    [
        (Output(0, "STAT cmd_flush 2\r\nEND\r\n"), "its counter cmd_flush is at 2"),
        (Output(0, "STAT cmd_flush 0\r\nEND\r\n"), ""),
        (Output(1, stderr="Connection refused"), ""),
    ],
)
def test_only_a_server_that_was_emptied_is_evidence(output: Output, evidence: str) -> None:
    assert read_flush_count(output) == evidence
