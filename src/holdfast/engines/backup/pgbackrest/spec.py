"""Options of the backup layer: placement, validation and weaknesses."""

import re
from collections import Counter
from collections.abc import Iterator, Mapping
from datetime import datetime

from holdfast.common.debian import Debian
from holdfast.common.finding import Finding, Severity
from holdfast.config.new_defaults import NewDefault
from holdfast.config.options import key_files, storage
from holdfast.config.options.s3_providers import AWS, DEFAULT_REGION, OTHER, find_provider
from holdfast.config.options.storage import S3, BackupOptions, Repository, exposed_hosts, repositories
from holdfast.config.spec import Layer, Problem, Spec

# The maximum number of repositories that pgBackRest supports.
MAX_REPOSITORIES = 8
# The shortest sensible retention: a mistake made on Friday is often noticed only on Monday.
WEEKEND_DAYS = 3
_KEY_FILE_FORMATS = {
    "secret_key": key_files.TOKEN,
    "ca": key_files.CERTIFICATE,
    "key": key_files.SSH_KEY,
    "known_hosts": key_files.KNOWN_HOSTS,
}


def place(spec: Spec, layer: Layer) -> tuple[str, ...]:
    """Return the hosts that have a repository or a database with WAL; none if the cluster has no backup layer.

    If the layer exists but no host qualifies, the result is the layer's first host, although nothing runs there. The
    reason is that Holdfast records `repository_locations` only for a layer that is placed on at least one host.
    """
    if not layer.hosts:
        return ()
    hosts = {
        *wal_database_hosts(spec),
        *(repository.host for repository in repositories(spec, layer) if repository.host),
    }
    return tuple(sorted(hosts)) or layer.hosts[:1]


def repository_locations(spec: Spec, layer: Layer) -> tuple[str, ...]:
    """Return where backups are kept, in the cluster and elsewhere."""
    return tuple(repository.location for repository in repositories(spec, layer))


def repositories_served(spec: Spec, layer: Layer, host: str) -> tuple[Repository, ...]:
    """Return the repositories that a host makes backups for."""
    return storage.repositories_served_by(spec, layer, host, wal_database_hosts(spec))


def wal_database_hosts(spec: Spec) -> set[str]:
    """Return the hosts of all databases that have a write-ahead log."""
    return {host for layer in spec.of_kind("database") if layer.options.has_wal for host in layer.hosts}


def can_store_state(spec: Spec) -> bool:
    """Return whether pgBackRest can store the cluster's state: Holdfast's own passwords, keys and history.

    The pgBackRest of Debian 14 (Forky) cannot upload arbitrary files to a repository.
    """
    return spec.debian < Debian.FORKY


def check(spec: Spec, layer: Layer) -> Iterator[Problem]:
    """Refuse unknown or duplicate hosts, too many repositories, and off-site backups whose key would be lost."""
    known_hosts = {host.name for host in (*spec.hosts, *(spec.other_site.hosts if spec.other_site else ()))}
    seen_hosts: set[str] = set()
    for index, target in enumerate(BackupOptions.of(layer).to):
        path = ("layers", layer.name, "to", index)
        destinations = [destination for destination in (target.hosts, target.s3, target.sftp) if destination]
        if len(destinations) != 1:
            message = "a repository needs exactly one of `hosts`, `s3` and `sftp`"
            yield Problem(path, message, "write each as a separate item under `to`")
        if target.s3:
            for option, message, hint in _find_address_errors(target.s3):
                yield Problem((*path, "s3", option), message, hint)
        for host_index, host in enumerate(target.hosts):
            host_path = (*path, "hosts", host_index)
            if host not in known_hosts:
                yield Problem(host_path, f"no host {host}", f"write one of {', '.join(sorted(known_hosts))}")
            elif host in seen_hosts:
                yield Problem(host_path, f"host {host} is named twice", "remove one")
            seen_hosts.add(host)
    if len(repositories(spec, layer)) > MAX_REPOSITORIES:
        message = f"there can be {MAX_REPOSITORIES} repositories at most"
        yield Problem(("layers", layer.name, "to"), message, "remove some")
    yield from _check_offsite_state(spec, layer)


def _find_address_errors(s3: S3) -> Iterator[tuple[str, str, str]]:
    """Yield the option, the message and a hint for each setting with which no request would reach the bucket."""
    provider, is_host_style = s3.provider, s3.request_style == "host"
    bare_endpoint = s3.hostname.removeprefix(f"{s3.bucket}.")
    # An endpoint with the bucket in it works in the style `path`, where all keys begin with the bucket's name.
    if bare_endpoint != s3.hostname and find_provider(bare_endpoint).styles[0] == "host":
        yield "endpoint", "the endpoint must not contain the bucket", f"write {bare_endpoint}"
    elif is_host_style and re.fullmatch(r"[\d.]+", s3.hostname):
        yield "style", "the style `host` needs an endpoint with a DNS name", "write the name, or `style: path`"
    elif "." in s3.bucket and (provider is not OTHER if is_host_style else "path" not in provider.styles):
        hint = "leave `style` out" if "path" in provider.styles else "use a bucket without dots"
        yield "bucket", f"the certificate of {provider.name} does not cover a bucket's name with dots", hint
    elif s3.request_style not in provider.styles:
        yield "style", f"{provider.name} refuses the style `{s3.request_style}`", "leave `style` out"
    # The global endpoint of AWS finds a bucket of any region, but only by the bucket's host name.
    served_region = provider.region or (s3.signing_region if is_host_style else DEFAULT_REGION)
    if provider.name == AWS.name and s3.signing_region != served_region:
        message = f"{s3.hostname} does not serve this bucket in the region {s3.signing_region}"
        yield "region", message, "write the endpoint of the bucket's region, and leave `region` out"


def _check_offsite_state(spec: Spec, layer: Layer) -> Iterator[Problem]:
    """Refuse off-site backups unless the cluster's state, which holds their decryption key, is uploaded too."""
    is_offsite = any(repository.offsite for repository in repositories(spec, layer))
    # Files and other kinds of database are backed up by another program, which uploads the state as well.
    has_other_backups = any(
        other.options.hosts_with_files(spec, other.hosts) or other.options.hosts_with_own_backups(other.hosts)
        for other in spec.layers.values()
    )
    if is_offsite and wal_database_hosts(spec) and not can_store_state(spec) and not has_other_backups:
        message = f"on Debian {spec.debian}, the backups' encryption key is copied off-site only with file backups"
        yield Problem(("layers", layer.name, "to"), message, "add a folder to an application's `files`")


def new_defaults(spec: Spec, layer: Layer) -> Iterator[NewDefault]:
    """Name the backups, if the file does not ask for them, and the storages that must now prove their protection."""
    if "layers.backup" in spec.implied:
        hosts = " and ".join(repository_locations(spec, layer))
        effect = (
            f"{BackupOptions.of(layer).keep} of backups take disk space on {hosts}, "
            "and each database server restarts once, one after the other"
        )
        yield NewDefault("backups are on", effect, "layers.backup: false")
    for offsite in filter(None, (repository.offsite for repository in repositories(spec, layer))):
        if "deletable" not in offsite.model_fields_set:
            change = f"{offsite.location} must protect its backups from deletion"
            effect = "otherwise holdfast status is degraded, and holdfast backup check fails"
            yield NewDefault(change, effect, "deletable: true among its options", since=(2, 1))


def credential_files(layer: Layer) -> Mapping[str, str]:
    """Return the user's credential files for off-site storages, by option, such as ``to.0.s3.ca``."""
    return {
        f"to.{index}.{kind}.{option}": path
        for index, target in enumerate(BackupOptions.of(layer).to)
        for kind, offsite in (("s3", target.s3), ("sftp", target.sftp))
        if offsite
        for option, path in offsite.files.items()
    }


def check_credential_files(
    _spec: Spec, layer: Layer, texts: Mapping[str, str], _now: datetime
) -> tuple[Finding, ...]:
    """Report credential files that are malformed."""
    formats = {option: _KEY_FILE_FORMATS[option.rpartition(".")[2]] for option in texts}
    return key_files.find_malformed_files(layer, texts, formats)


def _find_short_lived_backups(spec: Spec, layer: Layer) -> Iterator[Finding]:
    """Yield findings about backups that may be gone when they are needed."""
    options, option_path = BackupOptions.of(layer), f"layers.{layer.name}"
    if int(options.keep.removesuffix("d")) < WEEKEND_DAYS:
        problem = f"backups are kept for only {options.keep}: a mistake made on Friday cannot be undone on Monday"
        yield Finding(problem, f"{option_path}.keep", "set `keep` to 7d or more")
    cluster_addresses = {"localhost", "127.0.0.1", spec.edge.vip or "localhost"}
    cluster_addresses |= {
        name for host in spec.hosts for name in (host.name, host.address, host.public, host.ssh) if name
    }
    for target in options.to:
        server = ""
        if target.s3:
            server = target.s3.endpoint
        elif target.sftp:
            server = target.sftp.server
        if server.partition(":")[0] in cluster_addresses:
            problem = f"{server} is in this cluster: those backups are not off-site"
            yield Finding(problem, f"{option_path}.to", "use a server outside the cluster")
        if target.sftp and re.match("/(tmp|var/tmp|run|dev|proc|sys|etc|boot)(/|$)", target.sftp.path):
            problem = f"{target.sftp.path} is a temporary or system folder: backups are not safe there"
            yield Finding(problem, f"{option_path}.to", "give them a folder such as /srv/backups")


def weaknesses(spec: Spec, layer: Layer) -> Iterator[Finding]:
    """Report the ways in which backups could be lost, and repositories that expose the data."""
    all_repositories = repositories(spec, layer) if layer.hosts else ()
    option_path = f"layers.{layer.name}.to"
    yield from _find_short_lived_backups(spec, layer)
    for name, count in Counter(repository.location for repository in all_repositories).items():
        if count > 1:
            problem = f"{count} repositories are called {name}: one of them may lack backups without anybody noticing"
            yield Finding(problem, option_path, "give each bucket a unique name, and list each SFTP server only once")
    for name, query in BackupOptions.of(layer).check.items():
        if not re.match(r"(?i)[\s(]*(select|with|table|values|show|--|/\*)", query):
            problem = "this is not a query that reads rows, so it cannot show that a restore worked"
            remedy = "write one such as SELECT count(*) FROM orders"
            yield Finding(problem, f"layers.{layer.name}.check.{name}", remedy)
    hosts = [repository.host for repository in all_repositories]
    if exposed_names := ", ".join(sorted(exposed_hosts(spec).intersection(hosts))):
        problem = (
            f"root on {exposed_names} can take over the databases, which trust the hosts that keep their backups"
        )
        remedy = "under `to`, name only database hosts, dedicated backup hosts, or off-site storage"
        yield Finding(problem, option_path, remedy)
    offsite_repositories = [repository for repository in all_repositories if repository.offsite]
    if offsite_locations := " and ".join(repository.location for repository in offsite_repositories):
        problem = f"an attacker who takes over a database server can delete the backups in {offsite_locations}, too"
        remedy = "enable versioning or snapshots there (docs/how-to/backups.md); holdfast backup check tests that"
        yield Finding(problem, option_path, remedy, severity=Severity.LOW)
    elif hosts:
        zones = {spec.host(host).zone for host in hosts}
        if len(spec.hosts) == 1:
            problem = f"all backups are on {hosts[0]}, the only server: they are lost with it"
            yield Finding(problem, option_path, "add off-site object storage with `to: [{s3: …}]`")
            return
        if len(hosts) == 1:
            problem = f"all backups are on {hosts[0]}: if that host is lost, no backup is left"
            yield Finding(problem, hosts[0], "give the backup layer two hosts")
        elif len(zones) == 1:
            problem = f"all backups are in zone {zones.pop()}: one failure can destroy them all"
            yield Finding(problem, ", ".join(hosts), "under `to`, name hosts in different zones")
        problem = (
            "all backups are on servers of this cluster: a fire, or an attacker with its keys, destroys them too"
        )
        yield Finding(problem, option_path, "add off-site object storage with `to: [{s3: …}]`", severity=Severity.LOW)
