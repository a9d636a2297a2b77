"""What the design document says about this engine."""

from collections.abc import Iterator

from holdfast.components.gluster.spec import COPIES, MAJORITY
from holdfast.model.note import Note, Topic
from holdfast.model.spec import Layer, Spec


def notes(_spec: Spec, layer: Layer) -> Iterator[Note]:
    """Yield why there are three copies."""
    yield Note(
        Topic.ARCHITECTURE,
        f"GlusterFS keeps the folder {layer.name} on {COPIES} servers and needs {MAJORITY} of them. Unlike one file "
        "server, it survives a failure; unlike object storage, it needs no change to the application.",
    )
