"""What the design document says about this engine."""

from collections.abc import Iterator

from holdfast.components.victorialogs.spec import options_of, servers
from holdfast.model.note import Note, Topic
from holdfast.model.spec import Layer, Spec


def notes(spec: Spec, layer: Layer) -> Iterator[Note]:
    """Yield how long lines are kept, and on what condition."""
    options = options_of(layer)
    archive = f" A compressed archive of {options.archive[:-1]} days goes into the backups."
    yield Note(
        Topic.MONITORING,
        f"Logs are kept on {' and '.join(servers(spec, layer))} for {options.keep[:-1]} days, or until they fill "
        f"{options.room_gb:,} GB; then the oldest day is deleted. That is room for about "
        f"{round(options.lines_a_day, -3):,} lines a day, and each request writes at least one."
        f"{archive if spec.of_kind('backup') else ''}",
    )
    if spec.sites:
        yield Note(Topic.MONITORING, "Each site keeps only its own logs: the standby site has no copy of these.")
