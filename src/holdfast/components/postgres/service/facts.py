# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""What the programs must know of the member that they work for."""

import json
from dataclasses import dataclass
from pathlib import Path

AS_POSTGRES = ("setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups")


@dataclass(frozen=True, slots=True)
class Facts:
    """One member of one database on this host.

    ``name``: of the host. ``url``: where its Patroni answers. ``programs``: the folder of the server's own programs.
    ``conninfo``: what ``psql -d`` takes here. ``tls``: the folder of its certificates. ``run``: a folder for as long
    as Patroni runs; ``upkeep``: that of the program that a timer runs. ``dcs``: host:port of its members, the nearest
    first; below ``prefix`` are the database's keys. ``archive``: the program that has the backups, "" without any.
    ``roles``: the file with the roles and their passwords.

    Files that tell something: ``held`` why this member waits while the cluster is restored, ``bootstrap_note`` how a
    new cluster gets its first data. ``unfinished`` is there while these are not whole, ``strict`` while commits wait
    for a replica in any case, with what ends that.
    """

    name: str
    url: str
    unit: str
    port: int
    programs: str
    data: str
    conninfo: str
    segment_mb: int
    tls: str
    run: str
    upkeep: str
    held: str
    bootstrap_note: str
    unfinished: str
    strict: str
    dcs: list[str]
    gateway: str
    prefix: str
    archive: str
    roles: str

    @property
    def archived(self) -> Path:
        """A file that is there while this member is held, once all its WAL is in the archive."""
        return Path(self.held).with_suffix(".archived")


def read_facts(path: str) -> Facts:
    """Return what a file tells."""
    return Facts(**json.loads(Path(path).read_text()))
