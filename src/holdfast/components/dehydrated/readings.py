"""Interpret the output of the certificate probe."""

from holdfast.model.probes import Output, Reading, State
from holdfast.model.warnings import Code

_RETRY_REMEDY = "it is tried again every hour; systemctl start edge-acme on that host does so now"


def read_certificate_status(output: Output) -> Reading:
    """Read the probe's output.

    Its first line is ``own`` if the cluster's own CA signed the certificate. The rest is the last renewal's error.
    """
    if output.exit_code:
        return Reading(State.UNKNOWN, reason=output.stderr.strip() or "no answer")
    lines = output.stdout.splitlines()
    is_internal, reason = lines[:1] == ["own"], "; ".join(line.strip() for line in lines if line != "own")
    if not is_internal and not reason:
        return Reading(State.OK)
    problem = "browsers do not trust the certificate yet" if is_internal else "the public certificate was not renewed"
    text = f"{problem}: {reason or 'a public one has not been requested yet'}"
    return Reading(State.OK, warnings={Code.CERTIFICATE_NOT_ISSUED: text}, remedy=_RETRY_REMEDY)
