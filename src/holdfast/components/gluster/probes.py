"""Whether the folder is there, and whether all copies of its files are whole."""

from collections.abc import Mapping
from functools import partial

from holdfast.components.gluster.build import MOUNT, PROGRAM, SERVER
from holdfast.components.gluster.readings import read_folder
from holdfast.model.component import Context
from holdfast.model.member import Member
from holdfast.model.probes import Probe, Reading, State


def probes(context: Context) -> tuple[Probe, ...]:
    """Ask the client which copies it reaches, and the servers what waits to be copied."""
    own = context.host.name if context.host.name in context.layer.hosts else ""
    units = (SERVER, MOUNT) if own else (MOUNT,)
    # For 3 s after a server's death nobody gets an answer.
    return (Probe("folder", (PROGRAM, "status"), partial(read_folder, own=own), units=units, timeout_s=6.0),)


def irreplaceable(others: Mapping[Member, Reading]) -> str:
    """Say why a member cannot be replaced: the files may be whole on its disk alone.

    Healing is no reason. It is reported only while every brick is in reach: a replacement has begun, and must go on.
    """
    ill = [member.host for member, each in others.items() if each.state is not State.OK and not each.lasting]
    return f"{' and '.join(ill)} may not have all shared files yet" if ill else ""
