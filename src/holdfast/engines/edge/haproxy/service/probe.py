"""Report which applications are not open to visitors, for example because of maintenance (see `modes.py`)."""

from contextlib import suppress
from pathlib import Path


def collect(modes_dir: str) -> dict[str, dict[str, str]]:
    """Return the mode of each application that is not open on this host."""
    modes = {}
    # A name with a leading dot is a file that is being written.
    for path in Path(modes_dir).glob("[!.]*"):
        with suppress(FileNotFoundError), path.open("rb") as file:
            modes[path.name] = file.readline().decode().strip()
    return {"modes": modes}
