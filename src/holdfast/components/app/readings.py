"""What the answers of its probes mean."""

import json
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Any

from holdfast.model.probes import Output, Reading, State
from holdfast.model.warnings import Code, Warned, by_code

_LINE_MAX = 200
# A job that begins so long after its time is late.
_LATE_S = 120
# A worker that was restarted more often is ill.
_OFTEN = 2
_WHY = {
    7: "nothing listens on its port",
    52: "it closed the connection without an answer",
    56: "it broke the connection off",
}
# What applications answer to a name that is not theirs; one of them also to a path that they do not have.
_REFUSED = {"400", "403", "404", "421"}
_NAME = "if that is no name of the application, give its domains"
_PATH = "if it has another path for that, give it as health"
_CIRCLE = (
    "its health path sends a visitor who came by HTTPS to HTTPS again, in a circle: "
    "the application must believe the header X-Forwarded-Proto"
)


def read_health(output: Output, name: str, path: str) -> Reading:
    """Read the answer and, from the last line, its status and where it leads. ``name``: the ``Host`` sent."""
    if output.exit_code:
        return Reading(State.DOWN, reason=_WHY.get(output.exit_code, output.stderr.strip() or "no answer"))
    body, _, last = output.stdout.rpartition("\n")
    status, _, target = last.partition(" ")
    facts = {"status": status}
    if target == f"https://{name}{path}":
        return Reading(State.DOWN, reason=_CIRCLE, facts=facts)
    if status.startswith(("2", "3")):
        return Reading(State.OK, facts=facts)
    first = next(iter(body.strip().splitlines()), "")[:_LINE_MAX]
    advice = f"{_PATH}; {_NAME}" if status == "404" else _NAME
    asked = f" (asked with Host: {name}; {advice})" if status in _REFUSED else ""
    return Reading(
        State.DOWN, reason=f"its health path {path} answers {status}: {first or 'no text'}{asked}", facts=facts
    )


def read_page(output: Output, name: str, path: str) -> Reading:
    """Read the answer of a site's first page. That it wants a login, or is not there, is the site's own business."""
    reading = read_health(output, name, path)
    if reading.facts.get("status", "").startswith("4"):
        return Reading(State.OK, facts=reading.facts)
    return replace(reading, reason=reading.reason.replace("its health path", "its page"))


def read_workers(output: Output) -> Reading:
    """Read what systemd says of the workers of every host."""
    if output.exit_code:
        return Reading(State.UNKNOWN, reason=f"systemd does not answer: {output.stderr.strip()}")
    units = [dict(line.partition("=")[::2] for line in block.splitlines()) for block in output.stdout.split("\n\n")]
    wrong = "; ".join(_idle(units))
    return Reading(State.DEGRADED if wrong else State.OK, reason=wrong)


def read_single(output: Output) -> Reading:
    """Read who runs what runs once in the cluster, how that is there, and how each job ended last."""
    if output.exit_code:
        return Reading(State.DEGRADED, reason=f"which host runs single workers and jobs: {output.stderr.strip()}")
    found: Mapping[str, Any] = json.loads(output.stdout)
    if not found["host"]:
        why = "no host runs single workers and jobs; one takes over within 20 s"
        return Reading(State.DEGRADED, reason=why)
    if not found["here"]:
        return Reading(State.OK)
    wrong, warnings = "; ".join(_idle(found["units"])), by_code(_job_warnings(found["jobs"]))
    busy = {f"job {name}": float(limit_s) for name, limit_s in found.get("busy", {}).items()}
    return Reading(State.DEGRADED if wrong else State.OK, role="workers", reason=wrong, warnings=warnings, busy=busy)


def _idle(units: list[dict[str, str]]) -> Iterator[str]:
    """Yield the workers that do not run. Jobs rest most of the time."""
    for each in units:
        if "-worker-" not in each["Id"] or each["ActiveState"] == "active":
            continue
        if int(each.get("NRestarts", 0)) > _OFTEN:
            ends = f"it has ended {each['NRestarts']} times, the last time with {each['ExecMainStatus']}"
            yield f"{each['Id']} does not run: {ends}; the pauses before a new try get longer, up to a minute"
        else:
            yield f"{each['Id']} does not run ({each['SubState']})"


def _job_warnings(jobs: Mapping[str, Mapping[str, Any]]) -> Iterator[Warned]:
    """Yield what did not go well with jobs the last time."""
    for name, last in jobs.items():
        if last.get("result") == "cut off":
            yield Code.JOB_INTERRUPTED, f"job {name} was interrupted on {last['host']}; it runs again when it is due"
            continue
        if last.get("result") == "stopped":
            yield (
                Code.JOB_INTERRUPTED,
                f"job {name} was interrupted on {last['host']} by a restart; it runs again at once",
            )
            continue
        if last.get("ended") and (last["result"] != "success" or last["status"] not in ("", "0")):
            failed = f"job {name} failed at {_moment(last['began'])} on {last['host']}"
            yield Code.JOB_FAILED, f"{failed} (exit code {last['status']})"
        if last.get("left_out"):
            yield Code.JOB_OVERRAN, f"job {name} was still running when it was due at {_moment(last['left_out'])}"
        if (late_s := int(last.get("late_s", 0))) >= _LATE_S:
            yield Code.JOB_DELAYED, f"job {name} started {late_s // 60} min late, at {_moment(last['began'])}"


def _moment(text: str) -> str:
    return f"{text[:16].replace('T', ' ')} UTC"
