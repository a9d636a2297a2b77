"""WireGuard: its rules, the choice among a peer's keys, and how public keys travel between hosts."""

import asyncio
import json
from dataclasses import replace
from pathlib import Path

import pytest

from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Output, State
from holdfast.core.contract.warnings import Code
from holdfast.core.design.layout import layout_of
from holdfast.core.errors import RunError
from holdfast.core.host_changes.transition import refuse_tunnel_switch
from holdfast.core.preflight.network import check_mtu_black_holes
from holdfast.core.preflight.types import Connectivity, Route
from holdfast.engines.system.firewall.build import render_incoming_table
from holdfast.engines.system.wireguard.build import FOLLOWER_UNIT, SETTINGS
from holdfast.engines.system.wireguard.readings import read_tunnel
from holdfast.engines.system.wireguard.service import tunnel
from holdfast.features.audit import ports
from holdfast.features.sites.findings import site_findings
from holdfast.state.rotation import Phase
from tests.support.cluster_files import build_design
from tests.support.wireguard import SWITCH, Mesh, meshed

SITES = """
name: shop
wireguard: true
sites: {north: {}, south: {standby: true}}
hosts: {a: 203.0.113.2, b: 203.0.113.3, c: 203.0.113.4, z: {public: 198.51.100.9, site: south}}
layers: {database: {}}
"""


def test_only_the_tunnel_is_open_to_the_public_addresses_of_hosts() -> None:
    table = render_incoming_table(build_design(SITES).contexts[Member("firewall", "z")]).splitlines()
    assert [line.split()[:6] for line in table if "203.0.113." in line] == [
        ["ip", "saddr", f"203.0.113.{number}", "udp", "dport", "51820"] for number in (2, 3, 4)
    ]
    assert "the sites communicate over 51820/udp" in [each.message for each in site_findings(build_design(SITES))]


def test_an_audit_tries_public_addresses_and_expects_there_what_everybody_gets() -> None:
    design, a = build_design(SITES), build_design(SITES).spec.host("a")
    attempts = ports.scan_targets(design, {"a": {22}, "b": {22}})
    assert {address for address, _ in attempts[""]} == {host.public for host in design.spec.hosts}
    assert {(a.address, 2379), (a.public, 2379)} <= set(attempts["b"])
    taken = {"b": frozenset({(a.address, 2379), (a.public, 22), (a.public, 2379)})}
    found = ports.judge_ports(design, {}, ports.PortScan(attempts, taken))
    assert [(each.hosts, each.subject) for each in found] == [(("a",), "2379/tcp")]


@pytest.mark.parametrize(
    ("keys", "heard", "wanted"),
    [
        ("", (), {}),
        ("old", (), {"old": "10.0.0.2/32"}),
        ("old new", (), {"old": "10.0.0.2/32", "new": ""}),
        ("old new", ("old",), {"old": "10.0.0.2/32", "new": ""}),
        ("old new", ("old", "new"), {"old": "", "new": "10.0.0.2/32"}),
    ],
)
def test_an_address_goes_to_a_new_key_once_that_is_heard(
    keys: str, heard: tuple[str, ...], wanted: dict[str, str]
) -> None:
    own, peer = (
        tunnel.TunnelHost("a", "10.0.0.1", "203.0.113.2", "own"),
        tunnel.TunnelHost("b", "10.0.0.2", "203.0.113.3", keys),
    )
    settings = tunnel.TunnelSettings("wg", 51820, 1340, 24, (), own, (peer,))
    assert tunnel.allowed_addresses(settings, dict.fromkeys(heard, 1)) == wanted
    text = tunnel.render_configuration(settings, "private", dict.fromkeys(heard, 1))
    # wg refuses an empty list, and a call to a key that is not in use could cross that key's first handshake.
    assert text.count("AllowedIPs") == text.count("PersistentKeepalive = 25") == bool(keys)


def test_a_silent_peer_is_a_warning_only() -> None:
    said = json.dumps({"differs": "", "handshakes": {"b": 130, "c": 181, "z": None}})
    reading = read_tunnel(Output(0, said), port=51820)
    assert reading.state is State.OK
    assert reading.warnings[Code.TUNNEL_PEER_SILENT].startswith("no handshake with c, z:")


@pytest.fixture
def mesh(tmp_path: Path) -> Mesh:
    made = Mesh(tmp_path)
    made.apply(meshed())
    return made


def test_a_plan_makes_no_key(tmp_path: Path) -> None:
    mesh = Mesh(tmp_path)
    assert not mesh.plan(meshed()).is_empty
    assert not any(each.keys for each in mesh.keyed.values())


@pytest.mark.slow
def test_one_apply_introduces_all_hosts(mesh: Mesh) -> None:
    mesh.assert_all_know_each_other()
    assert mesh.plan(meshed()).is_empty


@pytest.mark.slow
def test_the_key_of_a_host_that_is_away_stays(mesh: Mesh) -> None:
    mesh.down.add("c")
    assert asyncio.run(replace(mesh.cluster(meshed()), excluded_hosts=frozenset("c")).plan()).is_empty


@pytest.mark.slow
def test_a_new_host_does_not_wait_for_those_that_are_left_out(
    mesh: Mesh, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    mesh.rent("b")
    cluster = replace(mesh.cluster(meshed()), excluded_hosts=frozenset("ac"))
    asyncio.run(cluster.apply(asyncio.run(cluster.plan())))
    for name in ("SETTINGS", "FOLDER", "SKIPPED_HOSTS_FILE", "PEERS_REACHED_MARKER"):
        monkeypatch.setattr(tunnel, name, tmp_path / name)
    tunnel.SETTINGS.write_text(mesh.keyed["b"].files[SETTINGS])
    tunnel.generate_keys(mesh.keyed["b"].left_out)
    tunnel.confirm_peers_reachable()
    assert tunnel.PEERS_REACHED_MARKER.exists()


@pytest.mark.slow
def test_a_replaced_host_has_a_new_key_and_nobody_the_old_one(mesh: Mesh) -> None:
    mesh.rent("b")
    assert {each.member.host for each in mesh.plan(meshed()).changes if each.key == f"file:{SETTINGS}"} == set("abc")
    mesh.apply(meshed())
    mesh.assert_all_know_each_other()


@pytest.mark.slow
def test_hosts_that_come_and_go_are_learnt_and_forgotten(mesh: Mesh) -> None:
    mesh.rent("d")
    mesh.apply(meshed("bcd"))
    mesh.assert_all_know_each_other("bcd")
    assert mesh.plan(meshed("bcd")).is_empty


@pytest.mark.slow
def test_a_rotation_that_is_cut_off_goes_on_one_host_at_a_time(mesh: Mesh) -> None:
    old = {host: each.keys[0] for host, each in mesh.keyed.items()}
    mesh.apply(meshed(phase=Phase.ACCEPT))
    mesh.assert_all_know_each_other()
    mesh.keyed["b"].fails_at = SWITCH
    with pytest.raises(RunError):
        mesh.apply(meshed(phase=Phase.SWITCH))
    assert [len(each.keys) for each in mesh.keyed.values()] == [1, 2, 2]
    assert all(FOLLOWER_UNIT in each.running for each in mesh.keyed.values())
    mesh.keyed["b"].fails_at = ""
    mesh.apply(meshed(phase=Phase.SWITCH))
    mesh.apply(meshed(phase=Phase.REVOKE))
    mesh.assert_all_know_each_other()
    assert not any(old[host] in each.keys or FOLLOWER_UNIT in each.running for host, each in mesh.keyed.items())


@pytest.mark.slow
@pytest.mark.parametrize("words", ["a and b have the same key", "something other than public keys"])
def test_a_host_cannot_write_what_it_likes_into_the_files_of_others(mesh: Mesh, words: str) -> None:
    mesh.keyed["b"].keys = mesh.keyed["a"].keys if "same" in words else ['", "address": "10.213.0.1']
    with pytest.raises(RunError, match=words):
        mesh.plan(meshed())


@pytest.mark.slow
def test_a_host_cannot_claim_the_key_of_an_absent_one(mesh: Mesh) -> None:
    mesh.keyed["c"].keys = mesh.keyed["b"].keys
    with pytest.raises(RunError, match="b and c have the same key"):
        asyncio.run(replace(mesh.cluster(meshed()), excluded_hosts=frozenset("b")).plan())


@pytest.mark.slow
def test_a_running_cluster_cannot_leave_its_tunnel(mesh: Mesh) -> None:
    with pytest.raises(RunError, match="cannot be switched off"):
        mesh.plan(replace(meshed(), wireguard=False))


def test_a_running_cluster_cannot_get_a_tunnel() -> None:
    with pytest.raises(RunError, match="cannot be switched on"):
        refuse_tunnel_switch(replace(layout_of(build_design(SITES)), wireguard=False), build_design(SITES))


@pytest.mark.parametrize(("passes_bytes", "refuses"), [(1400, False), (1380, True)])
def test_the_preflight_refuses_only_a_way_too_narrow_for_the_tunnel(passes_bytes: int, refuses: bool) -> None:
    reaches = {"a": Connectivity((), (Route("z", 1500, passes_bytes, 0.02, 30, 0),))}
    assert [each.fails_preflight for each in check_mtu_black_holes(build_design(SITES).spec, reaches)] == [refuses]
