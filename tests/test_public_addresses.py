"""What strangers and a host that was taken over can try on servers with public addresses."""

import base64
import socket
from pathlib import Path
from unittest.mock import Mock

import pytest

from holdfast.cli import terminal
from holdfast.cli.lab import _refuse_misfit
from holdfast.components.firewall.build import rules
from holdfast.components.keepalived.service.peers import Lines
from holdfast.design.design import make_design
from holdfast.design.parse import parse
from holdfast.lab import provider_rules, topology
from holdfast.lab.plan import Topology
from holdfast.model.errors import UsageError
from holdfast.model.member import Member
from holdfast.runner.errors import RunError
from lab.providers import spec_on_page
from test_lab_provider import VIP, a_plan
from test_wireguard import Mesh, meshed

KEYS = [base64.b64encode(bytes([number]) * 32).decode() for number in (1, 2, 3)]


def test_the_address_of_a_host_counts_only_on_the_interface_that_leads_there() -> None:
    text = "name: shop\nhosts: {a: 10.0.0.2, b: 10.0.0.3, c: 10.0.0.4}\nlayers: {database: {}}\n"
    table = rules(make_design(parse(text, "f", lambda *_: "0" * 64)).contexts[Member("firewall", "a")])
    assert "ip saddr { 10.0.0.3, 10.0.0.4 } fib saddr . iif oif missing counter drop" in table


def test_an_advert_that_is_too_short_ends_no_watch() -> None:
    adverts = Mock(socket.socket)
    adverts.recvfrom.side_effect = [(b"\x45" + bytes(20), ("10.0.0.3", 0)), BlockingIOError]
    lines = Mock(adverts=adverts, pings=None, router=7, names={"10.0.0.3": "b"})
    Lines.look(lines)
    lines.peers.hear.assert_not_called()


@pytest.mark.parametrize("keys", [["B" * 43 + "="], KEYS])
def test_no_host_gives_the_others_keys_that_they_cannot_load(keys: list[str], tmp_path: Path) -> None:
    mesh = Mesh(tmp_path)
    mesh.apply(meshed())
    mesh.keyed["b"].keys = keys
    with pytest.raises(RunError, match="something else than public keys"):
        mesh.plan(meshed())


def test_the_words_of_a_server_do_not_steer_the_terminal(capsys: pytest.CaptureFixture[str]) -> None:
    for show in (terminal.complain, terminal.say):
        show("a runs \x1b]52;c;AAAA\x07\x9b2J\nDebian")
        assert capsys.readouterr().err == "a runs ]52;c;AAAA2J\nDebian\n"


def test_a_lab_runs_no_command_that_moves_a_real_address() -> None:
    text = spec_on_page(Topology.NAT)
    vip = parse(text, "f", lambda *_: "0" * 64).entry.vip or ""
    real = parse(text.replace(vip, "192.88.99.1"), "f", lambda *_: "0" * 64)
    with pytest.raises(UsageError, match="is a real address"):
        _refuse_misfit(Path("f"), real, Topology.NAT)


def test_only_the_uplink_s_own_address_leaves_a_lab() -> None:
    plan = a_plan(Topology.ROUTED)
    to, source = provider_rules.firewall(plan).partition("priority srcnat + 1;\n")[2].splitlines()[:2]
    assert VIP in to
    assert f"ip saddr != {topology.uplink(plan).machines[0].address} drop" in source
