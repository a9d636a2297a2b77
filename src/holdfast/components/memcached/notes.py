"""What the design document says about this engine."""

from collections.abc import Iterator

from holdfast.model.note import Note, Topic
from holdfast.model.spec import Layer, Spec


def notes(_spec: Spec, _layer: Layer) -> Iterator[Note]:
    """Yield what it does without: copies and encryption."""
    yield Note(Topic.ARCHITECTURE, "Memcached keeps no copies: a failed server takes its share of the cache with it.")
    yield Note(Topic.SECURITY, "Memcached has neither passwords nor encryption. Only the firewall protects it.")
