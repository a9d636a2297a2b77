"""Where each component lives. This is the only list of them; the core knows no engine but through it.

The names are an interface: they are in members, in the servers' ledgers and in the subcommands of ``holdfast-node``.
A folder may move, but its name here must stay. Servers import this module too, so it imports nothing.
"""

COMPONENTS = {
    "announcer": "holdfast.components.announcer",
    "app": "holdfast.components.app",
    "base": "holdfast.components.base",
    "dashboard": "holdfast.components.dashboard",
    "dehydrated": "holdfast.components.dehydrated",
    "etcd": "holdfast.components.etcd",
    "exim": "holdfast.components.exim",
    "firewall": "holdfast.components.firewall",
    "galera": "holdfast.components.galera",
    "gluster": "holdfast.components.gluster",
    "haproxy": "holdfast.components.haproxy",
    "hardware": "holdfast.components.hardware",
    "importer": "holdfast.components.importer",
    "keepalived": "holdfast.components.keepalived",
    "memcached": "holdfast.components.memcached",
    "nginx": "holdfast.components.nginx",
    "patcher": "holdfast.components.patcher",
    "pgbackrest": "holdfast.components.pgbackrest",
    "pki": "holdfast.components.pki",
    "postgres": "holdfast.components.postgres",
    "prometheus": "holdfast.components.prometheus",
    "restic": "holdfast.components.restic",
    "rsync": "holdfast.components.rsync",
    "sitekeeper": "holdfast.components.sitekeeper",
    "staging": "holdfast.components.staging",
    "syslogng": "holdfast.components.syslogng",
    "tlsproxy": "holdfast.components.tlsproxy",
    "valkey": "holdfast.components.valkey",
    "victorialogs": "holdfast.components.victorialogs",
    "watcher": "holdfast.components.watcher",
    "wireguard": "holdfast.components.wireguard",
}

# Holdfast 1.1 wrote the names of modules into files on servers: `health.json`, and the settings of a live import.
# An apply switches the program before it rewrites those files, and may be interrupted in between.
_COMPONENTS_OF_1_1 = "holdfast.components."
_MODULES_OF_1_1 = {"holdfast.model.probes": "holdfast.model.probes"}


def locate_module(stored_name: str) -> str:
    """Return the present name of a module that a file on a server names."""
    if not stored_name.startswith(_COMPONENTS_OF_1_1):
        return _MODULES_OF_1_1.get(stored_name, stored_name)
    component, _, module = stored_name.removeprefix(_COMPONENTS_OF_1_1).partition(".")
    return f"{COMPONENTS[component]}.{module}"
