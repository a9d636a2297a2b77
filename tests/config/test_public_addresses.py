"""What strangers and a host that was taken over can try on servers with public addresses."""

import base64
import socket
from pathlib import Path
from unittest.mock import ANY, Mock

import pytest

from holdfast.cli import terminal
from holdfast.common.errors import UsageError
from holdfast.core.contract.member import Member
from holdfast.core.design.design import make_design
from holdfast.core.errors import RunError
from holdfast.engines.edge.keepalived.build import PEER_PORT
from holdfast.engines.edge.keepalived.service.peers import Peers, PeerSockets
from holdfast.engines.system.firewall.build import render_incoming_table, render_outgoing_table
from holdfast.testing.lab import provider_rules, topology
from holdfast.testing.lab.plan import Topology
from holdfast.testing.lab.steps import check_topology
from tests.support.cluster_files import build_design, build_spec
from tests.support.lab.providers import spec_on_page
from tests.support.lab_plans import VIP, a_plan
from tests.support.wireguard import Mesh, meshed

KEYS = [base64.b64encode(bytes([number]) * 32).decode() for number in (1, 2, 3)]


def test_the_address_of_a_host_counts_only_on_the_interface_that_leads_there() -> None:
    text = "name: shop\nhosts: {a: 10.0.0.2, b: 10.0.0.3, c: 10.0.0.4}\nlayers: {database: {}}\n"
    table = render_incoming_table(build_design(text).contexts[Member("firewall", "a")])
    assert "ip saddr { 10.0.0.3, 10.0.0.4 } fib saddr . iif oif missing counter drop" in table


def outgoing_of(text: str) -> str:
    layers = "layers: {edge: {vip: 10.0.0.9}, app: {source: shop, command: run}, database: {}}\n"
    design = build_design(f"name: shop\n{text}\n{layers}")
    return render_outgoing_table(design.contexts[Member("firewall", "a")])


def elements(table: str, name: str) -> list[str]:
    return table.partition(f"set {name} ")[2].partition("= { ")[2].partition(" }")[0].split(", ")


def test_an_application_reaches_no_engine_at_the_other_site_or_at_a_public_address() -> None:
    table = outgoing_of(
        "sites: {north: {}, south: {standby: true}}\n"
        "hosts: {a: 10.0.0.2, b: {address: 10.0.0.3, public: 203.0.113.3}, c: 10.0.0.4,\n"
        "  z: {address: 10.1.0.2, site: south}}"
    )
    assert elements(table, "members") == ["10.0.0.2", "10.0.0.3", "10.0.0.4", "10.0.0.9", "203.0.113.3", "10.1.0.2"]


def test_an_application_sends_no_datagram_to_an_engine_and_reads_no_metadata_over_ipv6() -> None:
    table = outgoing_of("hosts: {a: 10.0.0.2, b: 10.0.0.3, c: 10.0.0.4}")
    assert str(PEER_PORT) in elements(table, "closed")
    assert "ip6 daddr { fd00:42::42, " in table


def test_the_tunnel_s_own_packets_pass_the_rules_for_applications() -> None:
    text = "name: shop\nwireguard: true\nhosts: {a: 203.0.113.2, b: 203.0.113.3}\n"
    spec = build_spec(text + "layers: {edge: {}, app: {source: shop, command: run}}\n")
    table = render_outgoing_table(make_design(spec).contexts[Member("firewall", "a")])
    assert elements(table, "members") == [host.address for host in spec.hosts]
    assert "51820" not in table


@pytest.mark.parametrize(
    ("advert", "sender"),
    [(b"\x31", "10.0.0.3"), (b"\x31\x08\x64", "10.0.0.3"), (b"\x31\x07\x64", "10.0.0.9")],
    ids=["too short", "another router", "a stranger"],
)
def test_a_foreign_advert_is_ignored_and_ends_no_watch(advert: bytes, sender: str) -> None:
    ip_header, adverts, peers = b"\x45" + bytes(19), Mock(socket.socket), Mock(Peers)
    own_packet = (ip_header + b"\x31\x07\x5a", ("10.0.0.3", 0))
    adverts.recvfrom.side_effect = [(ip_header + advert, (sender, 0)), own_packet, BlockingIOError]
    sockets = Mock(adverts=adverts, pings=None, peers=peers, router_id=7, peer_by_address={"10.0.0.3": "b"})
    PeerSockets.read_pending(sockets)
    peers.record_advert.assert_called_once_with("b", 0x5A, ANY)


@pytest.mark.slow
@pytest.mark.parametrize("keys", [["B" * 43 + "="], KEYS])
def test_no_host_gives_the_others_keys_that_they_cannot_load(keys: list[str], tmp_path: Path) -> None:
    mesh = Mesh(tmp_path)
    mesh.apply(meshed())
    mesh.keyed["b"].keys = keys
    with pytest.raises(RunError, match="something other than public keys"):
        mesh.plan(meshed())


def test_the_words_of_a_server_do_not_steer_the_terminal(capsys: pytest.CaptureFixture[str]) -> None:
    for show in (terminal.print_error, terminal.say):
        show("a runs \x1b]52;c;AAAA\x07\x9b2J\nDebian")
        assert capsys.readouterr().err == "a runs ]52;c;AAAA2J\nDebian\n"


def test_a_lab_runs_no_command_that_moves_a_real_address() -> None:
    text = spec_on_page(Topology.NAT)
    vip = build_spec(text).edge.vip or ""
    real = build_spec(text.replace(vip, "192.88.99.1"))
    with pytest.raises(UsageError, match="is a real address"):
        check_topology(Path("f"), real, Topology.NAT)


def test_only_the_uplink_s_own_address_leaves_a_lab() -> None:
    plan = a_plan(Topology.ROUTED)
    to, source = provider_rules.render_firewall(plan).partition("priority srcnat + 1;\n")[2].splitlines()[:2]
    assert VIP in to
    assert f"ip saddr != {topology.plan_uplink(plan).machines[0].address} drop" in source
