"""History: the backups, log lines and metrics that a host has collected, and their transfer to another host."""

from dataclasses import dataclass

from holdfast.config.spec import Layer


@dataclass(frozen=True, slots=True)
class History:
    """A member's history, stored in ``folder`` and owned by ``user``. File names are glob patterns in that folder.

    A history moves in two steps. The new member is *seeded* with a copy before it starts, while the old member is
    still in use. Once all writers use the new member, it *catches up* on what the old one has received meanwhile.

    - ``files``: the files to copy when seeding, in order. A file must come after the files that it refers to.
    - ``immutable_files``: files that never change after they are created. Catching up adds the missing ones.
    - ``live_files``: files that ``unit`` keeps rewriting. The old member of such a history runs beside the new one
      until that has caught up, by replacing these files and adding the other ``files``.
    - ``unmergeable_files``: one file of each backup that cannot be added to a member in use. If the new member lacks
      one, the move ends with a new backup.
    - ``keys``: files that hold the encryption keys for their directory tree. If such a file differs between the two
      hosts, that tree is skipped when catching up.
    - ``lock``: the path to lock with flock(2) in order to block the member's own maintenance.
    - ``backfill_argv``: an idempotent command for the old host. It sends the new member the data that cannot be
      copied as files.
    - ``salvage_argv``: an idempotent command for the new host, instead of ``backfill_argv`` if the old one has died.
    - ``unit``: a service that keeps the files open. It is stopped on the new host before seeding. The service may
      still be running there if the history moves back to a host that held it a short time ago.
    """

    folder: str
    user: str
    files: tuple[str, ...]
    immutable_files: tuple[str, ...] = ()
    keys: tuple[str, ...] = ()
    lock: str = ""
    backfill_argv: tuple[str, ...] = ()
    salvage_argv: tuple[str, ...] = ()
    unit: str = ""
    live_files: tuple[str, ...] = ()
    unmergeable_files: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Transfer:
    """A move of history from one host to another. It covers ``component`` and all other components of its layer."""

    component: str
    source: str
    target: str


@dataclass(frozen=True, slots=True)
class MovingLayer(Layer):
    """A layer during the transfers of its history. An engine may keep its members on ``old_hosts`` running."""

    old_hosts: tuple[str, ...] = ()
