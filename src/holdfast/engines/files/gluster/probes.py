"""The health probe: checks that the shared folder is mounted and all bricks are complete."""

from collections.abc import Mapping
from functools import partial

from holdfast.config.options.folders import mount_point
from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.inspection import Inspection, Stage
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Call, Probe, Reading, State, call_of, command
from holdfast.engines.files.gluster.build import MOUNT_UNIT, PROGRAM, SERVER_UNIT
from holdfast.engines.files.gluster.inspection import HANG_S, read_lookups
from holdfast.engines.files.gluster.readings import read_folder
from holdfast.engines.files.gluster.spec import lock_wait_s


def probes(context: Context) -> tuple[Probe, ...]:
    """Return the probe that reports the reachable bricks and the pending heals."""
    brick_host = context.host.name if context.host.name in context.layer.hosts else ""
    units = (SERVER_UNIT, MOUNT_UNIT) if brick_host else (MOUNT_UNIT,)
    wait_s = lock_wait_s(context.spec, context.layer)
    reader = partial(read_folder, brick_host=brick_host, host=context.host.name, lock_wait_s=wait_s)
    # The timeout allows for the 3 s during which all access to the folder blocks after a server dies.
    return (Probe("folder", command(PROGRAM, "status"), reader, units, timeout_s=6.0),)


def explain_irreplaceable(other_readings: Mapping[Member, Reading]) -> str:
    """Return the reason why a member cannot be replaced, or "" if it can.

    While another member is unhealthy, this member's brick may be the only one that has all files.

    A member that is healing (`Reading.is_full_copy`) does not count as unhealthy. Healing is reported only while
    every brick is reachable, including the one to be replaced. That probably means that the replacement has already
    begun, and the new server must be allowed to finish receiving its files.
    """
    unhealthy_hosts = [
        member.host
        for member, reading in other_readings.items()
        if reading.state is not State.OK and not reading.is_full_copy
    ]
    return f"{' and '.join(unhealthy_hosts)} may not have all shared files yet" if unhealthy_hosts else ""


def inspections(context: Context) -> tuple[Inspection, ...]:
    """Return the inspection of the folder as the applications on this host see it."""
    options = {"mount_point": mount_point(context.layer.name), "timeout_s": HANG_S}
    collector = Call(f"{__package__}.service.inspection:collect", options)
    return (
        Inspection(Stage.FILES, collector, call_of(read_lookups, host=context.host.name), timeout_s=HANG_S + 1.5),
    )
