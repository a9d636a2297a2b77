"""What a member offers to a database on its host, and the files and units that make it."""

import json
from collections.abc import Iterable

from holdfast.components.pgbackrest.spec import logged_hosts, served
from holdfast.components.pgbackrest.storage import settings
from holdfast.model.backup import KEY_IS_KEPT, STATE
from holdfast.model.backup_schedule import restore_test_calendar
from holdfast.model.component import Binding, Context, Declaration, Need, Offer, Peer
from holdfast.model.history import History
from holdfast.model.parts import Directory, Effect, File, Package, Part, Secret, literal, running_unit, value
from holdfast.model.programs import LIBRARY, launcher, package
from holdfast.model.retention import retention_days
from holdfast.model.site_state import IN_CHARGE, KEPT
from holdfast.model.spec import Host, Layer, Spec
from holdfast.model.sql import WalTerms
from holdfast.model.storage import BackupOptions, Repository, Sftp, folder_of, repositories
from holdfast.model.templates import render
from holdfast.model.terms import ArchiveTerms

PORT = 8432
SERVER, UPKEEP, TIMER = "pgbackrest-server.service", "pgbackrest-upkeep.service", "pgbackrest-upkeep.timer"
REFILL, REFILL_PATH = "pgbackrest-refill.service", "pgbackrest-refill.path"
REPOSITORY = "/var/lib/pgbackrest"
FOLDER = "/etc/pgbackrest"
TLS = f"{FOLDER}/tls"
# How a host sees its own databases, with all repositories; and its own repository, with all databases.
DATABASES, OWN = f"{FOLDER}/pgbackrest.conf", f"{FOLDER}/repository.conf"
PUSH, FETCH, PROGRAM = f"{LIBRARY}/pgbackrest-push", f"{LIBRARY}/pgbackrest-fetch", f"{LIBRARY}/pgbackrest-tool"
PACKAGE = "pgbackrest_tool"
# By database, what copies it beside production.
COPIED = f"{FOLDER}/copies.json"
PROOF_UNIT, PROOF_TIMER = "pgbackrest-proof.service", "pgbackrest-proof.timer"
KEY = "backup/key"
# Of each repository, which WAL it has got and which it has missed.
SPOOL = "/var/spool/pgbackrest"
# Settings for another site's folder, which have keys in them.
RUNTIME = "/run/pgbackrest"
# A file for each repository that has missed WAL of a database, with the time since when.
MISSED = f"{SPOOL}/missed"
# What the last upkeep found.
NOTE = f"{SPOOL}/note.json"
# What came of copying the cluster's state into each repository.
SENT = f"{SPOOL}/state.json"
# So full may the disk of a leader become by WAL that no repository takes.
FULL_PERCENT = 85
# The last restore tests on this host.
PROOFS = f"{SPOOL}/proofs.json"


def declare(spec: Spec, _layer: Layer, host: Host) -> Declaration:
    """A member archives the WAL of the databases on its host, and talks to the other members over TLS."""
    offer = Offer(ArchiveTerms(push=f"{PUSH} %p", fetch=f"{FETCH} %f %p", restore=PROGRAM), PORT)
    return Declaration(
        offers=(offer,) if host.name in logged_hosts(spec) else (),
        # Of the databases only the terms are needed: the members themselves open their doors to each other.
        needs=(Need("wal", first=False, optional=True, flow=False),),
        peers=(Peer(PORT, "backups and log"),),
        identities=("archive",) if logged_hosts(spec) else (),
    )


def build(context: Context) -> tuple[Part, ...]:
    """Return the parts of one member."""
    databases = context.bound(WalTerms)
    if not databases:
        return ()
    user = databases[0].offer.terms.system_user
    return (
        Package("pgbackrest"),
        Package("python3"),
        Secret(KEY, length=48, kept=KEY_IS_KEPT),
        Directory(FOLDER),
        Directory(TLS, owner=user, group=user, mode=0o700),
        Directory(LIBRARY),
        Directory(RUNTIME, owner=user, group=user, mode=0o700),
        File("/etc/tmpfiles.d/pgbackrest-tool.conf", f"d {RUNTIME} 0700 {user} {user} -\n"),
        *_certificates(context.host.name, user),
        *_configuration(context, databases, user),
        launcher("pgbackrest-tool", f"{PACKAGE} "),
        *package(__package__, PACKAGE),
        *_units(context, user),
        *_restore_tests(context, databases, user),
    )


def _certificates(host: str, user: str) -> Iterable[Part]:
    # The server reads them again at a reload, and whoever connects at each start.
    for name, content in (
        ("ca.crt", "pki/ca/archive.crt"),
        ("host.crt", f"pki/archive/{host}.crt"),
        ("host.key", f"pki/archive/{host}.key"),
    ):
        yield File(
            f"{TLS}/{name}",
            value(content),
            owner=user,
            group=user,
            mode=0o600,
            unit=SERVER,
            effect=Effect.RELOAD,
            sensitive=name == "host.key",
        )


def _configuration(context: Context, databases: tuple[Binding[WalTerms], ...], user: str) -> Iterable[Part]:
    if local := here(context):
        every = repositories(context.spec, context.layer)
        yield _settings(DATABASES, context, user, every, local)
        yield Directory(MISSED, owner=user, group=user, mode=0o750)
        for each in every:
            yield Directory(f"{SPOOL}/{each.number}", owner=user, group=user, mode=0o750)
            yield _settings(
                f"{FOLDER}/push-{each.number}.conf", context, user, (each,), local, f"{SPOOL}/{each.number}"
            )
        for path, template in ((PUSH, "push.sh.j2"), (FETCH, "fetch.sh.j2")):
            text = render(
                __package__,
                template,
                databases=local,
                config=DATABASES,
                numbers=[each.number for each in every],
                program=PROGRAM,
                folder=FOLDER,
                spool=SPOOL,
                missed=MISSED,
                full=FULL_PERCENT,
                refill=REFILL,
            )
            yield File(path, text, mode=0o755)
    if own := served(context.spec, context.layer, context.host.name):
        yield _settings(OWN, context, user, own, databases)
    for each in repositories(context.spec, context.layer):
        for option, path in each.elsewhere.files.items() if each.elsewhere else ():
            yield Secret(f"{each.secrets}/{option}", file=path)
        if isinstance(each.elsewhere, Sftp):
            yield Package("openssh-client")
        for option in each.elsewhere.files if each.elsewhere else ():
            content = value(f"{each.secrets}/{option}")
            yield File.private(f"{_copied(each)}{option}", content, user)


def _copied(each: Repository) -> str:
    """Return what the paths of a repository's own files begin with."""
    return f"{TLS}/{each.number}."


def storage_keys(context: Context) -> str | None:
    """Return the folder of those files; a member without a database to back up has none."""
    return TLS if context.bound(WalTerms) else None


def here(context: Context) -> tuple[Binding[WalTerms], ...]:
    """Return the databases on a member's host."""
    return tuple(each for each in context.bound(WalTerms) if each.host == context.host)


def let_in(context: Context) -> dict[str, str]:
    """Return by host whose backups and WAL it may have from a member: a database host its own, who keeps them all."""
    databases = context.bound(WalTerms)

    def concern(host: str) -> set[str]:
        all_of_them = bool(served(context.spec, context.layer, host))
        return {each.server.component for each in databases if all_of_them or each.host.name == host}

    own = concern(context.host.name)
    shared = {peer.name: sorted(own & concern(peer.name)) for peer in context.peers}
    return {host: ",".join(names) for host, names in shared.items() if names}


def _settings(
    path: str,
    context: Context,
    user: str,
    kept: tuple[Repository, ...],
    databases: tuple[Binding[WalTerms], ...],
    spool: str = "",
) -> File:
    """Return the settings of a host in one of its capacities; ``spool``: where it notes which WAL is archived."""
    # The engine numbers the servers of a database, and takes the first for its own.
    servers = {
        name: sorted(
            (each for each in databases if each.server.component == name),
            key=lambda each: (each.host != context.host, each.host.name),
        )
        for name in sorted({each.server.component for each in databases})
    }
    text = render(
        __package__,
        "pgbackrest.conf.j2",
        host=context.host,
        clients=let_in(context),
        port=PORT,
        tls=TLS,
        repositories=kept,
        own=OWN,
        servers=servers,
        days=retention_days(BackupOptions.of(context.layer).keep),
        key=value(KEY),
        elsewhere={
            each.number: settings(each.elsewhere, folder_of(context.spec), each.secrets, _copied(each))
            for each in kept
            if each.elsewhere
        },
        spool=spool,
    )
    return File(path, text, group=user, mode=0o640, unit=SERVER, effect=Effect.RELOAD, sensitive=True)


def _restore_tests(context: Context, databases: tuple[Binding[WalTerms], ...], user: str) -> Iterable[Part]:
    """Return what restores a backup beside the databases of this host, once a week, on a night of its own."""
    local = here(context)
    if not local:
        return
    options = BackupOptions.of(context.layer)
    every = sorted({each.host.name for each in databases})
    other = folder_of(context.spec.other)
    known = {
        each.server.component: {
            "program": each.offer.terms.copy,
            "hosts": sum(other.server.component == each.server.component for other in databases),
            "questions": {literal(name): literal(each) for name, each in options.check.items()},
            **({"other_folder": other} if other else {}),
        }
        for each in local
    }
    yield File(COPIED, json.dumps(known, indent=1, sort_keys=True) + "\n")
    service = render(__package__, "proof.service.j2", user=user, program=PROGRAM, gate=_gate(context))
    yield File(f"/etc/systemd/system/{PROOF_UNIT}", service)
    timer = render(
        __package__, "proof.timer.j2", when=restore_test_calendar(options.schedule, every, context.host.name)
    )
    yield from running_unit(PROOF_TIMER, timer)


def _units(context: Context, user: str) -> Iterable[Part]:
    own = served(context.spec, context.layer, context.host.name)
    server = render(__package__, "server.service.j2", user=user, config=OWN if own else DATABASES)
    yield from running_unit(SERVER, server)
    if here(context):
        refill = render(__package__, "refill.service.j2", user=user, program=PROGRAM)
        path = render(__package__, "refill.path.j2", missed=MISSED)
        yield File(f"/etc/systemd/system/{REFILL}", refill)
        yield from running_unit(REFILL_PATH, path)
    if own:
        schedule = BackupOptions.of(context.layer).schedule
        upkeep = render(
            __package__,
            "upkeep.service.j2",
            user=user,
            program=PROGRAM,
            schedule=schedule,
            gate=_gate(context),
            term=KEPT,
        )
        timer = render(__package__, "upkeep.timer.j2")
        yield Directory(STATE, group=user, mode=0o750)
        yield File(f"/etc/systemd/system/{UPKEEP}", upkeep)
        yield from running_unit(TIMER, timer)


def data(context: Context) -> tuple[str, ...]:
    """Return the folder of this host's repository, if it has one."""
    keeps = any(each.host == context.host.name for each in repositories(context.spec, context.layer))
    return (REPOSITORY,) if keeps and logged_hosts(context.spec) else ()


def history(context: Context) -> History | None:
    """Return what a new repository gets from an old one. A backup made during the move stays behind; its WAL not."""
    if not (databases := context.bound(WalTerms)):
        return None
    # By suffix: files that are still being written have another.
    wal = ("archive/*/*/*.history", "archive/*/*/*/*.zst", "archive/*/*/*/*.backup")
    return History(
        REPOSITORY,
        databases[0].offer.terms.system_user,
        files=(
            "archive",
            "archive/*/archive.info*",
            *wal,
            "backup",
            "backup/**/*",
            "state*",
            "state/*",
            "restore-tests/*/*",
        ),
        immutable=wal,
        keys=("archive/*/archive.info",),
        lock=f"{SPOOL}/upkeep.lock",
    )


def _gate(context: Context) -> str:
    """Return the file without which no backup is made or tried: only the site in charge has a WAL archive."""
    return IN_CHARGE if context.spec.sites else ""
