"""Find the Compose files of a project, and judge whether they describe its production."""

import os
import re
from collections.abc import Sequence
from pathlib import Path

from holdfast.common.errors import KnownError
from holdfast.config.sources.project_folder import ProjectFolder
from holdfast.features.init.compose.report import Report
from holdfast.features.init.compose.services import Service, read_services
from holdfast.features.init.compose.stores import PROXY, find_stores
from holdfast.features.init.compose.variables import Variables
from holdfast.features.init.development import DEVELOPMENT_NAME, is_development_mode
from holdfast.features.init.instructions import find_stage

# The names that Compose looks for, in its order.
_NAMES = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")
_OVERRIDES = (
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
)
_PRODUCTION_NAMES = [name.replace(".", suffix) for name in _NAMES for suffix in (".prod.", ".production.", "-prod.")]
_DEVELOPMENT_TOOL = re.compile("mailhog|mailpit|maildev|mailcatcher|localstack|selenium.*")
_SUPPORTING_NAME = re.compile(r"db|database|postgres(ql)?|mysql|mariadb|redis|nginx|proxy|caddy")


def find_compose_files(folder: Path) -> list[Path]:
    """Return the files that Compose would read, unless another has a name for production. Raises KnownError."""
    reader, variables = ProjectFolder(folder), Variables(os.environ)
    settings = dict(os.environ)
    if (file := reader.find_file(".env")) and "COMPOSE_FILE" in reader.read(".env"):
        settings = variables.read_env_file(file) | settings
    if names := settings.get("COMPOSE_FILE"):
        files = [folder / name for name in names.split(settings.get("COMPOSE_PATH_SEPARATOR") or os.pathsep)]
        if not all(reader.find_file(file.absolute()) for file in files):
            raise KnownError("COMPOSE_FILE names a file that is not in the project. Name the files with --compose")
        return files
    base, production = _find_first(folder, _NAMES), _find_first(folder, _PRODUCTION_NAMES)
    if not production:
        return with_override(base)
    # Such a file either stands alone, or overrides the usual one.
    is_complete = all(service.image or "build" in service.keys for service in _read_quietly(production))
    return production if is_complete else base + production


def with_override(files: Sequence[Path]) -> list[Path]:
    """If there is only one file, add its override file, as Compose does."""
    if len(files) != 1:
        return list(files)
    names = _OVERRIDES if files[0].name in _NAMES else (f"{files[0].stem}.override{files[0].suffix}",)
    return [*files, *_find_first(files[0].parent, names)]


def _find_first(folder: Path, names: Sequence[str]) -> list[Path]:
    return [folder / name for name in names if ProjectFolder(folder).find_file(name)][:1]


def _read_quietly(files: Sequence[Path]) -> list[Service]:
    """Return the services; none if the files are faulty, which only a translation reports."""
    try:
        return read_services(files, ProjectFolder(files[0].parent), Variables({"PWD": "."}), Report())
    except (KnownError, AttributeError, KeyError, TypeError, ValueError):
        return []


def find_unfitness(files: Sequence[Path]) -> str:
    """Return why Compose files do not describe the production of the code beside them; "" if they do."""
    services, reader = _read_quietly(files), ProjectFolder(files[0].parent)
    built = [
        service for service in services if "build" in service.keys and not _SUPPORTING_NAME.fullmatch(service.name)
    ]
    signs = [f"{service.name} {sign}" for service in built if (sign := find_development_sign(service, reader))]
    tools = (service for service in services if _DEVELOPMENT_TOOL.fullmatch(service.program or service.name))
    signs += [f"{service.name} is for development" for service in tools]
    # A site on its own can be connected without the variables of a missing file.
    stores = [store.service for store in find_stores(services, Variables({}))]
    others = (service for service in services if service not in stores and not PROXY.fullmatch(service.program))
    if built and len({service.image or str(service.keys.get("build")) for service in others}) == 1:
        names = (entry["path"] for entry in built[0].keys.get("env_file", ()) if entry.get("required") != "false")
        signs += [f"{name!r} is missing" for name in names if reader.resolve(name) and not reader.find_file(name)]
    return next(iter(signs), "" if built else "it does not build the project" if services else "it cannot be read")


def find_development_sign(service: Service, folder: ProjectFolder) -> str:
    """Return what shows that a service which is built in ``folder`` is for development, as a predicate; or ""."""
    build = service.keys["build"]
    context, name = Path(build.get("context", ".")), build.get("dockerfile", "Dockerfile")
    stage = find_stage(folder.read(context / name), build.get("target", ""))
    if DEVELOPMENT_NAME.search(f"{name} {build.get('target', '')} {stage.name}"):
        return "is built for development"
    code = {context, *(context / part for part in ("app", "src"))}
    paths = [Path(mount.source) for mount in service.mounts if mount.is_bind]
    if "develop" in service.keys or any(path in code or folder.find_file(path / "__init__.py") for path in paths):
        return "mounts the source code"
    command = " ".join(service.entrypoint + service.command) or stage.command
    return "runs in development mode" if is_development_mode(command, stage.variables | service.environment) else ""
