"""Which hosts have data to back up, and which hosts store and maintain the backups."""

from holdfast.config.new_defaults import NewDefault
from holdfast.config.options.storage import BackupOptions, Repository, repositories, repositories_served_by
from holdfast.config.spec import Layer, Spec
from holdfast.core.contract.context import Context


def layers_with_files(spec: Spec, host: str = "") -> tuple[str, ...]:
    """Return the layers whose files are backed up, sorted; with ``host``, only those with files on that host."""
    file_hosts = {layer.name: layer.options.hosts_with_files(spec, layer.hosts) for layer in spec.layers.values()}
    if host:
        return tuple(name for name, hosts in file_hosts.items() if host in hosts)
    return tuple(name for name, hosts in file_hosts.items() if hosts)


def place(spec: Spec, layer: Layer) -> tuple[str, ...]:
    """Return the repository hosts and the hosts with data to back up; none if there is nothing to back up."""
    source_hosts = source_hosts_of(spec)
    if not source_hosts or not layer.hosts:
        return ()
    repository_hosts = {repository.host for repository in repositories(spec, layer) if repository.host}
    return tuple(sorted(repository_hosts.union(source_hosts)))


def source_hosts_of(spec: Spec) -> tuple[str, ...]:
    """Return the hosts with files to back up, or with a database that makes its own backups, sorted."""
    names = sorted(host.name for host in spec.hosts)
    return tuple(name for name in names if layers_with_files(spec, name) or databases_with_own_backups(spec, name))


def maintained_repositories(context: Context) -> tuple[Repository, ...]:
    """Return the repositories that the host of ``context`` initialises, prunes and verifies."""
    return repositories_served_by(context.spec, context.layer, context.host.name, storage_maintainers(context.spec))


def maintained_for(spec: Spec, layer: Layer, host: str, application: str) -> tuple[Repository, ...]:
    """Return the locations in which a host maintains the repository of one application's files.

    If no host stores a repository, one of the application's own hosts does this, because it needs the key.
    """
    own_hosts = (name for name in spec.layers[application].hosts if application in layers_with_files(spec, name))
    return repositories_served_by(spec, layer, host, own_hosts)


def storage_maintainers(spec: Spec) -> tuple[str, ...]:
    """Return the hosts that may maintain an off-site storage.

    Maintenance needs the encryption keys of both file backups and database backups. Hosts with a database are
    preferred, because they already have both keys.
    """
    source_hosts = source_hosts_of(spec)
    database_hosts = tuple(host for host in source_hosts if databases_with_own_backups(spec, host))
    return database_hosts or source_hosts


def accessible_databases(spec: Spec, layer: Layer, host: str) -> tuple[Layer, ...]:
    """Return the databases whose backups a host makes or maintains. No other host gets the key to those backups."""
    is_maintainer = bool(repositories_served_by(spec, layer, host, storage_maintainers(spec)))
    return databases_with_own_backups(spec) if is_maintainer else databases_with_own_backups(spec, host)


def accessible_applications(spec: Spec, layer: Layer, host: str) -> tuple[str, ...]:
    """Return the layers for which ``host`` has the keys that encrypt and sign their file backups.

    A host that stores a repository needs the keys of all layers to prune and verify it.
    Other hosts have keys only for their own layers.
    """
    return layers_with_files(spec) if has_repository(spec, layer, host) else layers_with_files(spec, host)


def has_repository(spec: Spec, layer: Layer, host: str) -> bool:
    """Return whether a host stores a repository."""
    return any(repository.host == host for repository in repositories(spec, layer))


def has_untrusted_writers(spec: Spec, layer: Layer, owner: str) -> bool:
    """Return whether some host can write to the repositories, but lacks the signing key of the layer ``owner``."""
    other_hosts = set(source_hosts_of(spec)).difference(spec.layers[owner].hosts)
    return any(owner not in accessible_applications(spec, layer, host) for host in other_hosts)


def new_defaults(spec: Spec, layer: Layer) -> tuple[NewDefault, ...]:
    """Announce the repositories of single applications to a cluster that has files to back up."""
    # A cluster whose file does not name the layer had no backups.
    is_new = f"layers.{layer.name}" in spec.implied
    if is_new or not layers_with_files(spec) or "key_per_application" in layer.options.model_fields_set:
        return ()
    keep = BackupOptions.of(layer).keep
    effect = f"the next backup copies all files again; they take twice the space until the old ones expire ({keep})"
    old_line = f"layers.{layer.name}.key_per_application: false"
    return (NewDefault("each application's files are backed up with a key of its own", effect, old_line),)


def state_storages(context: Context) -> tuple[str, ...]:
    """Return the off-site repositories to which the host of ``context`` sends the cluster's encrypted state."""
    return tuple(repository.location for repository in maintained_repositories(context) if repository.offsite)


def databases_with_own_backups(spec: Spec, host: str = "") -> tuple[Layer, ...]:
    """Return the databases that produce backups with their own tools, and store them in restic's repositories.

    With ``host``, return only the databases that produce backups on that host.
    """
    backup_hosts = {name: layer.options.hosts_with_own_backups(layer.hosts) for name, layer in spec.layers.items()}
    if host:
        return tuple(spec.layers[name] for name, hosts in backup_hosts.items() if host in hosts)
    return tuple(spec.layers[name] for name, hosts in backup_hosts.items() if hosts)
