"""What the answers of its probes mean."""

import re
from datetime import datetime

from holdfast.model.probes import Output, Reading, State
from holdfast.model.thresholds import CERTIFICATE_WARN_DAYS, UPLOADS_REFUSED_PERCENT
from holdfast.model.warnings import Code

_ACTIVE = re.compile(r"Active connections: (\d+)")
_TOTALS = re.compile(r"^ (\d+) (\d+) (\d+) $", re.MULTILINE)
# The time, and the lifetime of the first certificate: in a chain that is the server's own.
_SHOWN = re.compile(r"(?ms)^Date:\w+, (.+?) GMT$.*?^Start date:(.+?) GMT$.*?^Expire date:(.+?) GMT$")
# Long enough for the user to get a new one.
WARN_USER_DAYS = 30
# A certificate renews itself when a third of its lifetime is left. With this part left, that has failed for a while.
WARN_LEFT = 0.28
_WHY = {
    7: "nothing listens on port 443",
    35: "the TLS handshake fails",
}


def read_front(output: Output, certificate: str, users_own: bool) -> Reading:
    """Read nginx's own counters, the time, and the end of the certificate that it shows.

    ``certificate``: the file of it. Only the user can renew the user's own.
    """
    if output.exit_code:
        return Reading(State.DOWN, reason=_WHY.get(output.exit_code, output.stderr.strip() or "no answer"))
    active, totals = _ACTIVE.search(output.stdout), _TOTALS.search(output.stdout)
    shown = _SHOWN.search(output.stdout)
    if not active or not totals or not shown:
        return Reading(State.UNKNOWN, reason=f"another server answers on port 443 (not what {certificate} is for)")
    facts = {"connections": active.group(1), "requests": totals.group(3)}
    remedy = f"{'put the new files beside cluster.yaml and run ' if users_own else ''}holdfast apply"
    now = datetime.strptime(shown[1], "%d %b %Y %H:%M:%S")
    begin, end = (datetime.strptime(each, "%b %d %H:%M:%S %Y") for each in shown.groups()[1:])
    days = (end - now).days
    if days < 0:
        reason = f"the certificate has expired, browsers refuse it: {remedy}"
        return Reading(State.DEGRADED, reason=reason, facts=facts)
    soon = f"the certificate that browsers see expires in {days} days: {remedy}"
    if users_own:
        facts["days until the certificate that browsers see ends"] = str(days)
    is_overdue = days < CERTIFICATE_WARN_DAYS and end - now < (end - begin) * WARN_LEFT
    expiring = days < WARN_USER_DAYS if users_own else is_overdue
    warnings = {Code.CERTIFICATE_EXPIRING: soon} if expiring else {}
    if "Uploads:refused" in output.stdout:
        warnings[Code.UPLOADS_REFUSED] = (
            f"it takes no uploads while its disk is over {UPLOADS_REFUSED_PERCENT} % full"
        )
    return Reading(State.OK, facts=facts, warnings=warnings)
