"""Turn the answer of nginx's probe into a reading."""

import re
from datetime import UTC, datetime

from holdfast.core.contract.probes import Answer, Reading, State
from holdfast.core.contract.thresholds import CERTIFICATE_WARN_DAYS, UPLOADS_REFUSED_PERCENT
from holdfast.core.contract.warnings import Code

_ACTIVE_CONNECTIONS = re.compile(r"Active connections: (\d+)")
# The status page's totals: accepted connections, handled connections, requests.
_TOTALS = re.compile(r"^ (\d+) (\d+) (\d+) $", re.MULTILINE)
# Warn this many days before a user-supplied certificate expires, which leaves time to get a new one.
WARN_USER_DAYS = 30
# Automatic renewal starts with a third of the lifetime left. If only this fraction is left, renewal is failing.
WARN_LIFETIME_FRACTION = 0.28


def read_status_page(answer: Answer, certificate: str, is_user_supplied: bool) -> Reading:
    """Return the reading for nginx's status counters and the expiry date of the served certificate.

    ``certificate`` is the path of that certificate. ``is_user_supplied`` says whether it is the user's own
    certificate, which is not renewed automatically.
    """
    if "error" in answer or answer["status"] >= 400:
        return Reading(State.DOWN, reason=answer.get("error") or f"its status page answers {answer['status']}")
    active, totals = _ACTIVE_CONNECTIONS.search(answer["body"]), _TOTALS.search(answer["body"])
    if not active or not totals:
        return Reading(
            State.UNKNOWN, reason=f"another server answers on port 443 (not the edge that uses {certificate})"
        )
    facts = {"connections": active.group(1), "requests": totals.group(3)}
    remedy = "holdfast apply"
    if is_user_supplied:
        remedy = "put a new certificate and key beside cluster.yaml and run holdfast apply"
    now = datetime.strptime(answer["headers"]["date"], "%a, %d %b %Y %H:%M:%S GMT").replace(tzinfo=UTC)
    valid_from, valid_until = map(datetime.fromisoformat, answer["validity"])
    days_left = (valid_until - now).days
    if days_left < 0:
        reason = f"the certificate has expired, browsers refuse it: {remedy}"
        return Reading(State.DEGRADED, reason=reason, facts=facts)
    expiry_warning = f"the certificate that browsers see expires in {days_left} days: {remedy}"
    if is_user_supplied:
        facts["days until the certificate that browsers see ends"] = str(days_left)
    time_left, lifetime = valid_until - now, valid_until - valid_from
    is_renewal_late = days_left < CERTIFICATE_WARN_DAYS and time_left < lifetime * WARN_LIFETIME_FRACTION
    should_warn = days_left < WARN_USER_DAYS if is_user_supplied else is_renewal_late
    warnings = {Code.CERTIFICATE_EXPIRING: expiry_warning} if should_warn else {}
    if answer["headers"].get("x-uploads") == "refused":
        warnings[Code.UPLOADS_REFUSED] = (
            f"the edge takes no uploads while its disk is short of inodes, or over {UPLOADS_REFUSED_PERCENT} % full"
        )
    return Reading(State.OK, facts=facts, warnings=warnings)
