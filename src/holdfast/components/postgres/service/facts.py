"""The settings of a member that the service programs need."""

from dataclasses import dataclass, field
from pathlib import Path

from holdfast.host import records

AS_POSTGRES = ("setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups")


@dataclass(frozen=True, slots=True)
class MemberFacts:
    """The settings of one database member on this host.

    ``name``: the host's name. ``url``: its Patroni API. ``programs``: the folder of PostgreSQL's binaries.
    ``conninfo``: the local connection string for ``psql -d``. ``tls``: the certificate folder. ``run``, ``upkeep``:
    the runtime directories of Patroni and of `maintenance.py`. ``dcs``: host:port of the dcs members, the nearest
    first; the database's keys are below ``prefix``. ``archive``: the program that restores backups, "" without
    backups. ``roles``: the file with the roles and their passwords. ``members``: the API URL of each member at this
    site. ``measured``: the parameters derived from disk and memory size. ``socket``: where `guard.py` checks that the
    postmaster answers; "" if early failover does that. ``config``: Patroni's configuration file. ``layer``: the
    database's name in the memory budget.

    Marker files: ``held`` records why this member waits during a restore, ``bootstrap_note`` the progress of a new
    cluster's bootstrap. ``unfinished`` exists until the bootstrap has ended. ``strict`` exists while a restore has
    switched ``synchronous_mode_strict`` on, and holds the earlier value.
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
    def corrupt_marker(self) -> Path:
        """A file that exists from a checksum failure until this member gets new data."""
        return Path(f"{self.data}.corrupt")

    @property
    def rebuild_reason_file(self) -> Path:
        """A file with the reason why this member is being rebuilt, shown by `status`."""
        return Path(self.upkeep, "reason")

    @property
    def archived_marker(self) -> Path:
        """A file written after a held member has tried to archive its last WAL: empty, or the error message."""
        return Path(self.held).with_suffix(".archived")


def read_facts(path: str) -> MemberFacts:
    """Read the facts file. Raises OSError, MalformedError."""
    return records.read(MemberFacts, Path(path))
