"""A client for etcd's JSON gateway that presents the certificate of this host's member."""

from holdfast.host import peers
from holdfast.host.dcs import SendRequest, post_once

TLS_DIR = "/etc/etcd/tls"


def create_client(timeout_s: float = 3.0) -> SendRequest:
    """Return a function that sends a request to one member. Raises OSError if the certificates cannot be read."""
    context = peers.client_tls_context(TLS_DIR)
    return lambda url, path, body: post_once(url, f"/v3{path}", body, context, timeout_s)
