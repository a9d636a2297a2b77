"""What the design document says about this engine."""

from collections.abc import Iterator

from holdfast.components.prometheus.spec import Receiver, options_of, servers
from holdfast.model.note import Note, Topic
from holdfast.model.spec import Layer, Spec


def notes(spec: Spec, layer: Layer) -> Iterator[Note]:
    """Yield where metrics are kept, and how alerts go out."""
    options = options_of(layer)
    where = " and ".join(servers(spec, layer))
    yield Note(Topic.MONITORING, f"Metrics of all servers are kept on {where} for up to {options.keep[:-1]} days.")
    if ways := [way for way in Receiver.model_fields if any(getattr(each, way) for each in options.alerts)]:
        yield Note(Topic.MONITORING, f"Alerts go out by {' and '.join(ways)}.")
    if options.heartbeat:
        yield Note(Topic.MONITORING, "An outside service gets a heartbeat every minute and reports when it stops.")
