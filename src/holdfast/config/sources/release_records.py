"""The files in ``.holdfast`` that record which release of each application is deployed."""

from pathlib import Path

# A record has this key if its release was selected for deployment, but has never run on all hosts.
TRIED_KEY = "tried"


def release_file(folder: Path, layer: str) -> Path:
    """Return the file in ``.holdfast`` that records a layer's live release."""
    return folder / ("release" if layer == "app" else f"release-{layer}")
