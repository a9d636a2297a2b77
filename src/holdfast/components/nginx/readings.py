"""Turn the output of nginx's probe into a reading."""

import re
from datetime import datetime

from holdfast.model.probes import Output, Reading, State
from holdfast.model.thresholds import CERTIFICATE_WARN_DAYS, UPLOADS_REFUSED_PERCENT
from holdfast.model.warnings import Code

_ACTIVE = re.compile(r"Active connections: (\d+)")
_TOTALS = re.compile(r"^ (\d+) (\d+) (\d+) $", re.MULTILINE)
# The server's time, and the validity of the first certificate of the chain, which is the server's.
_DATES = re.compile(r"(?ms)^Date:\w+, (.+?) GMT$.*?^Start date:(.+?) GMT$.*?^Expire date:(.+?) GMT$")
# Warn this many days before a user-supplied certificate expires, which leaves time to get a new one.
WARN_USER_DAYS = 30
# Automatic renewal starts with a third of the lifetime left. If only this fraction is left, renewal is failing.
WARN_LIFETIME_FRACTION = 0.28
_CURL_ERRORS = {
    7: "nothing listens on port 443",
    35: "the TLS handshake fails",
}


def read_status_page(output: Output, certificate: str, is_user_supplied: bool) -> Reading:
    """Return the reading for nginx's status counters and the expiry date of the served certificate.

    ``certificate``: the path of that certificate. ``is_user_supplied``: the user supplied it, and must renew it.
    """
    if output.exit_code:
        return Reading(State.DOWN, reason=_CURL_ERRORS.get(output.exit_code, output.stderr.strip() or "no answer"))
    active, totals = _ACTIVE.search(output.stdout), _TOTALS.search(output.stdout)
    dates = _DATES.search(output.stdout)
    if not active or not totals or not dates:
        return Reading(
            State.UNKNOWN, reason=f"another server answers on port 443 (not the edge that uses {certificate})"
        )
    facts = {"connections": active.group(1), "requests": totals.group(3)}
    remedy = f"{'put the new files beside cluster.yaml and run ' if is_user_supplied else ''}holdfast apply"
    now = datetime.strptime(dates[1], "%d %b %Y %H:%M:%S")
    begin, end = (datetime.strptime(date, "%b %d %H:%M:%S %Y") for date in dates.groups()[1:])
    days_left = (end - now).days
    if days_left < 0:
        reason = f"the certificate has expired, browsers refuse it: {remedy}"
        return Reading(State.DEGRADED, reason=reason, facts=facts)
    expiry_warning = f"the certificate that browsers see expires in {days_left} days: {remedy}"
    if is_user_supplied:
        facts["days until the certificate that browsers see ends"] = str(days_left)
    is_overdue = days_left < CERTIFICATE_WARN_DAYS and end - now < (end - begin) * WARN_LIFETIME_FRACTION
    should_warn = days_left < WARN_USER_DAYS if is_user_supplied else is_overdue
    warnings = {Code.CERTIFICATE_EXPIRING: expiry_warning} if should_warn else {}
    if "Uploads:refused" in output.stdout:
        warnings[Code.UPLOADS_REFUSED] = (
            f"it takes no uploads while its disk is over {UPLOADS_REFUSED_PERCENT} % full"
        )
    return Reading(State.OK, facts=facts, warnings=warnings)
