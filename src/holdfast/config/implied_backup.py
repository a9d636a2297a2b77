"""A cluster with data has backups, although its file has no layer for them. `backup: false` gives them up."""

from dataclasses import replace

from holdfast.config.options.storage import exposed_hosts
from holdfast.config.spec import ApplicationOptions, Layer, Spec
from holdfast.core.contract.component import Component

BACKUP = "backup"


def with_backup_layer(spec: Spec, engine: Component) -> Spec:
    """Return the spec with a backup layer of ``engine``, if it has data to back up and no such layer."""
    if spec.of_kind(BACKUP) or not any(map(_has_data, spec.layers.values())):
        return spec
    # A host that only breaks ties in the dcs may be too small for a repository.
    hosts = {host for layer in spec.layers.values() if layer.kind != "dcs" for host in layer.hosts}
    if set(spec.hosts_of("database")).isdisjoint(spec.hosts_of("app")):
        # The file keeps the databases away from the applications, and a repository on their hosts would undo that.
        hosts -= exposed_hosts(spec)
    layer = Layer(BACKUP, BACKUP, engine.name, tuple(sorted(hosts)), engine.options().for_debian(spec.debian))
    layers = dict(sorted({**spec.layers, BACKUP: layer}.items()))
    return replace(spec, layers=layers, implied=spec.implied | {f"layers.{BACKUP}"})


def _has_data(layer: Layer) -> bool:
    return layer.kind == "database" or bool(ApplicationOptions.of(layer).kept_folders)
