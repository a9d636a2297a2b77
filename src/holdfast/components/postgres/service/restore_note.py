"""The record of a restore in the dcs, and the rule by which members wait for the restore."""

import json
from dataclasses import dataclass

from holdfast.host import records


@dataclass(frozen=True, slots=True)
class RestoreRecord:
    """One point-in-time recovery of the whole cluster. A field that is None is not known yet.

    `recovery_target.py` creates the record. ``wanted``: the operator's argument. ``to``, ``timeline``: the recovery
    target, as arguments for the archive program. ``at``: the target's time. ``what``: a description of the drop, if
    any. ``since``: when the target was determined. ``fork``: for another site's backups, the last line of this site's
    history file of that timeline.

    `operations.py` adds ``host``: where the data is restored, ``former``: the leader until then ("" for none), and
    ``before``: its timeline. ``without_undo``: the operator accepts losing the current data if it cannot be kept.
    ``alone``: the database has one member, so there is no replica to wait for.

    `restore.py` sets ``leads``: the member that has the right data and must start first, and ``until``: when the
    timeline ``before`` was abandoned. ``given_up``: the operator cancels this restore. Times are in ISO 8601.
    ``irreversible``: some member no longer has its former data, so the members must not simply elect a leader again.
    """

    wanted: str = ""
    to: tuple[str, ...] = ()
    timeline: int = 0
    at: str = ""
    what: str = ""
    since: str = ""
    fork: str | None = None
    host: str | None = None
    former: str | None = None
    before: int | None = None
    without_undo: bool | None = None
    alone: bool | None = None
    leads: str = ""
    until: str | None = None
    given_up: bool | None = None
    irreversible: bool | None = None

    def as_data(self) -> dict[str, object]:
        """Return the record as a dict for JSON. Unknown fields are omitted, because readers test for keys."""
        return {key: value for key, value in records.dump(self).items() if value is not None}

    def as_text(self) -> str:
        """Return the record as a JSON string."""
        return json.dumps(self.as_data())

    def must_wait(self, name: str, leader: str) -> bool:
        """Return whether a member must not start yet, because it might lead with the data that is being replaced."""
        return self.leads != name and (not self.leads or self.leads != leader)
