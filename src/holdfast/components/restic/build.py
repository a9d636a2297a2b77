"""What saves the files of a host, and what lets other hosts save theirs here."""

import json
from collections.abc import Iterable, Mapping

from holdfast.components.restic.spec import has_database, looked_after, owners, storages
from holdfast.components.restic.state import SEALED
from holdfast.components.restic.storage import way_to
from holdfast.model.backup import KEY_IS_KEPT
from holdfast.model.backup_schedule import DATA_TIMEOUT_S
from holdfast.model.component import Context, Declaration, Need, Offer, Peer
from holdfast.model.parts import Directory, Effect, File, Package, Part, Secret, Step, Unit, running_unit, value
from holdfast.model.programs import LIBRARY, launcher, package
from holdfast.model.retention import retention_days
from holdfast.model.spec import Host, Layer, Spec
from holdfast.model.storage import BackupOptions, Repository, Sftp, repositories
from holdfast.model.templates import render
from holdfast.model.terms import KeptFilesTerms, SavedFilesTerms, StoreTerms, Terms

# The first takes the connections of other hosts, and starts the server that listens on the second.
PORT, INNER_PORT = 8433, 8434
FOLDER = "/etc/restic"
PACKAGE = "restic_files"
PROGRAM = f"{LIBRARY}/restic-files"
KEY, STORE_KEY = "backup/files", "backup/databases"
# The repository of databases: on a host inside that of files, for one server to have both; elsewhere beside it.
STORE = "databases"
KEPT = "/var/lib/restic/repository"
KNOWN = "/var/lib/restic/known"
UNITS = "/etc/systemd/system"
SOCKET, SERVER, DOOR = "restic-door.socket", "restic-server.service", "restic-door.service"
REPOSITORY, REPOSITORY_SOCKET = "restic-repository.service", "/run/restic-repository/socket"
TIMER, UPKEEP, CHECK = "restic-upkeep.timer", "restic-upkeep.service", "restic-check.service"
STATE_TIMER, STATE_UNIT = "restic-state.timer", "restic-state.service"


def declare(spec: Spec, layer: Layer, host: Host) -> Declaration:
    """An application on the same host starts when its files are there; of its member only the terms are needed."""
    keeps = any(each.host == host.name for each in repositories(spec, layer))
    return Declaration(
        offers=tuple(_offers(spec, layer, host)),
        needs=(
            Need("kept-files", scope="here", first=False, optional=True, flow=False),
            Need("shared-folder", scope="here", optional=True, flow=False),
        ),
        peers=(Peer(PORT, "files of applications"),),
        ports=(INNER_PORT,) if keeps else (),
        identities=("saved-files",),
    )


def _offers(spec: Spec, layer: Layer, host: Host) -> Iterable[Offer[Terms]]:
    if owners(spec, host.name):
        yield Offer(SavedFilesTerms(), PORT)
    if has_database(spec, host.name):
        yield Offer(StoreTerms(tuple(each.place for each in repositories(spec, layer)), PROGRAM), PORT)


def build(context: Context) -> tuple[Part, ...]:
    """Return the parts of one member."""
    host, every = context.host.name, repositories(context.spec, context.layer)
    keeps = any(each.host == host for each in every)
    return (
        Package("restic"),
        Package("python3"),
        Secret(KEY, length=48, kept=KEY_IS_KEPT),
        Directory(FOLDER, mode=0o700),
        Directory("/var/lib/restic", mode=0o700),
        File(f"{FOLDER}/key", value(KEY), mode=0o600, sensitive=True),
        *(_store_key() if _opens_stores(context) else ()),
        *_certificates(host, keeps),
        *(part for each in every for part in _storage(each)),
        _settings(context, every),
        launcher("restic-files", f"{PACKAGE} "),
        *package(__package__, PACKAGE),
        *(_server(context) if keeps else ()),
        *_units(TIMER, UPKEEP, CHECK),
        *(_units(STATE_TIMER, STATE_UNIT) if storages(context) else ()),
        *map(_first_files, owners(context.spec, host)),
    )


def _opens_stores(context: Context) -> bool:
    """Tell whether a host makes or keeps backups of databases. One that only has files gets no key to them."""
    spec = context.spec
    any_database = any(has_database(spec, host.name) for host in spec.hosts)
    return has_database(spec, context.host.name) or (any_database and bool(looked_after(context)))


def _store_key() -> Iterable[Part]:
    yield Secret(STORE_KEY, length=48, kept=KEY_IS_KEPT)
    yield File(f"{FOLDER}/{STORE}.key", value(STORE_KEY), mode=0o600, sensitive=True)


def _first_files(name: str) -> Step:
    """Return what brings the files of an application back to a new server; one that was cut off is due again."""
    are_here = ("grep", "-qsx", "here", f"{KNOWN}/{name}")
    return Step(f"files of {name}", (PROGRAM, "first", name), are_here, timeout_s=DATA_TIMEOUT_S)


def _certificates(host: str, keeps: bool) -> Iterable[Part]:
    # The server reads them at its start, and does not end while clients keep coming.
    unit, effect = (SERVER, Effect.RELOAD) if keeps else ("", Effect.NONE)
    own = f"{value(f'pki/saved-files/{host}.crt')}\n{value(f'pki/saved-files/{host}.key')}\n"
    yield File(f"{FOLDER}/ca.crt", value("pki/ca/saved-files.crt"), unit=unit, effect=effect)
    yield File(f"{FOLDER}/host.pem", own, mode=0o600, unit=unit, effect=effect, sensitive=True)


def _storage(each: Repository) -> Iterable[Part]:
    """Return what opens a storage elsewhere."""
    if not each.elsewhere:
        return
    if isinstance(each.elsewhere, Sftp):
        yield Package("openssh-client")
    for option, path in each.elsewhere.files.items():
        yield Secret(f"{each.secrets}/{option}", file=path)
        yield File(f"{FOLDER}/{each.number}.{option}", value(f"{each.secrets}/{option}"), mode=0o600, sensitive=True)


def _settings(context: Context, every: tuple[Repository, ...]) -> File:
    host = context.host.name
    kept = looked_after(context)
    places = [
        {"place": each.place, "kept": each in kept, "here": each.host == host}
        | _way(context.spec, each, host, kept=each in kept)
        for each in every
    ]
    applications = (each.offer.terms for each in context.bound(KeptFilesTerms))
    text = {
        "host": host,
        "days": retention_days(BackupOptions.of(context.layer).keep),
        "places": places,
        "stores": list(map(_store, places)) if _opens_stores(context) else [],
        "applications": {
            each.application: {"folders": each.folders, "user": each.user, "shared": each.shared}
            for each in applications
        },
    }
    content = json.dumps(text, indent=1, sort_keys=True) + "\n"
    return File(f"{FOLDER}/files.json", content, mode=0o600)


def _store(place: Mapping[str, object]) -> dict[str, object]:
    """Return the repository of databases in the place of one for files."""
    folder = str(place["repository"]).removesuffix("/files").removesuffix("/")
    return {**place, "repository": f"{folder}/{STORE}", "state": "", "is_store": True}


def _way(spec: Spec, each: Repository, host: str, kept: bool) -> dict[str, object]:
    """Return how a host reaches a repository; ``kept``: it looks after it, and sends the cluster's state there."""
    if each.elsewhere:
        files = f"{FOLDER}/{each.number}."
        state = {"state": way_to(each.elsewhere, f"{spec.name}/{SEALED}", files)["repository"]} if kept else {}
        return {**way_to(each.elsewhere, f"{spec.name}/files", files), **state}
    if each.host == host:
        return {"repository": KEPT}
    options = [f"--cacert={FOLDER}/ca.crt", f"--tls-client-cert={FOLDER}/host.pem"]
    return {"address": (each.host, PORT), "repository": f"rest:https://{each.host}:{PORT}/", "options": options}


def _server(context: Context) -> Iterable[Part]:
    """Return what lets others save their files here: a server that runs only while somebody does."""
    yield Package("restic-rest-server")
    yield Package("socat")
    yield Directory(KEPT, mode=0o700)
    # The server does not end while clients keep coming.
    effects = {SERVER: (SERVER, Effect.RELOAD), SOCKET: (SOCKET, Effect.RESTART)}
    for unit in (REPOSITORY, SERVER, DOOR, SOCKET):
        text = render(
            __package__,
            f"{unit}.j2",
            address=context.host.address,
            port=PORT,
            inner=INNER_PORT,
            folder=FOLDER,
            kept=KEPT,
            server=SERVER,
            repository=REPOSITORY,
            socket=REPOSITORY_SOCKET,
            program=PROGRAM,
        )
        affected, effect = effects.get(unit, (SOCKET, Effect.NONE))
        yield File(f"{UNITS}/{unit}", text, unit=affected, effect=effect)
    yield Unit(SOCKET)


def _units(timer: str, *services: str) -> Iterable[Part]:
    for unit in services:
        yield File(f"{UNITS}/{unit}", render(__package__, f"{unit}.j2", program=PROGRAM, check=CHECK))
    yield from running_unit(timer, render(__package__, f"{timer}.j2"))


def data(context: Context) -> tuple[str, ...]:
    """Return the folder of this host's repository, if it has one."""
    keeps = any(each.host == context.host.name for each in repositories(context.spec, context.layer))
    return (KEPT,) if keeps else ()
