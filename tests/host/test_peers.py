"""The exchange between peers: records over TLS, only among holders of a certificate, also across a renewal."""

import ssl
from pathlib import Path

import pytest

from holdfast.core.contract.hooks.site_state import Term
from holdfast.host import peers, records
from holdfast.host.errors import HostError
from tests.support.tls import certified, one_call

TERM = Term(2, "south")


def heard(server: peers.TlsServer, context: ssl.SSLContext, name: str = "a") -> Term:
    with one_call(server) as address, peers.open_tls_socket(address, name, context, 30) as link:
        return next(peers.receive(Term, link, 30))


def telling(folder: Path, message: object = TERM, *, mutual: bool = True) -> peers.TlsServer:
    return peers.TlsServer(folder, lambda link: peers.send(link, message), 30, mutual=mutual)


def test_both_sides_must_be_who_they_should(tmp_path: Path) -> None:
    server = telling(certified(tmp_path))
    assert heard(server, peers.client_tls_context(tmp_path)) == TERM
    for context, name in ((peers.anonymous_tls_context(tmp_path), "a"), (peers.client_tls_context(tmp_path), "b")):
        with pytest.raises(OSError, match=r"(?i)certificate|reset|closed"):
            heard(server, context, name)
    assert heard(telling(tmp_path, mutual=False), peers.anonymous_tls_context(tmp_path)) == TERM


def test_a_message_of_another_shape_is_refused(tmp_path: Path) -> None:
    with pytest.raises(records.MalformedError):
        heard(telling(certified(tmp_path), {"number": "2"}), peers.client_tls_context(tmp_path))


def test_a_server_takes_up_renewed_certificates_once_they_are_complete(tmp_path: Path) -> None:
    own, renewed = certified(tmp_path / "own"), certified(tmp_path / "renewed")
    server, former = telling(own), peers.client_tls_context(own)
    (own / "host.key").write_text((renewed / "host.key").read_text())
    assert heard(server, former) == TERM
    for name in ("ca.crt", "host.crt"):
        (own / name).write_text((renewed / name).read_text())
    assert heard(server, peers.client_tls_context(renewed)) == TERM


def test_a_silent_peer_does_not_cost_the_answers_of_the_others() -> None:
    def question(name: str) -> str:
        if name == "b":
            raise HostError("b does not answer")
        return name.upper()

    assert peers.query_peers("abc", question) == ({"a": "A", "c": "C"}, {"b": "b does not answer"})
