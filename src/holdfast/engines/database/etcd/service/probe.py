"""Collect the health of an etcd member."""

from functools import partial

from holdfast.host.collectors import Data, request_http


def collect(url: str, tls_folder: str) -> Data:
    """Return two response bodies: the health check, which needs a quorum, and the status, which names the leader."""
    request = partial(request_http, ca_file=f"{tls_folder}/ca.crt", identity=f"{tls_folder}/host")
    health = request(f"{url}/health")
    status = request(f"{url}/v3/maintenance/status", body="{}")
    return {"health": health["body"], "status": status["body"]}
