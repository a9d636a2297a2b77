"""Interpret the answers of the staging copy's probes."""

import json

from holdfast.core.contract.probes import Answer, Output, Reading, State
from holdfast.features.staging.engine.openings import Opening

# A reading has this fact only if the fence is in force, and all its openings could be read.
FENCE_FACT = "fence"


def read_creation_time(answer: Answer) -> Reading:
    """Report, as the fact "made", the Unix time at which the copy got its data.

    A copy that still waits for data is healthy too, and reports the time 0.
    """
    if "error" in answer:
        return Reading(State.DEGRADED, reason=f"its folder cannot be read: {answer['error']}")
    return Reading(State.OK, facts={"made": str(float(answer["made"] or 0))})


def opening_fact(opening: Opening) -> str:
    """Return the name of the fact with the Unix time at which an opening ends. A shut opening has no fact."""
    return f"open_until_{opening}"


def read_fence(answer: Answer) -> Reading:
    """Report whether the fence is in force, and until when each opening lasts."""
    fence = Output(**answer["fence"])
    if fence.exit_code or "goto copy" not in fence.stdout:
        return Reading(State.DEGRADED, reason="the rules that shut the copy in are not loaded")
    facts = {FENCE_FACT: "in force"}
    for opening in Opening:
        listing = Output(**answer[opening])
        # An opening has no table until it is first used.
        if listing.exit_code and "No such file or directory" in listing.stderr:
            continue
        if listing.exit_code:
            return Reading(State.DEGRADED, reason=f"cannot read whether the copy is open: {listing.stderr.strip()}")
        (nft_set,) = (entry["set"] for entry in json.loads(listing.stdout)["nftables"] if "set" in entry)
        if remaining_s := [element["elem"].get("expires", 0) for element in nft_set.get("elem", ())]:
            facts[opening_fact(opening)] = str(round(answer["now"] + max(remaining_s)))
    return Reading(State.OK, facts=facts)
