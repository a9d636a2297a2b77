"""Who may hold the floating address: faults as each edge host sees them, and the datagrams between hosts."""

import socket
import threading
import time
from collections.abc import Callable, Mapping

import pytest

from holdfast.engines.edge.keepalived.build import PEER_MEMORY_S
from holdfast.engines.edge.keepalived.service.gateway import (
    TAKEOVER_S,
    Gateway,
    GatewayVerdict,
    parse_default_gateway,
)
from holdfast.engines.edge.keepalived.service.peers import (
    ADVERT_SILENCE_S,
    ADVERT_VALID_S,
    FAST_QUERY_S,
    HOLDER_GRACE_S,
    RESIGN_PRIORITY,
    STANDBY_GRACE_S,
    Peers,
    PeerSockets,
    format_answer,
    parse_answer,
    poll_peers_forever,
)
from holdfast.engines.edge.keepalived.service.quorum import EdgeView, reason_to_yield

A, B, C = "abc"
OWN, VIP = "10.5.0.2", "10.5.0.100"
NOBODY: Mapping[str, float] = {}


def standby(told: Mapping[str, Mapping[str, float]], *, hears: bool = False, known: int = 3) -> str:
    """What b is told that holds nothing."""
    return reason_to_yield(B, EdgeView(None, hears, told, known))


def holder(told: Mapping[str, Mapping[str, float]], *, known: int = 3, held_s: float = 50.0) -> str:
    """What b is told that holds the address."""
    return reason_to_yield(B, EdgeView(held_s, False, told, known))


def test_a_holder_without_power_is_followed_at_once() -> None:
    assert standby({C: NOBODY}) == ""


def test_two_hosts_that_do_not_hear_each_other_believe_the_third() -> None:
    assert standby({C: {A: 50.0}}) == f"{A} holds the address (reported by {C}), but its adverts do not arrive here"
    assert standby({C: {A: 50.0}}, hears=True) == ""


def test_where_only_adverts_are_dropped_the_holder_says_so_itself() -> None:
    assert "by its own report" in standby({A: {A: 50.0}, C: NOBODY})
    assert "by its own report" in standby({A: {A: 50.0}}, known=2)


def test_a_host_that_is_cut_off_from_two_others_neither_takes_nor_keeps_the_address() -> None:
    assert "cut off" in standby({})
    assert "cut off" in holder({})
    assert holder({C: NOBODY}) == ""


@pytest.mark.parametrize("known", [1, 2, 3])
def test_who_reaches_nobody_believes_the_gateway(known: int) -> None:
    def why(witness: GatewayVerdict, held_s: float | None) -> str:
        return reason_to_yield(B, EdgeView(held_s, False, {}, known, witness))

    for held_s in (None, 50.0):
        assert why(GatewayVerdict.REACHABLE, held_s) == "", "the others are dead: this one serves at once"
        assert "neither another edge host nor the gateway" in why(GatewayVerdict.SILENT, held_s)
        assert "routes the address elsewhere" in why(GatewayVerdict.ELSEWHERE, held_s)


@pytest.mark.parametrize("known", [1, 2])
def test_one_of_two_serves_as_it_cannot_know(known: int) -> None:
    assert standby({}, known=known) == holder({}, known=known) == ""


def test_of_two_holders_the_younger_one_stays() -> None:
    """Its announcement is what neighbours remember."""
    assert A in holder({C: {A: 3.0, B: 50.0}}, held_s=50.0)
    assert holder({C: {A: 50.0, B: 3.0}}, held_s=3.0) == ""
    assert holder({C: {A: 0.2, B: 50.0}}) == "", "adverts settle that at once, and news of it may be late"
    assert [bool(reason_to_yield(own, EdgeView(5.0, False, {C: {A: 5.0, B: 5.0}}, 3))) for own in (A, B)] == [
        False,
        True,
    ]


class Host:
    """An edge host b among a, b, c, on a clock of its own."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.now_s, self.held_s = 1000.0, None  # type: float, float | None
        monkeypatch.setattr(time, "monotonic", lambda: self.now_s)
        self.peers = Peers(B, [A, C], lambda: self.held_s, PEER_MEMORY_S, Gateway(OWN, VIP, PEER_MEMORY_S))
        self.peers.record_answer(A, "holds", self.now_s)
        self.peers.record_answer(C, "holds", self.now_s)
        self.pass_by(2.0, adverts_of=A)

    def pass_by(self, for_s: float, adverts_of: str = "", **answers: str) -> str | None:
        """Let time pass, with the adverts of a holder and answers of others; the verdict at its end."""
        found, until_s = None, self.now_s + for_s
        while self.now_s < until_s - 0.001:
            self.now_s += 0.02
            if adverts_of:
                self.peers.record_advert(adverts_of, 220, self.now_s)
            for name, text in answers.items():
                self.peers.record_answer(name, text, self.now_s)
            found = self.peers.find_reason_to_yield(self.now_s)
        return found


@pytest.fixture
def host(monkeypatch: pytest.MonkeyPatch) -> Host:
    return Host(monkeypatch)


def test_the_verdict_is_there_before_a_standby_takes_over(host: Host) -> None:
    assert ADVERT_SILENCE_S + STANDBY_GRACE_S + FAST_QUERY_S < 0.24
    assert host.pass_by(ADVERT_SILENCE_S - 0.02, c=f"holds {A}=50") == ""
    assert host.pass_by(0.1, c=f"holds {A}=50") not in ("", None)
    assert host.pass_by(0.02, adverts_of=A) == ""


def test_answers_of_before_the_silence_say_nothing(host: Host) -> None:
    host.peers.record_answer(A, f"holds {A}=50", host.now_s)
    assert host.pass_by(0.24, c="holds") == ""


def test_nobody_tells_of_a_holder_that_has_fallen_silent(host: Host) -> None:
    assert host.peers.observed_holders(host.now_s).keys() == {A}
    host.pass_by(ADVERT_VALID_S + 0.01)
    assert host.peers.observed_holders(host.now_s) == {}
    host.peers.record_advert(A, 220, host.now_s)
    host.peers.record_advert(A, RESIGN_PRIORITY, host.now_s)
    assert host.peers.observed_holders(host.now_s) == {}


def test_a_holder_that_nobody_answers_gives_up(host: Host) -> None:
    host.held_s = 10.0
    assert host.pass_by(HOLDER_GRACE_S + 0.1, c="holds") == ""
    assert host.pass_by(HOLDER_GRACE_S - 0.1) == ""
    assert "cut off" in (host.pass_by(0.2) or "")


def test_who_is_alone_for_long_serves_again(host: Host) -> None:
    assert "cut off" in (host.pass_by(PEER_MEMORY_S - 3) or "")
    assert host.pass_by(4) == ""


def test_a_host_that_stood_still_knows_nothing_yet(host: Host) -> None:
    host.held_s = 10.0
    host.pass_by(1.0, a="holds", c="holds")
    host.now_s += 35
    host.peers.reset_after_stall(host.now_s)
    assert host.pass_by(0.1) is None


class Alone:
    """A host that has just lost all others, and what the gateway answers to its pings, 50 a second."""

    def __init__(self, held_s: float | None) -> None:
        self.gateway, self.held_s, self.now_s = Gateway(OWN, VIP, PEER_MEMORY_S), held_s, 1000.0
        self.gateway.record_reply(OWN, self.now_s - 1)
        if held_s:
            self.gateway.record_reply(VIP, self.now_s - 1)
        self.gateway.reset(self.now_s)

    def ping(self, for_s: float, *answered: str, one_in: int = 1) -> GatewayVerdict:
        """Ping for some time; each address misses all answers but one in so many, not the same ones."""
        for number in range(round(for_s * 50)):
            self.now_s += 0.02
            self.held_s = self.held_s and self.held_s + 0.02
            for place, address in enumerate((OWN, VIP) if self.held_s else (OWN,)):
                self.gateway.pings_sent[address] += 1
                if address in answered and (number + place) % one_in == 0:
                    self.gateway.record_reply(address, self.now_s)
        return self.gateway.verdict(self.now_s, 1000.0, self.held_s)


def test_the_gateway_leads_to_the_last_living_holder() -> None:
    assert Alone(50.0).ping(20.0, OWN, VIP) is GatewayVerdict.REACHABLE
    assert Alone(50.0).ping(5.0, OWN, VIP, one_in=2) is GatewayVerdict.REACHABLE, "half of all packets are lost"
    assert Alone(None).ping(0.06, OWN) is GatewayVerdict.REACHABLE, "a standby takes over without delay"


def test_the_gateway_leads_to_another_holder_as_soon_as_there_is_one() -> None:
    host = Alone(50.0)
    assert host.ping(0.2, OWN) is GatewayVerdict.ELSEWHERE
    host.held_s = None
    assert host.ping(PEER_MEMORY_S - 1, OWN) is GatewayVerdict.ELSEWHERE, (
        "what was given up is not taken back at once"
    )
    host.gateway.reset(host.now_s)
    assert host.ping(0.2, OWN) is GatewayVerdict.REACHABLE


def test_who_is_alone_for_longer_keeps_the_address_whatever_the_gateway_does() -> None:
    host = Alone(50.0)
    host.ping(TAKEOVER_S + 0.1, OWN, VIP)
    assert host.ping(5.0, OWN) is GatewayVerdict.REACHABLE
    assert host.ping(5.0) is GatewayVerdict.UNKNOWN, "it restarts"


def test_who_reaches_neither_others_nor_the_gateway_is_cut_off_for_as_long_as_that_lasts() -> None:
    assert Alone(50.0).ping(0.7) is GatewayVerdict.SILENT
    assert Alone(None).ping(600.0) is GatewayVerdict.SILENT
    assert Gateway(OWN, VIP, PEER_MEMORY_S).verdict(1000.0, 999.0, None) is GatewayVerdict.UNKNOWN, (
        "it never answers pings"
    )


def test_the_gateway_is_that_of_the_default_route() -> None:
    head = "Iface\tDestination\tGateway \tFlags\n"
    assert (
        parse_default_gateway(f"{head}eth0\t0000050A\t00000000\t0001\neth0\t00000000\t0108510A\t0003\n")
        == "10.81.8.1"
    )
    assert parse_default_gateway(head) == ""


def test_an_answer_is_read_as_it_was_written() -> None:
    assert parse_answer(format_answer({A: 1.5, B: 0.25})) == {A: 1.5, B: 0.25}
    assert (
        parse_answer(format_answer({}))
        == parse_answer("")
        == parse_answer("holds x")
        == parse_answer("SSH-2.0")
        == parse_answer("holds a=b")
        == {}
    )


@pytest.mark.slow
def test_hosts_ask_one_another_by_datagrams() -> None:
    """The first of three holds the address, the second hears nobody, and the service of the third is away."""
    hosts = {A: "127.0.0.1", B: "127.0.0.2", C: "127.0.0.3"}
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as free:
        free.bind((hosts[B], 0))
        port = free.getsockname()[1]
    told: list[str] = []

    def ask(own: str, held_s: float | None, say: Callable[[str], None]) -> Peers:
        others = [each for each in hosts if each != own]
        peers = Peers(own, others, lambda: held_s, PEER_MEMORY_S, Gateway(OWN, VIP, PEER_MEMORY_S))
        threading.Thread(
            target=poll_peers_forever,
            args=(PeerSockets(peers, hosts, port, 100, None, None), say, lambda _alone: None),
            daemon=True,
        ).start()
        return peers

    ask(A, 50.0, lambda why: told.append(f"the holder: {why}"))
    peers = ask(B, None, told.append)
    begun = time.monotonic()
    while not told and time.monotonic() - begun < 5:
        time.sleep(0.01)
    time.sleep(HOLDER_GRACE_S + 0.3)
    assert told == [f"{A} holds the address (by its own report), but its adverts do not arrive here"]
    assert peers.last_answer_s.keys() == {A, C}
