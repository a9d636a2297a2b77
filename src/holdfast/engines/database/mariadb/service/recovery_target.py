"""Find the recovery target of a restore: galera-tool recovery_target FACTS latest|undo|before-drop|TIME (ISO 8601)

Prints the restores that can run now, as a JSON list of `state.Restore`. The last restore comes first if it was
requested with the same argument, because it can then be resumed. A newly planned restore follows, if one is possible.

The arguments latest@FOLDER and TIME@FOLDER select another site's backups, which are stored in FOLDER.
"""

import json
import sys
import time
from collections.abc import Collection, Mapping
from dataclasses import replace
from datetime import datetime

from holdfast.host.errors import HostError

from .catalog import history_at
from .decision import ended_histories
from .facts import GaleraFacts, read_facts_as_root
from .peers import fetch_states
from .state import DAMAGED, DONE, PREPARED, SEED, MemberState, RecoveryTarget, Restore, dump_without_none
from .store import query_tool, read_catalog


def list_choices(facts: GaleraFacts, request: str) -> list[Restore]:
    """Return the restores that can run now for the operator's ``request``. Raises HostError."""
    member_states = fetch_states(facts, facts.members)
    restores_by_host = {name: state.restore for name, state in member_states.items() if state.restore}
    if damaged := [
        f"on {name}, {restore.description}" for name, restore in restores_by_host.items() if restore.phase == DAMAGED
    ]:
        raise HostError("; ".join(damaged))
    last_restore = max(restores_by_host.values(), key=lambda restore: float(restore.planned_at), default=Restore())
    if last_restore.phase not in ("", DONE):
        if request == "undo":
            return [replace(last_restore, is_abandoned=True)]
        if last_restore.request == request:
            return [last_restore]
        if last_restore.phase != PREPARED:
            raise HostError(
                f"a restore is unfinished ({last_restore.request}): run it again, or roll it back with --undo"
            )
        # The last restore has only prepared a copy, and no member has stopped. The new restore replaces that copy, so
        # it runs on the same host.
        new_restore = plan_restore(facts, request, last_restore.previous or Restore(), member_states)
        return [replace(new_restore, host=last_restore.host)]
    if last_restore.request != request:
        return [plan_restore(facts, request, last_restore, member_states)]
    try:
        return [last_restore, plan_restore(facts, request, last_restore, member_states)]
    except HostError:
        # The earlier restore can continue even if no new one is possible.
        return [last_restore]


def current_history(facts: GaleraFacts, member_states: Collection[MemberState]) -> str:
    """Return the UUID of the cluster's current history (the period since the last restore). Raises HostError.

    A restore must mark this history as ended, so that no member can bootstrap the cluster with the old data. If the
    members' states do not identify the history, it is taken from the backups.
    """
    if serving := [state.cluster for state in member_states if state.role]:
        return serving[0]
    histories = {state.cluster for state in member_states if not state.is_empty} - ended_histories(member_states)
    if len(histories) == 1:
        return histories.pop()
    catalog, errors = read_catalog(facts)
    return history_at(catalog, errors, time.time())


def plan_restore(
    facts: GaleraFacts, request: str, last_restore: Restore, member_states: Mapping[str, MemberState]
) -> Restore:
    """Return a new restore for the operator's ``request``. Raises HostError."""
    history = current_history(facts, member_states.values())
    restore = Restore(request, planned_at=str(time.time()), old_history=history)
    if request == "latest":
        return replace(restore, target=RecoveryTarget(history))
    if request == "undo":
        if not last_restore.finished_at or last_restore.request == SEED:
            raise HostError("nothing was restored here yet, so there is nothing to undo")
        restore = replace(restore, undone_restore=last_restore.planned_at)
        return replace(
            restore, target_time=float(last_restore.finished_at), target=RecoveryTarget(last_restore.old_history)
        )
    if request == "before-drop":
        drop = query_tool("binlog_files", "drop")
        if not drop:
            raise HostError("no dropped table or database was found in the binlog: give the time with --to")
        target = RecoveryTarget(history, before_time=drop["at"], before_number=drop["before"])
        return replace(restore, target_time=drop["at"], description=drop["what"], target=target)
    moment, _, folder = request.partition("@")
    target_time = 0.0 if moment == "latest" else datetime.fromisoformat(moment).timestamp()
    catalog, errors = read_catalog(facts, folder)
    target_history = history_at(catalog, errors, time.time() if moment == "latest" else target_time)
    target = RecoveryTarget(target_history, target_time, folder=folder or None)
    return replace(restore, target_time=target_time, target=target)


if __name__ == "__main__":
    facts = read_facts_as_root(sys.argv[1])
    if not facts.store_program:
        sys.exit("this database has no backups: write `backup: {}` under `layers`, and apply")
    print(json.dumps([dump_without_none(restore) for restore in list_choices(facts, sys.argv[2])]))
