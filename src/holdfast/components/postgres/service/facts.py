"""What the programs must know about the member that they work for."""

from dataclasses import dataclass, field
from pathlib import Path

from holdfast.host import records

AS_POSTGRES = ("setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups")


@dataclass(frozen=True, slots=True)
class Facts:
    """One member of one database on this host.

    ``name``: of the host. ``url``: of its Patroni's API. ``programs``: the folder of PostgreSQL's binaries.
    ``conninfo``: what ``psql -d`` takes here. ``tls``: the folder of its certificates. ``run``, ``upkeep``: the
    runtime directories of Patroni and of `maintenance.py`. ``dcs``: host:port of its members, the nearest first; the
    database's keys are below ``prefix``. ``archive``: the program that restores backups, "" without backups.
    ``roles``: the file with the roles and their passwords. ``members``: the API of each one at this site.
    ``measured``: the parameters that follow the disk and the memory. ``socket``: where `guard.py` checks that the
    postmaster answers; "" if early failover does that. ``config``: Patroni's file. ``layer``: its name in the memory
    budget.

    Marker files: ``held`` says why this member waits during a restore, ``bootstrap_note`` how far the bootstrap of a
    new cluster is. ``unfinished`` exists until that has ended. ``strict`` exists while a restore has switched
    ``synchronous_mode_strict`` on, and holds the earlier value.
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
    members: dict[str, str] = field(default_factory=dict)
    measured: list[str] = field(default_factory=list)
    socket: str = ""
    config: str = ""
    layer: str = ""
    max_connections: int = 200

    @property
    def corrupt(self) -> Path:
        """A file that exists from a checksum failure until this member gets new data."""
        return Path(f"{self.data}.corrupt")

    @property
    def rebuild_reason(self) -> Path:
        """A file that tells `status` why this member is being rebuilt."""
        return Path(self.upkeep, "reason")

    @property
    def archived(self) -> Path:
        """A file of a held member that has tried to archive its last WAL: empty, or it says why that failed."""
        return Path(self.held).with_suffix(".archived")


def read_facts(path: str) -> Facts:
    """Return the facts in a file. Raises OSError, Malformed."""
    return records.read(Facts, Path(path))
