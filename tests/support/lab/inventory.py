"""Runs in a machine and prints what is on its disk, as JSON: `inventory.py holdfast`, or `inventory.py FOLDER`.

It uses nothing of Holdfast's: a check that Holdfast makes of itself would share its mistakes.
"""

import base64
import hashlib
import json
import os
import re
import ssl
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

HOME = Path("/var/lib/holdfast")
OWN_FOLDERS = (HOME, Path("/etc/holdfast"), Path("/usr/local/lib/holdfast"), Path("/var/lib/galera-archive"))
# Where programs of components keep their notes.
NOTES = ("lib/*/*.json", "lib/*/*/*.json", "spool/*/*.json", "spool/*/*/*.json")
# Nobody relies on the contents of these: drafts that never got their name, locks, the marker of a restore, bytecode,
# and the words that a patch has said.
SCRATCH = re.compile(r"/\.|\.new$|\block$|/restoring-[^/]+$|/__pycache__/|/patch/(log$|download/)")


def files(folder: Path) -> Iterator[Path]:
    """Yield the files below a folder, without Gluster's own."""
    for parent, folders, names in os.walk(folder):
        folders[:] = [name for name in folders if not name.startswith(".glusterfs")]
        yield from (Path(parent, name) for name in names)


def digests(paths: Iterable[Path]) -> dict[str, str]:
    """Return the SHA-256 of those files that are there."""
    found = {}
    for path in paths:
        with suppress(FileNotFoundError):
            found[str(path)] = hashlib.sha256(path.read_bytes()).hexdigest()
    return found


def contents(folder: Path) -> dict[str, str]:
    """Return the SHA-256 of every file below a folder, by its name there."""
    return {os.path.relpath(path, folder): digest for path, digest in digests(files(folder)).items()}


def unreadable(paths: Iterable[Path], read: Callable[[Path], object]) -> dict[str, str]:
    """Return the files that a reader refuses, with its words."""
    found = {}
    for path in relied_on(paths):
        try:
            read(path)
        except FileNotFoundError:
            continue
        except (OSError, ValueError) as error:
            found[str(path)] = str(error)
    return found


def relied_on(paths: Iterable[Path]) -> list[Path]:
    """Leave out what is `SCRATCH`."""
    return [path for path in paths if not SCRATCH.search(str(path))]


def read_json(path: Path) -> Any:
    """Return what a file of JSON holds."""
    return json.loads(path.read_bytes())


def read_certificate(path: Path) -> None:
    """Parse a certificate and the key that must belong to it."""
    ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(path)


def of_holdfast() -> dict[str, Any]:
    """Return all that Holdfast keeps here; a ledger that cannot be read is among the ``unreadable`` files."""
    ledger: dict[str, str] = {}
    with suppress(OSError, ValueError):
        ledger = {path: each["sha256"] for path, each in read_json(HOME / "ledger.json")["files"].items()}
    links = [path for path, digest in ledger.items() if not re.fullmatch("[0-9a-f]{64}", digest)]
    own = relied_on(path for folder in OWN_FOLDERS for path in files(folder) if path != HOME / "reserve")
    notes = [path for pattern in NOTES for path in Path("/var").glob(pattern)]
    releases = [path for path in Path("/opt/holdfast").glob("*/releases/*") if re.fullmatch("[0-9a-f]+", path.name)]
    return {
        "ledger": {path: digest for path, digest in ledger.items() if path not in links},
        "digests": digests([*own, *(Path(path) for path in ledger if path not in links)]),
        "dangling": [path for path in links if not Path(path).exists()],
        "unreadable": unreadable(notes, read_json) | unreadable(HOME.glob("certificates/**/*.pem"), read_certificate),
        "releases": {str(path): contents(path) for path in releases},
        "sealed": {
            str(path): base64.b64encode(path.read_bytes()).decode() for path in relied_on(HOME.glob("state/*"))
        },
    }


if __name__ == "__main__":
    print(json.dumps(of_holdfast() if sys.argv[1] == "holdfast" else contents(Path(sys.argv[1]))))
