"""What the answers of its probes mean."""

from datetime import datetime

from holdfast.model.probes import Output, Reading, State
from holdfast.model.thresholds import CERTIFICATE_WARN_DAYS

# The authority lives for ten years; only an apply can sign it again, and does so when two are left.
WARN_AUTHORITY_DAYS = 365


def read_certificates(output: Output, authority: str, folder: str, unit: str) -> Reading:
    """Read ``now=``, ``FILE=`` with a time each, and ``failure=`` with why the last renewal failed.

    ``authority``: the file of the CA; ``folder``: of the host's certificates; ``unit``: what renews them.
    """
    ends = dict(line.split("=", 1) for line in output.stdout.splitlines() if "=" in line)
    failure, now = ends.pop("failure", ""), ends.pop("now", "")
    if output.exit_code or not ends:
        return Reading(State.DOWN, reason=f"no certificate can be read: {output.stderr.strip() or 'no answer'}")
    days = {path: (datetime.fromisoformat(end) - datetime.fromisoformat(now)).days for path, end in ends.items()}
    limits = {path: WARN_AUTHORITY_DAYS if path == authority else CERTIFICATE_WARN_DAYS for path in days}
    path = min(days, key=lambda each: days[each] - limits[each])
    name = path.removeprefix(f"{folder}/").removesuffix(".pem")
    end = f"{name} ends in {days[path]} days" if days[path] >= 0 else f"{name} has expired"
    remedy = "only apply renews it" if path == authority else _failure(failure, unit)
    return Reading(
        _state(days[path], limits[path]),
        reason=f"{end}{'; ' if path == authority else ', and '}{remedy}" if days[path] < limits[path] else "",
        facts={"days_left": str(min(days.values()))},
    )


def _state(days: int, limit: int) -> State:
    if days < 0:
        return State.DOWN
    return State.DEGRADED if days < limit else State.OK


def _failure(failure: str, unit: str) -> str:
    why = f"could not renew it: {failure}" if failure else f"has not renewed it: see journalctl -u {unit}"
    return f"the host {why}; apply renews it as well"
