"""List every setting of a spec, including defaults, with its value, origin and meaning."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Any, Literal

from pydantic import BaseModel

from holdfast.config.cache_per_app import layers_as_written
from holdfast.config.document import (
    Document,
    DrillsEntry,
    HostEntry,
    LayerEntry,
    PromisesEntry,
    SiteEntry,
    SitePromisesEntry,
    SshEntry,
    format_duration_option,
)
from holdfast.config.options.patch import NEVER, PatchEntry
from holdfast.config.options.promises import Promises, SitePromises
from holdfast.config.spec import Spec
from holdfast.config.yamltext import Path


@dataclass(frozen=True, slots=True)
class Setting:
    """One setting: its path of keys, its value as JSON data, whether the file sets it, and its documentation."""

    path: tuple[str, ...]
    value: Any
    origin: Literal["given", "default"]
    doc: str

    @property
    def name(self) -> str:
        """The path as it is printed: ``layers.app.port``."""
        return ".".join(self.path)


def list_settings(spec: Spec, explicit_paths: frozenset[Path]) -> Iterator[Setting]:
    """Yield every setting of a spec. ``explicit_paths`` has the paths that are set in the cluster file."""
    for section_path, model, values in _list_sections(spec):
        for key, value in values.items():
            path = (*section_path, key)
            # A host's address always counts as given. A host may be written as just its address, and the key
            # `address` is then missing from ``explicit_paths``.
            is_given = path in explicit_paths or (model is HostEntry and key == "address")
            yield Setting(path, value, "given" if is_given else "default", model.model_fields[key].description or "")


def as_json(all_settings: Iterable[Setting]) -> list[dict[str, Any]]:
    """Return settings as JSON data."""
    return [
        {"key": setting.name, "value": setting.value, "origin": setting.origin, "doc": setting.doc}
        for setting in all_settings
    ]


def _list_sections(spec: Spec) -> Iterator[tuple[tuple[str, ...], type[BaseModel], dict[str, Any]]]:
    """Yield every section of the cluster file: its path, the model that describes its keys, and their values."""
    top_level: dict[str, Any] = {"name": spec.name, "network": str(spec.network), "wireguard": spec.wireguard}
    if spec.time_servers:
        top_level["time_servers"] = list(spec.time_servers)
    # The site numbers are listed only if they differ from their defaults.
    if spec.site_number > 1:
        top_level["site_number"] = spec.site_number
    if spec.standby_number > spec.site_number + 1:
        top_level["standby_number"] = spec.standby_number
    yield (), Document, top_level
    for host in spec.hosts:
        optional_values = {"public": host.public, "ssh": host.ssh, "host_key": host.host_key, "site": host.site}
        given_values = {key: value for key, value in optional_values.items() if value}
        yield ("hosts", host.name), HostEntry, {"address": host.address, "zone": host.zone, **given_values}
    for site in spec.sites:
        values = {"standby": site.standby, "network": str(site.network), "vip": site.vip or None}
        yield ("sites", site.name), SiteEntry, values
    for name, layer in layers_as_written(spec.layers).items():
        yield ("layers", name), LayerEntry, {"kind": layer.kind, "engine": layer.engine, "hosts": list(layer.hosts)}
        yield ("layers", name), type(layer.options), layer.options.model_dump(mode="json")
    if spec.mail:
        yield ("mail",), type(spec.mail), spec.mail.model_dump(mode="json")
    yield (
        ("promises",),
        PromisesEntry,
        {**_format_objectives(spec.promises), "durability": spec.promises.durability.value},
    )
    if spec.sites:
        yield ("promises", "site"), SitePromisesEntry, _format_objectives(spec.site_promises)
    jump = {"jump": spec.ssh.jump} if spec.ssh.jump else {}
    yield ("ssh",), SshEntry, {"user": spec.ssh.user, "port": spec.ssh.port, "key": spec.ssh.key, **jump}
    drills = {"allowed": spec.drills_allowed, "stop_after": format_duration_option(spec.drills_stop_s)}
    yield ("drills",), DrillsEntry, drills | {"pages_per_second": spec.drills_pages_per_s}
    yield ("patch",), PatchEntry, {"every": spec.patch_every or NEVER}


def _format_objectives(promises: Promises | SitePromises) -> dict[str, str]:
    return {"rto": format_duration_option(promises.rto_s), "rpo": format_duration_option(promises.rpo_s)}
