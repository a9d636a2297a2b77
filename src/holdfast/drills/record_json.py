"""Serialize drill records as stable JSON."""

from typing import Any

from pydantic import TypeAdapter

from holdfast.drills.record import DrillRecord, Proof

SCHEMA_VERSION = 1
# Cached, because building an adapter takes longer than using it.
_ADAPTERS: dict[Any, TypeAdapter[Any]] = {kind: TypeAdapter(kind) for kind in (DrillRecord, Proof)}


def as_json(record: DrillRecord | Proof) -> dict[str, Any]:
    """Return one drill, or a proof, as plain JSON data, ``schema_version`` first."""
    # pydantic cannot serialize mappings other than dict, so convert them, without a warning.
    data: dict[str, Any] = _ADAPTERS[type(record)].dump_python(record, mode="json", fallback=dict, warnings=False)
    return {"schema_version": SCHEMA_VERSION} | data
