"""Replace this server's brick with a new copy from the others, at the operator's request."""

import os
from itertools import pairwise
from pathlib import Path

from holdfast.host import commands, files, quarantine
from holdfast.host.errors import HostError
from holdfast.host.waiting import FOREVER, polls

from .entries import locate_entry, read_entry, skip_if_gone
from .facts import read_settings
from .glusterd import COMMAND_TIMEOUT_S
from .healing import HEAL_INDEX
from .volume import VOLUME_ID, has_volume_id, make_brick
from .witness import WitnessReply, ask_other_servers

HEAL_POLL_S = 5.0


def rebuild(unit: str) -> None:
    """Move the brick to the quarantine folder, and wait until a new brick has all files. Raises HostError, OSError.

    ``unit``: the systemd unit of glusterd.
    """
    brick = read_settings().brick_path
    donor_bricks = {donor.brick for donor in _ask_donors()}
    if not donor_bricks or _is_only_source(brick, donor_bricks):
        raise HostError(f"cannot rebuild {brick}: it has files that no other server has")
    try:
        commands.systemctl("stop", unit, timeout_s=COMMAND_TIMEOUT_S).stdout_or_raise()
        if brick.exists():
            _quarantine_or_delete(brick)
    finally:
        commands.systemctl("start", "--no-block", unit)
    make_brick()
    # This loop needs no timeout, because the caller limits the whole command's time. A single count can miss an entry
    # that is moving from one donor's self-heal index to the other's, so wait for two counts of zero in a row.
    counts = (sum(donor.pending_heals for donor in _ask_donors()) for _ in polls(FOREVER, HEAL_POLL_S))
    for previous_count, count in pairwise(counts):
        if previous_count == count == 0:
            return
        if count != previous_count:
            print(f"{count} entries remain to be copied", flush=True)


def _ask_donors() -> list[WitnessReply]:
    """Return the replies of the donors: the other servers, which supply the files.

    Raises HostError unless all their bricks are in service.
    """
    hosts, replies = read_settings().other_servers, ask_other_servers()
    if absent_hosts := [host for host in sorted(hosts) if host not in replies or not replies[host].is_serving]:
        raise HostError(f"a rebuild needs all other bricks, but the one on {absent_hosts[0]} is not in service")
    return list(replies.values())


def _is_only_source(brick: Path, donor_bricks: set[str]) -> bool:
    """Return whether the brick has a change that all donor bricks have missed."""
    # Each entry of the index is named after a gfid (GlusterFS's file ID), which is hexadecimal.
    for link in (brick / HEAL_INDEX).glob("[0-9a-f]*"):
        with skip_if_gone():
            if donor_bricks <= read_entry(brick, locate_entry(brick, link.name)).marks.keys():
                return True
    return False


def _quarantine_or_delete(brick: Path) -> None:
    try:
        print(f"the former brick is in {quarantine.move_in(brick, quarantine.default_path(brick))}")
    except quarantine.NoSpaceError as error:
        print(f"{error}. Deleting the former brick instead of keeping it")
        # Remove the volume's ID first. GlusterFS then refuses to serve the brick if it is left half deleted.
        if has_volume_id():
            os.removexattr(brick, VOLUME_ID)
            files.flush(brick)
        files.remove(brick)
