"""Interpret the answer of the certificate probe."""

from datetime import UTC, datetime

from holdfast.core.contract.probes import Answer, Reading, State
from holdfast.core.contract.thresholds import CERTIFICATE_WARN_DAYS

# Warn when the CA has fewer days left than this. The CA is valid for ten years. Only `holdfast apply` renews
# it, and does so when less than two years are left.
CA_WARN_DAYS = 365


def read_certificates(answer: Answer, authority: str, folder: str, unit: str) -> Reading:
    """Return the health of the most urgent certificate: the one with the fewest days left until its warning is due.

    ``authority`` is the path of the CA's certificate. ``folder`` holds the host's certificates, and ``unit`` is the
    systemd service that renews them.
    """
    if "error" in answer:
        return Reading(State.DOWN, reason=f"no certificate can be read: {answer['error']}")
    failure, now = answer["failure"], datetime.fromtimestamp(answer["now"], UTC)
    days_left = {path: (datetime.fromisoformat(end) - now).days for path, end in answer["expiry_times"].items()}
    warn_days = {path: CA_WARN_DAYS if path == authority else CERTIFICATE_WARN_DAYS for path in days_left}
    path = min(days_left, key=lambda candidate: days_left[candidate] - warn_days[candidate])
    facts = {"days_left": str(min(days_left.values()))}
    if days_left[path] >= warn_days[path]:
        return Reading(State.OK, facts=facts)
    name = path.removeprefix(f"{folder}/").removesuffix(".pem")
    reason = f"{name} expires in {days_left[path]} days" if days_left[path] >= 0 else f"{name} has expired"
    if path == authority:
        reason += "; only holdfast apply can renew it"
    else:
        cause = f"could not renew it: {failure}" if failure else f"has not renewed it: see journalctl -u {unit}"
        reason += f", and the host {cause}; holdfast apply can also renew it"
    return Reading(State.DOWN if days_left[path] < 0 else State.DEGRADED, reason=reason, facts=facts)
