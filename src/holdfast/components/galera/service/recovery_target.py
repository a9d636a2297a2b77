"""Find the recovery target of a restore: galera-tool recovery_target FACTS latest|undo|before-drop|TIME (ISO 8601)

Prints a JSON list of `state.Restore`: first a restore that was begun with the same argument, then a new one.
latest@FOLDER and TIME@FOLDER refer to another site's backups.
"""

import json
import sys
import time
from collections.abc import Collection, Mapping
from dataclasses import replace
from datetime import UTC, datetime

from holdfast.host.errors import HostError

from .catalog import history_at
from .decision import NO_CLUSTER, ended_histories
from .facts import GaleraFacts, read_facts_as_root
from .peers import states
from .state import DAMAGED, DONE, PREPARED, SEED, MemberState, RecoveryTarget, Restore, dump_without_none
from .store import query_tool, read_catalog


def list_choices(facts: GaleraFacts, wanted: str) -> list[Restore]:
    """Return the restores that can run now for the target ``wanted``, given those already begun. Raises HostError."""
    member_states = states(facts, facts.members)
    begun = {name: state.restore for name, state in member_states.items() if state.restore}
    if damaged := [f"on {name}, {restore.what}" for name, restore in begun.items() if restore.phase == DAMAGED]:
        raise HostError("; ".join(damaged))
    last_restore = max(begun.values(), key=lambda restore: float(restore.since), default=Restore())
    if last_restore.phase not in ("", DONE):
        if wanted == "undo":
            return [replace(last_restore, given_up=True)]
        if last_restore.wanted == wanted:
            return [last_restore]
        if last_restore.phase != PREPARED:
            raise HostError(
                f"a restore is unfinished ({last_restore.wanted}): run it again, or roll it back with --undo"
            )
        # No member has stopped for it yet. The new restore replaces its copy, on the same host.
        new_restore = plan_restore(facts, wanted, last_restore.past or Restore(), member_states)
        return [replace(new_restore, host=last_restore.host)]
    if last_restore.wanted != wanted:
        return [plan_restore(facts, wanted, last_restore, member_states)]
    try:
        return [last_restore, plan_restore(facts, wanted, last_restore, member_states)]
    except HostError:
        # The earlier restore can continue even if no new one is possible.
        return [last_restore]


def current_history(facts: GaleraFacts, member_states: Collection[MemberState]) -> str:
    """Return the history that a restore must end, or else a member with its data would bootstrap the cluster.

    Falls back on the backups if the members' states do not determine it. Raises HostError.
    """
    if serving := [state.cluster for state in member_states if state.role]:
        return serving[0]
    ended = ended_histories(state.answer for state in member_states)
    histories = {state.cluster for state in member_states} - {"", NO_CLUSTER, *ended}
    return histories.pop() if len(histories) == 1 else history_at(*read_catalog(facts), time.time())


def plan_restore(
    facts: GaleraFacts, wanted: str, last_restore: Restore, member_states: Mapping[str, MemberState]
) -> Restore:
    """Return a new restore to the target ``wanted``. Raises HostError."""
    history = current_history(facts, member_states.values())
    restore = Restore(wanted, since=str(time.time()), left=history)
    moment, _, folder = wanted.partition("@")
    if folder:
        at = 0.0 if moment == "latest" else datetime.fromisoformat(moment).timestamp()
        other_history = history_at(*read_catalog(facts, folder), at or time.time())
        return replace(restore, at=at, goal=RecoveryTarget(other_history, at, folder=folder))
    if wanted == "latest":
        return replace(restore, goal=RecoveryTarget(history))
    if wanted == "undo":
        if not last_restore.until or last_restore.wanted == SEED:
            raise HostError("nothing was restored here yet, so there is nothing to undo")
        return replace(restore, at=float(last_restore.until), goal=RecoveryTarget(last_restore.left))
    if wanted == "before-drop":
        drop = query_tool("binlog_files", "drop")
        if not drop:
            raise HostError("no dropped table or database was found in the binlog: give the time with --to")
        return replace(
            restore, at=drop["at"], what=drop["what"], goal=RecoveryTarget(history, drop["at"], drop["before"])
        )
    at = datetime.fromisoformat(wanted).astimezone(UTC).timestamp()
    return replace(restore, at=at, goal=RecoveryTarget(history_at(*read_catalog(facts), at), at))


if __name__ == "__main__":
    facts = read_facts_as_root(sys.argv[1])
    if not facts.store:
        sys.exit("this database has no backups: add backup: {} under layers, and apply")
    try:
        print(json.dumps([dump_without_none(restore) for restore in list_choices(facts, sys.argv[2])]))
    except HostError as error:
        sys.exit(str(error))
