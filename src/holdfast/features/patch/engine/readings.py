"""Turn the answer of the patcher's probe into a reading."""

from collections.abc import Iterator, Mapping
from typing import Any

from holdfast.core.contract.hooks.running_work import SHOWN_FOR_S
from holdfast.core.contract.probes import NEXT_PATCH_FACT, Answer, Reading, State
from holdfast.core.contract.warnings import Code, CodedWarning, by_code

DAY_S = 86400
# apt's package lists count as stale at this age. Normally a timer fetches them four times a day.
STALE_DAYS = 2
_MAX_LISTED_NAMES = 3


def read_patching(answer: Answer) -> Reading:
    """Return the reading for the patcher's state files. The answer has these keys:

    - ``folder``: the listing of the state folder.
    - ``open``: the pending updates; see `OpenUpdates` in `service/pending.py`. Its key ``holes`` has the known
      vulnerabilities by source package, and ``since_s`` has the time when each security update was first seen.
    - ``turn``: the progress of this host's current or last patching; see `Turn` in `features/patch/types.py`.
    - ``result``: how the last patch request ended; see `Outcome` in `service/state.py`.
    - ``next``: systemd's answer about the next scheduled run; its output is empty if there is none.
    - ``now``: the host's time.
    """
    if not answer.get("folder"):
        reason = f"cannot tell which updates are pending: {answer.get('error', 'the patcher is not installed')}"
        return Reading(State.UNKNOWN, reason=reason, remedy="holdfast apply")
    pending_updates, result, now_s = answer["open"], answer["result"], int(answer["now"])
    phase = answer["turn"].get("phase", "done")
    metrics = {"being patched": int(phase not in ("done", "failed"))}
    if pending_updates:
        metrics |= _update_metrics(pending_updates, now_s)
    facts = {name: str(value) for name, value in metrics.items()}
    if next_run := answer.get("next", {}).get("stdout", "").strip():
        facts[NEXT_PATCH_FACT] = next_run
    failure = result.get("failure", "").partition("\n")[0]
    if phase == "failed":
        reason = f"patching has stopped here: {failure or 'a retry is in progress'}"
        return Reading(State.DEGRADED, reason=reason, facts=facts, remedy=result.get("remedy", ""))
    if phase != "done":
        return Reading(
            State.OK, facts=facts, warnings={Code.PATCH_IN_PROGRESS: f"this host is being patched ({phase})"}
        )
    missed_message = f"the scheduled patch did not happen: {failure}" if failure and result["scheduled"] else ""
    update_warnings = _update_warnings(pending_updates, now_s) if pending_updates else ()
    cut_warnings = _cut_warnings(answer["turn"], now_s) if result.get("scheduled") else ()
    warnings = by_code([(Code.PATCH_MISSED, missed_message), *cut_warnings, *update_warnings])
    reason = "" if pending_updates else "it has not checked for updates yet"
    return Reading(State.OK, reason=reason, facts=facts, warnings=warnings)


def _cut_warnings(turn: Mapping[str, Any], now_s: int) -> Iterator[CodedWarning]:
    for note in turn.get("cut_work", ()):
        if now_s - turn["begun_s"] < SHOWN_FOR_S:
            yield Code.WORK_KILLED, f"in the scheduled patch, {note}"


def _update_metrics(pending_updates: Mapping[str, Any], now_s: int) -> dict[str, int]:
    metrics = {"security updates": len(pending_updates["since_s"])}
    metrics["days unpatched"] = _days_unpatched(pending_updates, now_s)
    metrics["exploited vulnerabilities"] = sum(len(entry["exploited"]) for entry in pending_updates["holes"].values())
    return metrics


def _days_unpatched(pending_updates: Mapping[str, Any], now_s: int) -> int:
    oldest_update_s = min(pending_updates["since_s"].values(), default=now_s)
    return max(0, int(now_s - oldest_update_s) // DAY_S)


def _update_warnings(pending_updates: Mapping[str, Any], now_s: int) -> Iterator[CodedWarning]:
    if (days := int(now_s - pending_updates["fetched_s"]) // DAY_S) >= STALE_DAYS:
        yield Code.PACKAGE_LISTS_STALE, f"the package lists are {days} days old: see holdfast host patch --check"
    elif fetch_problem := pending_updates.get("unknown"):
        yield Code.PACKAGE_LISTS_STALE, f"{fetch_problem}: run apt-get update on that host to see why"
    if pending_updates["since_s"]:
        days = _days_unpatched(pending_updates, now_s)
        age = {0: "less than a day", 1: "1 day"}.get(days, f"{days} days")
        summary = f"security updates pending for {age}: {_abbreviate_names(sorted(pending_updates['since_s']))}"
        yield Code.SECURITY_UPDATES_PENDING, f"{summary} (holdfast host patch installs them)"
    if entries := {source: entry for source, entry in pending_updates["holes"].items() if entry["exploited"]}:
        names = [f"{name} in {source}" for source, entry in entries.items() for name in entry["exploited"]]
        as_of = min(entry["as_of"] for entry in entries.values())
        summary = f"vulnerabilities known to be exploited, as of {as_of}: {_abbreviate_names(names)}"
        yield Code.VULNERABILITY_EXPLOITED, summary


def _abbreviate_names(names: list[str]) -> str:
    listed_names, omitted_count = ", ".join(names[:_MAX_LISTED_NAMES]), len(names) - _MAX_LISTED_NAMES
    return f"{listed_names} and {omitted_count} more" if omitted_count > 0 else listed_names
