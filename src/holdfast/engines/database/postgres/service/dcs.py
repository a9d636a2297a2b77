"""Read and write a database's keys in the dcs, Patroni's distributed configuration store."""

import json
from collections.abc import Iterable, Mapping
from typing import Any

from holdfast.host import records
from holdfast.host.dcs import DcsGateway, decode_base64, encode_base64
from holdfast.host.peers import client_tls_context

from .facts import MemberFacts
from .restore_note import RestoreRecord

REQUEST_TIMEOUT_S = 2.0
# The names of Patroni's keys.
CONFIG, LEADER, INITIALIZE = "config", "leader", "initialize"
# Holdfast's keys, which Patroni ignores: the restore in progress, and the list of all finished restores. That list
# records when each timeline was abandoned.
RESTORE, RESTORES = "restore", "restores"
# The marks of all sequences (`counters.py`), and the last term whose loss of a site has been allowed for.
MARKS, ADVANCED_TERM = "marks", "advanced-term"


class Dcs:
    """A client for one database's keys. It tries the dcs members in their configured order, the nearest first."""

    def __init__(self, facts: MemberFacts) -> None:
        self.facts, self.context = facts, client_tls_context(f"{facts.tls}/dcs")
        # All requests share one gateway client. It remembers a dcs member that did not answer, and tries it last.
        self._gateway = DcsGateway(
            facts.dcs_endpoints, facts.dcs_gateway, lambda: self.context, timeout_s=REQUEST_TIMEOUT_S
        )

    def read_keys(self, *names: str) -> dict[str, str]:
        """Return the values of the keys, all from one revision. Missing keys are left out. Raises DcsError."""
        result = self._txn([{"request_range": {"key": self._key(name)}} for name in names])
        values = {}
        for name, response in zip(names, result["responses"], strict=True):
            if entries := response["response_range"].get("kvs"):
                values[name] = decode_base64(entries[0].get("value", ""))
        return values

    def read(self, name: str) -> str:
        """Return the value of one key; "" if it does not exist. Raises DcsError."""
        return self.read_keys(name).get(name, "")

    def change(self, put: Mapping[str, str], delete: Iterable[str] = ()) -> None:
        """Write and delete keys in one transaction. Raises DcsError."""
        deletes = [{"request_delete_range": {"key": self._key(name)}} for name in delete]
        puts = [
            {"request_put": {"key": self._key(name), "value": encode_base64(text)}}
            for name, text in sorted(put.items())
        ]
        self._txn([*deletes, *puts])

    def swap(self, name: str, old_value: str, new_value: str) -> bool:
        """Set a key to ``new_value`` if it holds ``old_value`` ("" means that it is absent).

        Returns whether the key was set. Raises DcsError.
        """
        put = {"request_put": {"key": self._key(name), "value": encode_base64(new_value)}}
        return bool(self._txn([put], compare=[self._build_comparison(name, old_value)]).get("succeeded"))

    def remove_if(self, name: str, value: str) -> None:
        """Delete a key if it still holds ``value``. Raises DcsError."""
        self._txn([{"request_delete_range": {"key": self._key(name)}}], compare=[self._build_comparison(name, value)])

    def pending_restore(self) -> RestoreRecord | None:
        """Return the restore in progress, if there is one. Raises DcsError, MalformedError."""
        text = self.read(RESTORE)
        return records.parse(RestoreRecord, text) if text else None

    def past_restores(self) -> list[RestoreRecord]:
        """Return the restores whose data the cluster has accepted, the oldest first.

        Raises DcsError, MalformedError.
        """
        return records.parse(list[RestoreRecord], self.read_keys(RESTORES).get(RESTORES, "[]"))

    def leader(self) -> str:
        """Return the leader; "" while there is none, or while it is still being promoted. Raises DcsError.

        A leader counts only after its promotion, because replicas wait for this method to return a name before they
        start. A replica that started during the promotion would not be rewound, and might wait forever for WAL of an
        abandoned timeline.
        """
        name = self.read(LEADER)
        member_status = json.loads(self.read(f"members/{name}") or "{}") if name else {}
        return name if (member_status.get("role"), member_status.get("state")) == ("primary", "running") else ""

    def _build_comparison(self, name: str, value: str) -> dict[str, str]:
        """Return the condition that a key holds ``value`` or, if that is "", that the key is absent."""
        if value:
            return {"key": self._key(name), "result": "EQUAL", "target": "VALUE", "value": encode_base64(value)}
        return {"key": self._key(name), "result": "EQUAL", "target": "CREATE", "create_revision": "0"}

    def _key(self, name: str) -> str:
        return encode_base64(self.facts.dcs_prefix + name)

    def _txn(self, requests: list[dict[str, Any]], **extra_fields: object) -> dict[str, Any]:
        return self._gateway.post("/kv/txn", {"success": requests, **extra_fields})
