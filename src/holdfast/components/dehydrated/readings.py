"""What the answers of its probes mean."""

from holdfast.model.probes import Output, Reading, State
from holdfast.model.warnings import Code

_AGAIN = "it is tried again every hour; systemctl start edge-acme on that host does so now"


def read_public(output: Output) -> Reading:
    """Read ``own`` when the cluster's own CA signed, and below it why the last try for another one failed."""
    if output.exit_code:
        return Reading(State.UNKNOWN, reason=output.stderr.strip() or "no answer")
    lines = output.stdout.splitlines()
    own, why = lines[:1] == ["own"], "; ".join(line.strip() for line in lines if line != "own")
    if not own and not why:
        return Reading(State.OK)
    what = "browsers do not trust the certificate yet" if own else "the public certificate was not renewed"
    text = f"{what}: {why or 'a public one has not been requested yet'}"
    return Reading(State.OK, warnings={Code.CERTIFICATE_NOT_ISSUED: text}, remedy=_AGAIN)
