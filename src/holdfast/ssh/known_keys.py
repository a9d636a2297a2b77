"""The SSH host keys that are stored in an operator's state folder."""

import json
from pathlib import Path

from holdfast.host import files
from holdfast.host.locks import hold_lock

_LOCK_TIMEOUT_S = 30.0


class KnownKeys:
    """Host keys by address. As with OpenSSH's accept-new, a new host is accepted and a changed key is refused."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def accepts(self, address: str, key: str) -> bool:
        """Return whether ``key`` matches the stored key. The first key seen at an address is stored and accepted."""
        if not self.get(address):
            self.store(address, key)
        return self.get(address) == key

    def get(self, address: str) -> str:
        """Return the stored key of an address, or "" if there is none."""
        return self._read().get(address, "")

    def store(self, address: str, key: str) -> None:
        """Store a machine's key, replacing any earlier one."""
        self._update(address, key)

    def forget(self, address: str) -> None:
        """Remove the stored key of an address, so that the next key seen there is accepted."""
        if self.get(address):
            self._update(address, "")

    def _update(self, address: str, key: str) -> None:
        self._path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        path = self._path.resolve()
        with hold_lock(path.with_suffix(".lock"), _LOCK_TIMEOUT_S):
            keys = {name: text for name, text in (self._read() | {address: key}).items() if text}
            files.replace(path, json.dumps(keys, indent=1, sort_keys=True) + "\n")

    def _read(self) -> dict[str, str]:
        try:
            return dict(json.loads(self._path.read_text()))
        except FileNotFoundError:
            return {}
