"""Convert the records of drills to JSON data that carries a schema version."""

from typing import Any

from holdfast.host import records
from holdfast.testing.drills.record import DrillRecord, Proof

SCHEMA_VERSION = 1


def as_json(record: DrillRecord | Proof) -> dict[str, Any]:
    """Return the record of one drill, or of a whole suite, as JSON data. The first key is ``schema_version``."""
    return {"schema_version": SCHEMA_VERSION, **records.dump(record)}
