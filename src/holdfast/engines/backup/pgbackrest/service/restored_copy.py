"""Restore a copy of a database beside production, for inspection or for a partial restore."""

import os
from dataclasses import dataclass
from pathlib import Path

from holdfast.common.stored_keys import stored_keys
from holdfast.core.contract.thresholds import DATA_TIMEOUT_S
from holdfast.host import commands, records
from holdfast.host.restored_copies import RestoredCopy, begin_dump, run

from .engine import CONFIG_FOLDER, DATABASE_CONFIG, SPOOL, read_config
from .listing import list_repositories

TOOL = "/usr/local/lib/holdfast/pgbackrest-tool"


@stored_keys(host_count="hosts", check_queries="questions", other_site_folder="other_folder")
@dataclass(frozen=True, slots=True)
class CopySettings:
    """The settings for restoring copies of a database on this host.

    - ``program``: the path of the program that starts, checks and dumps a copy. The database engine provides it.
    - ``host_count``: the number of hosts that the database runs on.
    - ``check_queries``: the user's queries for restore tests, by name.
    - ``other_site_folder``: the folder of the other site's backups in the off-site storages.
    """

    program: str
    host_count: int
    check_queries: dict[str, str]
    other_site_folder: str = ""


def read_copy_settings() -> dict[str, CopySettings]:
    """Return the settings of each database on this host, by stanza."""
    return records.read(dict[str, CopySettings], CONFIG_FOLDER / "copies.json")


def copy_of(stanza: str, purpose: str) -> RestoredCopy:
    """Return the `RestoredCopy` that manages a database's copy for one purpose, such as "dump".

    The copy's folder is beside the data directory, and has that directory's name with the purpose as a suffix.
    """

    def stop(folder: Path) -> None:
        if (folder / "PG_VERSION").exists():
            run(read_copy_settings()[stanza].program, "stop", str(folder))

    data_dir = read_config(DATABASE_CONFIG)[stanza]["pg1-path"]
    return RestoredCopy(Path(f"{data_dir}-{purpose}"), run_as_owner, stop)


def run_as_owner(*argv: str) -> str:
    """Run a command as the databases' system user, who is the owner of the TLS folder. Raises HostError."""
    prefix = ("runuser", "-u", (CONFIG_FOLDER / "tls").owner(), "--") if os.getuid() == 0 else ()
    return run(*prefix, *argv)


def restore_into(folder: Path, stanza: str, *target: str) -> None:
    """Restore a backup into ``folder``, in a process that switches to the databases' user. Raises HostError."""
    run(TOOL, "restore", str(folder), *target, "--database", stanza)


def newest_backup_bytes(stanza: str) -> int:
    """Return the size of a database's newest backup, as the maximum over all reachable repositories."""
    newest_backups = (
        listing.backups[-1] for listing in list_repositories() if listing.stanza == stanza and listing.backups
    )
    return max((int(backup["info"]["size"]) for backup in newest_backups), default=0)


def open_copy(stanza: str, target: tuple[str, ...]) -> None:
    """Restore a copy, and leave it running. Raises HostError."""
    copy = copy_of(stanza, "copy")
    server_argv = (read_copy_settings()[stanza].program, "start", str(copy.folder))
    properties = ("Type=forking", "TimeoutStartSec=infinity", "KillSignal=SIGINT")
    unit = f"pgbackrest-copy-{stanza}.service"
    with copy.restoring_and_serving(newest_backup_bytes(stanza), unit, server_argv, *properties) as folder:
        restore_into(folder, stanza, *target)


def partial_restore(stanza: str, target: tuple[str, ...], part: tuple[str, ...]) -> None:
    """Restore a copy, and load the database or table ``part`` from it into production. Raises HostError."""
    with copy_of(stanza, "part").restoring_temporarily(newest_backup_bytes(stanza)) as folder:
        restore_into(folder, stanza, *target)
        print(run(read_copy_settings()[stanza].program, "give", str(folder), *part))
    # The probe reports this file's mtime as the end of the last partial restore.
    run_as_owner("touch", str(SPOOL / f"{stanza}.given"))


def print_dump(stanza: str, target: tuple[str, ...], name: str) -> None:
    """Restore a copy and write a dump of its database ``name`` to stdout. Raises HostError."""
    copy, size_bytes = copy_of(stanza, "dump"), newest_backup_bytes(stanza)
    begin_dump(copy.folder, size_bytes)
    with copy.restoring_temporarily(size_bytes) as folder:
        restore_into(folder, stanza, *target)
        dump_argv = (read_copy_settings()[stanza].program, "dump", folder, name)
        commands.output(dump_argv, DATA_TIMEOUT_S, stdout=None, cwd="/")
