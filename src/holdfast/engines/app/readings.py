"""Interpret the answers of the application's probes."""

import json
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any
from urllib.parse import urlsplit

from holdfast.common.text import format_list
from holdfast.config.options.volumes import SHARED_SQLITE_REMEDY
from holdfast.core.contract.probes import (
    IMAGE_BASE_FACT,
    Answer,
    Output,
    Reading,
    State,
    merge_readings,
    parse_json_object,
)
from holdfast.core.contract.warnings import Code, CodedWarning, by_code

# An application with the option ``single`` runs on one host at a time, as *the instance*. That host has this role.
INSTANCE_ROLE = "instance"
# How many characters of an error response are quoted.
_QUOTED_CHARS_MAX = 200
# How many characters of a path are quoted.
_PATH_CHARS_MAX = 80
# A job that starts this long after its scheduled time is late.
_LATE_S = 120
# A worker with more restarts than this is reported as failing repeatedly.
_RESTARTS_MAX = 2
# Statuses with which applications reject an unknown Host. 404 may also mean an unknown path.
_WRONG_HOST_STATUSES = {"400", "403", "404", "421"}
_DOMAIN_HINT = "if the application does not accept that name, set the option `domains`"
_PATH_HINT = "if the application's health check has another path, set the option `health`, or write `health: tcp`"
# The end of the warning about an interrupted job, by the job's result. A job is "cut off" if its host has failed.
_INTERRUPTION_SUFFIXES = {
    "cut off": "; it runs again when it is due",
    "stopped": " by a restart; it runs again at once",
}
_REDIRECT_LOOP = (
    "its health path redirects HTTPS requests to HTTPS again, in a loop: "
    "the application must trust the header X-Forwarded-Proto (gunicorn and uvicorn: FORWARDED_ALLOW_IPS: '*')"
)


def read_health(answer: Answer, host_header: str, path: str, any_status: bool = False) -> Reading:
    """Interpret the response to a health check, which requested ``path`` with the given Host header."""
    if "error" in answer:
        return Reading(State.DOWN, reason=answer["error"])
    status, location = str(answer["status"]), urlsplit(answer["headers"].get("location", ""))
    facts = {"status": status}
    redirect_url = location._replace(path=location.path or "/").geturl()
    is_loop = status.startswith("3") and redirect_url == f"https://{host_header}{path}"
    # An ordinary page may set a cookie and redirect back once.
    if is_loop and not (any_status and "set-cookie" in answer["headers"]):
        return Reading(State.DOWN, reason=_REDIRECT_LOOP, facts=facts)
    if any_status or status.startswith(("2", "3")):
        return Reading(State.OK, facts=facts)
    first_line = _summarize_body(answer["body"].strip())[:_QUOTED_CHARS_MAX]
    advice = f"{_PATH_HINT}; {_DOMAIN_HINT}" if status == "404" else _DOMAIN_HINT
    hint = f" (requested with Host: {host_header}; {advice})" if status in _WRONG_HOST_STATUSES else ""
    return Reading(
        State.DOWN, reason=f"its health path {path} answers {status}: {first_line or 'no text'}{hint}", facts=facts
    )


def _summarize_body(body: str) -> str:
    """Return the title of an error page, the message of an error in JSON, or else the first line."""
    if body.startswith("{") and (fields := parse_json_object(body)):
        texts = (fields.get(key) for key in ("message", "detail", "error", "title", "status"))
        return next((" ".join(text.split()) for text in texts if isinstance(text, str)), "a JSON document")
    if title := re.search(r"(?i)<title>([^<]+)", body):
        return " ".join(title[1].split())
    return next(iter(body.splitlines()), "")


def read_image_age(answer: Answer) -> Reading:
    """Read the date of the first step of an image, which brings its operating system."""
    # Reproducible builds put a date such as 1970-01-01 or 1980-01-01 in place of the real one.
    days = [text[:10] for text in answer["created"] if re.match(r"20[1-9]\d-\d\d-\d\d", text)]
    return Reading(State.OK, facts={IMAGE_BASE_FACT: days[0]} if days else {})


def read_connection(answer: Answer) -> Reading:
    """Read whether an internal service that does not speak HTTP accepts connections."""
    return Reading(State.OK) if answer.get("connected") else Reading(State.DOWN, reason=answer["error"])


def read_page(answer: Answer, host_header: str, path: str) -> Reading:
    """Read the response of a site's home page. A 4xx is healthy: the page may need a login, or not exist."""
    reading = read_health(answer, host_header, path)
    if reading.facts.get("status", "").startswith("4"):
        return Reading(State.OK, facts=reading.facts)
    return replace(reading, reason=reading.reason.replace("its health path", "its page"))


def read_sqlite_report(answer: Answer) -> Reading:
    """Read which SQLite databases were found in shared folders."""
    if not answer["sqlite"]:
        return Reading(State.OK)
    text = f"a shared folder will damage SQLite ({answer['sqlite'][:_QUOTED_CHARS_MAX]}): {SHARED_SQLITE_REMEDY}"
    return Reading(State.OK, warnings={Code.SQLITE_ON_SHARED_VOLUME: text})


def read_stray_report(answer: Answer) -> Reading:
    """Read the places with data that the cluster file does not name. A visitor may have chosen their names."""
    if not (places := [ascii(place[:_PATH_CHARS_MAX]) for place in answer["stray"].get("places", ())]):
        return Reading(State.OK)
    text = (
        f"the data in {format_list(places, limit=5)} is on this host only, and in no backup: name its folder under "
        "`files` (in a container: `volumes`), or under `scratch` if it may be lost"
    )
    return Reading(State.OK, warnings={Code.STRAY_DATA: text})


def read_interruptions(answer: Answer) -> Reading:
    """Read the notes about killed work and left-out runs; see `host/interruptions.py`."""
    warnings = []
    for note in answer["notes"]:
        code = Code.JOB_OVERRAN if note["subject"].endswith(".overran") else Code.WORK_KILLED
        warnings.append((code, f"at {datetime.fromtimestamp(note['time'], UTC):%Y-%m-%d %H:%M} UTC, {note['text']}"))
    return Reading(State.OK, warnings=by_code(warnings))


def read_worker_states(output: Output) -> Reading:
    """Read systemd's states of the workers that run on every host."""
    if output.exit_code:
        return Reading(State.UNKNOWN, reason=f"systemd does not answer: {output.stderr.strip()}")
    units = [_parse_properties(block) for block in output.stdout.split("\n\n")]
    problems = "; ".join(_stopped_workers(units))
    state = State.DEGRADED if problems else State.OK
    return Reading(state, reason=problems, facts=_work_facts(units, {}), restart_counts=_count_restarts(units))


def _parse_properties(text: str) -> dict[str, str]:
    """Parse the NAME=VALUE lines that `systemctl show` prints for one unit."""
    split_lines = (line.partition("=") for line in text.splitlines())
    return {name: value for name, _, value in split_lines}


def read_single_workers(output: Output) -> Reading:
    """Read which host runs the single workers and jobs, their states there, and each job's last result.

    A *single* worker runs on one host at a time. ``output`` is the JSON of `read_status` in `service/single.py`.
    """
    if output.exit_code:
        return Reading(
            State.DEGRADED, reason=f"cannot tell which host runs single workers and jobs: {output.stderr.strip()}"
        )
    status: Mapping[str, Any] = json.loads(output.stdout)
    if not status["host"]:
        reason = "no host runs single workers and jobs; one takes over within 20 s"
        return Reading(State.DEGRADED, reason=reason)
    if not status["here"]:
        return Reading(State.OK)
    return _read_lock_holder(status)


def read_instance(answer: Answer, web_probe: str, **arguments: object) -> Reading:
    """Read the answer of `collect_instance` in `service/single.py`.

    The web server's response is interpreted by the reader of the probe named ``web_probe``, which is called with
    ``arguments``. A host that does not run the instance is healthy if it could take over. For that, its guard (the
    process that starts the instance) must be running.
    """
    if answer["guard"] != "active":
        reason = f"it cannot run the instance: the service that starts the instance is {answer['guard']}"
        return Reading(State.DEGRADED, reason=reason)
    if not answer["host"]:
        return Reading(State.STARTING, reason="no host runs the instance; one takes over within 15 s")
    if not answer["here"]:
        warning = f"the instance kept exiting on this host, and has moved to {answer['host']}"
        return Reading(State.OK, role="standby", warnings={Code.INSTANCE_MOVED: warning} if answer["gave_up"] else {})
    readers: dict[str, Callable[..., Reading]] = {"health": read_health, "page": read_page, "port": read_connection}
    web_server = readers[web_probe](answer["health"], **arguments) if "health" in answer else Reading(State.OK)
    return replace(merge_readings((web_server, _read_lock_holder(answer))), role=INSTANCE_ROLE)


def _read_lock_holder(status: Mapping[str, Any]) -> Reading:
    """Return the health of the single workers and jobs, on the host that holds the lock and therefore runs them."""
    problems, warnings = "; ".join(_stopped_workers(status["units"])), by_code(_job_warnings(status["jobs"]))
    # "busy" maps each running job to the number of seconds that a restart waits for the job to finish.
    waits_s = {f"job {name}": float(limit_s) for name, limit_s in status.get("busy", {}).items()}
    state = State.DEGRADED if problems else State.OK
    reading = Reading(state, role="workers", reason=problems, warnings=warnings, restart_waits_s=waits_s)
    facts = _work_facts(status["units"], status["jobs"])
    return replace(reading, facts=facts, restart_counts=_count_restarts(status["units"]))


def _work_facts(units: list[dict[str, str]], jobs: Mapping[str, Mapping[str, Any]]) -> dict[str, str]:
    """Return for the console whether each worker runs, and the outcome and the start of each job's last run."""
    facts = {}
    for unit in units:
        if name := unit["Id"].removesuffix(".service").partition("-worker-")[2]:
            facts[f"worker {name} runs"] = str(int(unit["ActiveState"] == "active"))
    for name, run in jobs.items():
        if run.get("began"):
            outcome = "began" if not run.get("ended") else "failed" if _has_failed(run) else "succeeded"
            facts[f"job {name} {outcome}"] = f"{datetime.fromisoformat(run['began']).timestamp():.0f}"
    return facts


def _has_failed(run: Mapping[str, Any]) -> bool:
    return bool(run["result"] != "success" or run["status"] not in ("", "0"))


def _count_restarts(units: list[dict[str, str]]) -> dict[str, int]:
    return {unit["Id"]: int(unit.get("NRestarts", 0)) for unit in units if "-worker-" in unit["Id"]}


def _stopped_workers(units: list[dict[str, str]]) -> Iterator[str]:
    """Describe each worker or scheduler that is not running. Jobs are skipped: they are mostly idle."""
    for unit in units:
        is_scheduler = unit["Id"].endswith("-scheduler.service") and "-job-" not in unit["Id"]
        if not (is_scheduler or "-worker-" in unit["Id"]) or unit["ActiveState"] == "active":
            continue
        if int(unit.get("NRestarts", 0)) > _RESTARTS_MAX:
            history = f"it has exited {unit['NRestarts']} times, most recently with status {unit['ExecMainStatus']}"
            yield f"{unit['Id']} does not run: {history}; the delay between restarts grows, up to a minute"
        else:
            yield f"{unit['Id']} does not run ({unit['SubState']})"


def _job_warnings(jobs: Mapping[str, Mapping[str, Any]]) -> Iterator[CodedWarning]:
    """Yield warnings about the last run of each job."""
    for name, last_run in jobs.items():
        if consequence := _INTERRUPTION_SUFFIXES.get(last_run.get("result", "")):
            yield Code.JOB_INTERRUPTED, f"job {name} was interrupted on {last_run['host']}{consequence}"
            continue
        if last_run.get("ended") and _has_failed(last_run):
            failure = f"job {name} failed at {_format_time(last_run['began'])} on {last_run['host']}"
            yield Code.JOB_FAILED, f"{failure} (exit code {last_run['status']})"
        if (late_s := int(last_run.get("late_s", 0))) >= _LATE_S:
            start = _format_time(last_run["began"])
            yield Code.JOB_DELAYED, f"job {name} started {late_s // 60} min late, at {start}"


def _format_time(text: str) -> str:
    """Shorten an ISO 8601 time in UTC to the form "2026-12-18 14:03 UTC"."""
    return f"{text[:16].replace('T', ' ')} UTC"
