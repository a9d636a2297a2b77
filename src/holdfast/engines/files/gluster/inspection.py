"""Find out for `holdfast diagnose` whether the shared folder is hanging, slow or full."""

from functools import partial

from holdfast.config.options.folders import mount_point
from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.inspection import Inspection, Observation, Stage, Strength, Suspect
from holdfast.core.contract.probes import Answer, Call

# All access blocks for 3 s after a server dies, so only a longer silence counts as a hang.
HANG_S, SLOW_LOOKUP_S = 3.5, 0.5
# The folder counts as full when this fraction of its space or inodes is used.
FULL_FRACTION = 0.995


def inspections(context: Context) -> tuple[Inspection, ...]:
    """Return the inspection of the folder as the applications on this host see it."""
    options = {"mount_point": mount_point(context.layer.name), "timeout_s": HANG_S}
    collector = Call(f"{__package__}.service.inspection:collect", options)
    return (Inspection(Stage.FILES, collector, partial(read_folder, host=context.host.name), timeout_s=HANG_S + 1.5),)


def read_folder(answer: Answer, host: str) -> Observation:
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
    figures = (f"{lookup_ms:.1f} ms for a lookup", f"{1 - answer['space']:.0%} available")
    return Observation(figures, tuple(suspects))
