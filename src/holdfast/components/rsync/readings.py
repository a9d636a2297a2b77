"""What the answer of its probe means."""

from holdfast.model.probes import Output, Reading, State
from holdfast.model.warnings import Code, by_code

# Before a folder with files that this site had when it was given up.
KEPT = "kept: "


def read_mirror(output: Output) -> Reading:
    """Read systemd's word for the server and for the mirror, why the last step failed, and a `KEPT` folder."""
    if output.exit_code:
        return Reading(State.UNKNOWN, reason=output.stderr.strip() or "no answer")
    server, mirror, *rest = output.stdout.splitlines()
    if {server, mirror} != {"active"}:
        return Reading(State.DOWN, reason=f"its server is {server}, and its mirror {mirror}")
    failures = [f"mirroring fails: {each}" for each in rest if not each.startswith(KEPT)]
    advice = "has files that the other site lacks or has changed: copy back what you need, then delete that folder"
    kept = (
        (Code.FILES_OF_LOST_SITE, f"{each.removeprefix(KEPT)} {advice}") for each in rest if each.startswith(KEPT)
    )
    return Reading(State.OK, warnings=by_code((*((Code.MIRROR_FAILING, each) for each in failures[:1]), *kept)))
