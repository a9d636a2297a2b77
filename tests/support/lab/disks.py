"""What a power cut has left on the disks: Holdfast's own files, and the copies of the shared folder."""

import base64
import json
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from hashlib import sha256
from pathlib import Path
from typing import Any

from holdfast.state.sealing import unseal
from holdfast.state.vault import Vault
from scripts.soak.receipts import summarize_names
from tests.support.lab import inventory
from tests.support.lab.cluster import LabCluster

# By name: SHA-256.
Contents = Mapping[str, str]
EMPTY = sha256().hexdigest()
NEEDED = ("/var/lib/holdfast/ledger.json", "/var/lib/holdfast/state/current")
COPY = "/var/lib/files/uploads"
HEALED_WITHIN_S = 120.0


@dataclass(frozen=True, slots=True)
class Disk:
    """Holdfast's files on one host; see `inventory.of_holdfast`."""

    ledger: Contents
    digests: Contents
    dangling: Sequence[str]
    unreadable: Mapping[str, str]
    releases: Mapping[str, Contents]
    sealed: Mapping[str, str]


def _inventory(cluster: LabCluster, host: str, what: str) -> dict[str, Any]:
    program = Path(inventory.__file__).read_text()
    return dict(json.loads(cluster.inside(host, "python3", "-I", "-", what, stdin=program, timeout_s=120)))


def disks(cluster: LabCluster, hosts: Iterable[str]) -> dict[str, Disk]:
    """Read Holdfast's files on some hosts."""
    return {host: Disk(**_inventory(cluster, host, "holdfast")) for host in hosts}


def contents(cluster: LabCluster, host: str, folder: str) -> Contents:
    """Read all files below a folder of a host."""
    return _inventory(cluster, host, folder)


def torn_files(now: Disk, before: Disk, sources: Sequence[Contents], key: str) -> Iterator[str]:
    """Name each file that is empty or torn, or gone. ``sources``: all that were released; none: that is not checked.

    The ledger is written ahead of its files, so each may be what the ledger says or what it was before.
    """
    yield from (f"{path} is gone" for path in NEEDED if path not in now.digests)
    for path, wanted in now.ledger.items():
        if now.digests.get(path) not in (wanted, before.digests.get(path)):
            yield f"{path} is neither what the ledger says nor what it was"
    for path, digest in now.digests.items():
        if digest == EMPTY and EMPTY not in (now.ledger.get(path), before.digests.get(path)):
            yield f"{path} is empty"
    yield from (f"{path} leads nowhere" for path in now.dangling)
    yield from (f"{path} cannot be parsed: {why}" for path, why in now.unreadable.items())
    for path, found in now.releases.items():
        if wrong := min((differing(source, found) for source in sources), key=len, default=[]):
            yield f"{path} is none of the sources: {summarize_names(wrong)}"
    for path, data in now.sealed.items():
        if unseal(key, Path(path).name, base64.b64decode(data)) is None:
            yield f"{path} cannot be unsealed"


def damage(cluster: LabCluster, before: Mapping[str, Disk], sources: Sequence[Contents] = ()) -> list[str]:
    """Say which of Holdfast's files were torn since some hosts were read."""
    key, now = Vault.beside(cluster.file).recovery_key, disks(cluster, before)
    old = {host: set(torn_files(disk, disk, sources, key)) for host, disk in before.items()}
    found = ((host, each) for host in before for each in torn_files(now[host], before[host], sources, key))
    return [f"{host}: {each}" for host, each in found if each not in old[host]]


def differing(wanted: Contents, found: Contents) -> list[str]:
    """Name the files that are not found as they are wanted, each with what it is instead."""
    words = {None: "missing", EMPTY: "empty"}
    wrong = (name for name in sorted(wanted) if found.get(name) != wanted[name])
    return [f"{name} ({words.get(found.get(name), 'different')})" for name in wrong]


def unequal_copies(cluster: LabCluster) -> list[str]:
    """Say how the copies of the shared folder differ. They are read beside Gluster, whose reads would heal them."""
    copies = {host: contents(cluster, host, COPY) for host in cluster.hosts}
    pairs = ((one, other, differing(copies[other], copies[one])) for one in copies for other in copies)
    return [
        f"the copy on {one}, beside that on {other}: {summarize_names(wrong)}" for one, other, wrong in pairs if wrong
    ]


def lasting(faults: Callable[[], list[str]], within_s: float = HEALED_WITHIN_S) -> list[str]:
    """Return the faults that do not pass by themselves within some time."""
    end_s = time.monotonic() + within_s
    while (found := faults()) and time.monotonic() < end_s:
        time.sleep(1)
    return found
