"""The record of a restore, which is stored in the dcs and tells each member whether it may start."""

import json
from dataclasses import dataclass

from holdfast.common.stored_keys import stored_keys
from holdfast.host import records


@stored_keys(
    requested_target="wanted",
    target_args="to",
    target_time="at",
    drop_description="what",
    planned_at="since",
    fork_line="fork",
    former_leader="former",
    former_timeline="before",
    is_only_member="alone",
    next_leader="leads",
    accepted_at="until",
    is_cancelled="given_up",
    is_irreversible="irreversible",
)
@dataclass(frozen=True, slots=True)
class RestoreRecord:
    """One point-in-time recovery of the whole cluster. A field that is None is not known yet. Times are in ISO 8601.

    `recovery_target.py` creates the record with these fields:

    - ``requested_target``: the recovery target as the operator gave it.
    - ``target_args``, ``timeline``: the recovery target, as arguments for the program that restores backups.
    - ``target_time``: the time of the recovery target, if it has one.
    - ``drop_description``: the dropped table or database, if the target is the moment just before a DROP.
    - ``planned_at``: when the target was determined.
    - ``fork_line``: for a restore from another site's backups, the last line of this site's history file for
      ``timeline``. That line records where the timeline began.
    - ``is_cancelled``: the operator has asked to cancel this unfinished restore.
    - ``undone_restore``: for an undo, the ``planned_at`` of the restore that is undone.

    `operations.py` adds:

    - ``host``: the member on which the data is restored.
    - ``former_leader``, ``former_timeline``: the leader before the restore ("" for none), and its timeline.
    - ``without_undo``: the operator accepts losing the current data if it cannot be kept.
    - ``is_only_member``: the database has one member, so there is no replica to wait for.

    `restore.py` adds:

    - ``next_leader``: the member that must start first, because it has the data with which the cluster continues.
    - ``accepted_at``: when the cluster accepted the restored data, and abandoned the former timeline.
    - ``is_irreversible``: a member has lost its former data. If the restore fails, the members must stay stopped,
      because an election could choose that member.
    """

    requested_target: str = ""
    target_args: tuple[str, ...] = ()
    timeline: int = 0
    target_time: str = ""
    drop_description: str = ""
    planned_at: str = ""
    fork_line: str | None = None
    host: str | None = None
    former_leader: str | None = None
    former_timeline: int | None = None
    without_undo: bool | None = None
    is_only_member: bool | None = None
    next_leader: str = ""
    accepted_at: str | None = None
    is_cancelled: bool | None = None
    is_irreversible: bool | None = None
    undone_restore: str | None = None

    def as_data(self) -> dict[str, object]:
        """Return the record as a dict for JSON. Fields that are None are omitted: a missing key means "unknown"."""
        return {key: value for key, value in records.dump(self).items() if value is not None}

    def as_text(self) -> str:
        """Return the record as a JSON string."""
        return json.dumps(self.as_data())

    def must_wait(self, name: str, leader: str) -> bool:
        """Return whether the member ``name`` must not start yet; ``leader`` is the current leader, or "".

        Until ``next_leader`` is the leader, any other member that starts might be elected with the wrong data.
        """
        if not self.next_leader:
            return True
        return self.next_leader not in (name, leader)
