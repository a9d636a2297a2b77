"""The collector of the dates in an application's image."""

from pathlib import Path
from typing import Any

from .seeding import read_image_document


def collect(image: str) -> dict[str, Any]:
    """Return when each step of the image in an OCI directory was built, in order; none if that cannot be read."""
    try:
        return {"created": [str(step.get("created")) for step in read_image_document(Path(image))["history"]]}
    except (OSError, ValueError, LookupError, TypeError, AttributeError):
        # The age is only information, and must not make the application unhealthy.
        return {"created": []}
