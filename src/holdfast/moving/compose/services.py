"""Read Compose files, and normalize the alternative notations that Compose allows for a service's keys."""

import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from ruamel.yaml import YAML
from ruamel.yaml.constructor import SafeConstructor
from ruamel.yaml.error import YAMLError

from holdfast.design.load import cluster_text
from holdfast.model.errors import KnownError
from holdfast.moving.compose.report import Report
from holdfast.moving.compose.variables import COOLIFY_ADDRESS, Variables

Keys = dict[str, Any]
_CONFIG_HINT = "run `docker compose config` to check the file and print it in a normalized form"


@dataclass(frozen=True, slots=True)
class Mount:
    """A volume, bind mount, tmpfs, secret or config at the container's path ``target``.

    - ``key``: the kind of mount, as a Compose key: "volumes", "tmpfs", "secrets" or "configs".
    - ``source``: a volume's name or a path; "" if there is none.
    - ``content``: the text of a file that is given inline.
    """

    key: str
    source: str
    target: str
    is_read_only: bool = False
    content: str | None = None

    @property
    def is_bind(self) -> bool:
        """Whether the source is a path on the host."""
        return self.source.startswith((".", "/", "~"))


@dataclass(frozen=True, slots=True, eq=False)
class Service:
    """A Compose service.

    ``keys`` is its definition in the Compose file. ``ports`` maps each published TCP port of the container to the
    host's port.
    """

    name: str
    keys: Keys
    environment: dict[str, str]
    mounts: tuple[Mount, ...]
    ports: dict[int, str]
    entrypoint: list[str]
    command: list[str]

    @property
    def image(self) -> str:
        """The name of the image; "" if it is only built."""
        return str(self.keys.get("image", ""))

    @property
    def program(self) -> str:
        """The image's name without registry, owner and tag."""
        return re.split("[:@]", self.image.rpartition("/")[2])[0]

    @property
    def host_pattern(self) -> str:
        """A regular expression for the names by which other services reach this one."""
        names = [self.name, self.keys.get("container_name"), self.keys.get("hostname")]
        for network in self.keys.get("networks", {}).values():
            names += (network or {}).get("aliases", [])
        return f"(?:{'|'.join(re.escape(name) for name in names if name)})"

    def depends_on(self, other: "Service") -> bool:
        """Return whether this service names ``other`` under ``depends_on`` or ``links``."""
        links = (link.partition(":")[0] for link in self.keys.get("links", ()))
        return other.name in (*self.keys.get("depends_on", ()), *links)


class _TextConstructor(SafeConstructor):
    """Keeps scalars as they are written: the version 1.10 is not the number 1.1."""


for _tag in ("bool", "int", "float", "timestamp", "value"):
    _TextConstructor.add_constructor(f"tag:yaml.org,2002:{_tag}", SafeConstructor.construct_scalar)


def read_services(files: Sequence[Path], variables: Variables, report: Report) -> list[Service]:
    """Return the active services of Compose files. Later files override earlier ones. Raises KnownError."""
    folder = files[0].parent
    if (folder / ".env").is_file():
        variables.values = variables.read_env_file(folder / ".env") | variables.values
    try:
        document: Keys = {}
        for file in files:
            document = _merge(document, _load(file, variables))
        services = list(_active_services(document, folder, variables, report))
        _report_top_level_keys(document, report)
    except (AttributeError, KeyError, TypeError, ValueError, RecursionError):
        # The exception's text is not shown, because it may quote a password.
        raise KnownError(f"{files[0]} does not follow the Compose specification; {_CONFIG_HINT}") from None
    for name in sorted(variables.unset_names):
        report.add(f"${name}", "not set in .env or in your environment, so it is treated as empty")
    return services


def _load(file: Path, variables: Variables) -> Keys:
    """Return one file's contents, interpolated, and with ``extends`` resolved."""
    document = _parse(file, variables)
    if not isinstance(document, dict) or not isinstance(document.get("services"), dict):
        raise KnownError(f"{file} has no `services`; {_CONFIG_HINT}")
    services = {name: _resolve_extends(file, document, name, variables) for name in document["services"]}
    # In the templates of Coolify, a hosting platform, a comment gives the port of the first public service.
    public = [keys for keys in services.values() if any(map(COOLIFY_ADDRESS.fullmatch, keys.get("environment", ())))]
    if public and (port := re.search(r"(?m)^# port: (\d+)", cluster_text(file))):
        public[0].setdefault("expose", [port[1]])
    return document | {"services": services}


def _parse(file: Path, variables: Variables) -> Any:
    def interpolate(node: Any) -> Any:
        if isinstance(node, dict):
            # Coolify lets a volume have inline `content`, and does not interpolate that text.
            return {
                key: child if key == "content" and "target" in node else interpolate(child)
                for key, child in node.items()
            }
        if isinstance(node, list):
            return [interpolate(child) for child in node]
        return variables.interpolate(node, {}) if isinstance(node, str) else node

    yaml = YAML(typ="safe", pure=True)
    yaml.Constructor = _TextConstructor
    try:
        return interpolate(yaml.load(cluster_text(file)))
    except YAMLError as error:
        mark = getattr(error, "problem_mark", None)
        raise KnownError(f"{file}:{mark.line + 1 if mark else 1}: this YAML cannot be read; {_CONFIG_HINT}") from None


def _resolve_extends(file: Path, document: Keys, name: str, variables: Variables) -> Keys:
    """Return a service's keys, merged over those of the service that it extends. NAME=VALUE lists become mappings."""
    keys = {key: value for key, value in document["services"][name].items() if value is not None}
    for key in keys.keys() & {"environment", "labels", "depends_on", "networks"}:
        if isinstance(keys[key], list):
            entries = (entry.partition("=") for entry in keys[key])
            keys[key] = {label: text if separator else None for label, separator, text in entries}
    if not (base := keys.pop("extends", None)):
        return keys
    base = {"service": base} if isinstance(base, str) else base
    if "file" in base:
        file = file.parent / base["file"]
        document = _parse(file, variables)
    return _merge(_resolve_extends(file, document, base["service"], variables), keys)


def _merge(base: Keys, override: Keys) -> Keys:
    """Merge two definitions as Compose does: mappings and lists are combined, but commands are replaced."""
    merged = base | override
    for key in base.keys() & override.keys() - {"command", "entrypoint", "test"}:
        if isinstance(base[key], dict) and isinstance(override[key], dict):
            merged[key] = _merge(base[key], override[key])
        elif isinstance(base[key], list) and isinstance(override[key], list):
            merged[key] = base[key] + override[key]
    return merged


def _report_top_level_keys(document: Keys, report: Report) -> None:
    for key in document:
        if not re.fullmatch("version|name|services|volumes|networks|secrets|configs|x-.*", key):
            report.add(key, f"this key is ignored; {_CONFIG_HINT}", is_obstacle=key == "include")
    for name, volume in (document.get("volumes") or {}).items():
        if volume and volume.keys() & {"external", "driver_opts"}:
            report.add(f"volumes.{name}", "becomes a new, empty volume in the cluster")


def _active_services(document: Keys, folder: Path, variables: Variables, report: Report) -> Iterator[Service]:
    active_profiles = variables.values.get("COMPOSE_PROFILES", "").split(",")
    for name, keys in document["services"].items():
        if keys.get("profiles") and not set(keys["profiles"]) & set(active_profiles):
            report.add(f"{name}.profiles", "the service is left out; name its profile in COMPOSE_PROFILES to keep it")
            continue
        environment = _read_environment(name, keys, folder, variables, report)
        # Of two mounts at one path, the later one counts.
        mounts = {mount.target: mount for mount in _read_mounts(keys, document, variables)}
        entrypoint, command = (_split_command(keys.get(key, [])) for key in ("entrypoint", "command"))
        ports = dict(_read_ports(name, keys, report))
        yield Service(name, keys, environment, tuple(mounts.values()), ports, entrypoint, command)


def _split_command(command: str | list[str]) -> list[str]:
    return shlex.split(command) if isinstance(command, str) else command


def _as_list(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [value]


def _read_environment(name: str, keys: Keys, folder: Path, variables: Variables, report: Report) -> dict[str, str]:
    environment: dict[str, str] = {}
    for entry in _as_list(keys.get("env_file", [])):
        if isinstance(entry, str):
            path, is_required = entry, True
        else:
            path, is_required = entry["path"], entry.get("required") != "false"
        if (folder / path).is_file():
            environment |= variables.read_env_file(folder / path)
        else:
            report.add(
                f"{name}.env_file", f"{path} does not exist: its variables are missing", is_obstacle=is_required
            )
    for variable, text in keys.get("environment", {}).items():
        # A variable that is listed without a value takes it from the shell or from .env.
        value = variables.look_up(variable, {}) if text is None else text
        if value is not None:
            environment[variable] = variables.hide(variable, value)
    return environment


def _read_ports(name: str, keys: Keys, report: Report) -> Iterator[tuple[int, str]]:
    """Yield (container's port, host's port) for each published TCP port, and report all other entries."""
    for entry in keys.get("ports", ()):
        text = entry
        if isinstance(entry, Mapping):
            text = f"{entry.get('published', '')}:{entry['target']}/{entry.get('protocol', 'tcp')}"
        if match := re.fullmatch(r"(?:.*?(\d*):)?(\d+)(/tcp)?", text):
            host_port, container_port = match[1], match[2]
            yield int(container_port), host_port or container_port
        else:
            report.add(f"{name}.ports ({text})", "the edge publishes only one HTTP port for each application")


def _read_mounts(keys: Keys, document: Keys, variables: Variables) -> Iterator[Mount]:
    for entry in keys.get("volumes", ()):
        if isinstance(entry, str):
            # The short syntax is [SOURCE:]TARGET[:MODE].
            fields = entry.split(":")
            source, target = fields[:2] if len(fields) > 1 else ("", entry)
            mode = fields[2] if len(fields) > 2 else ""
            yield Mount("volumes", source, target.rstrip("/"), is_read_only="ro" in mode.split(","))
        else:
            key = "tmpfs" if entry.get("type") == "tmpfs" else "volumes"
            target = entry["target"].partition(":")[0].rstrip("/")
            is_read_only = entry.get("read_only") == "true"
            yield Mount(key, entry.get("source") or "", target, is_read_only, entry.get("content"))
    for entry in _as_list(keys.get("tmpfs", [])):
        yield Mount("tmpfs", "", entry.partition(":")[0].rstrip("/"))
    for key, default_folder in (("secrets", "/run/secrets"), ("configs", "/")):
        for entry in keys.get(key, ()):
            name = entry if isinstance(entry, str) else entry["source"]
            target = str(Path(default_folder, name if isinstance(entry, str) else entry.get("target", name)))
            definition = document[key][name] or {}
            content = definition.get("content")
            if "environment" in definition:
                variable = definition["environment"]
                # «NAME» is the placeholder for a secret; see `variables.py`.
                content = f"«{variable.upper()}»" if key == "secrets" else variables.look_up(variable, {})
            yield Mount(key, definition.get("file", ""), target, is_read_only=True, content=content)
