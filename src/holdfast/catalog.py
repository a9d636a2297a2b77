"""Where each component lives. This is the only list of them; the core knows no engine but through it.

The names are an interface: they are in members, in the servers' ledgers and in the subcommands of ``holdfast-node``.
A folder may move, but its name here must stay. Servers import this module too, so it imports nothing.
"""

COMPONENTS = {
    "announcer": "holdfast.engines.edge.announcer",
    "app": "holdfast.engines.app",
    "base": "holdfast.engines.system.base",
    "dashboard": "holdfast.engines.metrics.dashboard",
    "dehydrated": "holdfast.engines.edge.dehydrated",
    "etcd": "holdfast.engines.database.etcd",
    "exim": "holdfast.engines.mail.exim",
    "firewall": "holdfast.engines.system.firewall",
    "galera": "holdfast.engines.database.mariadb",
    "gluster": "holdfast.engines.files.gluster",
    "haproxy": "holdfast.engines.edge.haproxy",
    "hardware": "holdfast.engines.system.hardware",
    "importer": "holdfast.features.live_import.engine",
    "keepalived": "holdfast.engines.edge.keepalived",
    "memcached": "holdfast.engines.cache.memcached",
    "nginx": "holdfast.engines.edge.nginx",
    "patcher": "holdfast.features.patch.engine",
    "pgbackrest": "holdfast.engines.backup.pgbackrest",
    "pgbouncer": "holdfast.engines.database.pgbouncer",
    "pki": "holdfast.engines.system.pki",
    "postgres": "holdfast.engines.database.postgres",
    "prometheus": "holdfast.engines.metrics.prometheus",
    "restic": "holdfast.engines.backup.restic",
    "rsync": "holdfast.engines.files.rsync",
    "sitekeeper": "holdfast.features.sites.engine",
    "staging": "holdfast.features.staging.engine",
    "syslogng": "holdfast.engines.logs.syslogng",
    "tlsproxy": "holdfast.engines.edge.tlsproxy",
    "valkey": "holdfast.engines.cache.valkey",
    "victorialogs": "holdfast.engines.logs.victorialogs",
    "watcher": "holdfast.engines.database.watcher",
    "wireguard": "holdfast.engines.system.wireguard",
}

# Holdfast 1.1 wrote the names of modules into files on servers: `health.json`, and the settings of a live import.
# An apply switches the program before it rewrites those files, and may be interrupted in between.
_COMPONENTS_OF_1_1 = "holdfast.components."
_MODULES_OF_1_1 = {"holdfast.model.probes": "holdfast.core.contract.probes"}


def locate_module(stored_name: str) -> str:
    """Return the present name of a module that a file on a server names."""
    if not stored_name.startswith(_COMPONENTS_OF_1_1):
        return _MODULES_OF_1_1.get(stored_name, stored_name)
    component, _, module = stored_name.removeprefix(_COMPONENTS_OF_1_1).partition(".")
    return f"{COMPONENTS[component]}.{module}"
