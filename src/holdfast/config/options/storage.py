"""Backup repositories: hosts of the cluster, a bucket, or a directory on an SFTP server."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Annotated, Any

from pydantic import Field

from holdfast.config.fields import Section, Server, matching
from holdfast.config.options.retention import DEFAULT_RETENTION
from holdfast.config.options.s3_providers import DEFAULT_REGION, Provider, Style, find_provider
from holdfast.config.spec import Layer, Options, Spec
from holdfast.core.contract.parts import File, Package, Part, Secret, value_mark

Word = Annotated[str, matching("[!-~]+", "one word")]
Bucket = Annotated[str, matching("[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]", "the name of a bucket")]
Days = Annotated[str, matching("[1-9][0-9]{0,3}d", "a number of days such as 14d")]
TimeOfDay = Annotated[str, matching("([01][0-9]|2[0-3]):[0-5][0-9]", "a time of day such as 02:30")]
Folder = Annotated[str, matching("/[A-Za-z0-9._/-]+", "the absolute path of a directory")]


class OffsiteStorage(Section):
    """Base of the off-site storages."""

    deletable: bool = Field(
        default=False,
        description="Accepts that whoever takes over a server may be able to delete the backups in this storage. "
        "Unless they are found protected, `holdfast status` is otherwise degraded, and `backup check` fails.",
    )

    @property
    def location(self) -> str:
        """The location, for display."""
        raise NotImplementedError

    @property
    def files(self) -> Mapping[str, str]:
        """The paths of this storage's key and certificate files, by option name."""
        raise NotImplementedError

    @property
    def connection(self) -> dict[str, Any]:
        """The options, completed with all that follows from them, for Holdfast's own requests."""
        return self.model_dump()


class S3(OffsiteStorage):
    """A bucket of any object storage that speaks the S3 protocol."""

    endpoint: Server = Field(description="HTTPS endpoint, such as s3.eu-central-1.amazonaws.com or NAME:PORT.")
    bucket: Bucket = Field(description="An existing bucket. Backups are stored in a folder named after the cluster.")
    region: Word | None = Field(
        default=None, description="The bucket's region. By default that of a known endpoint, or else us-east-1."
    )
    style: Style | None = Field(
        default=None,
        description="Whether requests name the bucket in the `host` name or in the `path`. By default what a known "
        "endpoint needs, or else `path`.",
    )
    access_key: Word = Field(description="The access key ID.")
    secret_key: str = Field(min_length=1, description="File beside the cluster file with the access key's secret.")
    ca: str = Field(default="", description="For a self-hosted store: the file with its CA certificate (PEM).")

    @property
    def location(self) -> str:
        """The bucket."""
        return f"s3:{self.bucket}"

    @property
    def files(self) -> Mapping[str, str]:
        """The secret key, and the CA certificate if there is one."""
        return {"secret_key": self.secret_key} | ({"ca": self.ca} if self.ca else {})

    @property
    def hostname(self) -> str:
        """The endpoint without its port."""
        return self.endpoint.partition(":")[0]

    @property
    def port(self) -> int:
        """The endpoint's port."""
        return int(self.endpoint.partition(":")[2] or 443)

    @property
    def provider(self) -> Provider:
        """What the endpoint says about the storage."""
        return find_provider(self.hostname)

    @property
    def signing_region(self) -> str:
        """The region for which requests are signed."""
        return self.region or self.provider.region or DEFAULT_REGION

    @property
    def request_style(self) -> Style:
        """Where requests name the bucket. A certificate for *.ENDPOINT does not cover a name with dots."""
        return self.style or ("path" if "." in self.bucket else self.provider.styles[0])

    @property
    def request_hostname(self) -> str:
        """The name of the server that takes the requests."""
        return f"{self.bucket}.{self.hostname}" if self.request_style == "host" else self.hostname

    @property
    def connection(self) -> dict[str, Any]:
        """The options with the ``region`` in use, the ``server`` of requests, and the ``prefix`` of their paths."""
        return self.model_dump() | {
            "region": self.signing_region,
            "server": self.request_hostname + ("" if self.port == 443 else f":{self.port}"),
            "prefix": "/" if self.request_style == "host" else f"/{self.bucket}/",
        }


class Sftp(OffsiteStorage):
    """A directory on a server elsewhere, reached over SSH."""

    server: Server = Field(description="The server's name or address; NAME:PORT if its SSH port is not 22.")
    user: Word = Field(description="The user to log in as.")
    path: Folder = Field(description="The directory for the backups. It must exist, and belong to `user`.")
    key: str = Field(min_length=1, description="File beside the cluster file with an unencrypted private SSH key.")
    known_hosts: str = Field(
        min_length=1, description="File beside the cluster file with the server's host keys (`ssh-keyscan SERVER`)."
    )

    @property
    def location(self) -> str:
        """The server."""
        return f"sftp:{self.server}"

    @property
    def files(self) -> Mapping[str, str]:
        """The private key, and the server's host keys."""
        return {"key": self.key, "known_hosts": self.known_hosts}


class BackupDestination(Section):
    """One item of ``to``: hosts of the cluster, or an off-site storage."""

    hosts: tuple[str, ...] = Field(
        default=(), description="Hosts of the cluster; each keeps a complete set of backups."
    )
    s3: S3 | None = Field(default=None, description="A bucket of an object storage, instead of `hosts`.")
    sftp: Sftp | None = Field(default=None, description="A directory on an SFTP server, instead of `hosts`.")

    @property
    def offsite(self) -> OffsiteStorage | None:
        """The off-site storage; None if this item has none."""
        return self.s3 or self.sftp


class BackupOptions(Options):
    """Options common to all backup engines."""

    to: tuple[BackupDestination, ...] = Field(
        default=(),
        description="Where backups are stored. Each repository has a complete set. The default is two hosts of the "
        "layer: preferably hosts that run no database and serve no visitors, otherwise database hosts.",
    )
    keep: Days = Field(
        default=DEFAULT_RETENTION, description="Retention: how far back point-in-time recovery reaches."
    )
    schedule: TimeOfDay = Field(default="02:30", description="When the daily backup begins (UTC).")
    check: Mapping[str, str] = Field(
        default_factory=dict,
        description="Queries for the restore test, by database name. The test fails on an empty, 0 or false result.",
    )
    key_per_application: bool = Field(
        default=True,
        description="Encrypts the backups of each application's files with a key of its own. With `false`, every "
        "host that makes backups can read the files of all applications.",
    )


@dataclass(frozen=True, slots=True)
class Repository:
    """A repository: a complete set of backups, either on a ``host`` or in an off-site storage.

    Engines refer to the repository by its ``number``, which is unique within its site.
    """

    number: int
    host: str = ""
    offsite: OffsiteStorage | None = None
    site_number: int = 1

    @property
    def location(self) -> str:
        """The location, for display."""
        return self.offsite.location if self.offsite else self.host

    @property
    def secret_prefix(self) -> str:
        """The name prefix of the repository's secrets."""
        return f"backup/{self.number}" + (f"-site{self.site_number}" if self.site_number > 1 else "")

    def credential_files(self, path_prefix: str) -> dict[str, str]:
        """Return the content of each credential file of the off-site storage, by its path on a server."""
        options = self.offsite.files if self.offsite else {}
        return {path_prefix + option: value_mark(f"{self.secret_prefix}/{option}") for option in options}

    def credential_parts(self, path_prefix: str, user: str) -> Iterable[Part]:
        """Yield the parts with which the system user ``user`` can log in to the off-site storage, if there is one."""
        if self.offsite:
            for option, path in self.offsite.files.items():
                yield Secret(f"{self.secret_prefix}/{option}", file=path)
        if isinstance(self.offsite, Sftp):
            yield Package("openssh-client")
        for path, content in self.credential_files(path_prefix).items():
            yield File.private(path, content, user)


def repositories(spec: Spec, layer: Layer) -> tuple[Repository, ...]:
    """Return all repositories, in the order of the cluster file.

    By default there are two on different hosts, so that at least one is not on the leader's host. Each site has the
    repositories on its own hosts, and a folder in each off-site storage: see `offsite_folder_of`.
    """
    locations: list[tuple[str, OffsiteStorage | None]] = []
    for entry in BackupOptions.of(layer).to:
        locations += [(host, None) for host in entry.hosts]
        if entry.offsite:
            locations.append(("", entry.offsite))
    site_spec = spec.by_site[0]
    if site := site_spec.site:
        site_hosts = {host.name for host in site_spec.hosts}
        locations = [(host, storage) for host, storage in locations if host in site_hosts or storage]
    if spec.site_number > 1:
        # At every site but the first, hosts get lower numbers than off-site storages. Existing clusters rely on that.
        hosts = tuple(host for host, _ in locations if host)
        if not hosts and site and site.standby:
            hosts = _default_hosts(spec, layer)
        locations = [*((host, None) for host in hosts), *(("", storage) for _, storage in locations if storage)]
    unique_locations = dict.fromkeys(locations or [(host, None) for host in _default_hosts(spec, layer)])
    return tuple(
        Repository(number, host, storage, spec.site_number)
        for number, (host, storage) in enumerate(unique_locations, start=1)
    )


def offsite_folder_of(spec: Spec | None) -> str:
    """Return the folder of a site, or of a cluster, in every off-site storage; "" if there is no such storage.

    Sites never share a folder, because a site that was declared lost may go on writing. In a shared folder it would
    use the same timeline numbers as the other site, and would expire the other site's backups.
    """
    if not spec or not any(entry.offsite for layer in spec.of_kind("backup") for entry in BackupOptions.of(layer).to):
        return ""
    return spec.name if spec.site_number == 1 else f"{spec.name}.site{spec.site_number}"


def _default_hosts(spec: Spec, layer: Layer) -> tuple[str, ...]:
    exposed = exposed_hosts(spec)
    safe_hosts = tuple(host for host in layer.hosts if host not in exposed)
    if len(safe_hosts) == 1:
        return spec.spread_over_zones(safe_hosts, layer.hosts, 2)
    return spec.choose_pair(safe_hosts or layer.hosts)


def exposed_hosts(spec: Spec) -> frozenset[str]:
    """Return the hosts that visitors or applications can reach and that run no database.

    These hosts are the most likely to be attacked, and the user has kept the databases off them. A repository on
    one of them would undo that protection, because a database trusts the host that keeps its backups.
    """
    database_hosts = spec.hosts_of("database")
    reachable_hosts = (host for kind in ("edge", "app", "cache", "files") for host in spec.hosts_of(kind))
    return frozenset(reachable_hosts).difference(database_hosts) if database_hosts else frozenset()


def repositories_served_by(
    spec: Spec, layer: Layer, host: str, candidate_hosts: Iterable[str]
) -> tuple[Repository, ...]:
    """Return the repositories into which a host writes backups.

    Each host writes into its own repository. The first host that has a repository also writes into the off-site ones.
    If no host has a repository, the last of ``candidate_hosts`` in alphabetical order does that.
    """
    all_repositories = repositories(spec, layer)
    first_host = next((repository.host for repository in all_repositories if repository.host), "")
    offsite_host = first_host or max(candidate_hosts, default="")
    return tuple(repository for repository in all_repositories if (repository.host or offsite_host) == host)
