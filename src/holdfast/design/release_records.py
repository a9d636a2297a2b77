"""The files in ``.holdfast`` that record which release of each application is deployed.

A record also shows whether Holdfast 1.0 first deployed the application. If so, the application keeps the default
options of that version.
"""

from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path
from types import MappingProxyType

from holdfast.model.spec import Spec

# A record has this key if its release was selected for deployment, but has never run on all hosts.
TRIED_KEY = "tried"
# A record has this key if the application was first deployed by a version of Holdfast after 1.0.
AFTER_1_0_KEY = "after_1_0"
# A record has this key if none of the application's releases was made by a version that ignored .gitignore.
AFTER_1_1_KEY = "after_1_1"


def release_file(folder: Path, layer: str) -> Path:
    """Return the file in ``.holdfast`` that records a layer's live release."""
    return folder / ("release" if layer == "app" else f"release-{layer}")


def with_release_records(spec: Spec, read_state: Callable[[str], Mapping[str, object]]) -> Spec:
    """Return the spec with the defaults of Holdfast 1.0 for each layer that was first deployed by that version.

    ``read_state`` returns the values of a file in ``.holdfast``, or {} if there is no such file.
    """
    records = {name: read_state(release_file(Path(), name).name) for name in spec.sources}
    old_layers = {
        name: replace(spec.layers[name], options=spec.layers[name].options.with_defaults_of_1_0())
        for name, record in records.items()
        if record and AFTER_1_0_KEY not in record
    }
    return replace(spec, layers=MappingProxyType({**spec.layers, **old_layers}))
