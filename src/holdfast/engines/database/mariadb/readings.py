"""Turn the output of the probes into readings. A reading is the health of one member."""

from collections.abc import Iterator, Mapping
from dataclasses import replace
from itertools import combinations
from typing import Any

from holdfast.core.contract.hooks.limits import warn_of_limits
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import APPLY_REMEDY, Answer, Reading, State, parse_json_object
from holdfast.core.contract.warnings import Code, CodedWarning, by_code
from holdfast.engines.backup import status

SERVING_ROLES = ("writer", "replica")
# Values of `wsrep_local_state`. A donor is sending a state transfer, and a synced member has all changes.
_DONOR, _SYNCED = 2, 4
_WRITES_REFUSED = (
    "refuses writes, because no other member has the current data. They resume as soon as one is synced: start "
    "another member, or wait for its copy. To write on one disk, set `promises: {durability: availability}` and apply"
)


def read_member(
    answer: Answer,
    force_command: str = "",
    convert_command: str = "",
    rebuild_command: str = "",
    is_alone: bool = False,
) -> Reading:
    """Return the reading for the JSON of a member's `MemberState` (`service/state.py`).

    ``force_command``, ``convert_command`` and ``rebuild_command`` are the command lines that remedies suggest.
    ``is_alone`` means that the cluster has no other member. A lone member cannot be rebuilt, so its corruption is
    only a warning, and does not block changes to the cluster.
    """
    # Some JSON keys differ from the field names of `MemberState`: "why" is ``reason``, "state" is ``wsrep_state``.
    state = parse_json_object(answer.get("body", ""))
    reading = _read_phase_and_role(answer, state, force_command, convert_command)
    reading = _add_corruption_and_drift(reading, state, rebuild_command, is_alone)
    if state.get("is_alone"):
        # Only a warning, because health gates must not block the changes that bring a second member.
        reading = replace(reading, warnings={Code.WRITES_REFUSED: _WRITES_REFUSED, **reading.warnings})
    # `recovery.py` uses the following facts to track a restore.
    facts = dict(reading.facts)
    if not reading.role and "cluster" in state and state.get("position", -1) >= 0:
        facts |= {"history": state["cluster"], "position": str(state["position"])}
    if "handed_over" in state and not reading.role:
        # A member archives its remaining binlog before a restore. "handed_over" is the id of the last such restore.
        facts["handed_over"] = state["handed_over"] or "never"
    if state.get("why") == "does not run":
        facts["server"] = "stopped"
    if "restore" in state:
        # The id and the phase of the last restore that began on this member.
        facts["restore"] = f"{state['restore']['since']} {state['restore']['phase']}"
    return replace(reading, facts=facts)


def _read_phase_and_role(answer: Answer, state: dict[str, Any], force_command: str, convert_command: str) -> Reading:
    if "phase" not in state:
        return Reading(State.DOWN, reason=f"does not report its state: {answer.get('error', 'no answer')}")
    if state["phase"] == "ready":
        return _read_waiting_member(state, force_command)
    if state["phase"] != "runs":
        is_starting = str(state["why"]).startswith("starts")
        return Reading(State.STARTING if is_starting else State.DOWN, reason=state["why"], is_full_copy=is_starting)
    facts = {"members": ", ".join(state["members"]), "position": str(state["position"])}
    if state["state"] not in (_DONOR, _SYNCED) or not state["role"]:
        reason = ", and ".join(filter(None, ("is catching up with the cluster", state.get("trouble"))))
        return Reading(State.STARTING, reason=reason, facts=facts, is_full_copy=True)
    slow_change = f"all writes wait while it applies {state['applying']}" if state.get("applying") else ""
    if problems := "; ".join(filter(None, (state.get("trouble"), slow_change))):
        remedy = "wait: a replicated change cannot be aborted. If this member is stuck, the others go on without it"
        return Reading(State.DEGRADED, state["role"], problems, facts, remedy=remedy)
    # All members have used the same share of their AUTO_INCREMENT ranges, so only the writer reports its limits.
    usage = state.get("limits", {}) if state["role"] == "writer" else {}
    warnings = by_code((*_warn_of_unsafe_tables(state.get("tables", {}), convert_command), *warn_of_limits(usage)))
    return Reading(State.OK, state["role"], facts=facts | usage, warnings=warnings)


def _add_corruption_and_drift(reading: Reading, state: Mapping[str, Any], rebuild: str, is_alone: bool) -> Reading:
    """Return the reading with the member's corruption and drift added.

    Account drift is only a warning: a person has to resolve it, so it must not block changes to the cluster.
    """
    warnings, drift = dict(reading.warnings), state.get("drift", {})
    if drifted_settings := drift.get("settings"):
        warnings[Code.SETTINGS_DRIFT] = f"{', '.join(drifted_settings)}: run {APPLY_REMEDY} to reset"
    if accounts := drift.get("accounts"):
        warnings[Code.ACCOUNTS_DRIFT] = f"accounts: {'; '.join(accounts)}"
    if folders := " and ".join(state.get("quarantines", ())):
        warnings[Code.DATA_QUARANTINED] = f"a repair kept old data in {folders}: delete it if no data was lost"
    if damage := state.get("corrupt"):
        advice = "restore a backup: holdfast restore" if is_alone else f"rebuild this member: {rebuild}"
        warnings[Code.DATA_CORRUPT] = f"{damage}; {advice}"
        if reading.state is State.OK and not is_alone:
            reading = replace(reading, state=State.DEGRADED, reason=f"its data is corrupt: {damage}", remedy=rebuild)
    # STARTING is included because a member with the drifted setting wsrep_on = OFF looks like one that is joining.
    if drifted_settings and reading.state in (State.OK, State.STARTING):
        reading = replace(
            reading, state=State.DEGRADED, reason=", ".join(drifted_settings), remedy=APPLY_REMEDY, is_full_copy=False
        )
    if drift.get("error") and reading.state is State.OK:
        reading = replace(reading, state=State.UNKNOWN, reason=f"cannot be checked for drift: {drift['error']}")
    if reading.reason.startswith("needs a full state transfer"):
        reading = replace(reading, remedy=f"free disk space, or discard the old data: {rebuild}")
    elif reading.reason.startswith("cannot start: the data cannot be read"):
        reading = replace(reading, remedy=f"run holdfast diagnose for the cause; if files are damaged: {rebuild}")
    return replace(reading, warnings=warnings)


def _warn_of_unsafe_tables(tables: Mapping[str, Any], convert_command: str) -> Iterator[CodedWarning]:
    remedy = f"to convert such tables, run this as root on the writer: {convert_command}"
    if names := tables.get("unreplicated"):
        yield Code.TABLE_NOT_REPLICATED, f"rows of {', '.join(names)} are neither replicated nor backed up; {remedy}"
    if names := tables.get("keyless"):
        yield (
            Code.TABLE_WITHOUT_KEY,
            f"no primary key in {', '.join(names)}: changing many rows blocks all writes; {remedy}",
        )


def read_vote(answer: Answer) -> Reading:
    """Read the arbitrator's state file."""
    reason = answer.get("vote", {}).get("why")
    if reason is None:
        return Reading(State.DOWN, reason="the arbitrator does not run")
    return Reading(State.STARTING, reason=reason) if reason else Reading(State.OK, "arbitrator")


def read_archive(answer: Answer) -> Reading:
    """Read the archive progress file. A failed backup is only a warning, because the member still serves."""
    # This is an `ArchiveProgress` with its stored keys; see `service/archive_progress.py`.
    progress = answer["note"]
    test_results = progress.get("proofs", {})
    tests = [(f"on {repository}", test) for repository, test in test_results.items()]
    # "given" is the time of the last partial restore, and "opened" the time when a restored copy was last opened.
    facts = {name: str(progress[name]) for name in ("newest_backup", "given", "opened") if progress.get(name)}
    warnings = by_code((*_warn_of_backup_problems(progress, answer["now"]), *status.restore_test_warnings(tests)))
    return Reading(State.OK, facts=facts | status.restore_test_fact(tests), warnings=warnings)


def _warn_of_backup_problems(progress: Mapping[str, Any], now: float) -> Iterator[CodedWarning]:
    timer_ran_at = progress.get("at", 0)
    repositories = progress.get("places", {})
    yield from status.stalled_timer_warnings(timer_ran_at, now)
    # In a repository's state, "backup" is the time of its last backup, and "why" is its error.
    if repositories and not any(
        repository_state["backup"] or repository_state["why"] for repository_state in repositories.values()
    ):
        yield Code.NO_BACKUP_YET, "there is no backup yet"
    for repository, repository_state in repositories.items():
        if error := repository_state["why"]:
            destination, failing_since = f"the repository on {repository}", repository_state.get("since", 0)
            yield from status.archiving_warnings("the binlog", destination, failing_since, now, error)
        if repository_state.get("gap"):
            problem = f"the binlog on {repository} has a gap, and nothing after it can be restored from there"
            yield Code.ARCHIVING_FAILING, f"{problem} until the next backup: holdfast backup run makes one"
        yield from status.overdue_backup_warnings(f"on {repository}", repository_state["backup"], now)
    # At the top level, "backup" is the last run of full backups, and "wrong" holds its errors.
    last_run_errors = progress.get("backup", {}).get("wrong", {})
    for repository, reason in last_run_errors.items():
        yield from status.failed_backup_warnings(f"on {repository}", reason)


def _read_waiting_member(state: dict[str, Any], force_command: str) -> Reading:
    """Return the reading of a member that waits to start, with a remedy if another member does not answer."""
    reason, seeding = state["why"], state.get("seed")
    if seeding is not None:
        # The cluster is empty, and is being filled from its backups. "restores" is set once a backup was found.
        if "failed" in seeding:
            remedy = "wait: the member retries until the backups are reachable"
            return Reading(State.DOWN, reason=reason, remedy=remedy)
        return Reading(State.STARTING, reason=reason, is_full_copy="restores" in seeding)
    remedy = "wait: the member will continue automatically"
    if "which does not answer" in reason:
        remedy = (
            "bring the missing member back; "
            f"if it is gone for good, run this as root on this host to see what would be lost: {force_command}"
        )
    return Reading(State.DOWN, reason=reason, facts={"position": str(state["position"])}, remedy=remedy)


def find_split_brains(readings: Mapping[Member, Reading]) -> tuple[str, ...]:
    """Report a split brain: two members that both serve, although neither counts the other as part of its cluster."""
    members_seen_by = {
        member.host: reading.facts["members"] for member, reading in readings.items() if reading.role in SERVING_ROLES
    }
    return tuple(
        f"{host} and {other} are in two separate clusters (split brain): the writes of one cluster will be lost"
        for host, other in combinations(sorted(members_seen_by), 2)
        if host not in members_seen_by[other].split(", ") and other not in members_seen_by[host].split(", ")
    )
