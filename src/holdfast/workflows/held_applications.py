"""Decide which applications a restore stops, and whether they may start again after it has failed."""

import asyncio
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import replace

from holdfast.model.errors import KnownError
from holdfast.model.member import Member
from holdfast.model.probes import Reading
from holdfast.model.restore import RecoveryTarget
from holdfast.runner import gate
from holdfast.runner.cluster import Cluster
from holdfast.runner.post_restore import TIMEOUT_S
from holdfast.runner.restore_plan import find_recovery_targets
from holdfast.runner.restored_applications import RestoredApplications, find_applications
from holdfast.views.terminal import say


def are_held(cluster: Cluster, applications: RestoredApplications) -> bool:
    """Return whether a restore has stopped the applications, and not started them again."""

    async def ask() -> bool:
        async with cluster.open_fleet() as fleet:
            return await applications.are_held(fleet)

    return bool(applications.applications) and asyncio.run(ask())


def find_replaced_applications(
    cluster: Cluster, engine: str, database: str, readings: Mapping[Member, Reading]
) -> RestoredApplications:
    """Return the application that gets older data if only ``database`` is restored: its owner, if it was dropped."""
    design, recovery = cluster.design, cluster.design.components[engine].recovery
    owners = find_applications(design, engine, database)
    leader = next(member for member in design.members_of(engine) if gate.is_leader(design, member, readings))

    async def is_present() -> bool:
        assert recovery
        async with cluster.require_fleet() as fleet:
            argv = recovery.has_database(design.contexts[leader], database)
            return not (await fleet.wires[leader.host].run(argv, timeout_s=TIMEOUT_S)).exit_code

    if owners.applications and not are_held(cluster, owners) and asyncio.run(is_present()):
        return replace(owners, applications=())
    return owners


@contextmanager
def released_on_failure(
    cluster: Cluster,
    applications: RestoredApplications,
    requested_target: str = "",
    finished_restore: RecoveryTarget | None = None,
) -> Iterator[None]:
    """If the block's restore fails, start the applications again, provided that the database has its former data.

    ``requested_target`` is "" for the restore of one database, which replaces nothing. ``finished_restore`` is an
    earlier restore to the same target, if there was one.
    """

    async def has_former_data() -> bool:
        readings = await cluster.observe(cluster.design.members_of(applications.database))
        newest, *_ = await find_recovery_targets(cluster, applications.database, requested_target, readings)
        return newest.restore_started_at in (None, finished_restore and finished_restore.restore_started_at)

    async def release() -> None:
        if not requested_target or await has_former_data():
            # The lock is refused to this other command while a server is still working on the restore.
            async with cluster.hold_lock(f"restart {applications.applications[0]}") as fleet:
                await applications.start(fleet)

    try:
        yield
    except KnownError:
        with suppress(KnownError):
            if are_held(cluster, applications):
                asyncio.run(release())
            if are_held(cluster, applications):
                say("the applications stay stopped: run the same command again, or holdfast restore --undo")
        raise
