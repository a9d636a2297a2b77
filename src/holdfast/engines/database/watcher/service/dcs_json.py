"""Convert between the types of `values.py` and the JSON of etcd's HTTP gateway, and format metrics."""

import json
from collections.abc import Iterable, Mapping
from typing import Any

from holdfast.host.dcs import decode_base64, encode_base64

from .values import ANSWERS, DOUBTS, PROMISES, LeaderKey, MemberKey, Snapshot, SyncKey, Txn, WatcherKey

Json = dict[str, Any]


def snapshot_request(prefix: str, watcher_prefix: str) -> Json:
    """Return the request that reads all relevant keys at one revision.

    ``prefix`` is the prefix of the database's keys in the dcs, and ``watcher_prefix`` that of the watchers' keys.
    """
    ranges = [{"key": encode_base64(prefix + name)} for name in ("leader", "sync", "config")]
    ranges += [_prefix_range(f"{prefix}members/"), _prefix_range(watcher_prefix)]
    # etcd runs the requests under "success" if all comparisons hold, which is always so without comparisons.
    return {"compare": [], "success": [{"request_range": key_range} for key_range in ranges]}


def _prefix_range(folder: str) -> Json:
    # A folder ends with "/", and "0" is the next character, so this range covers all keys in the folder.
    return {"key": encode_base64(folder), "range_end": encode_base64(folder.removesuffix("/") + "0")}


def watch_request(watcher_prefix: str, prefix: str) -> tuple[Json, ...]:
    """Return the requests that watch the watchers' keys and the leader key."""
    return (
        {"create_request": _prefix_range(watcher_prefix)},
        {"create_request": {"key": encode_base64(f"{prefix}leader")}},
    )


def parse_snapshot(txn_response: Json, watcher_prefix: str) -> Snapshot:
    """Parse the response to `snapshot_request`. Raises KeyError or ValueError if it is malformed."""
    # Each range is a list of key-value pairs. For a single key, that list has one pair or is empty.
    ranges = (response["response_range"].get("kvs", []) for response in txn_response["responses"])
    leader, sync, config, members, watcher_pairs = ranges
    pairs_by_name = {decode_base64(pair["key"]).removeprefix(watcher_prefix): pair for pair in watcher_pairs}
    return Snapshot(
        leader=LeaderKey(decode_base64(leader[0]["value"]), int(leader[0]["mod_revision"])) if leader else None,
        sync=_parse_sync(sync[0]) if sync else None,
        members={decode_base64(pair["key"]).rsplit("/", 1)[1]: _parse_member(pair) for pair in members},
        doubts=_parse_watcher_keys(pairs_by_name, DOUBTS),
        answers=_parse_watcher_keys(pairs_by_name, ANSWERS),
        promises=_parse_watcher_keys(pairs_by_name, PROMISES),
        is_paused=any(_parse_object(pair).get("pause") is True for pair in config),
    )


def _parse_object(pair: Json) -> Json:
    value = json.loads(decode_base64(pair["value"]))
    return value if isinstance(value, dict) else {}


def _parse_sync(pair: Json) -> SyncKey:
    value = _parse_object(pair)
    standby_names = (value.get("sync_standby") or "").split(",")
    return SyncKey(
        leader=value.get("leader") or "",
        voters=tuple(sorted(name.strip() for name in standby_names if name.strip())),
        quorum=int(value.get("quorum") or 0),
        revision=int(pair["mod_revision"]),
        text=decode_base64(pair["value"]),
    )


def _parse_member(pair: Json) -> MemberKey:
    value = _parse_object(pair)
    timeline = int(value.get("timeline") or 0)
    return MemberKey(str(value.get("role")), str(value.get("state")), timeline, int(pair["mod_revision"]))


def _parse_watcher_keys(pairs_by_name: Mapping[str, Json], folder: str) -> dict[str, WatcherKey]:
    return {
        name.removeprefix(folder): _parse_watcher_key(pair)
        for name, pair in pairs_by_name.items()
        if name.startswith(folder)
    }


def _parse_watcher_key(pair: Json) -> WatcherKey:
    value = _parse_object(pair)
    # In the dcs, "about" is the leader's name, and "under" is the revision of the leader key.
    return WatcherKey(str(value["about"]), int(value["under"]), int(pair["mod_revision"]))


def txn_request(txn: Txn, prefix: str, watcher_prefix: str, lease: str = "") -> Json:
    """Return the gateway's request for a transaction.

    A key in ``txn`` starts with "db:", which stands for ``prefix``, or with "our:" for ``watcher_prefix``.
    If the transaction uses a lease, the keys that it writes are attached to the lease with the ID ``lease``.
    """
    folders = {"db": prefix, "our": watcher_prefix}

    def encode_key(key: str) -> str:
        kind, name = key.split(":", 1)
        return encode_base64(folders[kind] + name)

    lease_field: Json = {"lease": lease} if txn.uses_lease else {}
    puts = [
        {"request_put": {"key": encode_key(key), "value": encode_base64(text), **lease_field}}
        for key, text in txn.puts
    ]
    deletes = [{"request_delete_range": {"key": encode_key(key)}} for key in txn.deletes]
    return {
        "compare": [
            {"key": encode_key(guard.key), "target": "MOD", "result": "EQUAL", "mod_revision": str(guard.revision)}
            for guard in txn.guards
        ],
        "success": [*puts, *deletes],
    }


def format_metrics(metrics: Iterable[tuple[str, str, float]]) -> str:
    """Format (name, help, value) tuples in Prometheus' text format. A name that ends in _total is a counter."""
    text = ""
    for name, help_text, value in metrics:
        metric = f"holdfast_watch_{name}"
        kind = "counter" if name.endswith("_total") else "gauge"
        text += f"# HELP {metric} {help_text}\n# TYPE {metric} {kind}\n{metric} {value:g}\n"
    return text
