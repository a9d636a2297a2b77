"""Keep an application stopped while a restore or an import replaces its volumes or its SQLite databases.

A running application may hold those files open or in memory. It would mix its own writes with the new files. If it
uses SQLite, it would also delete a restored write-ahead log on exit.
"""

import asyncio
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress

from holdfast.host import sqlite_copies
from holdfast.model.errors import KnownError
from holdfast.model.parts import Unit
from holdfast.model.programs import module_source
from holdfast.moving.uploads import UploadFolder
from holdfast.runner.cluster import Cluster
from holdfast.runner.errors import UnreachableError
from holdfast.runner.operation import Operation, Restart
from holdfast.views.terminal import say
from holdfast.workflows.changes import perform

STOP_NOTICE = "the application is stopped on all hosts until it has its new files"
SEARCH_TIMEOUT_S = 3600.0


def has_sqlite(cluster: Cluster, folders: Iterable[UploadFolder]) -> bool:
    """Return whether a local one of the ``folders`` holds an SQLite database on a reachable host. Raises RunError."""
    argv = ("python3", "-IS", "-c", module_source(sqlite_copies.__name__), "find", ".")
    local_folders = [folder for folder in folders if not folder.is_shared]

    async def search() -> bool:
        async with cluster.open_fleet() as fleet:
            for folder in local_folders:
                # The command fails if the folder is gone, which is a reason for a restore.
                wire = fleet.wires.get(folder.member.host)
                if wire and (await wire.run(folder.command_inside(argv), timeout_s=SEARCH_TIMEOUT_S)).stdout:
                    return True
        return False

    return bool(local_folders) and asyncio.run(search())


@contextmanager
def application_stopped(cluster: Cluster, component: str, command: str) -> Iterator[None]:
    """Keep an application stopped on all hosts during the ``with`` block, then start it and wait until it is healthy.

    ``command`` is the Holdfast command for which the cluster's lock is taken. If the block fails, the application is
    started again. After an interruption it stays stopped, because a server may still be replacing files.
    Raises RunError.
    """
    # Run each unit's `verify` command before stopping anything. It fails if a restart would erase files.
    asyncio.run(_run_for_units(cluster, component, command, lambda unit: unit.verify))
    say(f"stopping {component}; if this command is interrupted, run it again to restart the application")
    try:
        asyncio.run(_run_for_units(cluster, component, command, lambda unit: ("systemctl", "stop", unit.name)))
        yield
    except KnownError:
        # The application must not start while a server is still replacing files for `command`. During that time the
        # lock is refused to all other commands, so request it under a different command name.
        with suppress(KnownError):
            asyncio.run(_run_for_units(cluster, component, f"restart {component}", _start_argv))
        raise
    perform(cluster, Operation(command, (Restart(component),)), yes=True)


def _start_argv(unit: Unit) -> tuple[str, ...]:
    return ("systemctl", "start", "--no-block", unit.name)


async def _run_for_units(
    cluster: Cluster, component: str, command: str, make_argv: Callable[[Unit], tuple[str, ...]]
) -> None:
    """Run ``make_argv(unit)``, unless it is empty, for each running systemd unit of a component, all in parallel."""
    design = cluster.design
    async with cluster.hold_lock(command) as fleet:
        if fleet.unreachable:
            raise UnreachableError("; ".join(fleet.unreachable.values()) + "; see --without")
        calls = [
            fleet.run(member.host, make_argv(part), part.timeout_s)
            for member in design.members_of(component)
            for part in design.parts[member]
            if member.host in fleet.wires
            if isinstance(part, Unit) and part.running and make_argv(part)
        ]
        await asyncio.gather(*calls)
