# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""The database's keys in the dcs, and what one of them says: that members wait while the cluster is restored."""

import json
import ssl
from collections.abc import Iterable, Mapping
from typing import Any

from holdfast.host.dcs import Gateway, decoded, encoded
from holdfast.host.peers import credentials

from .facts import Facts

PATIENCE_S = 2.0
LEADER, INITIALIZE = "leader", "initialize"
# A restore that is under way, and those that were: until when which timeline was in use. Patroni passes over both.
RESTORE, RESTORES = "restore", "restores"
Note = Mapping[str, Any]


class Dcs:
    """The keys below a prefix. The members are asked in the same order each time, the nearest first."""

    def __init__(self, endpoints: Iterable[str], gateway: str, prefix: str, context: ssl.SSLContext) -> None:
        self.endpoints, self.gateway, self.prefix, self.context = tuple(endpoints), gateway, prefix, context

    def texts(self, *names: str) -> dict[str, str]:
        """Return the values of those keys that are there, as they were at one moment. Raises DcsError."""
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

    def note(self) -> dict[str, Any]:
        """Return what is noted of a restore that has not ended; nothing when there is none. Raises DcsError."""
        found: dict[str, Any] = json.loads(self.texts(RESTORE).get(RESTORE, "{}"))
        return found

    def leader(self) -> str:
        """Return who leads, "" while nobody does or whoever will is still being promoted. Raises DcsError.

        A replica that starts before the end of a promotion is not rewound. It may wait for ever for log of a timeline
        that was left behind.
        """
        name = self.texts(LEADER).get(LEADER, "")
        told = json.loads(self.texts(f"members/{name}").get(f"members/{name}", "{}")) if name else {}
        return name if (told.get("role"), told.get("state")) == ("primary", "running") else ""

    def _key(self, name: str) -> str:
        return encoded(self.prefix + name)

    def _txn(self, requests: list[dict[str, Any]], **more: object) -> dict[str, Any]:
        members = Gateway(self.endpoints, self.gateway, lambda: self.context, timeout_s=PATIENCE_S)
        return members.post("/kv/txn", {"success": requests, **more})


def dcs_of(facts: Facts) -> Dcs:
    """Return the keys of a member's database."""
    return Dcs(facts.dcs, facts.gateway, facts.prefix, credentials(f"{facts.tls}/dcs"))


def waits(name: str, note: Note, leader: str) -> bool:
    """Return whether a member must not start now: it would lead with the data that are being replaced.

    ``leads`` of a note is who has the right data and leads first, "" while nobody has. All others wait until it does.
    """
    return bool(note) and note["leads"] != name and (not note["leads"] or note["leads"] != leader)
