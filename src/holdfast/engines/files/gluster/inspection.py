"""Find out for `holdfast diagnose` whether the shared folder is hanging, slow or full."""

from holdfast.core.contract.hooks.inspection import Observation, Strength, Suspect
from holdfast.core.contract.probes import Answer

# All access blocks for 3 s after a server dies, so only a longer silence counts as a hang.
HANG_S, SLOW_LOOKUP_S = 3.5, 0.5
# The folder counts as full when this fraction of its space or inodes is used.
FULL_FRACTION = 0.995


def read_lookups(answer: Answer, host: str) -> Observation:
    """Interpret the answer of `service/inspection.py`."""
    name = f"the shared folder on {host}"
    if "hangs" in answer or "failure" in answer:
        problem = f"fails: {answer['failure']}" if "failure" in answer else f"has not answered within {HANG_S:g} s"
        return Observation(suspects=(Suspect(Strength.DECISIVE, f"{name} {problem}", (), "holdfast status"),))
    lookup_ms, suspects = answer["lookup_s"] * 1000, []
    if answer["lookup_s"] >= SLOW_LOOKUP_S:
        suspects.append(Suspect(Strength.SATURATED, f"{name} is slow: it takes {lookup_ms:.0f} ms to look up a name"))
    for resource in ("space", "inodes"):
        if answer[resource] >= FULL_FRACTION:
            # GlusterFS reports its reserve as used, so the disk itself may not be completely full.
            summary = f"{name} refuses uploads: a disk that stores it is short of {resource}"
            suspects.append(Suspect(Strength.SATURATED, summary, (), "holdfast host exec all -- df -h /var/lib"))
    figures = (f"{lookup_ms:.1f} ms for a lookup", f"{1 - answer['space']:.0%} of its space free")
    return Observation(figures, tuple(suspects))
