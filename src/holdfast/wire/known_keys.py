"""The SSH host keys that an operator's folder remembers."""

import json
from pathlib import Path

from holdfast.host import files


class KnownKeys:
    """Host keys by address: accepted when first seen, refused when changed (as OpenSSH's accept-new)."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def accepts(self, address: str, key: str) -> bool:
        """Return whether a machine's key is the known one; a first key is written down."""
        known = self._read()
        if address not in known:
            self._write(known | {address: key})
            return True
        return known[address] == key

    def get(self, address: str) -> str:
        """Return the key seen before at an address; "" for none."""
        return self._read().get(address, "")

    def learn(self, address: str, key: str) -> None:
        """Remember a machine's key in the place of the one seen before."""
        self._write(self._read() | {address: key})

    def forget(self, address: str) -> None:
        """Let the next machine at an address count as one that was never seen."""
        known = self._read()
        if known.pop(address, ""):
            self._write(known)

    def _write(self, known: dict[str, str]) -> None:
        self._path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        files.replace(self._path.resolve(), json.dumps(known, indent=1, sort_keys=True) + "\n")

    def _read(self) -> dict[str, str]:
        try:
            found: dict[str, str] = json.loads(self._path.read_text())
        except FileNotFoundError:
            return {}
        return found
