"""The lock that limits scheduled patching to one host at a time.

The lock is a key in the dcs (distributed configuration store), and its value is the holder's name. It has no lease:
a lease would expire if the holder hung during a reboot, and the next host would then begin patching.

Only the hosts that run the dcs access the lock, and they do so on behalf of the other hosts. The other hosts get no
access of their own, because write access to the dcs would allow a takeover of the databases.
"""

from holdfast.host.dcs import DcsGateway, JsonObject, decode_base64, encode_base64
from holdfast.host.peers import client_tls_context

from .state import SETTINGS_FOLDER, PatcherSettings


def take(settings: PatcherSettings, host: str) -> str:
    """Take the lock for ``host`` if it is free; return the current holder. Raises DcsError."""
    key = {"key": encode_base64(settings.lock_key)}
    answer = _run_transaction(
        settings,
        compare=[key | {"target": "CREATE", "create_revision": "0"}],
        success=[{"request_put": key | {"value": encode_base64(host)}}],
        failure=[{"request_range": key}],
    )
    if answer.get("succeeded"):
        return host
    holder = decode_base64(answer["responses"][0]["response_range"]["kvs"][0]["value"])
    if holder in settings.addresses:
        return holder
    # The holder has left the cluster.
    release(settings, holder)
    return take(settings, host)


def release(settings: PatcherSettings, host: str) -> None:
    """Release the lock if ``host`` holds it. Raises DcsError."""
    key = {"key": encode_base64(settings.lock_key)}
    _run_transaction(
        settings,
        compare=[key | {"target": "VALUE", "value": encode_base64(host)}],
        success=[{"request_delete_range": key}],
    )


def _run_transaction(settings: PatcherSettings, **body: list[JsonObject]) -> JsonObject:
    gateway = DcsGateway(
        [settings.dcs_endpoints[settings.host]],
        settings.gateway,
        lambda: client_tls_context(f"{SETTINGS_FOLDER}/dcs"),
        timeout_s=5.0,
    )
    return gateway.post("/kv/txn", body)
