"""What the design document says about this engine."""

from collections.abc import Iterator

from holdfast.components.gluster.spec import COPIES, MAJORITY
from holdfast.model.note import Note, Topic
from holdfast.model.spec import Layer, Spec


def notes(spec: Spec, layer: Layer) -> Iterator[Note]:
    """Yield why there are three copies, and what their backup depends on."""
    yield Note(
        Topic.ARCHITECTURE,
        f"GlusterFS keeps the folder {layer.name} on {COPIES} servers and needs {MAJORITY} of them. Unlike one file "
        "server, it survives a failure; unlike object storage, it needs no change to the application.",
    )
    if spec.of_kind("backup"):
        yield Note(Topic.BACKUPS, "Shared folders are not backed up while the application's first server is down.")
