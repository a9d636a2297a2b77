"""Turn the output of `gluster-tool status` into a `Reading`: the health of the shared folder on one host."""

import json
from dataclasses import replace
from typing import Any

from holdfast.common.progress import Progress
from holdfast.core.contract.probes import Output, Reading, State
from holdfast.core.contract.thresholds import UPLOADS_REFUSED_PERCENT
from holdfast.core.contract.warnings import Code, Warnings

# The number of bricks that must be reachable for reads and writes. (A single server needs only its own.)
MAJORITY = 2
HEAL_PAUSED_MESSAGE = "healing is paused until the change of hosts is finished: run holdfast apply"
# A scrub compares the bricks byte for byte. After an unclean stop, the folder counts as starting until the scrub has
# ended, but at most for this long. Otherwise a long scrub would block repairs.
SCRUB_WAIT_S = 180
SCRUB_OVERDUE_S = 2 * 24 * 3600
SCRUB_RUNNING_MESSAGE = "the copies are being compared after an unclean stop"
SCRUB_UNIT = "holdfast-files-scrub"


def read_folder(output: Output, brick_host: str, host: str = "", lock_wait_s: float = 0.0) -> Reading:
    """Judge the folder by its reachable bricks and its pending heals.

    ``host`` is this host's name; so is ``brick_host`` if it has a brick, and "" otherwise. ``lock_wait_s`` is how
    long a restart waits if it would end a file lock that is held here.
    """
    if output.exit_code:
        return Reading(State.DOWN, reason=f"no answer: {output.stderr.strip() or 'no output'}")
    answer = json.loads(output.stdout)
    needed_hosts = [host] if answer.get("locks") else []
    if answer.get("locks_at_risk"):
        needed_hosts += answer["copies"]
    lock_waits_s = dict.fromkeys(needed_hosts, lock_wait_s) if lock_wait_s else {}
    return replace(_read_health(answer, brick_host), lock_waits_s=lock_waits_s)


def _read_health(answer: dict[str, Any], brick_host: str) -> Reading:
    if cause := answer.get("held_back"):
        remedy = "bring the other servers back; if they are lost, see holdfast runbook"
        return Reading(State.DOWN, reason=f"the brick is held back, as it may be out of date: {cause}", remedy=remedy)
    if not answer["mounted"]:
        return Reading(State.DOWN, reason="the shared folder is not mounted")
    reachability, pending_heals = answer["copies"], answer["waiting"]
    reachable = [name for name, is_reachable in reachability.items() if is_reachable is True]
    unreachable = [name for name, is_reachable in reachability.items() if is_reachable is False]
    facts = {"copies": str(len(reachable)), "waiting": str(pending_heals)}
    scrubs = answer.get("scrub", {})
    due_scrub, last_scrub = scrubs.get("due", {}), scrubs.get("last", {})
    if last_scrub:
        facts |= {"scrubbed": f"{last_scrub['age_s'] / 3600:.0f} h ago", "healed": str(last_scrub["healed"])}
    if len(reachable) < min(MAJORITY, len(reachability)):
        reason = "fewer than two copies are reachable: no file can be read or written until one more is back"
        return Reading(State.DOWN, reason=reason, facts=facts)
    if brick_host and brick_host not in reachable:
        return Reading(State.DEGRADED, reason="this host's copy of the files is unreachable", facts=facts)
    if answer.get("lacks_inodes"):
        reason = "this host's copy takes no new files, because its disk has no inodes left"
        remedy = f"delete files that are not needed; holdfast host exec {brick_host} -- du -x --inodes -d 3 /"
        return Reading(State.DEGRADED, reason=reason, facts=facts, remedy=remedy)
    space_warning = _space_warning(answer.get("used_percent", 0))
    paused_message = HEAL_PAUSED_MESSAGE if answer.get("paused") else ""
    if pending_heals and not unreachable:
        reason = paused_message or f"{pending_heals} files have yet to be copied to a server that lacks them"
        progress = Progress(remaining=pending_heals, unit="files")
        return Reading(State.STARTING, reason=reason, facts=facts, is_full_copy=True, progress=progress)
    if unreachable:
        warning = f"the brick on {unreachable[0]} is unreachable: if one more fails, no file can be read or written"
        return Reading(State.OK, facts=facts, warnings={Code.BRICK_UNREACHABLE: warning, **space_warning})
    if last_scrub.get("differing"):
        count, example = last_scrub["differing"], last_scrub["example"]
        reason = f"the copies of {count} files differ and none is known to be right; one such file is {example}"
        remedy = f"delete or restore them, then run holdfast host exec {brick_host} -- systemctl start {SCRUB_UNIT}"
        return Reading(State.DEGRADED, reason=reason, facts=facts, remedy=remedy)
    if due_scrub.get("cause") == "unclean stop" and due_scrub["for_s"] < SCRUB_WAIT_S and not paused_message:
        return Reading(State.STARTING, reason=SCRUB_RUNNING_MESSAGE, facts=facts, is_full_copy=True)
    if paused_message:
        return Reading(State.OK, facts=facts, warnings={Code.HEAL_PAUSED: paused_message, **space_warning})
    warnings = _durability_warning(answer) or _scrub_warning(due_scrub, last_scrub)
    return Reading(State.OK, facts=facts, warnings={**warnings, **space_warning})


def _space_warning(used_percent: float) -> Warnings:
    text = (
        f"this host's brick refuses uploads while its disk is over {UPLOADS_REFUSED_PERCENT} % full: free some space"
    )
    return {Code.UPLOADS_REFUSED: text} if used_percent >= UPLOADS_REFUSED_PERCENT else {}


def _durability_warning(answer: dict[str, Any]) -> Warnings:
    if answer.get("file_system", "ext4") != "ext4":
        text = "this host's brick is not on ext4: a power cut of all servers can lose the uploads of the last 35 s"
        return {Code.BRICK_NOT_DURABLE: text}
    text = "this host's brick is not written synchronously: run holdfast apply"
    return {} if answer.get("synchronous", True) else {Code.BRICK_NOT_DURABLE: text}


def _scrub_warning(due_scrub: dict[str, Any], last_scrub: dict[str, Any]) -> Warnings:
    if due_scrub.get("cause") == "unclean stop":
        return {Code.SCRUB_RUNNING: SCRUB_RUNNING_MESSAGE}
    if due_scrub.get("for_s", 0) > SCRUB_OVERDUE_S:
        return {Code.SCRUB_OVERDUE: f"the weekly scrub is overdue: see journalctl -u {SCRUB_UNIT}"}
    if last_scrub.get("healed") and last_scrub["cause"] == "routine":
        text = f"the last scrub healed {last_scrub['healed']} files, but no crash explains it: check the disks"
        return {Code.SCRUB_FOUND_DAMAGE: text}
    return {}
