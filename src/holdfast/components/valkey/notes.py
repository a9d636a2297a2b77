"""What the design document says about this engine."""

from collections.abc import Iterator

from holdfast.model.note import Note, Topic
from holdfast.model.spec import Layer, Spec


def notes(_spec: Spec, _layer: Layer) -> Iterator[Note]:
    """Yield what it is good for."""
    yield Note(
        Topic.ARCHITECTURE,
        "Valkey is the cache. A failure can lose its newest entries, so what matters belongs in the database.",
    )
