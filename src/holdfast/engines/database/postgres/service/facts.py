"""A member's *facts*: the settings that the programs in this folder read. `build.py` generates the facts file."""

from dataclasses import dataclass, field
from pathlib import Path

from holdfast.common.stored_keys import stored_keys
from holdfast.host import records


@stored_keys(
    bin_dir="programs",
    runtime_dir="run",
    maintenance_dir="upkeep",
    hold_file="held",
    bootstrap_file="bootstrap_note",
    bootstrap_marker="unfinished",
    strict_marker="strict",
    sized_parameters="measured",
    archive_program="archive",
    roles_file="roles",
    dcs_endpoints="dcs",
    dcs_gateway="gateway",
    dcs_prefix="prefix",
    member_urls="members",
    patroni_file="config",
)
@dataclass(frozen=True, slots=True)
class MemberFacts:
    """The settings of one database member on this host.

    - ``name``, ``url``, ``unit``: the host's name, and the URL and systemd unit of its Patroni.
    - ``bin_dir``, ``data``, ``tls``: the folders of PostgreSQL's binaries, of the data and of the certificates.
    - ``conninfo``: the local connection string for ``psql -d``.
    - ``runtime_dir``, ``maintenance_dir``: the folders of Patroni and of `maintenance.py` below /run.
    - ``hold_file``: exists while a restore keeps this member stopped, and describes that restore.
    - ``bootstrap_file``: records the progress of a new cluster's bootstrap.
    - ``bootstrap_marker``: exists until the bootstrap has ended.
    - ``strict_marker``: saves the previous value of ``synchronous_mode_strict`` while a restore forces it on.
    - ``dcs_endpoints``: host:port of each member of the dcs (Patroni's configuration store), the nearest first.
    - ``dcs_gateway``, ``dcs_prefix``: the URL path of the dcs's JSON gateway, and the prefix of this database's keys.
    - ``archive_program``: the program that restores backups; "" without backups.
    - ``roles_file``: the file with the roles and their passwords.
    - ``member_urls``: the URL of Patroni's API for each member at this site.
    - ``sized_parameters``: the parameters that this member derives from its disk and memory.
    - ``socket``: the socket on which `guard.py` checks that the postmaster answers. It is "" if the option
      `early_failover` is in effect, because the component `watcher` then makes that check.
    - ``patroni_file``: Patroni's configuration file.
    - ``layer``: the name of the database's layer. The layer's share of the host's memory is looked up by this name.
    - ``poolers``: the address:port at which each pooler of an application is paused, by the pooler's name.
    """

    name: str
    url: str
    unit: str
    port: int
    bin_dir: str
    data: str
    conninfo: str
    segment_mb: int
    tls: str
    runtime_dir: str
    maintenance_dir: str
    hold_file: str
    bootstrap_file: str
    bootstrap_marker: str
    strict_marker: str
    dcs_endpoints: list[str]
    dcs_gateway: str
    dcs_prefix: str
    archive_program: str
    roles_file: str
    member_urls: dict[str, str] = field(default_factory=dict)
    sized_parameters: list[str] = field(default_factory=list)
    socket: str = ""
    patroni_file: str = ""
    layer: str = ""
    max_connections: int = 200
    poolers: dict[str, str] = field(default_factory=dict)

    @property
    def corrupt_marker(self) -> Path:
        """A file that is created after a checksum failure, and removed when this member's data is replaced."""
        return Path(f"{self.data}.corrupt")

    @property
    def rebuild_reason_file(self) -> Path:
        """A file with the reason why this member is being rebuilt, shown by `holdfast status`."""
        return Path(self.maintenance_dir, "reason")

    @property
    def archived_marker(self) -> Path:
        """A file that a member writes during a restore, after it has tried to archive its last WAL.

        It is empty if the archiving succeeded, and holds the error message otherwise.
        """
        return Path(self.hold_file).with_suffix(".archived")


def read_facts(path: str) -> MemberFacts:
    """Read the facts file. Raises OSError, MalformedError."""
    return records.read(MemberFacts, Path(path))
