"""Read Compose files, and normalize the alternative notations that Compose allows for a service's keys."""

import os
import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from holdfast.common.errors import KnownError
from holdfast.config import yamltext
from holdfast.config.errors import SpecError
from holdfast.config.load import cluster_text
from holdfast.config.sources.project_folder import ProjectFolder
from holdfast.features.init.compose.plain_values import FORMS_BY_KEY
from holdfast.features.init.compose.report import Report
from holdfast.features.init.compose.variables import COOLIFY_ADDRESS, Variables

Keys = dict[str, Any]
MAX_SERVICES, MAX_EXTENDS_DEPTH = 300, 10
OUTSIDE_PROJECT = "left out: its path leads out of the project, or to the cluster's own files"
_PUBLISHED_PORT = re.compile(r"(?:(?:(?P<address>.*):)?(?P<host>\d*)(?:-\d+)?:)?(?P<container>\d{1,5})(/tcp)?")
_LOOPBACK = re.compile(r"\[?(127\..*|localhost|[0:]*:0*1|::ffff:127\..*)\]?")
CONFIG_HINT = "run `docker compose config` to check the file and print it in a normalized form"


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
        """Whether the source is a path on the host. A private value is taken for one."""
        return self.source.startswith((".", "/", "~", "«"))


@dataclass(frozen=True, eq=False)
class Service:
    """A Compose service.

    ``keys`` is its definition in the Compose file. ``ports`` maps each published TCP port of the container to the
    host's port. ``private_ports`` are those of them that are published on the loopback address only.

    ``environment`` and ``host_names``, by which other services reach this one, have private values: they serve to
    compare addresses, and must be neither printed nor written. All other fields have marks in their place.
    """

    name: str
    keys: Keys
    environment: dict[str, str]
    marked_environment: dict[str, str]
    host_names: tuple[str, ...]
    mounts: tuple[Mount, ...]
    ports: dict[int, str]
    entrypoint: list[str]
    command: list[str]
    private_ports: frozenset[int] = frozenset()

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
        """A regular expression for the `host_names`."""
        return f"(?:{'|'.join(map(re.escape, self.host_names))})"

    def may_be_named_in(self, text: str) -> bool:
        """Return whether a text contains one of the `host_names`. This is far quicker than compiling a pattern."""
        return any(name in text for name in self.host_names)

    def depends_on(self, other: "Service") -> bool:
        """Return whether this service names ``other`` under ``depends_on`` or ``links``."""
        links = (link.partition(":")[0] for link in self.keys.get("links", ()))
        return other.name in (*self.keys.get("depends_on", ()), *links)


@dataclass(frozen=True, slots=True)
class _Reader:
    """Reads the files of a project, in which ``folder`` has the first Compose file."""

    project: ProjectFolder
    folder: Path
    variables: Variables
    report: Report

    def load(self, file: Path) -> Keys:
        """Return one file's contents, interpolated, and with ``extends`` resolved."""
        document = self._parse(file)
        if not isinstance(document, dict) or not isinstance(document.get("services"), dict):
            raise KnownError(f"{file} has no `services`; {CONFIG_HINT}")
        if len(document["services"]) > MAX_SERVICES:
            raise KnownError(f"{file} has more than {MAX_SERVICES} services: translate a part of them")
        services = {name: self._resolve_extends(file, document, name, 0) for name in document["services"]}
        # In the templates of Coolify, a hosting platform, a comment gives the port of the first public service.
        public = (
            keys for keys in services.values() if any(map(COOLIFY_ADDRESS.fullmatch, keys.get("environment", ())))
        )
        if (first := next(public, None)) and (port := re.search(r"(?m)^# port: (\d+)", cluster_text(file))):
            first.setdefault("expose", [port[1]])
        return document | {"services": services}

    def read_env_file(self, entry: Keys, place: str, earlier: Mapping[str, str]) -> dict[str, str]:
        """Return the variables of an entry of ``env_file``; none, and a report, if it is no file of the project."""
        name, is_required = entry["path"], entry.get("required") != "false"
        if file := self.project.find_file(self.folder / name):
            return self.variables.read_env_file(file, earlier, is_raw=entry.get("format") == "raw")
        reason = f"{name} does not exist: its variables are missing"
        self.report.add(
            place, reason if self.project.resolve(self.folder / name) else OUTSIDE_PROJECT, is_obstacle=is_required
        )
        return {}

    def _parse(self, file: Path) -> Any:
        text = cluster_text(file)
        # An error of syntax would quote the file, which may be one of variables.
        if not re.search(r"""\bservices["']?\s*:""", text):
            raise KnownError(f"{file} has no `services`; {CONFIG_HINT}")
        root, errors = yamltext.read(text, str(file), allows_merge_keys=True)
        if errors:
            raise SpecError(
                [replace(error, hint=CONFIG_HINT) if "tag" in error.message else error for error in errors]
            )
        return self._interpolate(_to_texts(root) if root else None)

    def _interpolate(self, node: Any, outer_key: str = "") -> Any:
        if isinstance(node, dict):
            # Coolify lets a volume have inline `content`, and does not interpolate that text.
            return {
                key: child
                if key == "content" and "target" in node
                else self._interpolate(child, key if key in FORMS_BY_KEY else outer_key)
                for key, child in node.items()
            }
        if isinstance(node, list):
            return [self._interpolate(child, outer_key) for child in node]
        return self.variables.interpolate_marked(node, {}, outer_key) if isinstance(node, str) else node

    def _resolve_extends(self, file: Path, document: Keys, name: str, depth: int) -> Keys:
        """Return a service's keys, merged over those of the one that it extends."""
        keys = _normalize(
            document["services"][name], os.path.relpath(file.absolute().parent, self.folder) if depth else "."
        )
        if not (base := keys.pop("extends", None)):
            return keys
        if depth >= MAX_EXTENDS_DEPTH:
            raise KnownError(f"{file}: {name} extends itself, or more than {MAX_EXTENDS_DEPTH} services in a row")
        base = {"service": base} if isinstance(base, str) else base
        if "file" in base:
            if not (base_file := self.project.find_file(file.absolute().parent / base["file"])):
                raise KnownError(f"{file}: {name} extends {base['file']!r}, which is not a file of the project")
            file, document = base_file, self._parse(base_file)
        return _merge(self._resolve_extends(file, document, base["service"], depth + 1), keys)


def read_services(
    files: Sequence[Path], project: ProjectFolder, variables: Variables, report: Report
) -> list[Service]:
    """Return the active services of Compose files. Later files override earlier ones. Raises KnownError."""
    reader = _Reader(project, files[0].absolute().parent, variables, report)
    if os.path.lexists(reader.folder / ".env") and not (reader.folder / ".env").is_dir():
        variables.values = reader.read_env_file({"path": ".env"}, ".env", {}) | variables.values
    document: Keys = {}
    for file in files:
        document = _merge(document, reader.load(file))
    services = list(_active_services(document, reader))
    _report_top_level_keys(document, report)
    for name in sorted(variables.unset_names):
        report.add(f"${name}", "not set in .env or in your environment, so it is treated as empty")
    for name in sorted(variables.shell_names):
        report.add(f"${name}", "taken from your shell: check that the project should have it")
    return services


def _normalize(definition: Keys, folder: str) -> Keys:
    """Return a service's keys in their long forms, which can be merged. Its paths start at ``folder``."""

    def rebase(path: str) -> str:
        return path if folder == "." or path.startswith(("/", "~")) else f"./{os.path.normpath(Path(folder, path))}"

    def rebase_mount(entry: Any) -> Any:
        if isinstance(entry, str):
            return re.sub(r"^\.[^:]*(?=:)", lambda match: rebase(match[0]), entry)
        return entry | {"source": rebase(entry["source"])} if entry.get("type") == "bind" else entry

    keys = {key: value for key, value in definition.items() if value is not None}
    keys |= {key: [] for key in ("command", "entrypoint") if key in definition and key not in keys}
    keys |= {key: _as_mapping(keys[key]) for key in keys.keys() & {"environment", "labels", "depends_on", "networks"}}
    keys |= {key: _as_list(keys[key]) for key in keys.keys() & {"env_file", "tmpfs"}}
    if "env_file" in keys:
        entries = ({"path": entry} if isinstance(entry, str) else entry for entry in keys["env_file"])
        keys["env_file"] = [entry | {"path": rebase(entry["path"])} for entry in entries]
    if "volumes" in keys:
        keys["volumes"] = list(map(rebase_mount, keys["volumes"]))
    if "build" in keys:
        build = keys["build"] = {"context": keys["build"]} if isinstance(keys["build"], str) else dict(keys["build"])
        build |= {"context": rebase(build["context"])} if "context" in build else {}
        build |= {"args": _as_mapping(build["args"])} if build.get("args") else {}
    return keys


def _as_mapping(value: Any) -> Any:
    """Return a list of NAME=VALUE or NAME as a mapping, and anything else as it is."""
    if not isinstance(value, list):
        return value
    return {name: text if separator else None for name, separator, text in (entry.partition("=") for entry in value)}


def _to_texts(node: yamltext.Node) -> Any:
    """Return a node as plain data, with merge keys resolved. Scalars stay as written: 1.10 is not the number 1.1."""
    if isinstance(node.value, tuple):
        return [_to_texts(item) for item in node.value]
    if not isinstance(node.value, dict):
        return None if node.value is None else node.written
    mapping = {key: _to_texts(entry.node) for key, entry in node.value.items()}
    for base in _as_list(mapping.pop("<<", [])):
        mapping = base | mapping
    return mapping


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
            report.add(key, f"this key is ignored; {CONFIG_HINT}", is_obstacle=key == "include")
    for name, volume in (document.get("volumes") or {}).items():
        if volume and volume.keys() & {"external", "driver_opts"}:
            report.add(f"volumes.{name}", "becomes a new, empty volume in the cluster")


def _active_services(document: Keys, reader: _Reader) -> Iterator[Service]:
    variables, report = reader.variables, reader.report
    active_profiles = variables.values.get("COMPOSE_PROFILES", "").split(",")
    for name, keys in document["services"].items():
        if keys.get("profiles") and not set(map(variables.reveal, keys["profiles"])) & set(active_profiles):
            report.add(f"{name}.profiles", "the service is left out; name its profile in COMPOSE_PROFILES to keep it")
            continue
        if count_replicas(keys) == 0:
            report.add(name, "the service is left out, because it has no replicas")
            continue
        _report_private_values(name, keys, reader)
        marked = _read_environment(name, keys, reader)
        environment = {variable: variables.reveal(text) for variable, text in marked.items()}
        host_names = tuple(map(variables.reveal, _list_host_names(name, keys)))
        # Of two mounts at one path, the later one counts.
        mounts = {mount.target: mount for mount in _read_mounts(keys, document, variables)}
        entrypoint, command = (_split_command(keys.get(key, [])) for key in ("entrypoint", "command"))
        entries = list(_read_ports(name, keys, report))
        open_ports = {int(entry["container"]) for entry in entries if not _LOOPBACK.fullmatch(entry["address"] or "")}
        ports = {int(entry["container"]): entry["host"] or entry["container"] for entry in entries}
        private_ports = frozenset(ports) - open_ports
        yield Service(
            name,
            keys,
            environment,
            marked,
            host_names,
            tuple(mounts.values()),
            ports,
            entrypoint,
            command,
            private_ports,
        )


def _report_private_values(name: str, keys: Keys, reader: _Reader) -> None:
    """Report the keys in which a private value has no effect. In variables and commands it becomes a secret."""
    for key, value in keys.items():
        if key not in ("environment", "command", "entrypoint") and reader.variables.list_private_marks(str(value)):
            reader.report.add(f"{name}.{key}", "its value from .env or your shell may be private, and is not copied")


def _list_host_names(name: str, keys: Keys) -> list[str]:
    names = [name, keys.get("container_name"), keys.get("hostname")]
    for network in keys.get("networks", {}).values():
        names += (network or {}).get("aliases", [])
    return list(filter(None, names))


def count_replicas(keys: Keys) -> int:
    """Return how many containers of a service Compose starts."""
    return int(keys.get("deploy", {}).get("replicas", keys.get("scale", "1")))


def _split_command(command: str | list[str]) -> list[str]:
    return shlex.split(command) if isinstance(command, str) else command


def _as_list(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [value]


def _read_environment(name: str, keys: Keys, reader: _Reader) -> dict[str, str]:
    """Return a service's variables, with marks."""
    file_values, variables = dict[str, str](), reader.variables
    for entry in keys.get("env_file", ()):
        file_values |= reader.read_env_file(entry, f"{name}.env_file", file_values)
    environment = {variable: variables.mark(variable, value) for variable, value in file_values.items()}
    for variable, text in keys.get("environment", {}).items():
        # A variable that is listed without a value takes it from the shell or from .env.
        value = variables.look_up(variable, {}) if text is None else text
        if value is not None:
            environment[variable] = variables.hide_marked(variable, value)
        else:
            environment.pop(variable, None)
    return environment


def _read_ports(name: str, keys: Keys, report: Report) -> Iterator[re.Match[str]]:
    """Yield the match of `_PUBLISHED_PORT` for each published TCP port, and report all other entries."""
    for entry in keys.get("ports", ()):
        text = entry
        if isinstance(entry, Mapping):
            host = f"{entry.get('host_ip', '')}:{entry.get('published', '')}".removeprefix(":")
            text = f"{host}:{entry['target']}/{entry.get('protocol', 'tcp')}"
        if match := _PUBLISHED_PORT.fullmatch(text):
            yield match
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
    for entry in keys.get("tmpfs", ()):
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
                content = (
                    f"«{variable.upper()}»"
                    if key == "secrets"
                    else variables.interpolate_marked(f"${{{variable}}}", {})
                )
            yield Mount(key, definition.get("file", ""), target, is_read_only=True, content=content)
