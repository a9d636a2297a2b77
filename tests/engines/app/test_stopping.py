"""A restart waits for requests in flight, and for nothing else. The connections are real ones, on loopback."""

import socket
import threading
import time

import pytest

from holdfast.engines.app.service.stopping import wait_for_requests


@pytest.fixture
def connection():
    """Yield the port, the client and the server of a connection that has answered one request."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        address = listener.getsockname()
        with socket.create_connection(address) as client, listener.accept()[0] as server:
            client.sendall(b"request")
            server.sendall(b"response")
            time.sleep(0.05)
            yield str(address[1]), client, server


def test_an_idle_connection_is_not_waited_for(connection):
    assert wait_for_requests(connection[0], 5) == 0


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
