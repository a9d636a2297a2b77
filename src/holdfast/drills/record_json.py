"""Serialize drill records as stable JSON."""

from typing import Any

from holdfast.drills.record import DrillRecord, Proof
from holdfast.host import records

SCHEMA_VERSION = 1


def as_json(record: DrillRecord | Proof) -> dict[str, Any]:
    """Return one drill, or a proof, as plain JSON data, ``schema_version`` first."""
    return {"schema_version": SCHEMA_VERSION, **records.dump(record)}
