"""The edits that a soak test makes to its cluster file, as functions of the parsed YAML."""

from ipaddress import IPv4Network
from typing import Any

from holdfast.common.errors import UsageError
from holdfast.config.spec import Spec
from scripts.soak.till_source import till_options, till_runtime

Document = dict[str, Any]
PREFIX = "soak-"
TILL_SOURCE = f"{PREFIX}till"
_GROWING_KINDS = ("edge", "app", "database", "cache")


def till_databases(spec: Spec) -> dict[str, str]:
    """Return the database of each till, by the name of the till's layer."""
    return {f"{PREFIX}{number}": layer.name for number, layer in enumerate(spec.of_kind("database"), 1)}


def domain_of(layer: str) -> str:
    """Return the domain under which the edge serves an application."""
    return f"{layer}.example.org"


def with_options(document: Document, layer: str, **options: object) -> Document:
    """Return the document with ``options`` merged into a layer."""
    layers = document["layers"]
    return document | {"layers": layers | {layer: (layers.get(layer) or {}) | options}}


def with_tills(document: Document, spec: Spec) -> Document:
    """Add a till for each database, on the hosts of the first application. Raises UsageError."""
    if not (spec.of_kind("database") and spec.of_kind("edge")):
        raise UsageError("a soak test sends orders through the edge to a database: the file needs both layers")
    applications = {layer.name: document["layers"][layer.name] or {} for layer in spec.of_kind("app")}
    for name, options in applications.items():
        # An application may omit its domains only while it is the only one.
        document = with_options(document, name, domains=options.get("domains") or [domain_of(name)])
    first_app: Document = next(iter(applications.values()), {})
    for name, database in till_databases(spec).items():
        if hasattr(spec.layers[database].options, "mutual_trust"):
            document = with_options(document, database, mutual_trust=True)
        document = with_options(
            document,
            name,
            kind="app",
            **({"hosts": list(first_app["hosts"])} if "hosts" in first_app else {}),
            domains=[domain_of(name)],
            source=TILL_SOURCE,
            database=database,
            cache="none",
            files=["uploads"] if spec.of_kind("files") else [],
            environment={"UPLOADS": f"/var/lib/app-{name}/uploads" if spec.of_kind("files") else "unused"},
            **till_options(till_runtime(spec)),
        )
    return document


def with_connections(document: Document, database: str, count: int) -> Document:
    """Return the document with a new ``max_connections``, a parameter that every database engine has."""
    parameters = (document["layers"][database] or {}).get("parameters", {})
    return with_options(document, database, parameters=parameters | {"max_connections": count})


def with_host(document: Document, spec: Spec, number: int) -> Document:
    """Return the document with one more host, which joins the layers of an existing host of the first site.

    ``number`` determines the new host's name and addresses, and which host it is modelled on.
    """
    name, site = f"{PREFIX}{number}", spec.by_site[0]
    template_host = site.hosts[number % len(site.hosts)]
    for layer, options in document["layers"].items():
        kind, layer_hosts = (options or {}).get("kind", layer), (options or {}).get("hosts", ())
        if kind == "files":
            # A shared folder has three copies, however many hosts use it.
            document = with_options(document, layer, hosts=list(spec.layers[layer].hosts))
        elif kind in _GROWING_KINDS and template_host.name in layer_hosts:
            document = with_options(document, layer, hosts=[*layer_hosts, name])
    # Inside a tunnel, the address follows from the name.
    host = {} if spec.wireguard else {"address": _free_address(spec, site.network, number)}
    if template_host.public:
        host["public"] = _free_address(spec, IPv4Network(f"{template_host.public}/24", strict=False), number)
    return document | {"hosts": document["hosts"] | {name: host}}


def _free_address(spec: Spec, network: IPv4Network, number: int) -> str:
    used_addresses = {site.edge.vip for site in spec.by_site}.union(
        *((host.address, host.public) for host in spec.hosts)
    )
    # The lab reserves the first and last addresses of the network.
    free_addresses = [address for address in map(str, network.hosts()) if address not in used_addresses][1:-1]
    return free_addresses[-number % len(free_addresses)]


def without_added_hosts(document: Document) -> Document:
    """Return the document without the hosts that the soak test added."""
    hosts = {name: host for name, host in document["hosts"].items() if not name.startswith(PREFIX)}
    for layer, options in document["layers"].items():
        if layer_hosts := (options or {}).get("hosts"):
            document = with_options(document, layer, hosts=[host for host in layer_hosts if host in hosts])
    return document | {"hosts": hosts}
