"""The SSH host keys that are stored in an operator's state folder."""

import json
from pathlib import Path

from holdfast.host import files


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
        self._write(self._read() | {address: key})

    def forget(self, address: str) -> None:
        """Remove the stored key of an address, so that the next key seen there is accepted."""
        keys = self._read()
        if keys.pop(address, ""):
            self._write(keys)

    def _write(self, keys: dict[str, str]) -> None:
        self._path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        files.replace(self._path.resolve(), json.dumps(keys, indent=1, sort_keys=True) + "\n")

    def _read(self) -> dict[str, str]:
        try:
            return dict(json.loads(self._path.read_text()))
        except FileNotFoundError:
            return {}
