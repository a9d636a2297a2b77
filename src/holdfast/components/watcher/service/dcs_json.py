"""Convert between the protocol's values and the dcs gateway's JSON, and format metrics. No input or output."""

import json
from collections.abc import Iterable, Mapping
from typing import Any

from holdfast.host.dcs import decoded, encoded

from .values import ANSWERS, DOUBTS, PROMISES, Lead, Note, Snapshot, Standing, Sync, Txn

Json = dict[str, Any]


def look_request(prefix: str, watcher_prefix: str) -> Json:
    """Return the request that reads all relevant keys at one revision."""
    keys = ({"key": f"{prefix}leader"}, {"key": f"{prefix}sync"}, {"key": f"{prefix}config"})
    folders = (f"{prefix}members/", watcher_prefix)
    ranges = [{"key": encoded(key["key"])} for key in keys]
    ranges += [_folder(folder) for folder in folders]
    return {"compare": [], "success": [{"request_range": key_range} for key_range in ranges]}


def _folder(path: str) -> Json:
    return {"key": encoded(path), "range_end": encoded(path[:-1] + chr(ord(path[-1]) + 1))}


def watch_request(watcher_prefix: str, prefix: str) -> tuple[Json, ...]:
    """Return the requests that watch the watchers' keys and the leader key."""
    return ({"create_request": _folder(watcher_prefix)}, {"create_request": {"key": encoded(f"{prefix}leader")}})


def snapshot_of(answer: Json, prefix: str, watcher_prefix: str) -> Snapshot:
    """Parse the response to `look_request`. Raises KeyError or ValueError if it is malformed."""
    leader, sync, config, members, watcher_pairs = (_pairs(response) for response in answer["responses"])
    pairs_by_name = {decoded(pair["key"]).removeprefix(watcher_prefix): pair for pair in watcher_pairs}
    return Snapshot(
        lead=next((Lead(decoded(pair["value"]), int(pair["mod_revision"])) for pair in leader), None),
        sync=next((_sync(pair) for pair in sync), None),
        standings={decoded(pair["key"]).rsplit("/", 1)[1]: _standing(pair) for pair in members},
        doubts=_notes(pairs_by_name, DOUBTS),
        answers=_notes(pairs_by_name, ANSWERS),
        promises=_notes(pairs_by_name, PROMISES),
        paused=any(_object(pair).get("pause") is True for pair in config),
    )


def _pairs(response: Json) -> list[Json]:
    pairs: list[Json] = response["response_range"].get("kvs", [])
    return pairs


def _object(pair: Json) -> Json:
    value = json.loads(decoded(pair["value"]))
    return value if isinstance(value, dict) else {}


def _sync(pair: Json) -> Sync:
    value = _object(pair)
    voters = tuple(sorted(name.strip() for name in (value.get("sync_standby") or "").split(",") if name.strip()))
    text = decoded(pair["value"])
    return Sync(value.get("leader") or "", voters, int(value.get("quorum") or 0), int(pair["mod_revision"]), text)


def _standing(pair: Json) -> Standing:
    value = _object(pair)
    timeline = int(value.get("timeline") or 0)
    return Standing(str(value.get("role")), str(value.get("state")), timeline, int(pair["mod_revision"]))


def _notes(pairs_by_name: Mapping[str, Json], kind: str) -> dict[str, Note]:
    return {name.removeprefix(kind): _note(pair) for name, pair in pairs_by_name.items() if name.startswith(kind)}


def _note(pair: Json) -> Note:
    value = _object(pair)
    return Note(str(value["about"]), int(value["under"]), int(pair["mod_revision"]))


def txn_request(txn: Txn, prefix: str, watcher_prefix: str, lease: str = "") -> Json:
    """Return the gateway's request for a transaction. The puts of a leased one are attached to ``lease``."""
    folders = {"db": prefix, "our": watcher_prefix}

    def encode_key(key: str) -> str:
        kind, name = key.split(":", 1)
        return encoded(folders[kind] + name)

    lease_field: Json = {"lease": lease} if txn.leased else {}
    puts = [
        {"request_put": {"key": encode_key(key), "value": encoded(text), **lease_field}} for key, text in txn.puts
    ]
    deletes = [{"request_delete_range": {"key": encode_key(key)}} for key in txn.deletes]
    return {
        "compare": [
            {"key": encode_key(guard.key), "target": "MOD", "result": "EQUAL", "mod_revision": str(guard.revision)}
            for guard in txn.guards
        ],
        "success": [*puts, *deletes],
    }


def metrics(values: Iterable[tuple[str, str, str, float]]) -> str:
    """Format (name, kind, help, value) tuples in Prometheus' text format."""
    return "".join(
        f"# HELP holdfast_watch_{name} {text}\n# TYPE holdfast_watch_{name} {kind}\nholdfast_watch_{name} {value:g}\n"
        for name, kind, text, value in values
    )
