"""What saves the files of a host, and what lets other hosts save theirs here."""

import json
from collections.abc import Iterable
from dataclasses import dataclass

from holdfast.components.restic.spec import (
    has_database,
    has_outsiders,
    looked_after,
    opens_stores,
    owners,
    signed_layers,
    storages,
)
from holdfast.components.restic.state import SEALED
from holdfast.components.restic.storage import way_to
from holdfast.model.backup import KEY_IS_KEPT
from holdfast.model.backup_schedule import DATA_TIMEOUT_S
from holdfast.model.component import Context, Declaration, Need, Offer, Peer
from holdfast.model.history import History
from holdfast.model.parts import Directory, Effect, File, Package, Part, Secret, Step, Unit, running_unit, value
from holdfast.model.programs import LIBRARY, launcher, package
from holdfast.model.retention import retention_days
from holdfast.model.spec import Host, Layer, Spec
from holdfast.model.storage import BackupOptions, Repository, Sftp, folder_of, repositories
from holdfast.model.templates import render
from holdfast.model.terms import KeptFilesTerms, SavedFilesTerms, SharedFolderTerms, StoreTerms, Terms

FOLDER = "/etc/restic"
PACKAGE = "restic_files"
PROGRAM = f"{LIBRARY}/restic-files"
KEY, STORE_KEY = "backup/files", "backup/databases"
KNOWN = "/var/lib/restic/known"
UNITS = "/etc/systemd/system"
SOCKET, SERVER, DOOR, REPOSITORY = "door.socket", "server.service", "door.service", "repository.service"
TIMER, UPKEEP, CHECK = "restic-upkeep.timer", "restic-upkeep.service", "restic-check.service"
STATE_TIMER, STATE_UNIT = "restic-state.timer", "restic-state.service"


@dataclass(frozen=True, slots=True)
class Endpoint:
    """Where a repository host takes one kind of backups. Each has its own CA: a web host reaches only one.

    ``name``: the repository's folder in a storage elsewhere; ``folder``: on a host. ``port`` takes the connections of
    other hosts, and starts the server that listens on the next one. ``prefix``: of its units and certificates.
    """

    name: str
    folder: str
    port: int
    purpose: str
    prefix: str = ""

    def unit(self, part: str) -> str:
        """Return the name of one of its units."""
        return f"restic-{self.prefix}{part}"


FILES = Endpoint("files", "/var/lib/restic/repository", 8433, "saved-files")
DATABASES = Endpoint("databases", "/var/lib/restic/databases", 8435, "saved-databases", "databases-")


def endpoints(spec: Spec, layer: Layer, host: str) -> tuple[Endpoint, ...]:
    """Return the kinds of backups that a host makes or keeps."""
    return (FILES, DATABASES) if opens_stores(spec, layer, host) else (FILES,)


def _keeps(spec: Spec, layer: Layer, host: str) -> bool:
    return any(each.host == host for each in repositories(spec, layer))


def declare(spec: Spec, layer: Layer, host: Host) -> Declaration:
    """An application on the same host starts when its files are there; of its member only the terms are needed."""
    own = endpoints(spec, layer, host.name)
    return Declaration(
        offers=tuple(_offers(spec, layer, host)),
        needs=(
            Need("kept-files", scope="here", first=False, optional=True, flow=False),
            Need("shared-folder", scope="here", optional=True, flow=False),
        ),
        peers=tuple(Peer(each.port, f"backups of {each.name}") for each in own),
        ports=tuple(each.port + 1 for each in own if _keeps(spec, layer, host.name)),
        identities=tuple(each.purpose for each in own),
    )


def _offers(spec: Spec, layer: Layer, host: Host) -> Iterable[Offer[Terms]]:
    if owners(spec, host.name):
        yield Offer(SavedFilesTerms(), FILES.port)
    if has_database(spec, host.name):
        yield Offer(StoreTerms(tuple(each.place for each in repositories(spec, layer)), PROGRAM), DATABASES.port)


def build(context: Context) -> tuple[Part, ...]:
    """Return the parts of one member."""
    host, every = context.host.name, repositories(context.spec, context.layer)
    own, keeps = endpoints(context.spec, context.layer, host), _keeps(context.spec, context.layer, host)
    return (
        Package("restic"),
        Package("python3"),
        Secret(KEY, length=48, kept=KEY_IS_KEPT),
        Directory(FOLDER, mode=0o700),
        Directory("/var/lib/restic", mode=0o700),
        File(f"{FOLDER}/key", value(KEY), mode=0o600, sensitive=True),
        *(_store_key() if DATABASES in own else ()),
        *_signing_keys(context),
        *(part for each in own for part in _certificates(each, host, keeps)),
        *(part for each in every for part in _storage(each)),
        _settings(context, own),
        launcher("restic-files", f"{PACKAGE} "),
        *package(__package__, PACKAGE),
        *((Package("restic-rest-server"), Package("socat")) if keeps else ()),
        *(part for each in own if keeps for part in _server(each, context.host.address)),
        *_units(TIMER, UPKEEP, CHECK),
        *(_units(STATE_TIMER, STATE_UNIT) if storages(context) else ()),
        *map(_first_files, owners(context.spec, host)),
    )


def _store_key() -> Iterable[Part]:
    yield Secret(STORE_KEY, length=48, kept=KEY_IS_KEPT)
    yield File(f"{FOLDER}/{DATABASES.name}.key", value(STORE_KEY), mode=0o600, sensitive=True)


def _signing_keys(context: Context) -> Iterable[Part]:
    yield Directory(f"{FOLDER}/signing", mode=0o700)
    for name in signed_layers(context.spec, context.layer, context.host.name):
        secret = f"backup/signing/{name}"
        yield Secret(
            secret, length=48, kept="existing backups are signed with it. It is useless without access to them"
        )
        yield File(f"{FOLDER}/signing/{name}", value(secret), mode=0o600, sensitive=True)


def _first_files(name: str) -> Step:
    """Return what brings the files of an application back to a new server; one that was cut off is due again."""
    are_here = ("grep", "-qsx", "here", f"{KNOWN}/{name}")
    return Step(f"files of {name}", (PROGRAM, "first", name), are_here, timeout_s=DATA_TIMEOUT_S)


def _certificates(endpoint: Endpoint, host: str, keeps: bool) -> Iterable[Part]:
    # The server reads them at its start, and does not end while clients keep coming.
    unit, effect = (endpoint.unit(SERVER), Effect.RELOAD) if keeps else ("", Effect.NONE)
    path, name = f"{FOLDER}/{endpoint.prefix}", f"pki/{endpoint.purpose}/{host}"
    own = f"{value(f'{name}.crt')}\n{value(f'{name}.key')}\n"
    yield File(f"{path}ca.crt", value(f"pki/ca/{endpoint.purpose}.crt"), unit=unit, effect=effect)
    yield File(f"{path}host.pem", own, mode=0o600, unit=unit, effect=effect, sensitive=True)


def _storage(each: Repository) -> Iterable[Part]:
    """Return what opens a storage elsewhere."""
    if not each.elsewhere:
        return
    if isinstance(each.elsewhere, Sftp):
        yield Package("openssh-client")
    for option, path in each.elsewhere.files.items():
        yield Secret(f"{each.secrets}/{option}", file=path)
        yield File(f"{FOLDER}/{each.number}.{option}", value(f"{each.secrets}/{option}"), mode=0o600, sensitive=True)


def _settings(context: Context, own: tuple[Endpoint, ...]) -> File:
    applications = (each.offer.terms for each in context.bound(KeptFilesTerms))
    bulk_load = next((folder.offer.terms.bulk_load for folder in context.bound(SharedFolderTerms)), ())
    text = {
        "host": context.host.name,
        "days": retention_days(BackupOptions.of(context.layer).keep),
        "places": _places(context, FILES),
        "stores": [each | {"is_store": True} for each in _places(context, DATABASES) if DATABASES in own],
        "applications": {
            each.application: {
                "folders": each.folders,
                "user": each.user,
                "shared": each.shared,
                "standby": each.standby,
                "has_outsiders": has_outsiders(context.spec, context.layer, each.application),
                "bulk_load": bulk_load,
            }
            for each in applications
        },
    }
    for binding in context.bound(SharedFolderTerms):
        if (terms := binding.offer.terms).local_copy:
            text["local_copy"] = {"path": terms.local_copy, "mounted": terms.mounted, "is_current": terms.is_current}
    content = json.dumps(text, indent=1, sort_keys=True) + "\n"
    return File(f"{FOLDER}/files.json", content, mode=0o600)


def _places(context: Context, endpoint: Endpoint) -> list[dict[str, object]]:
    """Return the repositories for one kind of backups, as the program on this host reads them."""
    host, kept = context.host.name, looked_after(context)
    return [
        {"place": each.place, "kept": each in kept, "here": each.host == host}
        | _way(context.spec, each, endpoint, host, sends_state=each in kept and endpoint is FILES)
        for each in repositories(context.spec, context.layer)
    ]


def _way(spec: Spec, each: Repository, endpoint: Endpoint, host: str, sends_state: bool) -> dict[str, object]:
    """Return how a host reaches a repository; ``sends_state``: it sends the cluster's state to that place."""
    if each.elsewhere:
        files = f"{FOLDER}/{each.number}."
        sealed = way_to(each.elsewhere, f"{folder_of(spec)}/{SEALED}", files)["repository"]
        state = {"state": sealed} if sends_state else {}
        return {**way_to(each.elsewhere, f"{folder_of(spec)}/{endpoint.name}", files), **state}
    if each.host == host:
        return {"repository": endpoint.folder}
    return {
        "address": (each.host, endpoint.port),
        "repository": f"rest:https://{each.host}:{endpoint.port}/",
        "certificates": (f"{FOLDER}/{endpoint.prefix}ca.crt", f"{FOLDER}/{endpoint.prefix}host.pem"),
    }


def _server(endpoint: Endpoint, address: str) -> Iterable[Part]:
    """Return what lets others save backups here: a server that runs only while somebody does."""
    yield Directory(endpoint.folder, mode=0o700)
    server, socket = endpoint.unit(SERVER), endpoint.unit(SOCKET)
    # The server does not end while clients keep coming.
    effects = {SERVER: (server, Effect.RELOAD), SOCKET: (socket, Effect.RESTART)}
    for part in (REPOSITORY, SERVER, DOOR, SOCKET):
        text = render(
            __package__,
            f"restic-{part}.j2",
            endpoint=endpoint,
            address=address,
            folder=FOLDER,
            server=server,
            repository=endpoint.unit(REPOSITORY),
            runtime=endpoint.unit("repository"),
            program=PROGRAM,
        )
        affected, effect = effects.get(part, (socket, Effect.NONE))
        yield File(f"{UNITS}/{endpoint.unit(part)}", text, unit=affected, effect=effect)
    yield Unit(socket)


def _units(timer: str, *services: str) -> Iterable[Part]:
    for unit in services:
        yield File(f"{UNITS}/{unit}", render(__package__, f"{unit}.j2", program=PROGRAM, check=CHECK))
    yield from running_unit(timer, render(__package__, f"{timer}.j2"))


def data(context: Context) -> tuple[str, ...]:
    """Return the folders of this host's repositories, if it has some."""
    spec, layer, host = context.spec, context.layer, context.host.name
    return tuple(each.folder for each in endpoints(spec, layer, host) if _keeps(spec, layer, host))


def history(context: Context) -> History:
    """Return what new repositories get from old ones, with the spare copies of their keys."""
    root, digest = "/var/lib/restic", "?" * 64
    own = [folder.removeprefix(f"{root}/") for folder in data(context)]
    frame = (f"{each}/{part}" for each in own for part in ("*", "keys/*"))
    stored = tuple(f"{each}/{part}/{digest}" for each in own for part in ("data/*", "index", "snapshots"))
    keys = tuple(f"{each}/config" for each in own)
    return History(root, "root", ("spare*", "spare*/**/*", *frame, *stored), stored, keys, lock=f"{root}/lock")
