"""The database's keys in the dcs: Patroni's, and ours for restores."""

import json
from collections.abc import Iterable, Mapping
from typing import Any

from holdfast.host import records
from holdfast.host.dcs import Gateway, decoded, encoded
from holdfast.host.peers import credentials

from .facts import Facts
from .restore_note import RestoreNote

REQUEST_TIMEOUT_S = 2.0
CONFIG, LEADER, INITIALIZE = "config", "leader", "initialize"
# The restore in progress, and all finished ones, which say when each timeline was abandoned. Patroni ignores both.
RESTORE, RESTORES = "restore", "restores"


class Dcs:
    """The keys of a member's database. The dcs members are asked in the order of the facts, the nearest first."""

    def __init__(self, facts: Facts) -> None:
        self.facts, self.context = facts, credentials(f"{facts.tls}/dcs")
        # One for all questions: a member that gave no answer is asked last from then on.
        self._members = Gateway(facts.dcs, facts.gateway, lambda: self.context, timeout_s=REQUEST_TIMEOUT_S)

    def texts(self, *names: str) -> dict[str, str]:
        """Return the values of those keys that exist, all from one revision. Raises DcsError."""
        answer = self._txn([{"request_range": {"key": self._key(name)}} for name in names])
        found = [each["response_range"].get("kvs", []) for each in answer["responses"]]
        return {name: decoded(kvs[0].get("value", "")) for name, kvs in zip(names, found, strict=True) if kvs}

    def change(self, put: Mapping[str, str], delete: Iterable[str] = ()) -> None:
        """Write and delete keys, all at once or none. Raises DcsError."""
        gone = [{"request_delete_range": {"key": self._key(name)}} for name in delete]
        new = [
            {"request_put": {"key": self._key(name), "value": encoded(text)}} for name, text in sorted(put.items())
        ]
        self._txn([*gone, *new])

    def swap(self, name: str, before: str, after: str) -> bool:
        """Write a key if it still has a value ("": if it is not there); return whether it had. Raises DcsError."""
        key = self._key(name)
        same = (
            {"target": "VALUE", "value": encoded(before)} if before else {"target": "CREATE", "create_revision": "0"}
        )
        put = {"request_put": {"key": key, "value": encoded(after)}}
        return bool(self._txn([put], compare=[{"key": key, "result": "EQUAL", **same}]).get("succeeded"))

    def remove_if(self, name: str, value: str) -> None:
        """Delete a key if it still has a value. Raises DcsError."""
        key = self._key(name)
        same = {"key": key, "result": "EQUAL", "target": "VALUE", "value": encoded(value)}
        self._txn([{"request_delete_range": {"key": key}}], compare=[same])

    def pending_restore(self) -> RestoreNote | None:
        """Return the restore that has not ended, if there is one. Raises DcsError, Malformed."""
        text = self.texts(RESTORE).get(RESTORE)
        return records.parse(RestoreNote, text) if text else None

    def past_restores(self) -> list[RestoreNote]:
        """Return the restores whose data the cluster has accepted, the oldest first. Raises DcsError, Malformed."""
        return records.parse(list[RestoreNote], self.texts(RESTORES).get(RESTORES, "[]"))

    def leader(self) -> str:
        """Return the leader; "" while there is none, or while it is still being promoted. Raises DcsError.

        A replica that starts before the promotion has ended is not rewound. It may wait forever for WAL of an
        abandoned timeline.
        """
        name = self.texts(LEADER).get(LEADER, "")
        told = json.loads(self.texts(f"members/{name}").get(f"members/{name}", "{}")) if name else {}
        return name if (told.get("role"), told.get("state")) == ("primary", "running") else ""

    def _key(self, name: str) -> str:
        return encoded(self.facts.prefix + name)

    def _txn(self, requests: list[dict[str, Any]], **more: object) -> dict[str, Any]:
        return self._members.post("/kv/txn", {"success": requests, **more})
