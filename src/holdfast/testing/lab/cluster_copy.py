"""Rewrite a cluster file for a lab, which is a test cluster on the operator's computer.

The copy has the same layers, but nothing that refers to production.
"""

import glob
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from io import StringIO
from ipaddress import IPv4Address, IPv4Network
from pathlib import PurePath
from posixpath import normpath
from typing import Any

from holdfast.common.errors import UsageError
from holdfast.config.cache_per_app import layers_as_written
from holdfast.config.parse import parse
from holdfast.config.spec import LAB_COPY_HEADING, Layer, Spec
from holdfast.config.user_files import list_named_files
from holdfast.config.yaml_editor import yaml_editor
from holdfast.core.registry import registry
from holdfast.engines.mail.senders import mail_mode_of

# A lab needs none of these settings: it has its own SSH key and a private network, uses the clock of the computer
# that runs it, and sends no mail.
_OMITTED_FROM_TOP_LEVEL = ("ssh", "time_servers", "wireguard", "mail")
# These settings of a host refer to the real server.
_OMITTED_FROM_HOSTS = ("public", "ssh", "host_key")


@dataclass(frozen=True, slots=True)
class LabCopy:
    """The text of the copy, and the paths of the settings that it leaves out, such as ``layers.backup.to``."""

    text: str
    omitted_settings: tuple[str, ...]


def rewrite_for_lab(text: str, file: PurePath, network: IPv4Network) -> LabCopy:
    """Return a copy of the cluster file at the absolute path ``file``, with its hosts in ``network``.

    A second site gets the next network of the same size. The copy uses the original's source directories and files,
    and refers to them by absolute paths.
    Raises SpecError for an invalid file, and UsageError if ``network`` is too small or overlaps a real network.
    """
    # The digests of the sources do not matter here.
    spec = parse(text, str(file), read_source=lambda *_: "0" * 64)
    yaml = yaml_editor()
    networks = (network, IPv4Network((network.broadcast_address + 1, network.prefixlen)))
    address_map: dict[str, str] = {}
    for site, site_network in zip(spec.by_site, networks, strict=False):
        address_map |= _map_addresses(site, site_network)
    data = _replace_values(yaml.load(text), address_map)
    data["network"] = str(network)
    for site_entry, site_network in zip(spec.sites, networks, strict=False):
        data["sites"][site_entry.name] = (data["sites"][site_entry.name] or {}) | {"network": str(site_network)}
    omitted_settings = [key for key in _OMITTED_FROM_TOP_LEVEL if data.pop(key, None)]
    for host in spec.hosts:
        entry = data["hosts"][host.name]
        if isinstance(entry, dict):
            omitted_settings += [f"hosts.{host.name}.{key}" for key in _OMITTED_FROM_HOSTS if entry.pop(key, None)]
            entry["address"] = address_map[host.address]
        else:
            # The entry is just an address. With WireGuard it is the public address, which `address_map` lacks.
            data["hosts"][host.name] = address_map[host.address]
    for name, options in data["layers"].items():
        if not options:
            continue
        layer = layers_as_written(spec.layers)[name]
        if mail_mode_of(spec, layer):
            # In this mode, the application's mail is stored instead of being delivered.
            options["mail"] = "catch"
        if spec.wireguard and layer.engine == "memcached":
            # The copy has no tunnel, and its network does not leave this computer.
            options["unencrypted"] = True
        dropped_keys = registry()[layer.engine].rules.dropped_in_lab
        omitted_settings += [f"layers.{name}.{key}" for key in dropped_keys if options.pop(key, None)]
        if patterns := list(_exclude_private_files(spec, layer, file)):
            options["exclude"] = [*options.get("exclude", ()), *patterns]
        for key, path in _layer_paths(spec, layer):
            if key in options:
                options[key] = _replace_values(options[key], {path: str(file.parent / path)})
    buffer = StringIO()
    yaml.dump(data, buffer)
    return LabCopy(LAB_COPY_HEADING + buffer.getvalue(), tuple(omitted_settings))


def _map_addresses(spec: Spec, network: IPv4Network) -> dict[str, str]:
    """Map a site's addresses into ``network``.

    Each address keeps its host bits, so adding a host does not change the lab addresses of the other hosts.
    """
    for real_network in (spec.network, *(site.network for site in spec.sites)):
        if network.overlaps(real_network):
            raise UsageError(
                f"a lab in {network} would make the real servers in {real_network} unreachable from this computer: "
                "choose another --network"
            )
    real_addresses = filter(None, (*(host.address for host in spec.hosts), spec.edge.vip))
    address_map = {
        address: str(network[int(IPv4Address(address)) % network.num_addresses]) for address in real_addresses
    }
    usable_addresses = set(address_map.values()) - {str(network.network_address), str(network.broadcast_address)}
    if len(usable_addresses) < len(address_map):
        raise UsageError(f"{network} is too small for these addresses: choose a --network as large as {spec.network}")
    return address_map


def _exclude_private_files(spec: Spec, layer: Layer, file: PurePath) -> Iterator[str]:
    """Yield patterns for production's keys, and their backup copies, that lie in a layer's source.

    A release leaves out the files that its cluster file names, but the lab's file no longer names these.
    """
    if layer.name not in spec.sources:
        return
    source = PurePath(normpath(file.parent / spec.sources[layer.name].path))
    for name in sorted({file.name, *list_named_files(spec, registry())}):
        if (path := PurePath(normpath(file.parent / name))).is_relative_to(source):
            pattern = f"./{glob.escape(str(path.relative_to(source)))}"
            yield from (pattern, f"{pattern}[.~]*")


def _layer_paths(spec: Spec, layer: Layer) -> Iterator[tuple[str, str]]:
    """Yield the option's name and the path for each file or folder that a layer reads from this computer."""
    if layer.name in spec.sources:
        yield "source", spec.sources[layer.name].path
    for option, path in registry()[layer.engine].rules.files(layer).items():
        yield option.partition(".")[0], path


def _replace_values(data: Any, replacements: Mapping[str, str]) -> Any:
    if isinstance(data, dict):
        return {key: _replace_values(item, replacements) for key, item in data.items()}
    if isinstance(data, list):
        return [_replace_values(item, replacements) for item in data]
    return replacements.get(data, data)
