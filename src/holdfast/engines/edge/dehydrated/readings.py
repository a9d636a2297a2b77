"""Interpret the answer of the certificate probe."""

from holdfast.core.contract.probes import Answer, Reading, State
from holdfast.core.contract.warnings import Code

_RETRY_REMEDY = "the request is retried at least daily; to retry now, run `systemctl start edge-acme` on that host"


def read_certificate_status(answer: Answer) -> Reading:
    """Read which certificate is in use, and the last renewal's error."""
    # The link's target is a bare file name for the public certificate, and a path for one from the cluster's own CA.
    is_internal = "/" in answer["link"]["stdout"]
    reason = "; ".join(line.strip() for line in (answer["failure"] or "").splitlines())
    if not is_internal and not reason:
        return Reading(State.OK)
    problem = "browsers do not trust the certificate yet" if is_internal else "the public certificate was not renewed"
    text = f"{problem}: {reason or 'a public one has not been requested yet'}"
    return Reading(State.OK, warnings={Code.CERTIFICATE_NOT_ISSUED: text}, remedy=_RETRY_REMEDY)
