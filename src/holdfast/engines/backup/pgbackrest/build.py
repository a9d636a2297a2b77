"""Build pgBackRest's files and units for one host, and offer WAL archiving to the databases on that host.

A host *serves* a repository if it makes that repository's backups. The repository may be on the host or off-site.
"""

import json
from collections.abc import Iterable

from holdfast.config.options.retention import retention_days
from holdfast.config.options.storage import BackupOptions, Repository, offsite_folder_of, repositories
from holdfast.config.spec import Host, Layer, Spec
from holdfast.core.contract.context import Binding, Context, Declaration, Need, Offer, Peer
from holdfast.core.contract.hooks.backups import KEY_NOT_ROTATED_REASON, STATE_FOLDER
from holdfast.core.contract.hooks.history import History
from holdfast.core.contract.hooks.site_state import IN_CHARGE, TERM_FILE
from holdfast.core.contract.kinds import ArchiveTerms
from holdfast.core.contract.parts import (
    Directory,
    Effect,
    File,
    Package,
    Part,
    Secret,
    escape_marks,
    running_unit,
    value_mark,
)
from holdfast.core.contract.programs import LIBRARY, launcher_file
from holdfast.core.contract.sql import WalTerms
from holdfast.core.contract.templates import render
from holdfast.core.contract.tls_files import tls_files
from holdfast.engines.backup.pgbackrest.spec import repositories_served, wal_database_hosts
from holdfast.engines.backup.pgbackrest.storage import storage_settings
from holdfast.engines.backup.protection import protection_parts
from holdfast.engines.backup.schedule import restore_test_calendar

PORT = 8432
SERVER_UNIT = "pgbackrest-server.service"
UPKEEP_UNIT, UPKEEP_TIMER = "pgbackrest-upkeep.service", "pgbackrest-upkeep.timer"
# These units resend the WAL that a repository has missed.
REFILL_UNIT, REFILL_PATH = "pgbackrest-refill.service", "pgbackrest-refill.path"
REPOSITORY = "/var/lib/pgbackrest"
CONFIG_FOLDER = "/etc/pgbackrest"
TLS = f"{CONFIG_FOLDER}/tls"
# DATABASE_CONFIG lists this host's databases and all repositories. REPOSITORY_CONFIG lists the repositories that this
# host serves, and all databases.
DATABASE_CONFIG, REPOSITORY_CONFIG = f"{CONFIG_FOLDER}/pgbackrest.conf", f"{CONFIG_FOLDER}/repository.conf"
PUSH_SCRIPT, FETCH_SCRIPT = f"{LIBRARY}/pgbackrest-push", f"{LIBRARY}/pgbackrest-fetch"
PROGRAM = f"{LIBRARY}/pgbackrest-tool"
# The file with each database's settings for restoring a backup into a temporary second server.
COPY_SETTINGS = f"{CONFIG_FOLDER}/copies.json"
RESTORE_TEST_UNIT, RESTORE_TEST_TIMER = "pgbackrest-proof.service", "pgbackrest-proof.timer"
KEY_SECRET = "backup/key"  # noqa: S105 (the secret's name, not its value)
# The folder that records, for each repository, which WAL it has received and which it has missed.
SPOOL = "/var/spool/pgbackrest"
# The generated settings for reading another site's backups contain keys, so they are kept in /run.
RUNTIME = "/run/pgbackrest"
# This folder has a file for each repository that has missed WAL of a database, with the time of the first miss.
MISSED_FOLDER = f"{SPOOL}/missed"
# The results of the last run of UPKEEP_UNIT, which makes the backups that are due.
UPKEEP_STATE = f"{SPOOL}/note.json"
# The results of uploading the cluster's state to each repository.
UPLOAD_RESULTS = f"{SPOOL}/state.json"
# If no repository accepts WAL, the leader keeps it until its disk is this full, and then drops it.
WAL_DROP_PERCENT = 85
# The results of the last restore tests on this host.
RESTORE_TEST_RESULTS = f"{SPOOL}/proofs.json"


def declare(spec: Spec, _layer: Layer, host: Host) -> Declaration:
    """Offer WAL archiving to the databases on this host, and declare the TLS traffic between members."""
    offer = Offer(ArchiveTerms(push=f"{PUSH_SCRIPT} %p", fetch=f"{FETCH_SCRIPT} %f %p", restore=PROGRAM), PORT)
    return Declaration(
        offers=(offer,) if host.name in wal_database_hosts(spec) else (),
        # pgBackRest needs the databases' settings, but opens no network connection to a database. It reaches a
        # database on another host through the pgBackRest server of that host.
        needs=(Need("wal", starts_first=False, optional=True, connects=False),),
        peers=(Peer(PORT, "backups and log"),),
        identities=("archive",) if wal_database_hosts(spec) else (),
    )


def build(context: Context) -> tuple[Part, ...]:
    """Return the parts of one member."""
    databases = context.bindings_of(WalTerms)
    if not databases:
        return ()
    user = databases[0].offer.terms.system_user
    served_repositories = repositories_served(context.spec, context.layer, context.host.name)
    return (
        Package("pgbackrest"),
        Package("python3"),
        Secret(KEY_SECRET, length=48, no_rotation_reason=KEY_NOT_ROTATED_REASON),
        Directory(CONFIG_FOLDER),
        Directory(TLS, owner=user, group=user, mode=0o700),
        Directory(RUNTIME, owner=user, group=user, mode=0o700),
        File("/etc/tmpfiles.d/pgbackrest-tool.conf", f"d {RUNTIME} 0700 {user} {user} -\n"),
        # pgBackRest's server rereads these files on a reload, and its commands read them at each start.
        *tls_files(TLS, context.host.name, "archive", owner=user, group=user, unit=SERVER_UNIT, modes=(0o600, 0o600)),
        *_build_configuration(context, databases, user),
        launcher_file(PROGRAM, "pgbackrest"),
        *_build_units(context, user),
        *_build_restore_tests(context, databases, user),
        *protection_parts(context.spec, "pgbackrest", served_repositories, TLS, user),
    )


def _build_configuration(context: Context, databases: tuple[Binding[WalTerms], ...], user: str) -> Iterable[Part]:
    if host_databases := local_databases(context):
        all_repositories = repositories(context.spec, context.layer)
        yield _build_config_file(DATABASE_CONFIG, context, user, all_repositories, host_databases)
        yield Directory(MISSED_FOLDER, owner=user, group=user, mode=0o750)
        for repository in all_repositories:
            spool, push_config = f"{SPOOL}/{repository.number}", f"{CONFIG_FOLDER}/push-{repository.number}.conf"
            yield Directory(spool, owner=user, group=user, mode=0o750)
            yield _build_config_file(push_config, context, user, (repository,), host_databases, spool)
        for path, template in ((PUSH_SCRIPT, "push.sh.j2"), (FETCH_SCRIPT, "fetch.sh.j2")):
            text = render(
                __package__,
                template,
                databases=host_databases,
                config=DATABASE_CONFIG,
                numbers=[repository.number for repository in all_repositories],
                program=PROGRAM,
                folder=CONFIG_FOLDER,
                spool=SPOOL,
                missed=MISSED_FOLDER,
                full=WAL_DROP_PERCENT,
                refill=REFILL_UNIT,
            )
            yield File(path, text, mode=0o755)
    if served_repositories := repositories_served(context.spec, context.layer, context.host.name):
        yield _build_config_file(REPOSITORY_CONFIG, context, user, served_repositories, databases)
    for repository in repositories(context.spec, context.layer):
        yield from repository.credential_parts(_credential_prefix(repository), user)


def _credential_prefix(repository: Repository) -> str:
    """Return the path prefix of a repository's credential files."""
    return f"{TLS}/{repository.number}."


def storage_keys(context: Context) -> str | None:
    """Return the folder with the storages' credentials; None if the member has no database to back up."""
    return TLS if context.bindings_of(WalTerms) else None


def local_databases(context: Context) -> tuple[Binding[WalTerms], ...]:
    """Return the databases on a member's host."""
    return tuple(database for database in context.bindings_of(WalTerms) if database.host == context.host)


def authorized_clients(context: Context) -> dict[str, str]:
    """Return the stanzas that each other host may access on this host, comma-separated.

    A stanza is pgBackRest's term for one database with all its members.

    A host that serves a repository may access all stanzas. Any other host may access only those of its own databases.
    """
    databases = context.bindings_of(WalTerms)

    def stanzas_of(host: str) -> set[str]:
        serves_repository = bool(repositories_served(context.spec, context.layer, host))
        return {
            database.server.component for database in databases if serves_repository or database.host.name == host
        }

    local_stanzas = stanzas_of(context.host.name)
    shared_stanzas = {peer.name: sorted(local_stanzas & stanzas_of(peer.name)) for peer in context.peers}
    return {host: ",".join(names) for host, names in shared_stanzas.items() if names}


def _build_config_file(
    path: str,
    context: Context,
    user: str,
    included_repositories: tuple[Repository, ...],
    databases: tuple[Binding[WalTerms], ...],
    spool: str = "",
) -> File:
    """Return a configuration file for the given repositories and databases.

    ``spool`` is the folder in which asynchronous archiving keeps its state; "" if the file is not used for archiving.
    """
    # pgBackRest numbers the servers of a database, and treats the first as local. So this host is sorted first.
    servers_by_stanza = {
        name: sorted(
            (database for database in databases if database.server.component == name),
            key=lambda database: (database.host != context.host, database.host.name),
        )
        for name in sorted({database.server.component for database in databases})
    }
    text = render(
        __package__,
        "pgbackrest.conf.j2",
        host=context.host,
        clients=authorized_clients(context),
        port=PORT,
        tls=TLS,
        repositories=included_repositories,
        repository_config=REPOSITORY_CONFIG,
        servers=servers_by_stanza,
        days=retention_days(BackupOptions.of(context.layer).keep),
        key=value_mark(KEY_SECRET),
        offsite_settings={
            repository.number: storage_settings(
                repository.offsite,
                offsite_folder_of(context.spec),
                repository.secret_prefix,
                _credential_prefix(repository),
            )
            for repository in included_repositories
            if repository.offsite
        },
        spool=spool,
    )
    return File(path, text, group=user, mode=0o640, unit=SERVER_UNIT, effect=Effect.RELOAD, sensitive=True)


def _build_restore_tests(context: Context, databases: tuple[Binding[WalTerms], ...], user: str) -> Iterable[Part]:
    """Yield the parts of the weekly restore test of this host's databases. Hosts test on different nights."""
    host_databases = local_databases(context)
    if not host_databases:
        return
    options = BackupOptions.of(context.layer)
    database_hosts = sorted({database.host.name for database in databases})
    other_folder = offsite_folder_of(context.spec.other_site)
    copy_settings = {
        database.server.component: {
            "program": database.offer.terms.copy_program,
            "hosts": sum(binding.server.component == database.server.component for binding in databases),
            "questions": {escape_marks(name): escape_marks(query) for name, query in options.check.items()},
            **({"other_folder": other_folder} if other_folder else {}),
        }
        for database in host_databases
    }
    yield File(COPY_SETTINGS, json.dumps(copy_settings, indent=1, sort_keys=True) + "\n")
    service = render(__package__, "proof.service.j2", user=user, program=PROGRAM, gate=_in_charge_marker(context))
    yield File(f"/etc/systemd/system/{RESTORE_TEST_UNIT}", service)
    calendar = restore_test_calendar(options.schedule, database_hosts, context.host.name)
    yield from running_unit(RESTORE_TEST_TIMER, render(__package__, "proof.timer.j2", when=calendar))


def _build_units(context: Context, user: str) -> Iterable[Part]:
    served_repositories = repositories_served(context.spec, context.layer, context.host.name)
    server_unit = render(
        __package__,
        "server.service.j2",
        user=user,
        config=REPOSITORY_CONFIG if served_repositories else DATABASE_CONFIG,
    )
    yield from running_unit(SERVER_UNIT, server_unit)
    if local_databases(context):
        refill = render(__package__, "refill.service.j2", user=user, program=PROGRAM)
        path_unit = render(__package__, "refill.path.j2", missed=MISSED_FOLDER)
        yield File(f"/etc/systemd/system/{REFILL_UNIT}", refill)
        yield from running_unit(REFILL_PATH, path_unit)
    command, gate = f"{PROGRAM} upkeep", _in_charge_marker(context)
    if served_repositories:
        command += f" {BackupOptions.of(context.layer).schedule}" + (f" {TERM_FILE}" if gate else "")
        yield Directory(STATE_FOLDER, group=user, mode=0o750)
    upkeep = render(__package__, "upkeep.service.j2", user=user, command=command, gate=gate)
    yield File(f"/etc/systemd/system/{UPKEEP_UNIT}", upkeep)
    timer = render(__package__, "upkeep.timer.j2", interval_s=60 if served_repositories else 300)
    yield from running_unit(UPKEEP_TIMER, timer)


def data_folders(context: Context) -> tuple[str, ...]:
    """Return the folder of this host's repository, if it has one."""
    repository_hosts = [repository.host for repository in repositories(context.spec, context.layer)]
    return (REPOSITORY,) if context.host.name in repository_hosts and wal_database_hosts(context.spec) else ()


def history(context: Context) -> History | None:
    """Return the files to copy from an old repository to a new one.

    The WAL that arrives during the move is copied too. A backup of that time is not, because the list of backups
    of a repository in use cannot be replaced.
    """
    if not (databases := context.bindings_of(WalTerms)):
        return None
    # The patterns include the suffix, because a file that is still being written has a different suffix.
    wal_patterns = ("archive/*/*/*.history", "archive/*/*/*/*.zst", "archive/*/*/*/*.backup")
    return History(
        REPOSITORY,
        databases[0].offer.terms.system_user,
        files=(
            "archive",
            "archive/*/archive.info*",
            *wal_patterns,
            "backup",
            "backup/**/*",
            "state*",
            "state/*",
            "restore-tests/*/*",
            "archive/*/*/*.passed",
            "archive/*/*/*.failed",
        ),
        immutable_files=wal_patterns,
        unmergeable_files=("backup/*/*/backup.manifest",),
        keys=("archive/*/archive.info",),
        lock=f"{SPOOL}/upkeep.lock",
    )


def _in_charge_marker(context: Context) -> str:
    """Return the file that must exist for a backup or restore test to start; "" if there is only one site.

    The file exists only at the site in charge (the one that takes writes), because only that site archives WAL.
    """
    return IN_CHARGE if context.spec.sites else ""
