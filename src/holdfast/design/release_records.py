"""The files in ``.holdfast`` that record each layer's releases, and what follows from them for a spec."""

from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path
from types import MappingProxyType

from holdfast.model.spec import Spec

# This key is set if the release was selected, but has never been live on all hosts.
TRIED_KEY = "tried"
# This key is set unless version 1.0 made the layer's first release.
AFTER_1_0_KEY = "after_1_0"


def release_file(folder: Path, layer: str) -> Path:
    """Return the file in ``.holdfast`` that records a layer's live release."""
    return folder / ("release" if layer == "app" else f"release-{layer}")


def with_release_records(spec: Spec, read_state: Callable[[str], Mapping[str, object]]) -> Spec:
    """Return the spec in which the layers that version 1.0 first released keep that version's defaults.

    ``read_state`` returns the values of a file in ``.holdfast``, or {} if there is no such file.
    """
    records = {name: read_state(release_file(Path(), name).name) for name in spec.sources}
    old_layers = {
        name: replace(spec.layers[name], options=spec.layers[name].options.with_defaults_of_1_0())
        for name, record in records.items()
        if record and AFTER_1_0_KEY not in record
    }
    return replace(spec, layers=MappingProxyType({**spec.layers, **old_layers}))
