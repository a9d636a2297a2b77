"""What the answers of its probes mean."""

import json

from holdfast.model.watch import Output, Reading, State

# So many copies must be in reach; with fewer nothing is read or written. (A site of one server has one.)
MAJORITY = 2
PAUSED = "no copy gets the files that it missed until a change of hosts is finished: run holdfast apply"


def read_folder(output: Output, own: str) -> Reading:
    """Read which copies are in reach, and how many files wait to be copied. ``own``: this host if it keeps a copy."""
    if output.exit_code:
        return Reading(State.DOWN, reason=f"no answer: {output.stderr.strip() or 'nothing was said'}")
    answer = json.loads(output.stdout)
    if not answer["mounted"]:
        return Reading(State.DOWN, reason="the shared folder is not mounted")
    copies, waiting = answer["copies"], answer["waiting"]
    near, far = ([name for name, reached in copies.items() if reached is wanted] for wanted in (True, False))
    facts = {"copies": str(len(near)), "waiting": str(waiting)}
    if len(near) < min(MAJORITY, len(copies)):
        why = "fewer than two copies are in reach: no file can be read or written until one more is back"
        return Reading(State.DOWN, reason=why, facts=facts)
    if own and own not in near:
        return Reading(State.DEGRADED, reason="its own copy of the files is out of reach", facts=facts)
    paused = PAUSED if answer.get("paused") else ""
    if waiting and not far:
        why = paused or f"{waiting} files are being copied to a server that was away"
        return Reading(State.STARTING, reason=why, facts=facts, lasting=True)
    missing = f"the copy on {far[0]} is out of reach: without one more, nobody can read or write files" if far else ""
    return Reading(State.OK, facts=facts, warning=missing or paused)
