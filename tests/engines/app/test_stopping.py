"""A restart waits for requests in flight, and for nothing else. The connections are real ones, on loopback."""

import socket
import threading
import time

import pytest

from holdfast.engines.app.service import stopping
from holdfast.engines.app.service.stopping import list_idle_streams, wait_for_requests


@pytest.fixture
def connection(monkeypatch):
    """Yield the port, the client and the server of a connection that has answered one request."""
    monkeypatch.setattr(stopping, "IDLE_STREAM_S", 1)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        address = listener.getsockname()
        with socket.create_connection(address) as client, listener.accept()[0] as server:
            client.sendall(b"request")
            server.sendall(b"response")
            time.sleep(0.05)
            yield str(address[1]), client, server


def test_an_idle_connection_is_not_waited_for(connection):
    assert wait_for_requests(connection[0], 5) == 0
    assert len(list_idle_streams(connection[0])) == 1


def test_a_request_is_waited_for_until_it_is_answered(connection):
    port, client, server = connection
    client.sendall(b"request")
    answer = threading.Timer(0.5, server.sendall, [b"response"])
    answer.start()
    assert wait_for_requests(port, 20) == 0
    assert answer.finished.is_set()


def test_a_request_that_outlasts_the_limit_is_counted(connection):
    port, client, _ = connection
    client.sendall(b"request")
    assert wait_for_requests(port, 2) == 1


@pytest.mark.slow
@pytest.mark.parametrize(("limit_s", "count"), [(2, 1), (20, 0)])
def test_a_response_that_comes_row_by_row_is_a_request_in_flight(connection, limit_s, count):
    port, _, server = connection
    rows = [threading.Timer(0.6 * number, server.sendall, [b"row"]) for number in range(6)]
    for row in rows:
        row.start()
    assert wait_for_requests(port, limit_s) == count
    assert rows[-1].finished.is_set() == (not count)
    rows[-1].join()


@pytest.mark.slow
def test_a_download_by_a_slow_client_is_not_idle(connection):
    port, _, server = connection
    server.setblocking(False)
    server.send(bytes(20_000_000))
    assert wait_for_requests(port, 2) == 1
    assert list_idle_streams(port) == []


def test_the_next_request_on_a_kept_connection_ends_the_wait(connection, monkeypatch):
    port, client, server = connection
    monkeypatch.setattr(stopping, "IDLE_STREAM_S", 60)
    exchange = threading.Timer(0.5, lambda: (client.sendall(b"request"), server.sendall(b"response")))
    exchange.start()
    assert wait_for_requests(port, 10) == 0
    exchange.join()
