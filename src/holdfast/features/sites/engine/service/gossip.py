"""Every host streams its status (a `Message`) to all other hosts of both sites, over connections that stay open."""

import ssl
import threading
from collections.abc import Mapping

from holdfast.core.contract.hooks.site_state import FRESH_S, Message
from holdfast.host import peers
from holdfast.host.waiting import FOREVER, polls

# The interval at which an unchanged message is sent again.
REPEAT_S = 1.0


class Gossip:
    """This host's connections to all other hosts.

    ``peer_addresses`` maps their names to their addresses. ``tls`` is the folder of this host's certificates.
    """

    def __init__(self, peer_addresses: Mapping[str, str], port: int, tls: str, first_message: Message) -> None:
        self._port, self._tls_dir, self._own_message = port, tls, first_message
        self._changed = threading.Condition()
        self._messages: dict[str, Message] = {}
        peers.TlsServer(tls, self._send_messages, FRESH_S).listen(("", port))
        for name, address in peer_addresses.items():
            peers.run_in_background(self._receive_messages, name, address)

    def latest_messages(self) -> dict[str, Message]:
        """Return the last message of every host that is still connected."""
        return self._messages.copy()

    def broadcast(self, message: Message) -> None:
        """Send a message to all hosts every `REPEAT_S` from now on. A changed message is sent immediately."""
        with self._changed:
            if message != self._own_message:
                self._own_message = message
                self._changed.notify_all()

    def _send_messages(self, connection: ssl.SSLSocket) -> None:
        while True:
            sent_message = self._own_message
            peers.send(connection, sent_message)
            with self._changed:
                if sent_message is self._own_message:
                    self._changed.wait(REPEAT_S)

    def _receive_messages(self, name: str, address: str) -> None:
        # Keep reconnecting, because a host that is down may return at any time.
        for _ in polls(FOREVER, REPEAT_S / 2):
            try:
                context = peers.client_tls_context(self._tls_dir)
                with peers.open_tls_socket((address, self._port), name, context, REPEAT_S) as connection:
                    for message in peers.receive(Message, connection, FRESH_S):
                        self._messages[name] = message
            except peers.PEER_ERRORS as error:
                if self._messages.pop(name, None):
                    print(f"lost contact with {name}: {error!r}")
