"""History: backups, log lines and samples that a host has gathered, and how another host gets them."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class History:
    """What a member keeps in a ``folder`` of a ``user``. Names are glob patterns within that folder.

    A new member is seeded before it starts, while the old one is in use. It catches up when all write to it.

    - ``files``: what is seeded. A file comes after those that it refers to.
    - ``immutable``: those that never change once they have their name. Catching up adds the ones that are missing.
    - ``keys``: files that say how all beside and below them is encrypted. Nothing is added where they differ.
    - ``lock``: the path whose flock(2) keeps the member's own upkeep away.
    - ``backfill``: a command for the old host that sends what is not in files. It may be repeated.
    - ``unit``: a server that keeps the files open. It may still run on a host that has just handed them over.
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
    """The history of a component, and of all others of its layer, goes from one host to another."""

    component: str
    source: str
    target: str
