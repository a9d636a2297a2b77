"""The packages, files and units that back up a host's files, and that serve its repositories to other hosts."""

import json
from collections.abc import Iterable
from dataclasses import dataclass

from holdfast.config.first_layers import distinguishing_name, port_slot
from holdfast.config.options.retention import retention_days
from holdfast.config.options.storage import BackupOptions, Repository, offsite_folder_of, repositories
from holdfast.config.spec import Host, Layer, Spec
from holdfast.core.contract.context import Context, Declaration, Need, Offer, Peer
from holdfast.core.contract.hooks.backups import KEY_NOT_ROTATED_REASON
from holdfast.core.contract.hooks.history import History
from holdfast.core.contract.kinds import FileRestoreTerms, KeptFilesTerms, SharedFolderTerms, StoreTerms, Terms
from holdfast.core.contract.parts import (
    Directory,
    Effect,
    File,
    Package,
    Part,
    Secret,
    Step,
    Unit,
    running_unit,
    value_mark,
)
from holdfast.core.contract.programs import LIBRARY, launcher_file
from holdfast.core.contract.templates import render
from holdfast.core.contract.thresholds import DATA_TIMEOUT_S
from holdfast.engines.backup.protection import protection_parts
from holdfast.engines.backup.restic.spec import (
    accessible_applications,
    accessible_databases,
    databases_with_own_backups,
    has_repository,
    has_untrusted_writers,
    layers_with_files,
    maintained_for,
    maintained_repositories,
    state_storages,
)
from holdfast.engines.backup.restic.state import STATE_REPOSITORY
from holdfast.engines.backup.restic.storage import storage_settings

FOLDER = "/etc/restic"
PROGRAM = f"{LIBRARY}/restic-files"
FILES_KEY_NAME = "backup/files"
# If an engine has several database layers, all but the first get their backup ports from the range that begins here.
FIRST_PORT = 31100
# Holds one marker per application. A marker contains "here" once the application's files are complete on this host.
RESTORE_STATUS_FOLDER = "/var/lib/restic/known"
UNIT_FOLDER = "/etc/systemd/system"
# The suffixes of an endpoint's units. A connection to SOCKET passes through systemd's SOCKET_PROXY to SERVER, which
# terminates TLS, and from there to REPOSITORY, which is restic's REST server.
SOCKET, SERVER, SOCKET_PROXY, REPOSITORY = "door.socket", "server.service", "door.service", "repository.service"
TIMER, MAINTENANCE_UNIT, CHECK_UNIT = "restic-upkeep.timer", "restic-upkeep.service", "restic-check.service"
STATE_TIMER, STATE_UNIT = "restic-state.timer", "restic-state.service"


@dataclass(frozen=True, slots=True)
class Endpoint:
    """Where a repository host accepts one kind of backup: of files, or of one database layer.

    Each endpoint has its own CA and key, so a host can reach only the kinds of backup that it makes. The folder of
    `FILES` also contains one repository for each application, with a key of its own.

    - ``name``: the repository's folder in an off-site storage.
    - ``folder``: the repository's path on a host.
    - ``port``: the port for clients. A connection starts the TLS server, which listens on ``port + 1``.
    - ``purpose``: the name of the CA.
    - ``prefix``: distinguishes the names of its units and certificate files from those of the other endpoints.
    - ``layer``: the name of its database layer; "" for files, and for the first layer of an engine.
    """

    name: str
    folder: str
    port: int
    purpose: str
    prefix: str = ""
    layer: str = ""

    def unit(self, suffix: str) -> str:
        """Return the full name of one of the endpoint's units."""
        return f"restic-{self.prefix}{suffix}"


FILES = Endpoint("files", "/var/lib/restic/repository", 8433, purpose="saved-files")
DATABASES = Endpoint("databases", "/var/lib/restic/databases", 8435, purpose="saved-databases", prefix="databases-")


def database_endpoint(spec: Spec, database: Layer) -> Endpoint:
    """Return the endpoint for the backups of a database layer."""
    if not distinguishing_name(spec, database):
        return DATABASES
    name, port = f"{DATABASES.name}-{database.name}", FIRST_PORT + 2 * port_slot(database)
    return Endpoint(name, f"/var/lib/restic/{name}", port, f"saved-{name}", f"{name}-", database.name)


def endpoints(spec: Spec, layer: Layer, host: str) -> tuple[Endpoint, ...]:
    """Return the endpoints for the kinds of backup that a host makes or stores, beginning with `FILES`."""
    return (FILES, *(database_endpoint(spec, database) for database in accessible_databases(spec, layer, host)))


def declare(spec: Spec, layer: Layer, host: Host) -> Declaration:
    """Declare a member's offers, needs and ports.

    The member needs to know the persistent folders of the applications on its host, but it does not wait for those
    applications to start. Instead, they wait until the member has restored their files.
    """
    host_endpoints = endpoints(spec, layer, host.name)
    return Declaration(
        offers=tuple(_offers(spec, layer, host)),
        needs=(
            Need("kept-files", scope="here", starts_first=False, optional=True, connects=False),
            Need("shared-folder", scope="here", optional=True, connects=False),
        ),
        peers=tuple(Peer(endpoint.port, f"backups of {endpoint.name}") for endpoint in host_endpoints),
        ports=tuple(endpoint.port + 1 for endpoint in host_endpoints if has_repository(spec, layer, host.name)),
        identities=tuple(endpoint.purpose for endpoint in host_endpoints),
    )


def _offers(spec: Spec, layer: Layer, host: Host) -> Iterable[Offer[Terms]]:
    if layers_with_files(spec, host.name):
        yield Offer(FileRestoreTerms(), FILES.port)
    for database in databases_with_own_backups(spec, host.name):
        locations = tuple(repository.location for repository in repositories(spec, layer))
        yield Offer(StoreTerms(locations, PROGRAM), database_endpoint(spec, database).port, layer=database.name)


def build(context: Context) -> tuple[Part, ...]:
    """Return the parts of one member."""
    host, all_repositories = context.host.name, repositories(context.spec, context.layer)
    host_endpoints = endpoints(context.spec, context.layer, host)
    _, *database_endpoints = host_endpoints
    is_repository_host = has_repository(context.spec, context.layer, host)
    served_endpoints = host_endpoints if is_repository_host else ()
    applications = accessible_applications(context.spec, context.layer, host)
    key_names = (*(endpoint.name for endpoint in database_endpoints), *map(_repository_name, applications))
    layers = (*(endpoint.layer for endpoint in database_endpoints if endpoint.layer), *applications)
    return (
        Package("restic"),
        Package("python3"),
        Secret(FILES_KEY_NAME, length=48, no_rotation_reason=KEY_NOT_ROTATED_REASON),
        Directory(FOLDER, mode=0o700),
        Directory("/var/lib/restic", mode=0o700),
        File(f"{FOLDER}/key", value_mark(FILES_KEY_NAME), mode=0o600, sensitive=True),
        *(part for name in key_names for part in _key_parts(name)),
        *_signing_key_parts(applications),
        *(part for endpoint in host_endpoints for part in _certificate_parts(endpoint, host, is_repository_host)),
        *(part for repository in all_repositories for part in _storage_parts(repository)),
        _settings_file(context, database_endpoints),
        launcher_file(PROGRAM, "restic"),
        *((Package("restic-rest-server"), Package("socat")) if is_repository_host else ()),
        *(part for endpoint in served_endpoints for part in _server_parts(endpoint, context.host.address)),
        *_timer_parts(TIMER, MAINTENANCE_UNIT, CHECK_UNIT, layers=layers),
        *(_timer_parts(STATE_TIMER, STATE_UNIT) if state_storages(context) else ()),
        *protection_parts(context.spec, "restic", maintained_repositories(context), FOLDER, "root"),
        *_adoption_steps(context),
        *map(_initial_restore_step, layers_with_files(context.spec, host)),
    )


def _repository_name(application: str) -> str:
    return f"{FILES.name}-{application}"


def _key_parts(name: str) -> Iterable[Part]:
    secret = f"backup/{name}"
    yield Secret(secret, length=48, no_rotation_reason=KEY_NOT_ROTATED_REASON)
    yield File(f"{FOLDER}/{name}.key", value_mark(secret), mode=0o600, sensitive=True)


def _signing_key_parts(applications: Iterable[str]) -> Iterable[Part]:
    yield Directory(f"{FOLDER}/signing", mode=0o700)
    for name in applications:
        secret = f"backup/signing/{name}"
        reason = "existing backups are signed with it. The key is useless without access to the backups"
        yield Secret(secret, length=48, no_rotation_reason=reason)
        yield File(f"{FOLDER}/signing/{name}", value_mark(secret), mode=0o600, sensitive=True)


def _adoption_steps(context: Context) -> Iterable[Step]:
    """Yield the steps that adopt the database backups which are among the files; see `service/streams.py`."""
    if context.spec.has_mixed_backups and databases_with_own_backups(context.spec):
        for label in (repository.location for repository in maintained_repositories(context)):
            check_argv = ("grep", "-qsxF", "--", label, "/var/lib/restic/adopted")
            yield Step(
                f"adopt the database's backups on {label}",
                (PROGRAM, "adopt", label),
                check_argv,
                timeout_s=DATA_TIMEOUT_S,
            )


def _initial_restore_step(name: str) -> Step:
    """Return the step that restores an application's files to a new server. It runs again if interrupted."""
    check_argv = ("grep", "-qsx", "here", f"{RESTORE_STATUS_FOLDER}/{name}")
    return Step(f"files of {name}", (PROGRAM, "first", name), check_argv, timeout_s=DATA_TIMEOUT_S)


def _certificate_parts(endpoint: Endpoint, host: str, is_repository_host: bool) -> Iterable[Part]:
    # The TLS server reads certificates only at startup, and does not exit while clients keep connecting. So it must
    # be reloaded when they change.
    unit, effect = (endpoint.unit(SERVER), Effect.RELOAD) if is_repository_host else ("", Effect.NONE)
    path_prefix, name = f"{FOLDER}/{endpoint.prefix}", f"pki/{endpoint.purpose}/{host}"
    pem = f"{value_mark(f'{name}.crt')}\n{value_mark(f'{name}.key')}\n"
    yield File(f"{path_prefix}ca.crt", value_mark(f"pki/ca/{endpoint.purpose}.crt"), unit=unit, effect=effect)
    yield File(f"{path_prefix}host.pem", pem, mode=0o600, unit=unit, effect=effect, sensitive=True)


def _storage_parts(repository: Repository) -> Iterable[Part]:
    """Return the packages and credentials that an off-site storage needs."""
    return repository.credential_parts(f"{FOLDER}/{repository.number}.", "root")


def _settings_file(context: Context, database_endpoints: Iterable[Endpoint]) -> File:
    """Return the settings file of the backup program. `service/settings.py` reads it, and explains its keys."""
    applications = (binding.offer.terms for binding in context.bindings_of(KeptFilesTerms))
    bulk_load = next((binding.offer.terms.bulk_load for binding in context.bindings_of(SharedFolderTerms)), ())
    settings = {
        "host": context.host.name,
        "days": retention_days(BackupOptions.of(context.layer).keep),
        "places": list(_repository_settings(context, FILES)),
        "stores": [store for endpoint in database_endpoints for store in _repository_settings(context, endpoint)],
        "application_repositories": [
            repository
            for name in accessible_applications(context.spec, context.layer, context.host.name)
            for repository in _repository_settings(context, FILES, name)
        ],
        "key_per_application": BackupOptions.of(context.layer).key_per_application,
        "applications": {
            kept_files.application: {
                "folders": kept_files.folders,
                "user": kept_files.user,
                "shared": kept_files.shared_folders,
                "standby": kept_files.fallback_folders,
                "has_outsiders": has_untrusted_writers(context.spec, context.layer, kept_files.application),
                "bulk_load": bulk_load,
                **({"volumes": kept_files.volumes} if kept_files.volumes else {}),
            }
            for kept_files in applications
        },
    }
    for binding in context.bindings_of(SharedFolderTerms):
        if (terms := binding.offer.terms).local_copy:
            settings["local_copy"] = {
                "path": terms.local_copy,
                "mounted": terms.mount_point,
                "is_current": terms.check_copy_argv,
            }
    content = json.dumps(settings, indent=1, sort_keys=True) + "\n"
    return File(f"{FOLDER}/files.json", content, mode=0o600)


def _repository_settings(context: Context, endpoint: Endpoint, application: str = "") -> Iterable[dict[str, object]]:
    """Yield a `Repository` of `service/settings.py`, as JSON data, for each repository of one kind of backup.

    With ``application``, these are the repositories of that application's files.
    """
    name, subfolder, maintained_here = endpoint.name, "", maintained_repositories(context)
    if application:
        name = _repository_name(application)
        subfolder = f"/{name}"
        maintained_here = maintained_for(context.spec, context.layer, context.host.name, application)
    for repository in repositories(context.spec, context.layer):
        is_local, is_maintained = repository.host == context.host.name, repository in maintained_here
        settings: dict[str, object] = {"place": repository.location, "kept": is_maintained, "here": is_local}
        if repository.offsite:
            folder, path_prefix = offsite_folder_of(context.spec), f"{FOLDER}/{repository.number}."
            settings.update(storage_settings(repository.offsite, f"{folder}/{name}", path_prefix))
            if is_maintained and name == FILES.name:
                state_settings = storage_settings(repository.offsite, f"{folder}/{STATE_REPOSITORY}", path_prefix)
                settings["state"] = state_settings["repository"]
        elif is_local:
            settings["repository"] = endpoint.folder + subfolder
        else:
            settings["address"] = (repository.host, endpoint.port)
            settings["repository"] = f"rest:https://{repository.host}:{endpoint.port}{subfolder}/"
            settings["certificates"] = (f"{FOLDER}/{endpoint.prefix}ca.crt", f"{FOLDER}/{endpoint.prefix}host.pem")
        if endpoint is not FILES:
            settings["is_store"] = True
        if endpoint.layer:
            settings["layer"] = endpoint.layer
        if application:
            settings["application"] = application
        yield settings


def _server_parts(endpoint: Endpoint, address: str) -> Iterable[Part]:
    """Yield the parts of a socket-activated server that accepts backups from other hosts."""
    yield Directory(endpoint.folder, mode=0o700)
    server, socket = endpoint.unit(SERVER), endpoint.unit(SOCKET)
    # The server does not exit while clients keep connecting, so it must be reloaded when its unit changes.
    effects = {SERVER: (server, Effect.RELOAD), SOCKET: (socket, Effect.RESTART)}
    for suffix in (REPOSITORY, SERVER, SOCKET_PROXY, SOCKET):
        text = render(
            __package__,
            f"restic-{suffix}.j2",
            endpoint=endpoint,
            address=address,
            folder=FOLDER,
            server=server,
            repository=endpoint.unit(REPOSITORY),
            runtime=endpoint.unit("repository"),
            program=PROGRAM,
        )
        affected_unit, effect = effects.get(suffix, (socket, Effect.NONE))
        yield File(f"{UNIT_FOLDER}/{endpoint.unit(suffix)}", text, unit=affected_unit, effect=effect)
    yield Unit(socket)


def _timer_parts(timer: str, *services: str, layers: tuple[str, ...] = ()) -> Iterable[Part]:
    for unit in services:
        yield File(f"{UNIT_FOLDER}/{unit}", render(__package__, f"{unit}.j2", program=PROGRAM, check=CHECK_UNIT))
    yield from running_unit(timer, render(__package__, f"{timer}.j2", layers=layers))


def data_folders(context: Context) -> tuple[str, ...]:
    """Return the folders of this host's repositories, if any."""
    spec, layer, host = context.spec, context.layer, context.host.name
    return tuple(endpoint.folder for endpoint in endpoints(spec, layer, host) if has_repository(spec, layer, host))


def history(context: Context) -> History:
    """Return the files to copy when repositories move to another host, including the spare copies of their keys."""
    root, hash_pattern = "/var/lib/restic", "?" * 64
    folder_names = [folder.removeprefix(f"{root}/") for folder in data_folders(context)]
    if folder_names:
        # The pattern also covers applications that have been removed, whose backups stay.
        folder_names.append(f"{FILES.folder.removeprefix(f'{root}/')}/{_repository_name('*')}")
    structure_patterns = (f"{name}/{part}" for name in folder_names for part in ("*", "keys/*"))
    content_patterns = tuple(
        f"{name}/{part}/{hash_pattern}" for name in folder_names for part in ("data/*", "index", "snapshots")
    )
    configs = tuple(f"{name}/config" for name in folder_names)
    return History(
        folder=root,
        user="root",
        files=("spare*", "spare*/**/*", *structure_patterns, *content_patterns),
        immutable_files=content_patterns,
        keys=configs,
        lock=f"{root}/lock",
    )
