"""Place the watcher on the database hosts, and build its settings and files.

The watcher provides *early failover*: it replaces a dead leader without waiting for the leader's lease to expire in
the dcs (the distributed configuration store, etcd). It also blocks the clients of a leader that is cut off. Two hosts
are too few for an early failover, but get a watcher for that purpose.
"""

import json
from collections.abc import Iterable
from dataclasses import dataclass

from holdfast.config.options.promises import Durability
from holdfast.config.spec import Host, Layer, Spec
from holdfast.core.contract.context import Context, Declaration, Need, Peer
from holdfast.core.contract.kinds import DcsTerms
from holdfast.core.contract.parts import Directory, Effect, File, Package, Part, Unit, systemd_unit, value_mark
from holdfast.core.contract.programs import NODE, code_digest_file
from holdfast.core.contract.sql import FailoverTerms
from holdfast.core.contract.templates import render
from holdfast.host import records

# The watcher of a database with a custom name uses a port from this range, chosen by a hash of the name.
FIRST_PORT, PORT_COUNT = 7400, 200


@dataclass(frozen=True, slots=True)
class WatcherNames:
    """The names of one database's watcher.

    Each name includes ``suffix``. It is "" for the layer named "database", and "-NAME" for any other layer.
    """

    suffix: str
    port: int

    @property
    def service(self) -> str:
        """The name of the unit, and of the folders in which the service keeps its state."""
        return f"holdfast-watch{self.suffix}"

    @property
    def unit(self) -> str:
        """The systemd unit."""
        return f"{self.service}.service"

    @property
    def settings(self) -> str:
        """The path of the settings file."""
        return f"/etc/holdfast/watch{self.suffix}.json"

    @property
    def tls(self) -> str:
        """The folder of the watcher's certificates."""
        return f"/etc/holdfast/watch-tls{self.suffix}"

    @property
    def tables(self) -> dict[str, str]:
        """The names of the nftables tables, by purpose."""
        suffix = self.suffix.replace("-", "_")
        return {name: f"holdfast_{name}{suffix}" for name in ("fence", "local_dcs")}


def names_of(layer: Layer) -> WatcherNames:
    """Return the names of a database layer's watcher."""
    if layer.name == layer.kind:
        return WatcherNames(suffix="", port=7901)
    return WatcherNames(f"-{layer.name}", FIRST_PORT + layer.name_hash(PORT_COUNT))


def place(spec: Spec, layer: Layer) -> tuple[str, ...]:
    """Return the hosts that get a watcher: either all hosts of the database, or none."""
    return layer.hosts if layer.options.fences_leader(spec, layer.hosts) else ()


def declare(_spec: Spec, layer: Layer, _host: Host) -> Declaration:
    """Declare the watcher's ports, and that it needs the dcs and the database.

    No firewall rule is requested for the database's API, which is already open to all hosts of the database.
    """
    port = names_of(layer).port
    return Declaration(
        needs=(Need("dcs"), Need("failover", layer.name, connects=False)),
        peers=(Peer(port, "heartbeats", "udp"), Peer(port, "is this host alive?")),
        identities=("dcs", "sql"),
    )


def build(context: Context) -> tuple[Part, ...]:
    """Return the parts of one member."""
    names = names_of(context.layer)
    unit = render(
        __package__,
        "watch.service.j2",
        names=names,
        node=NODE,
        before=context.bindings_of(FailoverTerms)[0].offer.terms.unit,
    )
    settings_json = json.dumps(watcher_settings(context), indent=2, sort_keys=True) + "\n"
    return (
        Package("python3"),
        Package("nftables"),
        code_digest_file(names.unit, "watcher"),
        Directory("/etc/holdfast"),
        Directory(names.tls, mode=0o700),
        *_certificates(names, context.host.name),
        _config_file(names, names.settings, settings_json),
        systemd_unit(names.unit, unit),
        Unit(names.unit, verify=("python3", "-I", "-m", "json.tool", names.settings, "/dev/null")),
    )


def lift_fence_command(context: Context, host: Host) -> tuple[str, ...]:
    """Return the command that makes ``context.host`` lift its fence against ``host``, if it has one.

    A fence is a set of nftables rules that cuts a replica off from an old leader (see `service/fencing.py`).
    The command works even if the watcher's files are gone.
    """
    script = 'if "$1" list table inet "$2" | grep -qF "ip daddr $3 "; then "$1" delete table inet "$2"; fi'
    return ("sh", "-c", script, "-", "/usr/sbin/nft", names_of(context.layer).tables["fence"], host.address)


def _certificates(names: WatcherNames, host: str) -> Iterable[File]:
    """Yield the client certificates, keys and trusted CAs for the dcs and for the database's API."""
    for peer, purpose, ca_certificate in (("store", "dcs", "pki/ca/dcs.crt"), ("database", "sql", "pki/ca.crt")):
        # A changed CA file restarts the watcher, because a reload can add trusted CAs but cannot remove one.
        yield _config_file(names, f"{names.tls}/{peer}-ca.crt", value_mark(ca_certificate))
        path, certificate = f"{names.tls}/{peer}", f"pki/{purpose}/{host}"
        yield File(f"{path}.crt", value_mark(f"{certificate}.crt"), unit=names.unit, effect=Effect.RELOAD)
        yield File.private(f"{path}.key", value_mark(f"{certificate}.key"), "root", names.unit, Effect.RELOAD)


def _config_file(names: WatcherNames, path: str, content: str) -> File:
    # A restart is harmless: a fence stays in force, and the new process resumes where the old one stopped.
    return File(path, content, unit=names.unit, effect=Effect.RESTART)


def watcher_settings(context: Context) -> dict[str, object]:
    """Return the contents of the settings file. `WatcherSettings` in `service/settings.py` explains the keys."""
    databases, names = context.bindings_of(FailoverTerms), names_of(context.layer)
    local_endpoints, remote_endpoints = context.endpoints(DcsTerms)
    local_urls = [f"https://{endpoint}" for endpoint in local_endpoints]
    remote_urls = [f"https://{endpoint}" for endpoint in remote_endpoints]
    return {
        "name": context.host.name,
        "hosts": {binding.host.name: binding.host.address for binding in databases},
        "port": names.port,
        # Early failover needs synchronous replication. Otherwise an old leader could go on committing even after the
        # replicas have cut themselves off from it.
        "synchronous": context.spec.promises.durability is not Durability.PERFORMANCE,
        "ours": f"/holdfast-watch/{context.spec.name}{names.suffix}/",
        "tls": {
            peer: {
                "ca": f"{names.tls}/{peer}-ca.crt",
                "cert": f"{names.tls}/{peer}.crt",
                "key": f"{names.tls}/{peer}.key",
            }
            for peer in ("store", "database")
        },
        "store": {
            "gateway": context.bindings_of(DcsTerms)[0].offer.terms.gateway,
            "endpoints": [*local_urls, *remote_urls],
            # The local dcs member, for the tasks in `service/local_dcs.py`. Only one watcher per host performs them.
            "near": local_urls[0] if local_urls and _is_first_watcher(context) else "",
            "far": remote_urls,
        },
        "database": {**records.dump(databases[0].offer.terms), "port": databases[0].offer.port},
    }


def _is_first_watcher(context: Context) -> bool:
    """Return whether this is the first watcher on its host.

    The layer named "database" comes first, and the others follow in the order of their names.
    """
    spec = context.spec
    watched_layers = (layer for layer in spec.of_kind(context.layer.kind) if context.host.name in place(spec, layer))
    first_layer = min(watched_layers, key=lambda layer: (layer.name != layer.kind, layer.name))
    return first_layer.name == context.layer.name
