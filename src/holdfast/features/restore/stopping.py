"""Keep an application stopped while a restore or an import replaces its volumes or its SQLite databases.

A running application may hold those files open or in memory. It would mix its own writes with the new files. If it
uses SQLite, it would also delete a restored write-ahead log on exit.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import contextmanager, suppress

from holdfast.cli.terminal import say
from holdfast.common.errors import KnownError
from holdfast.core.apply.steps import perform
from holdfast.core.cluster import Cluster
from holdfast.core.contract.programs import module_source
from holdfast.core.design.design import Design
from holdfast.core.errors import UnreachableError
from holdfast.core.fleet import Fleet
from holdfast.core.operation import Operation, Restart
from holdfast.features.app_import.uploads import UploadFolder
from holdfast.features.restore.applications import start_units, stop_units
from holdfast.host import sqlite_copies

STOP_NOTICE = "the application is stopped on all hosts until it has its new files"
SEARCH_TIMEOUT_S = 3600.0


def has_sqlite(cluster: Cluster, folders: Iterable[UploadFolder]) -> bool:
    """Return whether a local one of the ``folders`` holds an SQLite database on a reachable host. Raises RunError."""
    argv = ("python3", "-Xutf8", "-IS", "-c", module_source(sqlite_copies.__name__), "find", ".")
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
    say(f"stopping {component}; if this command is interrupted, run it again to restart the application")
    try:
        asyncio.run(_run_locked(cluster, component, command, stop_units))
        yield
    except KnownError:
        # The application must not start while a server is still replacing files for `command`. During that time the
        # lock is refused to all other commands, so request it under a different command name.
        with suppress(KnownError):
            asyncio.run(_run_locked(cluster, component, f"restart {component}", start_units))
        raise
    perform(cluster, Operation(command, (Restart(component),)), yes=True)


async def _run_locked(
    cluster: Cluster, component: str, command: str, act: Callable[[Design, Fleet, tuple[str, ...]], Awaitable[None]]
) -> None:
    async with cluster.hold_lock(command) as fleet:
        if fleet.unreachable:
            raise UnreachableError("; ".join(fleet.unreachable.values()) + "; see --without")
        await act(cluster.design, fleet, (component,))
