"""History: the backups, log lines and samples that a host has collected, and their transfer to another host."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class History:
    """A member's history, stored in ``folder`` and owned by ``user``. File names are glob patterns in that folder.

    A new member is seeded before it starts, while the old one is in use. It catches up once all writers use it.

    - ``files``: the files to seed. A file comes after those that it refers to.
    - ``immutable``: files that never change once they have their final name. Catching up copies the missing ones.
    - ``keys``: files that define the encryption of their directory tree. Nothing is copied where they differ.
    - ``lock``: the path to flock(2) in order to block the member's own maintenance.
    - ``backfill``: an idempotent command for the old host that sends the data which is not in files.
    - ``unit``: a service that keeps the files open. It may still run on a host that has just handed them over.
    """

    folder: str
    user: str
    files: tuple[str, ...]
    immutable: tuple[str, ...] = ()
    keys: tuple[str, ...] = ()
    lock: str = ""
    backfill: tuple[str, ...] = ()
    unit: str = ""


@dataclass(frozen=True, slots=True)
class Transfer:
    """A move of history from one host to another, for a component and all other components of its layer."""

    component: str
    source: str
    target: str
