"""Which hosts have something to keep, and which keep it."""

from holdfast.model.component import Context
from holdfast.model.spec import Layer, Spec
from holdfast.model.storage import Repository, repositories, served


def owners(spec: Spec, host: str = "") -> tuple[str, ...]:
    """Return the layers whose files are backed up, sorted; ``host``: only those that have some on it."""
    hosts = {layer.name: layer.options.hosts_with_files(spec, layer.hosts) for layer in spec.layers.values()}
    return tuple(name for name, own in hosts.items() if (host in own if host else own))


def place(spec: Spec, layer: Layer) -> tuple[str, ...]:
    """Return the hosts that have something to keep, and those that keep backups; none when nobody has anything."""
    own = sources(spec)
    if not own or not layer.hosts:
        return ()
    places = {each.host for each in repositories(spec, layer) if each.host}
    return tuple(sorted(places.union(own)))


def sources(spec: Spec) -> tuple[str, ...]:
    """Return the hosts that have such files, or a database that copies itself, sorted."""
    return tuple(sorted(host.name for host in spec.hosts if owners(spec, host.name) or has_database(spec, host.name)))


def looked_after(context: Context) -> tuple[Repository, ...]:
    """Return the repositories that a member initialises, prunes and verifies."""
    return served(context.spec, context.layer, context.host.name, keepers(context.spec))


def keepers(spec: Spec) -> tuple[str, ...]:
    """Return the hosts that may look after a storage. That takes all keys, so database hosts come first."""
    return tuple(host for host in sources(spec) if has_database(spec, host)) or sources(spec)


def opens_stores(spec: Spec, layer: Layer, host: str) -> bool:
    """Tell whether a host makes or keeps backups of databases. One that only has files gets no key to them."""
    any_database = any(has_database(spec, each.name) for each in spec.hosts)
    return has_database(spec, host) or (any_database and bool(served(spec, layer, host, keepers(spec))))


def signed_layers(spec: Spec, layer: Layer, host: str) -> tuple[str, ...]:
    """Return the layers whose signing key a host has: its own, and all if it keeps a repository."""
    keeps_repository = any(repository.host == host for repository in repositories(spec, layer))
    return owners(spec) if keeps_repository else owners(spec, host)


def has_outsiders(spec: Spec, layer: Layer, owner: str) -> bool:
    """Tell whether a host can add backups in the name of a layer although it neither runs it nor keeps them."""
    others = set(sources(spec)).difference(spec.layers[owner].hosts)
    return any(owner not in signed_layers(spec, layer, host) for host in others)


def storages(context: Context) -> tuple[str, ...]:
    """Return the off-site repositories to which a member sends the cluster's state."""
    return tuple(each.place for each in looked_after(context) if each.elsewhere)


def has_database(spec: Spec, host: str) -> bool:
    """Tell whether a host has a database that makes its own backups, and needs repositories for them."""
    return any(host in layer.hosts for layer in spec.layers.values() if layer.options.copies_itself)
