"""The dcs lock that serialises scheduled patching: a key whose value is the holder's name.

It has no lease, or the next host would begin while the holder hangs in its firmware. Hosts of the dcs take and
release it on behalf of the others, because write access to the dcs allows a takeover of the databases.
"""

from holdfast.host.dcs import DcsGateway, JsonObject, decode_base64, encode_base64
from holdfast.host.peers import client_tls_context

from .state import SETTINGS, PatcherSettings


def take(facts: PatcherSettings, host: str) -> str:
    """Take the lock for ``host`` if it is free; return the current holder. Raises DcsError."""
    key = {"key": encode_base64(facts.key)}
    answer = _run_transaction(
        facts,
        compare=[key | {"target": "CREATE", "create_revision": "0"}],
        success=[{"request_put": key | {"value": encode_base64(host)}}],
        failure=[{"request_range": key}],
    )
    if answer.get("succeeded"):
        return host
    holder = decode_base64(answer["responses"][0]["response_range"]["kvs"][0]["value"])
    if holder in facts.addresses:
        return holder
    # The holder has left the cluster.
    release(facts, holder)
    return take(facts, host)


def release(facts: PatcherSettings, host: str) -> None:
    """Release the lock if ``host`` holds it. Raises DcsError."""
    key = {"key": encode_base64(facts.key)}
    _run_transaction(
        facts,
        compare=[key | {"target": "VALUE", "value": encode_base64(host)}],
        success=[{"request_delete_range": key}],
    )


def _run_transaction(facts: PatcherSettings, **body: list[JsonObject]) -> JsonObject:
    gateway = DcsGateway(
        [facts.dcs[facts.host]], facts.gateway, lambda: client_tls_context(f"{SETTINGS}/dcs"), timeout_s=5.0
    )
    return gateway.post("/kv/txn", body)
